//! Which version of a page a read must get, and so what it may take from the shared cache.
//!
//! The record is reviewed whenever a snapshot begins, so it has every commit of that snapshot, also
//! those of other programs. While it is in doubt, the cache is not used.

use super::cache::{Page, Version};
use super::review::Trust;
use super::side_file::UNKNOWN;
use super::wal_file::FRAME_HEADER_BYTES;
use super::{Place, Read, Shared, Sums};
use crate::db::sqlite::wal_index::Index;
use std::cell::{Cell, RefCell};

/// One snapshot evicts at most so many pages, so that a scan does not flush the cache.
const EVICTIONS_MAX: u32 = 64;

thread_local! {
    static IS_BYPASSED: Cell<bool> = const { Cell::new(false) };
}

/// Runs work whose reads must come from the files.
pub(crate) fn without_cache<T>(work: impl FnOnce() -> T) -> T {
    IS_BYPASSED.set(true);
    let result = work();
    IS_BYPASSED.set(false);
    result
}

/// How one connection uses the cache. The applier never does, so nothing from the cache can reach
/// the files. Neither do scrubs, backups and divergence checks.
#[derive(Default)]
pub(in crate::db::sqlite) struct CacheUse {
    is_on: Cell<bool>,
    evictions: Cell<u32>,
    /// The pages that SQLite reads in place.
    lent: RefCell<Vec<Page>>,
}

impl CacheUse {
    /// The connection must be read-only.
    pub fn turn_on(&self) {
        self.is_on.set(true);
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on.get() && !IS_BYPASSED.get()
    }

    pub(super) fn begin_snapshot(&self) {
        self.evictions.set(0);
    }

    /// Keeps a page alive until [`CacheUse::take_back`] gets its address.
    pub(super) fn lend(&self, page: Page) -> *const u8 {
        let address = page.as_ptr();
        self.lent.borrow_mut().push(page);
        address
    }

    pub(super) fn take_back(&self, address: *const u8) {
        let mut lent = self.lent.borrow_mut();
        if let Some(at) = lent.iter().rposition(|page| page.as_ptr() == address) {
            lent.swap_remove(at);
        }
    }

    fn may_evict(&self) -> bool {
        self.evictions.replace(self.evictions.get().saturating_add(1)) < EVICTIONS_MAX
    }
}

impl Shared {
    /// `None`: it is no read of a page, or the record cannot tell.
    fn version_at(&self, place: &Place, bytes: usize, index: &Index<'_>) -> Option<Version> {
        let state = &self.state;
        let end = state.end_of(&place.snapshot);
        let is_known = self.trust == Trust::Sound && state.commit.is_some();
        if !is_known || end > state.committed || bytes != state.table.page_bytes as usize {
            return None;
        }
        let version = if place.is_wal {
            let (number, within) = state.frame_at(place.offset)?;
            let is_page = within == FRAME_HEADER_BYTES
                && state.is_in_snapshot(number, &place.snapshot, index);
            state.frames.get(number).filter(|_| is_page)?.version()
        } else {
            let page = (place.offset >> bytes.trailing_zeros()) as u32 + 1;
            let unchanged = || Version { page, sum: state.table.get(page), stamp: self.load };
            state.frames.version(page, end).map_or_else(unchanged, |(_, frame)| frame.version())
        };
        (version.sum != UNKNOWN).then_some(version)
    }
}

impl Sums {
    /// `None`: the file must be read.
    pub(super) fn cached(&self, place: &Place, bytes: usize, index: &Index<'_>) -> Option<Page> {
        let shared = self.shared.read();
        let page = self.cache.get(shared.version_at(place, bytes, index)?)?;
        (page.content().len() == bytes).then_some(page)
    }

    /// Keeps what was read from a file, if it has the checksum of its version.
    pub(super) fn cache(&self, read: &Read, index: &Index<'_>, content: &[u8], user: &CacheUse) {
        let shared = self.shared.read();
        let version = shared.version_at(&read.place, content.len(), index);
        if let Some(version) = version.filter(|it| it.sum == read.sum(it.page)) {
            self.cache.insert(version, content, || user.may_evict());
        }
    }
}
