//! The files of an overlay: the database over its source, and its journals and temporary files.

use super::{JOURNAL_BYTES, JOURNAL_DELETE, ReadPage};
use crate::spill::{Spill, SpillError, SpillFile, pieces};
use crate::{SqliteError, code};
use byteorder::{BE, ByteOrder};
use std::ops::Range;
use std::sync::Arc;

/// Where a database counts its changes, so that each connection notices changes of others. The
/// second field tells for which count the header is valid.
const COUNTS: [Range<usize>; 2] = [24..28, 92..96];
const TEMPORARY_BLOCK_BYTES: usize = 4096;
/// Each transaction has a main journal, which lists only page numbers.
const JOURNAL_BLOCK_BYTES: usize = 1024;

/// One of the files.
#[derive(Clone, Copy)]
pub(super) enum FileId {
    Database,
    Temporary(usize),
}

pub(super) struct Content {
    spill: Arc<Spill>,
    page_bytes: usize,
    pub pages: u32,
    /// The number of pages of the source.
    pub source_pages: u32,
    source: ReadPage,
    /// The changed pages, at their offsets in the database.
    changed: SpillFile,
    temporary: Vec<Option<SpillFile>>,
    /// A buffer for one page. Each transaction begins by reading a part of the first.
    scratch: Vec<u8>,
    /// Replaces the change count of the source.
    count: Option<u32>,
    /// Why the source could not be read. SQLite would only report that a read failed.
    pub failure: Option<SqliteError>,
    pub spill_failure: Option<SpillError>,
    pub is_discarded: bool,
}

impl Content {
    pub fn new(spill: &Arc<Spill>, page_bytes: usize, pages: u32, source: ReadPage) -> Content {
        Content {
            spill: Arc::clone(spill),
            page_bytes,
            pages,
            source_pages: pages,
            source,
            changed: SpillFile::new(spill, page_bytes),
            temporary: Vec::new(),
            scratch: Vec::new(),
            count: None,
            failure: None,
            spill_failure: None,
            is_discarded: false,
        }
    }

    pub fn reset(&mut self, pages: u32) -> Result<(), SqliteError> {
        let count = match self.count {
            Some(count) if !self.is_changed() => count,
            _ => {
                let mut first = vec![0; self.page_bytes];
                self.read_page(1, &mut first)?;
                self.changed = SpillFile::new(&self.spill, self.page_bytes);
                BE::read_u32(&first[COUNTS[0].clone()])
            }
        };
        self.count = Some(count.wrapping_add(1));
        self.pages = pages;
        self.source_pages = pages;
        Ok(())
    }

    pub fn is_changed(&self) -> bool {
        self.changed.len() > 0
    }

    pub fn memory_bytes(&self) -> usize {
        self.temporary.iter().flatten().chain([&self.changed]).map(SpillFile::memory_bytes).sum()
    }

    pub fn growth_bytes(&self) -> u64 {
        u64::from(self.pages.saturating_sub(self.source_pages)) * self.page_bytes as u64
    }

    pub fn spill(&mut self) -> Result<(), SpillError> {
        let files = self.temporary.iter_mut().flatten();
        files.chain([&mut self.changed]).try_for_each(SpillFile::spill)
    }

    pub fn read_page(&mut self, page: u32, out: &mut [u8]) -> Result<(), SqliteError> {
        debug_assert!(
            self.source_pages <= self.pages,
            "truncated pages do not come back from the source"
        );
        let block = u64::from(page.saturating_sub(1));
        if page > self.source_pages || self.changed.is_written(block) {
            let offset = block * self.page_bytes as u64;
            return self.on_file(FileId::Database, |file| file.read(offset, out));
        }
        self.read_original(page, out)
    }

    /// Reads a page as it was before all changes.
    pub fn read_original(&mut self, page: u32, out: &mut [u8]) -> Result<(), SqliteError> {
        (self.source)(page, out).inspect_err(|error| self.failure = Some(error.clone()))?;
        if page == 1 {
            out[JOURNAL_BYTES].fill(JOURNAL_DELETE);
            if let Some(count) = self.count {
                COUNTS.into_iter().for_each(|at| BE::write_u32(&mut out[at], count));
            }
        }
        Ok(())
    }

    pub fn open_temporary(&mut self, is_main_journal: bool) -> FileId {
        let at = self.temporary.iter().position(Option::is_none).unwrap_or_else(|| {
            self.temporary.push(None);
            self.temporary.len() - 1
        });
        let block_bytes = if is_main_journal { JOURNAL_BLOCK_BYTES } else { TEMPORARY_BLOCK_BYTES };
        self.temporary[at] = Some(SpillFile::new(&self.spill, block_bytes));
        FileId::Temporary(at)
    }

    pub fn close(&mut self, id: FileId) {
        if let FileId::Temporary(at) = id {
            self.temporary[at] = None;
        }
    }

    pub fn len(&mut self, id: FileId) -> u64 {
        match id {
            FileId::Database => u64::from(self.pages) * self.page_bytes as u64,
            FileId::Temporary(_) => self.file(id).len(),
        }
    }

    /// Beyond the end of the file, it reads zeros.
    pub fn read(&mut self, id: FileId, offset: u64, out: &mut [u8]) -> Result<(), SqliteError> {
        if let FileId::Temporary(_) = id {
            return self.on_file(id, |file| file.read(offset, out));
        }
        for (block, from, piece) in pieces(self.page_bytes, offset, out.len()) {
            let page = u32::try_from(block + 1).unwrap_or(u32::MAX);
            let out = &mut out[piece];
            if out.len() == self.page_bytes {
                self.read_page(page, out)?;
            } else {
                let mut whole = std::mem::take(&mut self.scratch);
                whole.resize(self.page_bytes, 0);
                self.read_page(page, &mut whole)?;
                out.copy_from_slice(&whole[from..from + out.len()]);
                self.scratch = whole;
            }
        }
        Ok(())
    }

    pub fn write(&mut self, id: FileId, offset: u64, bytes: &[u8]) -> Result<(), SqliteError> {
        if let FileId::Database = id {
            let page_bytes = self.page_bytes as u64;
            // SQLite writes a database file in whole pages.
            if bytes.len() != self.page_bytes || !offset.is_multiple_of(page_bytes) {
                return Err(SqliteError::from_code(code::SQLITE_IOERR));
            }
            self.pages = self.pages.max(u32::try_from(offset / page_bytes + 1).unwrap_or(u32::MAX));
        }
        self.on_file(id, |file| file.write(offset, bytes))
    }

    pub fn truncate(&mut self, id: FileId, len: u64) -> Result<(), SqliteError> {
        if let FileId::Database = id {
            self.pages = u32::try_from(len / self.page_bytes as u64).unwrap_or(u32::MAX);
            self.source_pages = self.source_pages.min(self.pages);
        }
        self.on_file(id, |file| file.truncate(len))
    }

    fn file(&mut self, id: FileId) -> &mut SpillFile {
        match id {
            FileId::Database => &mut self.changed,
            FileId::Temporary(at) => self.temporary[at].as_mut().expect("SQLite has it open"),
        }
    }

    fn on_file(
        &mut self,
        id: FileId,
        operation: impl FnOnce(&mut SpillFile) -> Result<(), SpillError>,
    ) -> Result<(), SqliteError> {
        operation(self.file(id)).map_err(|error| {
            let is_io = matches!(error, SpillError::Io(_));
            let code = if is_io { code::SQLITE_IOERR } else { code::SQLITE_FULL };
            let text = error.to_string();
            self.spill_failure = Some(error);
            self.is_discarded = true;
            SqliteError { code, text }
        })
    }
}
