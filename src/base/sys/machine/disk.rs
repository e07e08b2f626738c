//! How much free space a disk has and what its file system can do, files without a name, and how
//! the program starts again when there is enough space. Any thread.

use rustix::fs::{IFlags, fstatfs, ioctl_getflags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::ptr;

/// Its type of file system.
const ZFS: u32 = 0x2fc1_2fc1;
/// The free space of a file system that reports no size. Sums of it do not overflow.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// Why SQLite cannot work on a file system for which [`lacks_shared_mappings`] is true.
pub const TEXT_NO_MAPPINGS: &str = "the file system has no shared memory mappings of files \
    (mmap), which SQLite needs: use another file system, or turn on the page cache of a FUSE mount";

/// Bytes that programs without privileges may still write on the disk of a directory. A file system
/// that reports no size, such as ramfs, is not full until a write fails.
pub fn free_bytes(dir: &Path) -> io::Result<u64> {
    match rustix::fs::statvfs(dir) {
        Ok(disk) if disk.f_blocks > 0 && disk.f_frsize > 0 => {
            Ok(disk.f_bavail.saturating_mul(disk.f_frsize).min(UNLIMITED_BYTES))
        }
        Ok(_) | Err(Errno::NOSYS | Errno::OPNOTSUPP) => Ok(UNLIMITED_BYTES),
        Err(error) => Err(error.into()),
    }
}

/// Free space for a report. `None`: it comes from a file system without a size.
pub fn known(bytes: u64) -> Option<u64> {
    (bytes < UNLIMITED_BYTES / 2).then_some(bytes)
}

/// Whether the file system on which `path` is or would be refuses to map a file for writing.
pub fn lacks_shared_mappings(path: &Path) -> bool {
    const BYTES: usize = 4096;
    let dir = path.ancestors().find(|it| it.is_dir()).unwrap_or(Path::new("."));
    let Ok(file) = unnamed_file(dir) else { return false };
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the system chooses the address, and the mapping is removed without being touched.
    let error = unsafe {
        let at = libc::mmap(ptr::null_mut(), BYTES, access, libc::MAP_SHARED, file.as_raw_fd(), 0);
        if at != libc::MAP_FAILED {
            libc::munmap(at, BYTES);
            return false;
        }
        io::Error::last_os_error().raw_os_error()
    };
    matches!(error, Some(libc::ENODEV | libc::ENOSYS | libc::EOPNOTSUPP | libc::EINVAL))
}

/// Whether the error says that a disk or a quota is used up.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the file needs free space to be overwritten, as on btrfs, ZFS and bcachefs.
pub fn copies_on_write(file: rustix::fd::BorrowedFd) -> bool {
    const TYPES: [u32; 3] = [0x9123_683e, ZFS, 0xca45_1a4e];
    fstatfs(file).is_ok_and(|disk| TYPES.contains(&(disk.f_type as u32)))
        && !ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::NOCOW))
}

/// Whether holes can be punched into the files of a directory, and their blocks be counted. FAT
/// has no holes, and ZFS counts blocks as they are compressed.
pub fn can_punch(dir: &Path) -> io::Result<bool> {
    let file = unnamed_file(dir)?;
    match super::sparse::punch(&file, 0, 1) {
        Err(error) if is_full(&error) => Err(error),
        punched => Ok(punched.is_ok() && fstatfs(&file)?.f_type as u32 != ZFS),
    }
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
    fn a_file_system_without_a_size_is_not_full() {
        let free = |dir: &Path| free_bytes(dir).expect("it is mounted");
        assert!(free(Path::new("/proc")) > 1 << 50);
        assert_eq!(known(free(Path::new("/proc"))), None);
        assert!(known(free(&std::env::temp_dir())).is_some());
    }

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
