//! Bounds the memory of a node's open transactions. Each keeps its changes in an overlay, a private
//! view of the database. Blocks that exceed the shared [`Spill`] budget move to disk. Any thread.
//!
//! | module | what it does |
//! |---|---|
//! | `file` | a file whose blocks stay in memory while the budget allows |
//! | `extents` | the one unnamed file that holds all spilled blocks |

mod extents;
mod file;
#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
mod tests;

pub use file::SpillFile;
pub(crate) use file::pieces;

use extents::Extents;
use ferrolite_base::command::{Code, SqlError};
use ferrolite_base::sys::budget;
use ferrolite_base::sys::byte_budget::ByteBudget;
use ferrolite_base::sys::machine::disk::is_full;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A file spills beyond this size even if the budget has room. The kernel's page cache serves it
/// nearly as well, and gives the memory back when it is needed.
const FILE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The memory budget of open transactions. The budget has several accounts, so that no kind of use
/// starves another.
pub struct Spill {
    /// What transactions hold between their statements: blocks, their indexes, and page caches.
    pub held: Arc<ByteBudget>,
    /// The page caches of statements that are running.
    pub running: Arc<ByteBudget>,
    /// The steps of commits that are on their way to the log.
    pub committing: Arc<ByteBudget>,
    /// What cannot spill: the connections of overlays, with their schemas and prepared statements.
    pub overlays: Arc<ByteBudget>,
    file_bytes_max: usize,
    extents: Option<Extents>,
}

impl Spill {
    /// Spills into `dir`.
    pub fn on_disk(memory_bytes: usize, dir: &Path) -> Arc<Spill> {
        Arc::new(Spill::with(memory_bytes, Some(Extents::new(dir, None))))
    }

    /// A budget without a disk: a write fails once its file exceeds `file_bytes_max`.
    pub fn in_memory(file_bytes_max: usize) -> Arc<Spill> {
        Arc::new(Spill { file_bytes_max, ..Spill::with(usize::MAX, None) })
    }

    fn with(memory_bytes: usize, extents: Option<Extents>) -> Spill {
        Spill {
            held: ByteBudget::new(memory_bytes as u64 / 2),
            running: ByteBudget::new(memory_bytes as u64 / 4),
            committing: ByteBudget::new(memory_bytes as u64 / 4),
            overlays: ByteBudget::lasting(budget::get().overlay_bytes()),
            file_bytes_max: FILE_BYTES_MAX,
            extents,
        }
    }

    /// Fails unless the disk has room for `bytes` more.
    pub fn check_free(&self, bytes: u64) -> Result<(), SpillError> {
        Ok(self.extents()?.lender().map_or(Ok(()), |lender| lender.admit(bytes))?)
    }

    fn extents(&self) -> Result<&Extents, SpillError> {
        self.extents.as_ref().ok_or(SpillError::NoDisk)
    }
}

/// Why blocks cannot be written or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpillError {
    #[error("it needs more disk space than its node has: {0}")]
    DiskFull(String),
    #[error("its spilled data is lost: {0}")]
    Recalled(String),
    /// See [`Spill::in_memory`].
    #[error("it has changed more pages than fit into memory")]
    NoDisk,
    #[error("its spill file cannot be used: {0}")]
    Io(String),
}

impl From<io::Error> for SpillError {
    fn from(error: io::Error) -> SpillError {
        match (is_full(&error), error.raw_os_error()) {
            (true, None) => SpillError::DiskFull(error.to_string()),
            (true, Some(_)) => SpillError::DiskFull("the disk is full (-disk-min-free)".to_owned()),
            (false, _) => SpillError::Io(error.to_string()),
        }
    }
}

impl From<SpillError> for SqlError {
    fn from(error: SpillError) -> SqlError {
        let code = if matches!(error, SpillError::Io(_)) { Code::UNAVAILABLE } else { Code::FULL };
        SqlError::new(code, error.to_string())
    }
}
