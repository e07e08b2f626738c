//! Which version of a page a read must get, and so what it may take from the shared cache.
//!
//! The record is reviewed whenever a snapshot begins, so it has every commit of that snapshot, also
//! those of other programs. While it is suspect, the cache is not used.

use super::arena::Pins;
use super::cache::Time;
use super::review::Trust;
use super::side_file::UNKNOWN;
use super::{PageChecksums, Place, Read, Shared};
use crate::FRAME_HEADER_BYTES;
use crate::wal::index::{Header, Index};
use std::cell::{Cell, RefCell};
use std::ptr::NonNull;

/// One snapshot evicts at most so many pages, so that a scan does not flush the cache.
const EVICTIONS_MAX: u32 = 64;

thread_local! {
    static IS_BYPASSED: Cell<bool> = const { Cell::new(false) };
}

/// Runs work whose reads must come from the files.
pub fn without_cache<T>(work: impl FnOnce() -> T) -> T {
    IS_BYPASSED.set(true);
    let result = work();
    IS_BYPASSED.set(false);
    result
}

/// How one connection uses the cache. The applier never does, so nothing from the cache can reach
/// the files. Neither do scrubs, backups and divergence checks.
#[derive(Default)]
pub(crate) struct CacheUse {
    is_on: Cell<bool>,
    evictions: Cell<u32>,
    /// That of the current snapshot, from its first look-up on.
    time: Cell<Option<Time>>,
    /// The pages that SQLite reads in place.
    pins: RefCell<Pins>,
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
        self.time.set(None);
    }

    pub(super) fn end_snapshot(&self) {
        self.time.set(None);
    }

    /// Ends the use of what [`PageChecksums::cached`] has given.
    pub(super) fn unpin(&self, content: NonNull<u8>) {
        self.pins.borrow_mut().unpin(content);
    }

    fn may_evict(&self) -> bool {
        self.evictions.replace(self.evictions.get().saturating_add(1)) < EVICTIONS_MAX
    }
}

impl Shared {
    /// The last frame of a snapshot. `None`: the record cannot tell.
    fn end_of(&self, snapshot: &Header) -> Option<u32> {
        let state = &self.state;
        let end = self.state.end_of(snapshot);
        let is_known = self.trust == Trust::Sound && state.commit.is_some();
        (is_known && end <= state.committed).then_some(end)
    }

    /// `None`: it is no read of a page, or the record cannot tell.
    fn page_at(&self, place: &Place, bytes: usize, index: &Index<'_>) -> Option<u32> {
        let state = &self.state;
        if bytes != state.table.page_bytes as usize {
            return None;
        } else if !place.is_wal {
            return Some(page_in_database(place.offset, bytes));
        }
        let (number, within) = state.frame_at(place.offset)?;
        let is_page =
            within == FRAME_HEADER_BYTES && state.is_in_snapshot(number, &place.snapshot, index);
        Some(state.frames.get(number).filter(|_| is_page)?.page)
    }
}

/// The page at an offset of the database file.
pub(super) fn page_in_database(offset: u64, bytes: usize) -> u32 {
    (offset >> bytes.trailing_zeros()) as u32 + 1
}

impl PageChecksums {
    /// The content of a page in a snapshot, whichever file has it. It can be read until `user`
    /// takes it back. `None`: the file must be read.
    #[inline]
    pub(super) fn cached(
        &self,
        page: u32,
        bytes: usize,
        snapshot: impl FnOnce() -> Option<Header>,
        user: &CacheUse,
    ) -> Option<NonNull<u8>> {
        let time = user.time.get().or_else(|| self.note_time(&snapshot()?, user))?;
        self.cache.get(page, bytes, time, &mut user.pins.borrow_mut())
    }

    #[inline(never)]
    fn note_time(&self, snapshot: &Header, user: &CacheUse) -> Option<Time> {
        let shared = self.shared.read();
        user.time.set(Some(shared.state.frames.time(shared.end_of(snapshot)?)));
        user.time.get()
    }

    /// The page that a read asks for.
    pub(super) fn page_at(&self, place: &Place, bytes: usize, index: &Index<'_>) -> Option<u32> {
        match place.is_wal {
            true => self.shared.read().page_at(place, bytes, index),
            false => Some(page_in_database(place.offset, bytes)),
        }
    }

    /// Keeps what was read from a file, if it has the checksum of its version.
    pub(super) fn cache(&self, read: &Read, index: &Index<'_>, content: &[u8], user: &CacheUse) {
        let shared = self.shared.read();
        let page = shared.page_at(&read.place, content.len(), index);
        let Some((page, end)) = page.zip(shared.end_of(&read.place.snapshot)) else { return };
        let (frame, times) = shared.state.frames.times(page, end);
        debug_assert!(
            end > shared.state.frames.count()
                || times.contains(&shared.state.frames.time(end).stamp),
            "a page is cached for the time of the snapshot that has read it"
        );
        let sum = frame.map_or_else(|| shared.state.table.get(page), |frame| frame.sum);
        if sum != UNKNOWN && sum == read.sum(page) {
            self.cache.insert(page, times, content, || user.may_evict());
        }
    }
}
