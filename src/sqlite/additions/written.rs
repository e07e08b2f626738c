//! Hashes of what a connection writes (`written.c`): the names of the tables, and their keys and
//! records in the order in which they are written. A sum would miss two REPLACEs that have changed
//! places.
//!
//! They leave out what follows from those or may differ between replicas: secondary indexes,
//! temporary tables, `sqlite_schema`, the reserved table, VACUUM and page numbers.

use crate::{Connection, PreparedStatement, SqliteError};
use rusqlite::ffi::{SQLITE_OK, sqlite3, sqlite3_stmt};
use std::ffi::c_int;

unsafe extern "C" {
    fn ferrolite_hash_writes(db: *mut sqlite3);
    fn ferrolite_take_written(db: *mut sqlite3) -> WriteHashes;
    fn ferrolite_sync_virtual(commit: *mut sqlite3_stmt) -> c_int;
}

/// Each hash is 0 if it has seen no write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct WriteHashes {
    /// What a statement, its triggers and its foreign keys write.
    pub rows: u64,
    /// `sqlite_sequence`, and what nested statements write, as into shadow tables. An overlay may
    /// write these differently from the applier.
    pub bookkeeping: u64,
}

impl Connection {
    pub fn hash_writes(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_hash_writes(self.db) }
    }

    /// The hashes of the writes since the last call, whether or not they were undone.
    pub fn take_written(&self) -> WriteHashes {
        // SAFETY: `db` is open.
        unsafe { ferrolite_take_written(self.db) }
    }

    /// Has virtual tables write what they would write during `commit`, which then does not ask them
    /// again. After an error the transaction must be rolled back.
    pub fn sync_virtual_tables(&self, commit: &mut PreparedStatement) -> Result<(), SqliteError> {
        // SAFETY: the statement is open, and does not run.
        match unsafe { ferrolite_sync_virtual(commit.raw()) } {
            SQLITE_OK => Ok(()),
            code => Err(SqliteError::last(self.db, code)),
        }
    }
}
