//! Calls on files that may be missing.

use std::io;
use std::path::Path;

/// `None`: there is no such file.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub fn remove_if_there(path: &Path) -> io::Result<()> {
    if_found(std::fs::remove_file(path)).map(drop)
}
