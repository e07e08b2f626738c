//! Reads the pages of a snapshot without SQL. So its connection never parses the schema, and costs
//! the same for any database. One thread at a time.

use super::checksums::PageChecksums;
use super::checksums::vfs::{Handle, guess_address, handle};
use super::error::checked;
use super::wal::squash::WalPosition;
use super::{Access, Connection, SqliteError, checking_vfs, sharing_descriptors};
use rusqlite::ffi;
use std::ffi::c_int;
use std::path::Path;
use std::sync::Arc;

const BUSY_TIMEOUT_MS: i32 = 5000;

/// A connection that reads raw pages. The database must be in WAL mode.
pub struct PageReader(pub(crate) Connection);

/// What a snapshot holds. `additions.c` has the same struct.
#[derive(Clone, Copy, Default)]
#[repr(C)]
pub struct Snapshot {
    pub schema_version: c_int,
    pub pages: u32,
    pub page_bytes: u32,
}

/// Opens a connection that only reads, through the page cache that all such connections share.
pub fn open_cached(path: &Path) -> Result<Connection, SqliteError> {
    let reader = sharing_descriptors(|| PageReader::connect(path))?;
    reader.use_cache();
    Ok(reader.0)
}

impl PageReader {
    fn connect(path: &Path) -> Result<PageReader, SqliteError> {
        Connection::open(path, Access::ReadOnly, Some(checking_vfs())).map(PageReader)
    }

    /// Opens the database and holds its newest state. All page readers share their descriptors.
    pub fn open(path: &Path) -> Result<(PageReader, Snapshot), SqliteError> {
        sharing_descriptors(|| {
            let mut reader = PageReader::connect(path)?;
            reader.0.set_busy_timeout_ms(BUSY_TIMEOUT_MS);
            // SAFETY: the connection is open, and has run nothing.
            unsafe { ferrolite_shrink(reader.0.db) };
            reader.hold().map(|snapshot| (reader, snapshot))
        })
    }

    /// Holds the newest state of the database, until [`PageReader::release`].
    pub fn hold(&mut self) -> Result<Snapshot, SqliteError> {
        let mut snapshot = Snapshot::default();
        // SAFETY: the connection is open, and `snapshot` can be written.
        checked(unsafe { ferrolite_hold_snapshot(self.0.db, &raw mut snapshot) }).map(|()| snapshot)
    }

    pub fn release(&mut self) -> Result<(), SqliteError> {
        // SAFETY: the connection is open.
        checked(unsafe { ferrolite_release_snapshot(self.0.db) })
    }

    /// Where in the WAL the snapshot that is held ends.
    pub fn position(&self) -> Option<WalPosition> {
        let header = self.database().snapshot()?;
        Some(WalPosition { salt: header.salt(), frames: header.frames() })
    }

    fn handle(&self, control: c_int) -> Option<&Handle> {
        // SAFETY: `open` has chosen the VFS. The only journal that a reader keeps open is a WAL.
        self.0.file(control).map(|file| unsafe { handle(file) })
    }

    fn database(&self) -> &Handle {
        self.handle(ffi::SQLITE_FCNTL_FILE_POINTER).expect("it is open")
    }

    pub fn checksums(&self) -> Arc<PageChecksums> {
        Arc::clone(&self.database().checksums)
    }

    /// From now on it reads through the shared page cache, so it no longer checks the disk.
    pub fn use_cache(&self) {
        self.database().cache_use.turn_on();
        // SAFETY: the connection is open, and uses no page at the moment.
        unsafe { ferrolite_fetch_pages(self.0.db, guess_address) };
    }

    /// Drops a part of the database file from the kernel's cache, and with its start the WAL.
    pub fn evict(&self, offset: u64, bytes: u64) {
        self.database().evict(offset, bytes);
        if let Some(wal) = self.handle(ffi::SQLITE_FCNTL_JOURNAL_POINTER).filter(|_| offset == 0) {
            wal.evict(0, 0);
        }
    }

    /// Reads a page, counted from 1. It fails unless a snapshot is held that has this page, and
    /// `out` has the size of a page.
    pub fn read(&mut self, page: u32, out: &mut [u8]) -> Result<(), SqliteError> {
        // SAFETY: the connection is open, and no more than the length of `out` is written.
        checked(unsafe { ferrolite_read_page(self.0.db, page, out.as_mut_ptr(), out.len()) })
    }
}

// See `additions.c`.
unsafe extern "C" {
    fn ferrolite_fetch_pages(
        db: *mut ffi::sqlite3,
        guess_address: unsafe extern "C" fn(*mut ffi::sqlite3_file, u32) -> *const u8,
    );
    fn ferrolite_shrink(db: *mut ffi::sqlite3);
    fn ferrolite_hold_snapshot(db: *mut ffi::sqlite3, snapshot: *mut Snapshot) -> c_int;
    fn ferrolite_release_snapshot(db: *mut ffi::sqlite3) -> c_int;
    fn ferrolite_read_page(db: *mut ffi::sqlite3, page: u32, out: *mut u8, bytes: usize) -> c_int;
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::Scratch;

    #[test]
    fn pages_are_those_of_the_snapshot_even_if_the_schema_cannot_be_parsed() {
        let scratch = Scratch::new();
        let path = scratch.dir().join("pages.sqlite");
        let writer = Connection::open(&path, Access::ReadWrite, None).unwrap();
        let sql = "PRAGMA page_size = 1024; PRAGMA journal_mode = WAL;
                   CREATE TABLE t(a); INSERT INTO t VALUES('old');
                   PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = 'CREATE nonsense'";
        writer.execute(sql).unwrap();
        let (mut reader, snapshot) = PageReader::open(&path).unwrap();
        assert_eq!((snapshot.schema_version, snapshot.pages, snapshot.page_bytes), (1, 2, 1024));
        writer.execute("UPDATE t SET a = 'new'").unwrap();
        let mut page = [0; 1024];
        reader.read(2, &mut page).unwrap();
        assert!(page.ends_with(b"old"));
        assert!(reader.read(3, &mut page).is_err() && reader.read(2, &mut page[1..]).is_err());
        reader.release().unwrap();
        assert!(reader.read(2, &mut page).is_err());
        reader.hold().unwrap();
        reader.read(2, &mut page).unwrap();
        assert!(page.ends_with(b"new"));
    }
}
