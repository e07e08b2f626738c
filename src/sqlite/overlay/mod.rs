//! An [`Overlay`] is a private copy-on-write view of a database. SQLite reads unchanged pages from
//! a source, and its writes never reach that source. Open transactions and backups use overlays.
//!
//! `content` holds the changed pages and journals, which may spill from memory to disk. SQLite
//! reaches them through `vfs`. Only one thread at a time may use an overlay.

mod content;
pub mod source;
mod vfs;

use super::{Access, Connection, SqliteError};
use crate::spill::{Spill, SpillError};
use content::Content;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;

/// Bytes 18 and 19 of a database tell which kind of journal it uses. An overlay has no WAL.
pub const JOURNAL_BYTES: std::ops::Range<usize> = 18..20;
/// The value of these bytes for a rollback journal.
pub const JOURNAL_DELETE: u8 = 1;
/// Most bytes of changed pages if they cannot spill. Beyond this, a change fails as on a full disk.
const IN_MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Reads a page (counted from 1) into the buffer, which it must fill completely.
pub type ReadPage = Box<dyn FnMut(u32, &mut [u8]) -> Result<(), SqliteError> + Send>;

pub struct Overlay {
    content: Arc<Mutex<Content>>,
    name: vfs::Name,
}

impl Overlay {
    /// An overlay over a database of `pages` pages that `source` reads. Nothing is written to disk.
    /// Memory holds only pages that were changed and are not empty.
    pub fn new(page_bytes: usize, pages: u32, source: ReadPage) -> Overlay {
        Overlay::spilling(&Spill::in_memory(IN_MEMORY_BYTES_MAX), page_bytes, pages, source)
    }

    /// Like [`Overlay::new`], but changed pages move to disk beyond the memory budget of `spill`.
    pub fn spilling(
        spill: &Arc<Spill>,
        page_bytes: usize,
        pages: u32,
        source: ReadPage,
    ) -> Overlay {
        let content = Arc::new(Mutex::new(Content::new(spill, page_bytes, pages, source)));
        Overlay { name: vfs::Name::register(&content), content }
    }

    /// A connection that reads the database and changes the overlay. Drop it before you read pages
    /// from the overlay.
    pub fn connect(&self) -> Result<Connection, SqliteError> {
        Connection::open(Path::new(&self.name.path()), Access::ReadWrite, Some(vfs::register()))
    }

    /// The temporary files that `work` opens through a connection of this overlay spill as its
    /// pages do: statement journals, sorters, temporary tables. Otherwise they are SQLite's own.
    pub fn with_temporary_files<T>(&self, work: impl FnOnce() -> T) -> T {
        self.name.with_temporary_files(work)
    }

    /// Forgets all changes. Call it when the source reads another state of the database, which now
    /// has `pages` pages. A connection notices the change when it begins to read.
    pub fn reset(&self, pages: u32) -> Result<(), SqliteError> {
        self.content.lock().reset(pages)
    }

    /// Whether SQLite has written a page.
    pub fn is_changed(&self) -> bool {
        self.content.lock().is_changed()
    }

    /// The memory that the changed pages, journals and temporary files occupy.
    pub fn memory_bytes(&self) -> usize {
        self.content.lock().memory_bytes()
    }

    /// The number of pages without the changes.
    pub fn source_pages(&self) -> u32 {
        self.content.lock().source_pages
    }

    /// How much larger than its source the overlay is.
    pub fn growth_bytes(&self) -> u64 {
        self.content.lock().growth_bytes()
    }

    /// Moves the changed pages, journals and temporary files from memory to disk.
    pub fn spill(&self) -> Result<(), SpillError> {
        self.content.lock().spill()
    }

    /// Why a file could not spill or be read back. From then on, the overlay is discarded.
    pub fn spill_failure(&self) -> Option<SpillError> {
        self.content.lock().spill_failure.clone()
    }

    /// Makes all further reads and writes of SQLite fail. So a connection that closes does not
    /// restore its changed pages, which may be gigabytes.
    pub fn discard(&self) {
        self.content.lock().is_discarded = true;
    }

    /// The current number of pages.
    pub fn pages(&self) -> u32 {
        self.content.lock().pages
    }

    /// Reads the current content of a page (counted from 1) into `out`. `out` must have the size of
    /// a page.
    pub fn read_page(&self, page: u32, out: &mut [u8]) -> Result<(), SqliteError> {
        self.content.lock().read_page(page, out)
    }

    /// Why the source could not be read, if it has failed.
    pub fn failure(&self) -> Option<SqliteError> {
        self.content.lock().failure.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusqlite::ffi;

    const PAGE_BYTES: usize = 4096;

    /// The bytes of a new database after this SQL has run.
    fn made(name: &str, sql: &str) -> Vec<u8> {
        let path =
            std::env::temp_dir().join(format!("ferrolite-overlay-{}-{name}", std::process::id()));
        let _ = std::fs::remove_file(&path);
        let connection = Connection::open(&path, Access::ReadWrite, None).unwrap();
        connection.execute(sql).unwrap();
        drop(connection);
        let bytes = std::fs::read(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        bytes
    }

    fn over(bytes: Vec<u8>) -> Overlay {
        let pages = u32::try_from(bytes.len() / PAGE_BYTES).unwrap();
        let read = move |page: u32, out: &mut [u8]| {
            let at = (page as usize - 1) * PAGE_BYTES;
            out.copy_from_slice(&bytes[at..at + PAGE_BYTES]);
            Ok(())
        };
        Overlay::new(PAGE_BYTES, pages, Box::new(read))
    }

    #[test]
    fn changes_stay_in_memory_and_can_be_read_as_pages() {
        let sql = "CREATE TABLE t(x); CREATE TABLE u(x);
                   INSERT INTO t SELECT randomblob(3000) FROM (SELECT 1 FROM pragma_function_list LIMIT 50);
                   INSERT INTO u VALUES(7)";
        let overlay = over(made("changes", sql));
        let connection = overlay.connect().unwrap();
        connection
            .execute("PRAGMA journal_mode=OFF; PRAGMA secure_delete=ON; DROP TABLE t")
            .unwrap();
        assert_eq!(connection.query_integer("SELECT x FROM u").unwrap(), Some(7));
        drop(connection);
        assert!(overlay.memory_bytes() <= 4 * PAGE_BYTES, "pages of zeros take no memory");
        let mut bytes = vec![0; overlay.pages() as usize * PAGE_BYTES];
        for (at, page) in bytes.chunks_mut(PAGE_BYTES).enumerate() {
            overlay.read_page(at as u32 + 1, page).unwrap();
        }
        let again = over(bytes);
        let connection = again.connect().unwrap();
        assert_eq!(connection.query_texts("PRAGMA integrity_check").unwrap(), ["ok"]);
        assert_eq!(connection.query_texts("SELECT name FROM sqlite_schema").unwrap(), ["u"]);
    }

    #[test]
    fn the_error_of_a_failing_source_is_reported() {
        let failure = SqliteError { code: ffi::SQLITE_IOERR, text: "the disk is gone".to_owned() };
        let reported = failure.clone();
        let overlay = Overlay::new(PAGE_BYTES, 3, Box::new(move |_, _| Err(reported.clone())));
        let read = overlay
            .connect()
            .and_then(|connection| connection.execute("SELECT * FROM sqlite_schema"));
        assert!(read.is_err());
        assert_eq!(overlay.failure(), Some(failure));
    }
}
