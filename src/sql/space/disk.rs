//! Checks the free disk space before something large begins: a node must stop if a write finds the
//! disk full.

use ferrolite_base::sys::machine::disk;
use std::io;
use std::path::Path;

/// The space that must stay free.
pub(crate) const FREE_BYTES_MIN: u64 = 64 * 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum SpaceError {
    #[error("reading the free disk space: {0}")]
    Unknown(io::Error),
    #[error(
        "not enough free space {purpose}: it may need {needed} bytes on the disk, {free} are free"
    )]
    Insufficient { purpose: &'static str, needed: u64, free: u64 },
}

/// Checks that `bytes` are free on the disk of the directory `dir`, and [`FREE_BYTES_MIN`] more.
/// `purpose` is for the message, such as "to load the database".
pub(crate) fn check_free_space(
    dir: &Path,
    bytes: u64,
    purpose: &'static str,
) -> Result<(), SpaceError> {
    let free = disk::free_bytes(dir).map_err(SpaceError::Unknown)?;
    let needed = bytes.saturating_add(FREE_BYTES_MIN);
    if free < needed { Err(SpaceError::Insufficient { purpose, needed, free }) } else { Ok(()) }
}
