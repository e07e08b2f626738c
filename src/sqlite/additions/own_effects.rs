//! What a statement does itself: which rowid it has inserted, and whether it uses a BLOB column.

use crate::PreparedStatement;
use rusqlite::ffi::{sqlite3_free, sqlite3_stmt};
use std::ffi::{CStr, c_char};

unsafe extern "C" {
    fn ferrolite_take_own_rowid(statement: *mut sqlite3_stmt) -> i64;
    fn ferrolite_blob_column(statement: *mut sqlite3_stmt) -> *mut c_char;
}

impl PreparedStatement {
    /// The last rowid that the statement has inserted since the last call, or 0. Unlike
    /// `last_insert_rowid()`, it is never that of an earlier statement.
    pub fn take_own_rowid(&mut self) -> i64 {
        // SAFETY: the statement is open.
        unsafe { ferrolite_take_own_rowid(self.raw()) }
    }

    /// The first column declared as BLOB that the statement or its triggers read or write, as
    /// `table.column`. It compiles the statement once more.
    pub fn blob_column(&self) -> Option<String> {
        // SAFETY: the statement is open. The result is NULL, or a string that is ours to free.
        unsafe {
            let found = ferrolite_blob_column(self.raw());
            let name = (!found.is_null()).then(|| CStr::from_ptr(found).to_string_lossy().into());
            sqlite3_free(found.cast());
            name
        }
    }
}
