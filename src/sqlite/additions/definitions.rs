//! Functions of SQLite for texts in its catalogue that plain SQL cannot call.

use crate::{Connection, PreparedStatement, SqliteError};
use rusqlite::ffi;
use std::ffi::CString;

/// Whether a statement ends at the end of this text, outside of comments, strings and the body of a
/// trigger.
pub fn is_complete(sql: &str) -> bool {
    // SAFETY: the text is NUL-terminated and is only read.
    CString::new(sql).is_ok_and(|sql| unsafe { ffi::sqlite3_complete(sql.as_ptr()) } == 1)
}

impl Connection {
    /// Prepares a statement that rewrites a definition: bind the definition, and it returns the
    /// same text with all strings in single quotes. SQLite also reads a double-quoted name as a
    /// string if no column has that name. But not every build does so, and a column of that name
    /// may be added later. The statement fails for a definition that does not fit the rest of the
    /// schema.
    pub fn prepare_requoting(&self) -> Result<PreparedStatement, SqliteError> {
        // SAFETY: this control takes an open connection. Each call turns the internal functions on
        // or off, in turn. SQLite checks only while it prepares a statement whether the statement
        // may call them.
        let toggle = || unsafe {
            ffi::sqlite3_test_control(ffi::SQLITE_TESTCTRL_INTERNAL_FUNCTIONS, self.db)
        };
        toggle();
        let prepared = self.prepare_internal("SELECT sqlite_rename_quotefix('main', ?1)");
        toggle();
        prepared
    }
}
