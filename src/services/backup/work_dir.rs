//! Temporary directories for copies of a database. Any thread.

use ferrolite_base::sys::files::if_found;
use ferrolite_base::sys::machine::loans::Loan;
use ferrolite_base::sys::machine::sparse::allocated_bytes;
use ferrolite_base::sys::machine::writeback::free_and_tell;
use ferrolite_base::sys::random;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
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
    loan: Loan,
}

impl WorkDir {
    /// # Errors
    /// The directory `dir` cannot be written.
    pub fn create(dir: &Path) -> io::Result<WorkDir> {
        loop {
            let path = dir.join(format!("{WORK_DIR}{:016x}", random::u64()?));
            // It holds everything that is in the database.
            DirBuilder::new().mode(0o700).create(&path)?;
            // Until it is locked, `clear` in another process takes it for abandoned.
            if let Some(lock) = try_lock(&path)? {
                return Ok(WorkDir { path, _lock: lock, loan: Loan::of(None) });
            }
        }
    }

    /// If this loan is recalled, the directory is removed without pauses.
    pub fn lent(mut self, loan: &Loan) -> WorkDir {
        self.loan = loan.clone();
        self
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        // Whatever fails here, the next start removes the rest.
        for found in std::fs::read_dir(&self.path).into_iter().flatten().flatten() {
            let file = File::options().write(true).open(found.path());
            if let Some((file, meta)) = file.ok().zip(found.metadata().ok())
                && !self.loan.is_recalled()
            {
                let of_others = self.loan.bytes().saturating_sub(allocated_bytes(&meta));
                free_and_tell(&file, 0, meta.len(), |_| {
                    let left = allocated_bytes(file.metadata().as_ref().unwrap_or(&meta));
                    self.loan.shrink_to(of_others + left);
                });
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
        // A directory that cannot be opened belongs to another user.
        if let Ok(Some(_lock)) = try_lock(&found.path()) {
            std::fs::remove_dir_all(found.path())?;
        }
    }
    Ok(())
}

/// Returns `None` if somebody else has locked the directory or removed it.
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    let Some(lock) = if_found(File::open(path))? else { return Ok(None) };
    match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        // The previous holder may have removed it since it was opened.
        Ok(()) => Ok(path.try_exists()?.then_some(lock)),
        Err(Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::Scratch;

    #[test]
    fn concurrent_commands_clear_only_abandoned_directories() {
        let scratch = Scratch::new();
        let dir = scratch.dir();
        std::fs::create_dir(dir.join(format!("{WORK_DIR}abandoned"))).unwrap();
        let commands = || {
            for _ in 0..2000 {
                clear(dir).unwrap();
                let work = WorkDir::create(dir).unwrap();
                std::fs::write(work.path.join("db.sqlite"), "").unwrap();
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(commands);
            }
        });
        assert_eq!(std::fs::read_dir(dir).unwrap().count(), 0);
    }
}
