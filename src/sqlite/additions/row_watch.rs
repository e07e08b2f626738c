//! Shows the rows that statements write, and the columns that they set (`row_watch.c`).
//!
//! With [`Connection::set_row_hook`], SQLite compiles some statements differently, so a replay
//! would get other digests than the cluster. And the authorizer cannot tell which of several
//! UPDATEs in a statement, its upserts and its triggers has written a row.

use crate::hooks::preupdate;
use crate::{Connection, RowAccess};
use rusqlite::ffi::sqlite3;
use std::ffi::{c_int, c_void};
use std::ptr;

/// `FerroliteWatch`.
type Hooks = [*const c_void; 4];

/// Numbers the sets of columns that UPDATEs write.
pub trait ColumnSets {
    /// Gets a byte for each column that is not generated, which is 1 if the UPDATE sets it. Gives a
    /// number below 2^23.
    fn number(is_set: &[u8]) -> usize;
}

type NumberColumnSet = unsafe extern "C" fn(is_set: *const u8, count: c_int) -> c_int;

unsafe extern "C" {
    fn ferrolite_begin_watch(db: *mut sqlite3, hooks: *mut Hooks);
    fn ferrolite_end_watch(db: *mut sqlite3, hooks: *const Hooks);
    fn ferrolite_number_column_sets(db: *mut sqlite3, number: NumberColumnSet);
    fn ferrolite_column_set(db: *mut sqlite3) -> c_int;
    fn ferrolite_is_generated(db: *mut sqlite3, column: c_int) -> c_int;
}

/// Dropping it ends the watch.
pub struct RowWatch<'a>(&'a Connection, *mut Hooks);

impl Drop for RowWatch<'_> {
    fn drop(&mut self) {
        // SAFETY: the connection is open, and `watch_rows` has made the pointer of a box.
        unsafe { ferrolite_end_watch(self.0.db, &*Box::from_raw(self.1)) }
    }
}

impl Connection {
    /// `S` is asked for each UPDATE that is compiled from now on.
    pub fn number_column_sets<S: ColumnSets>(&self) {
        unsafe extern "C" fn number<S: ColumnSets>(is_set: *const u8, count: c_int) -> c_int {
            // SAFETY: SQLite passes so many bytes.
            S::number(unsafe { std::slice::from_raw_parts(is_set, count as usize) }) as c_int
        }
        // SAFETY: `db` is open, and a plain function always exists.
        unsafe { ferrolite_number_column_sets(self.db, number::<S>) }
    }

    /// Calls `watch` before each change of a row in `main`. The row hook is still called too.
    pub fn watch_rows(&self, watch: fn(&RowAccess<'_>)) -> RowWatch<'_> {
        let hooks = [preupdate as *const c_void, ptr::null(), watch as *const c_void, ptr::null()];
        let hooks = Box::into_raw(Box::new(hooks));
        // SAFETY: `db` is open, and `hooks` lives until the watch ends.
        unsafe { ferrolite_begin_watch(self.db, hooks) };
        RowWatch(self, hooks)
    }
}

impl RowAccess<'_> {
    /// For an update: what [`Connection::number_column_sets`] has given it.
    pub fn column_set(&self) -> usize {
        // SAFETY: `db` is open.
        unsafe { ferrolite_column_set(self.db) as usize }
    }

    /// The columns that are not generated. Not for SQLite's own tables.
    pub fn plain_columns(&self) -> impl Iterator<Item = usize> {
        // SAFETY: this is only called during the hook, and the table has that column.
        (0..self.columns())
            .filter(|at| unsafe { ferrolite_is_generated(self.db, *at as c_int) } == 0)
    }
}
