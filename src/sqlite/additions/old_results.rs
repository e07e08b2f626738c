//! The results of SQLite 3.54.1, which feature levels up to 9 have (`patches/3.54/`).
//!
//! An index is *computed* if its entries are more than copies of stored values: it is partial, or
//! on an expression, a virtual generated column, or a default that the two versions read
//! differently. Such an index is *stale* if the other version would compute other entries
//! (`stale_indexes.c`).

use crate::{Arguments, Connection, SqliteError};
use rusqlite::ffi::sqlite3;
use std::ffi::{CString, c_char, c_int};

unsafe extern "C" {
    fn ferrolite_use_old_results(db: *mut sqlite3, is_on: c_int);
    fn ferrolite_has_old_results(db: *mut sqlite3) -> c_int;
    fn ferrolite_correct_secure_delete(db: *mut sqlite3);
    fn ferrolite_let_new_tables_join(db: *mut sqlite3);
    fn ferrolite_how_computed(db: *mut sqlite3, name: *const c_char) -> c_int;
    fn ferrolite_avoid_computed_indexes(db: *mut sqlite3);
    fn ferrolite_has_differed(db: *mut sqlite3) -> c_int;
}

/// A computed index of `main`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComputedIndex {
    pub name: String,
    pub table: String,
    /// Empty for the index of a constraint.
    pub definition: String,
    /// Otherwise it is only partial.
    pub has_computed_key: bool,
}

impl Connection {
    /// Chooses between the results of 3.54.1 and those of the linked version. After a change,
    /// the schema is read again and all statements are compiled again. None may be running.
    pub fn use_old_results(&self, is_on: bool) {
        let is_on = is_on && !cfg!(feature = "no-old-results");
        // SAFETY: `db` is open.
        unsafe { ferrolite_use_old_results(self.db, is_on.into()) }
    }

    pub fn has_old_results(&self) -> bool {
        // SAFETY: `db` is open.
        unsafe { ferrolite_has_old_results(self.db) != 0 }
    }

    /// Despite the old results, FTS5's `secure-delete` does not corrupt the index.
    pub fn correct_secure_delete(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_correct_secure_delete(self.db) }
    }

    /// Despite the old results, a new virtual table takes part in the open savepoints.
    pub fn let_new_tables_join(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_let_new_tables_join(self.db) }
    }

    /// They are ordered by table.
    pub fn computed_indexes(&self) -> Result<Vec<ComputedIndex>, SqliteError> {
        let sql = "SELECT name, tbl_name, sql FROM main.sqlite_schema WHERE type = 'index'
                   ORDER BY 2, 1";
        let indexes = self.query_rows(sql, |row| {
            let name = CString::new(row.column_bytes(0)).ok()?;
            // SAFETY: `db` is open, and the name ends with a NUL.
            let how = unsafe { ferrolite_how_computed(self.db, name.as_ptr()) };
            (how > 0).then(|| ComputedIndex {
                name: row.column_text(0),
                table: row.column_text(1),
                definition: row.column_text(2),
                has_computed_key: how == 2,
            })
        })?;
        Ok(indexes.into_iter().flatten().collect())
    }

    /// No query that is compiled from now on uses a computed index, even with `INDEXED BY`.
    pub fn avoid_computed_indexes(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_avoid_computed_indexes(self.db) }
    }

    /// With the old results, this connection has computed a value that may have made an index
    /// stale.
    pub fn has_differed(&self) -> bool {
        // SAFETY: `db` is open.
        unsafe { ferrolite_has_differed(self.db) != 0 }
    }
}

impl Arguments<'_> {
    /// See [`Connection::use_old_results`].
    pub fn has_old_results(&self) -> bool {
        // SAFETY: the connection of a running call is open.
        self.with_db(|db| unsafe { ferrolite_has_old_results(db) != 0 })
    }
}
