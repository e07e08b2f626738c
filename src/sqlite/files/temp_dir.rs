//! Chooses the directory for SQLite's temporary files.
//!
//! A write that cannot create one ends every replica. The directories of the system may be
//! read-only or tiny, as in a container, but the data directory is always writable.

use super::disk_space::REFUSABLE_BYTES;
use ferrolite_base::sys::machine::disk::{free_bytes, unnamed_file};
use rusqlite::ffi;
use std::ffi::CString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

static CHOSEN: OnceLock<PathBuf> = OnceLock::new();

/// Uses `dir`, unless the environment names a writable directory. Call it before any SQL runs.
/// Only the first call counts.
pub fn keep_temporary_files_in(dir: &Path) {
    CHOSEN.get_or_init(|| {
        let named = ["SQLITE_TMPDIR", "TMPDIR"].into_iter().find_map(writable_dir);
        let chosen = named.unwrap_or_else(|| dir.to_owned());
        if let Ok(chosen) = CString::new(chosen.clone().into_os_string().into_vec()) {
            // SAFETY: no statement runs yet. Only `PRAGMA temp_store_directory` would free the
            // text, and the authorizer refuses it.
            unsafe { ffi::sqlite3_temp_directory = chosen.into_raw() };
        }
        chosen
    });
}

/// `None`: SQLite chooses it.
pub fn temporary_dir() -> Option<&'static Path> {
    CHOSEN.get().map(PathBuf::as_path)
}

fn writable_dir(variable: &str) -> Option<PathBuf> {
    let dir = PathBuf::from(std::env::var_os(variable).filter(|dir| !dir.is_empty())?);
    if let Err(error) = unnamed_file(&dir) {
        log::warn!(target: "store", "{variable} is ignored: {}: {error}", dir.display());
        return None;
    }
    // A write that is too small to be refused would wait for that space on every replica.
    if let Some(free) = free_bytes(&dir).ok().filter(|free| *free < REFUSABLE_BYTES) {
        log::warn!(target: "store", "{variable} is ignored: {} has only {free} bytes free", dir.display());
        return None;
    }
    Some(dir)
}
