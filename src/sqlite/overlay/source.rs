//! The snapshot below an overlay. One thread at a time.
//!
//! SQLite cannot start its WAL again while a snapshot is held in it, and transactions that overlap
//! hold one for ever. So a source can *advance*: it copies its version of the pages that others
//! have changed, and then holds the newest state. What the transaction reads stays the same.

use super::Overlay;
use crate::pages::{PageReader, Snapshot};
use crate::spill::{Spill, SpillError, SpillFile};
use crate::wal::squash::Wal;
use crate::{Connection, SqliteError, code};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

pub struct Source {
    reader: PageReader,
    /// The snapshot that the transaction sees.
    pub snapshot: Snapshot,
    copies: SpillFile,
    /// The offset of each page in `copies`.
    offsets: BTreeMap<u32, u64>,
    /// A delete frees pages without writing them, so they are not copied, and must not be punched.
    free_pages: Option<Arc<()>>,
}

impl Source {
    /// Holds the newest snapshot of `path`, and opens an overlay on it. The three parts belong
    /// together, and one thread at a time may use them.
    pub fn open(
        path: &Path,
        spill: &Arc<Spill>,
    ) -> Result<(Arc<Mutex<Source>>, Overlay, Connection), SqliteError> {
        let (reader, snapshot) = PageReader::open(path)?;
        reader.use_cache();
        let copies = SpillFile::new(spill, snapshot.page_bytes as usize);
        let source =
            Source { reader, snapshot, copies, offsets: BTreeMap::new(), free_pages: None };
        let source = Arc::new(Mutex::new(source));
        let shared = Arc::clone(&source);
        let read = Box::new(move |page, out: &mut [u8]| shared.lock().read(page, out));
        let file = Overlay::spilling(spill, snapshot.page_bytes as usize, snapshot.pages, read);
        // From now on the file counts its own changes.
        file.reset(snapshot.pages)?;
        let connection = file.connect()?;
        // SAFETY: the connection's file owns a reference to the source, whose reader is never
        // replaced.
        unsafe { connection.set_source(&source.lock().reader) };
        Ok((source, file, connection))
    }

    /// Holds the newest snapshot, and gives the one before.
    pub fn renew(&mut self) -> Result<Snapshot, SqliteError> {
        Ok(std::mem::replace(&mut self.snapshot, self.reader.hold()?))
    }

    pub fn release(&mut self) -> Result<(), SqliteError> {
        self.reader.release()
    }

    pub fn has_copies(&self) -> bool {
        !self.offsets.is_empty()
    }

    fn read(&mut self, page: u32, out: &mut [u8]) -> Result<(), SqliteError> {
        match self.offsets.get(&page) {
            Some(offset) => self.copies.read(*offset, out).map_err(failed),
            None => self.reader.read(page, out),
        }
    }

    /// The pages that [`Source::advance`] must copy: those that were changed or cut off.
    pub fn outdated(&self, wal: &Wal) -> Option<BTreeSet<u32>> {
        let held = self.reader.position()?;
        let changed = wal.pages_after(if held.salt == wal.end().salt { held.frames } else { 0 })?;
        let pages = changed.into_iter().chain(wal.database_pages() + 1..=self.snapshot.pages);
        let is_needed = |it: &u32| *it <= self.snapshot.pages && !self.offsets.contains_key(it);
        Some(pages.filter(is_needed).collect())
    }

    /// Nothing may have been committed since [`Source::outdated`]. After an error, reads return the
    /// same pages as before, or fail.
    pub fn advance(
        &mut self,
        overlay: &Connection,
        outdated: BTreeSet<u32>,
    ) -> Result<(), SqliteError> {
        if !outdated.is_empty() {
            overlay.distrust_source();
        }
        let mut content = vec![0; self.snapshot.page_bytes as usize];
        for page in outdated {
            self.free_pages.get_or_insert_with(|| self.reader.checksums().keep_free_pages());
            self.reader.read(page, &mut content)?;
            let offset = self.copies.len();
            // The memory is for transactions that run.
            self.copies
                .write(offset, &content)
                .and_then(|()| self.copies.spill())
                .map_err(failed)?;
            self.offsets.insert(page, offset);
        }
        self.reader.release()?;
        self.reader.hold().map(drop)
    }
}

fn failed(error: SpillError) -> SqliteError {
    SqliteError { code: code::SQLITE_IOERR, text: error.to_string() }
}
