//! How much free space a disk has, files without a name, and how the program starts again when
//! there is enough. Any thread.

use rustix::fs::{IFlags, fstatfs, ioctl_getflags};
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// Bytes that programs without privileges may still write on the disk of a directory.
pub fn free_bytes(dir: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Whether the error says that a disk or a quota is used up.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the file needs free space to be overwritten, as on btrfs, ZFS and bcachefs.
pub fn copies_on_write(file: rustix::fd::BorrowedFd) -> bool {
    const TYPES: [u32; 3] = [0x9123_683e, 0x2fc1_2fc1, 0xca45_1a4e];
    fstatfs(file).is_ok_and(|disk| TYPES.contains(&(disk.f_type as u32)))
        && !ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::NOCOW))
}

/// A new, empty file for reading and writing. It has no name, so that it disappears when it is
/// closed, even after a crash.
pub fn unnamed_file(dir: &Path) -> io::Result<File> {
    tempfile::tempfile_in(dir)
}

/// Runs the program from its beginning, with the same arguments and the same process id. All files
/// and sockets of the old run are closed, because each is marked to be closed then.
///
/// Returns only if that fails, with the reason.
pub fn replace_process() -> io::Error {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => return error,
    };
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_else(|| program.clone().into_os_string());
    Command::new(program).arg0(name).args(words).exec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::io::{Read, Seek, Write};

    #[test]
    fn unnamed_files_leave_nothing_in_the_directory() {
        let dir = std::env::temp_dir().join(format!("ferrolite-unnamed-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a folder");
        let mut file = unnamed_file(&dir).expect("a file");
        file.write_all(b"hello").expect("written");
        file.rewind().expect("sought");
        let mut text = String::new();
        file.read_to_string(&mut text).expect("read");
        assert_eq!(text, "hello");
        assert_eq!(fs::read_dir(&dir).expect("a listing").count(), 0);
        fs::remove_dir(&dir).expect("removed");
    }
}
