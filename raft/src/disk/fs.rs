//! A directory of a real file system. One process has it locked.
//!
//! A failed sync is never repeated, and no file outside of the directory is opened.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{Disk, DiskFile};

/// The file with the advisory lock. It is never removed, so that all processes lock the same inode.
const LOCK_FILE: &str = "LOCK";

/// A real directory. It stays locked until this value is dropped.
pub struct FsDisk {
    dir: PathBuf,
    /// Open for `fsync` of the directory.
    dir_file: File,
    _lock: File,
}

impl FsDisk {
    /// Opens and locks the directory. Creates it if needed.
    ///
    /// # Errors
    /// `WouldBlock`, at once, if another process has it locked; otherwise the error of the system
    /// call.
    pub fn open(dir: &Path) -> io::Result<FsDisk> {
        let named = |path: &Path, error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", path.display()))
        };
        create_durably(dir).map_err(|error| named(dir, error))?;
        let lock_path = dir.join(LOCK_FILE);
        let lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&lock_path)
            .map_err(|error| named(&lock_path, error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let message = format!(
                    "{} is in use by another process (its {LOCK_FILE} file is held)",
                    dir.display()
                );
                return Err(io::Error::new(io::ErrorKind::WouldBlock, message));
            }
            Err(TryLockError::Error(error)) => return Err(named(&lock_path, error)),
        }
        let dir_file = File::open(dir).map_err(|error| named(dir, error))?;
        Ok(FsDisk { dir: dir.to_path_buf(), dir_file, _lock: lock })
    }

    /// The path of the directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn path(&self, name: &str) -> PathBuf {
        assert!(
            !name.is_empty() && !name.contains(['/', '\0']) && name != "..",
            "a plain file name: {name:?}"
        );
        self.dir.join(name)
    }
}

impl Disk for FsDisk {
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(FsFile(OpenOptions::new().read(true).write(true).open(self.path(name))?)))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(FsFile(
            OpenOptions::new().read(true).write(true).create_new(true).open(self.path(name))?,
        )))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn unlink(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            // The log creates no names that are not UTF-8.
            if let Ok(name) = entry.file_name().into_string()
                && name != LOCK_FILE
                && entry.file_type()?.is_file()
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.dir_file.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        free_bytes(&self.dir_file)
    }
}

/// Creates a directory and its ancestors. Syncs the parent of each new one, because otherwise a
/// crash could remove it with all its contents.
fn create_durably(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    if let Some(parent) = dir.parent()
        && !parent.as_os_str().is_empty()
    {
        create_durably(parent)?;
    }
    fs::create_dir(dir)?;
    let parent = dir.canonicalize()?.parent().map(Path::to_path_buf);
    parent.map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn free_bytes(dir: &File) -> io::Result<u64> {
    // SAFETY: `statvfs` is plain data, for which all zeros is a valid value; the descriptor is open
    // while `dir` is borrowed, and the kernel writes only into the structure that it is given.
    let stat = unsafe {
        let mut stat: libc::statvfs = std::mem::zeroed();
        if libc::fstatvfs(dir.as_raw_fd(), &mut stat) != 0 {
            return Err(io::Error::last_os_error());
        }
        stat
    };
    // The fields are 32 bits wide on some targets.
    #[allow(clippy::useless_conversion)]
    Ok(u64::from(stat.f_bavail).saturating_mul(u64::from(stat.f_frsize)))
}

struct FsFile(File);

impl DiskFile for FsFile {
    fn pread(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buf.len() {
            match self.0.read_at(&mut buf[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    /// After a short write, `write_all_at` tries to write the rest. That shows the reason: for
    /// example, a full disk answers ENOSPC.
    fn pwrite(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        self.0.set_len(len_bytes)
    }

    fn allocate(&self, len_bytes: u64) -> io::Result<()> {
        let len = len_bytes.try_into().map_err(io::Error::other)?;
        // SAFETY: a plain system call on a descriptor that is open while `self` is borrowed.
        match unsafe { libc::posix_fallocate(self.0.as_raw_fd(), 0, len) } {
            0 => Ok(()),
            // This also names a full disk as its writes do.
            _ => self.preallocate(len_bytes),
        }
    }
}
