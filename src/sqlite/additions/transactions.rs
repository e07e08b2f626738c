//! Saves work for each transaction, on overlays and in the applier (`transactions.c`).

use crate::checksums::checked_flag;
use crate::error::checked;
use crate::pages::PageReader;
use crate::{Connection, SqliteError};
use rusqlite::ffi::sqlite3;
use std::cell::Cell;
use std::ffi::c_int;

type CheckedFlag = unsafe extern "C" fn(*mut u8) -> *mut bool;

unsafe extern "C" {
    fn ferrolite_set_source(db: *mut sqlite3, source: *mut sqlite3);
    fn ferrolite_set_checked_flag(db: *mut sqlite3, flag: CheckedFlag);
    fn ferrolite_overwritten_bytes(db: *mut sqlite3) -> u64;
    fn ferrolite_empty_journal(db: *mut sqlite3) -> c_int;
    fn ferrolite_set_journal_memory(db: *mut sqlite3, bytes: c_int);
    fn ferrolite_track_savepoints(db: *mut sqlite3, count: c_int);
    fn ferrolite_ignore_flushes(db: *mut sqlite3);
    fn ferrolite_writes_extension(db: *mut sqlite3) -> c_int;
    fn ferrolite_end_virtual(db: *mut sqlite3);
}

impl Connection {
    /// Tells the new connection of an overlay which reader holds its snapshot. It must never
    /// commit: its journal then lists only page numbers, and a rollback reads the snapshot again.
    /// All such connections together check the cells of a page in the shared cache only once.
    ///
    /// # Safety
    /// `source` outlives the connection, and no other thread uses it while the connection runs.
    pub(crate) unsafe fn set_source(&self, source: &PageReader) {
        // SAFETY: both connections are open.
        unsafe {
            ferrolite_set_source(self.db, source.0.db);
            ferrolite_set_checked_flag(self.db, checked_flag);
        }
    }

    /// From now on the connection checks the cells of every page itself, because its source may
    /// have another version of it.
    pub(crate) fn distrust_source(&self) {
        extern "C" fn unchecked(_: *mut u8) -> *mut bool {
            thread_local!(static FLAG: Cell<bool> = const { Cell::new(false) });
            FLAG.set(false);
            FLAG.with(Cell::as_ptr)
        }
        // SAFETY: `db` is open.
        unsafe { ferrolite_set_checked_flag(self.db, unchecked) }
    }

    /// The size of the snapshot's pages that the transaction of an overlay has changed.
    pub fn overwritten_bytes(&self) -> u64 {
        // SAFETY: `db` is open.
        unsafe { ferrolite_overwritten_bytes(self.db) }
    }

    /// Leaves the next ROLLBACK nothing to restore. The overlay must be reset instead.
    pub fn empty_journal(&self) -> Result<(), SqliteError> {
        // SAFETY: `db` is open.
        checked(unsafe { ferrolite_empty_journal(self.db) })
    }

    /// The journal of savepoints gets a temporary file beyond this size, instead of 64 KiB.
    pub fn set_journal_memory(&self, bytes: c_int) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_set_journal_memory(self.db, bytes) }
    }

    /// A savepoint with many others inside it gives up its list of pages, which can take megabytes.
    pub fn lighten_savepoints(&self) {
        const TRACKED: c_int = 64;
        // SAFETY: `db` is open.
        unsafe { ferrolite_track_savepoints(self.db, TRACKED) }
    }

    /// [`Connection::take_full_text_command`] ignores the `flush` that FTS4 sends itself.
    pub fn ignore_flushes(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_ignore_flushes(self.db) }
    }

    /// The open transaction writes a virtual table that is neither full-text nor an R-tree.
    pub fn writes_extension_table(&self) -> bool {
        // SAFETY: `db` is open.
        unsafe { ferrolite_writes_extension(self.db) != 0 }
    }

    /// Ends the transaction for virtual tables only. They hear of a commit after
    /// [`Connection::sync_virtual_tables`], and otherwise of a rollback.
    pub fn end_virtual_transaction(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_end_virtual(self.db) }
    }
}
