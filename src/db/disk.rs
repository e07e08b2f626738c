//! Checks the free disk space before something large begins: a node must stop if a write finds the
//! disk full.

use crate::sys::machine::disk;
use std::path::Path;

/// The space that must stay free.
const FREE_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// Checks that this number of bytes is free on the disk of the directory `dir`, and
/// [`FREE_BYTES_MIN`] more.
///
/// # Errors
/// There is no room `what` (such as "to load the database"), or the free space cannot be
/// determined.
pub(super) fn check_free_space(dir: &Path, bytes: u64, what: &str) -> Result<(), String> {
    let free_bytes =
        disk::free_bytes(dir).map_err(|error| format!("asking the disk for its room: {error}"))?;
    let needed_bytes = bytes.saturating_add(FREE_BYTES_MIN);
    if free_bytes < needed_bytes {
        let text = format!(
            "no room {what}: it may need {needed_bytes} bytes on the disk, {free_bytes} are free"
        );
        return Err(text);
    }
    Ok(())
}
