//! Temporary directories for copies of a database. Any thread.

use ferrolite_base::sys::machine::writeback::free;
use ferrolite_base::sys::random;
use rustix::fs::{FlockOperation, flock};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// How the names of directories for restore tests begin.
const WORK_DIR: &str = "archive-trial-";

/// A directory that is removed at the end, without hindering others that use the disk.
pub struct WorkDir {
    pub path: PathBuf,
    /// Locked as long as the directory is in use.
    _lock: File,
}

impl WorkDir {
    /// # Errors
    /// The directory `dir` cannot be written.
    pub fn create(dir: &Path) -> io::Result<WorkDir> {
        let path = dir.join(format!("{WORK_DIR}{:016x}", random::u64()?));
        // It holds everything that is in the database.
        DirBuilder::new().mode(0o700).create(&path)?;
        let lock = File::open(&path)?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive)?;
        Ok(WorkDir { path, _lock: lock })
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        // Whatever fails here, the next start removes the rest.
        for found in std::fs::read_dir(&self.path).into_iter().flatten().flatten() {
            let file = File::options().write(true).open(found.path());
            if let Some((file, meta)) = file.ok().zip(found.metadata().ok()) {
                free(&file, 0, meta.len());
            }
        }
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

/// Removes what processes have left that died during a restore test.
///
/// # Errors
/// The directory cannot be changed.
pub fn clear(dir: &Path) -> io::Result<()> {
    for found in std::fs::read_dir(dir)? {
        let found = found?;
        if !found.file_name().to_string_lossy().starts_with(WORK_DIR) {
            continue;
        }
        let lock = File::open(found.path())?;
        if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok() {
            std::fs::remove_dir_all(found.path())?;
        }
    }
    Ok(())
}
