//! An error of SQLite: its code and its message.

use ferrolite_base::command::{Code, SqlError};
use ferrolite_base::sys::machine::disk::{TEXT_NO_MAPPINGS, lacks_shared_mappings};
use rusqlite::ffi;
use std::ffi::{CStr, OsStr, c_int};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Longest message in bytes. SQLite repeats names and pieces of the SQL, and these may be long.
const TEXT_BYTES_MAX: usize = 4096;
/// Only our VFS gives `SQLITE_IOERR_DATA`, for which SQLite has no message of its own.
const TEXT_BAD_PAGE: &str = "disk I/O error: a page of the database fails its checksum";

/// An error as SQLite reports it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text} (SQLite code {code})")]
pub struct SqliteError {
    /// Extended result code.
    pub code: c_int,
    /// SQLite's message, unchanged unless it is very long.
    pub text: String,
}

impl From<SqliteError> for SqlError {
    fn from(error: SqliteError) -> SqlError {
        SqlError::new(Code(error.code), error.text)
    }
}

impl SqliteError {
    /// The low byte of the code: `SQLITE_BUSY`, `SQLITE_IOERR`, ...
    pub fn primary(&self) -> c_int {
        self.code & 0xff
    }

    /// An error in a client's SQL that our own code has found.
    pub fn in_sql(text: &str) -> SqliteError {
        SqliteError { code: ffi::SQLITE_ERROR, text: bounded(text.as_bytes()) }
    }

    /// Reads the connection's last error. `code` is what the failed call returned. The message
    /// belongs to that call only if no other call was made on the connection since.
    pub(crate) fn last(db: *mut ffi::sqlite3, code: c_int) -> SqliteError {
        if db.is_null() {
            return SqliteError::from_code(code);
        }
        // SAFETY: `db` is an open connection that only this thread uses. The message is copied
        // before any other call.
        unsafe {
            let extended = ffi::sqlite3_extended_errcode(db);
            let text = bounded(CStr::from_ptr(ffi::sqlite3_errmsg(db)).to_bytes());
            let code = if extended & 0xff == code & 0xff { extended } else { code };
            match code {
                ffi::SQLITE_IOERR_DATA => SqliteError::from_code(code),
                ffi::SQLITE_IOERR_SHMMAP if cannot_map(db) => {
                    SqliteError { code, text: TEXT_NO_MAPPINGS.to_owned() }
                }
                _ => SqliteError { code, text },
            }
        }
    }

    pub fn from_code(code: c_int) -> SqliteError {
        if code == ffi::SQLITE_IOERR_DATA {
            return SqliteError { code, text: TEXT_BAD_PAGE.to_owned() };
        }
        // SAFETY: sqlite3_errstr returns a static string for every code.
        let text =
            unsafe { CStr::from_ptr(ffi::sqlite3_errstr(code)) }.to_string_lossy().into_owned();
        SqliteError { code, text }
    }
}

/// Whether the file system of the database has no shared mappings.
///
/// # Safety
/// `db` is open and belongs to this thread.
unsafe fn cannot_map(db: *mut ffi::sqlite3) -> bool {
    // SAFETY: the name is NULL, or a string that lives as long as the connection.
    let name = unsafe {
        let name = ffi::sqlite3_db_filename(db, c"main".as_ptr());
        (!name.is_null()).then(|| CStr::from_ptr(name))
    };
    name.is_some_and(|name| lacks_shared_mappings(Path::new(OsStr::from_bytes(name.to_bytes()))))
}

/// The message. If it is too long, its end is cut off.
fn bounded(message: &[u8]) -> String {
    if message.len() <= TEXT_BYTES_MAX {
        return String::from_utf8_lossy(message).into_owned();
    }
    let is_start = |at: &usize| message[*at] & 0xc0 != 0x80;
    let end = (TEXT_BYTES_MAX - 3..=TEXT_BYTES_MAX).rev().find(is_start).unwrap_or(TEXT_BYTES_MAX);
    format!("{}...", String::from_utf8_lossy(&message[..end]))
}

/// For calls that give only a result code.
pub(crate) fn checked(code: c_int) -> Result<(), SqliteError> {
    if code == ffi::SQLITE_OK { Ok(()) } else { Err(SqliteError::from_code(code)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_messages_are_cut_between_characters() {
        assert_eq!(bounded(b"no such table: t"), "no such table: t");
        for shift in 0..4 {
            let message = format!("{}{}", "x".repeat(shift), "\u{1f600}".repeat(5000));
            let text = bounded(message.as_bytes());
            assert!(text.len() <= TEXT_BYTES_MAX + 3 && text.ends_with("\u{1f600}..."), "{shift}");
        }
    }
}
