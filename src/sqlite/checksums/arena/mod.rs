//! The memory of the shared page cache, and all of its `unsafe` code. Any thread. This file needs
//! nothing else of the crate, so that `tests/sanitizers` can build it alone.
//!
//! A page's number decides its slot. Slots come in chunks, which are mapped when they are first
//! needed. The chunks are the buckets of linear hashing, so one more or less moves few pages.
//!
//! Readers take no lock. They use hazard pointers: a reader publishes the address of a slot (it
//! *pins* it), and then checks that the slot is still there and has its page. The [`Editor`] first
//! withdraws a slot or a chunk, and then leaves its memory alone if it is pinned. These steps are
//! sequentially consistent, so one of the two notices the other.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::ops::Range;
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64, AtomicUsize};

/// The size of a huge page.
pub(super) const CHUNK_BYTES: usize = 2 * 1024 * 1024;
/// Since Linux 6.1. The `libc` crate lacks it for some targets.
const MADV_COLLAPSE: libc::c_int = 25;
const PINS_PER_ROW: usize = 15;

/// It precedes the content of each slot. Zeros mean that the slot was never used.
#[repr(C, align(64))]
struct Label {
    /// SQLite may read a few bytes beyond a malformed page before it notices.
    padding: [u8; 32],
    /// 0: none.
    page: AtomicU32,
    /// No other page has wanted the slot since this one was last read.
    is_used: AtomicBool,
    /// SQLite has found that all cells of this content lie within the page.
    is_checked: AtomicBool,
    /// The times at which the page has this content.
    from: AtomicU64,
    until: AtomicU64,
}

/// Pins of one reader, in cache lines that no other reader writes to.
#[repr(align(128))]
struct Row {
    is_taken: AtomicBool,
    pins: [AtomicUsize; PINS_PER_ROW],
}

static ROWS: [Row; 1024] = [const {
    Row { is_taken: AtomicBool::new(false), pins: [const { AtomicUsize::new(0) }; PINS_PER_ROW] }
}; _];
/// No row from here on was ever taken.
static ROWS_END: AtomicUsize = AtomicUsize::new(0);

fn is_pinned(addresses: Range<usize>) -> bool {
    let taken = ROWS[..ROWS_END.load(SeqCst)].iter().filter(|row| row.is_taken.load(SeqCst));
    taken.flat_map(|row| &row.pins).any(|pin| addresses.contains(&pin.load(SeqCst)))
}

/// The pages that one reader holds. It has rows only while it holds any.
#[derive(Default)]
pub(super) struct Pins {
    rows: Vec<&'static Row>,
    count: usize,
    /// The row that it tries first.
    usual: usize,
}

impl Pins {
    fn find(&self, address: usize) -> Option<&'static AtomicUsize> {
        self.rows.iter().find_map(|row| row.pins.iter().find(|pin| pin.load(Relaxed) == address))
    }

    #[inline(never)]
    fn take_row(&mut self) -> Option<&'static AtomicUsize> {
        let take = |at: &usize| {
            !ROWS[*at].is_taken.load(Relaxed) && !ROWS[*at].is_taken.swap(true, SeqCst)
        };
        self.usual = [self.usual].into_iter().chain(0..ROWS.len()).find(take)?;
        if ROWS_END.load(SeqCst) <= self.usual {
            ROWS_END.fetch_max(self.usual + 1, SeqCst);
        }
        self.rows.push(&ROWS[self.usual]);
        Some(&ROWS[self.usual].pins[0])
    }

    /// `None`: all rows are taken.
    #[inline]
    fn pin(&mut self, content: *const u8) -> Option<()> {
        self.find(0).or_else(|| self.take_row())?.store(content.addr(), SeqCst);
        self.count += 1;
        Some(())
    }

    /// Ends the use of what [`Arena::get`] has given.
    #[inline]
    pub fn unpin(&mut self, content: NonNull<u8>) {
        let Some(pin) = self.find(content.addr().get()) else { return };
        pin.store(0, Release);
        self.count -= 1;
        if self.count == 0 {
            self.rows.drain(..).for_each(|row| row.is_taken.store(false, Release));
        }
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        for row in &self.rows {
            row.pins.iter().for_each(|pin| pin.store(0, Release));
            row.is_taken.store(false, Release);
        }
    }
}

/// The memory of a chunk, aligned to its size.
pub(super) struct Mapping(*mut u8);

// SAFETY: it owns the memory, whose use the arena synchronises.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    fn new() -> Option<Mapping> {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: it maps new memory, and unmaps what lies around its last aligned part.
        unsafe {
            let all = libc::mmap(ptr::null_mut(), 2 * CHUNK_BYTES, access, kind, -1, 0);
            if all == libc::MAP_FAILED {
                return None;
            }
            let after = all.addr() % CHUNK_BYTES;
            let start = all.byte_add(CHUNK_BYTES - after);
            libc::munmap(all, CHUNK_BYTES - after);
            if after > 0 {
                libc::munmap(start.byte_add(CHUNK_BYTES), after);
            }
            // Otherwise one page could make all of it resident.
            libc::madvise(start, CHUNK_BYTES, libc::MADV_NOHUGEPAGE);
            Some(Mapping(start.cast()))
        }
    }

    /// Asks for one huge page. An older kernel makes it some time later.
    pub fn make_huge(&self) {
        for advice in [libc::MADV_HUGEPAGE, MADV_COLLAPSE] {
            // SAFETY: the memory is mapped, and keeps its content.
            unsafe { libc::madvise(self.0.cast(), CHUNK_BYTES, advice) };
        }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the arena drops it when it is withdrawn and not pinned, or with itself.
        unsafe { libc::munmap(self.0.cast(), CHUNK_BYTES) };
    }
}

struct Chunk {
    mapping: Arc<Mapping>,
    /// The slots that were ever used, and so are resident.
    filled: u32,
    is_huge: bool,
}

#[derive(Default)]
struct Chunks {
    mapped: BTreeMap<usize, Chunk>,
    withdrawn: Vec<Chunk>,
    /// The resident slots of all chunks, mapped or withdrawn.
    filled: usize,
}

pub(super) struct Arena {
    page_bytes: usize,
    slots_per_chunk: u32,
    /// 2^64 divided by that, rounded up. A division would take longer than the rest of a look-up.
    reciprocal: u64,
    /// The address of each chunk, or null.
    starts: Box<[AtomicPtr<u8>]>,
    /// So many chunks may be mapped.
    limit: AtomicUsize,
    chunks: Mutex<Chunks>,
}

/// The chunk for this run of page numbers.
fn chunk_of(run: usize, limit: usize) -> usize {
    let mask = limit.next_power_of_two() - 1;
    if run & mask < limit { run & mask } else { run & (mask >> 1) }
}

impl Arena {
    /// It may have `limit` chunks at first, and never more than `limit_max`.
    pub fn new(page_bytes: usize, limit: usize, limit_max: usize) -> Arena {
        assert!(page_bytes.is_multiple_of(align_of::<Label>()) && page_bytes <= 65536);
        assert!((1..=limit_max).contains(&limit));
        // The last page needs padding too.
        let slots = (CHUNK_BYTES - size_of::<Label>()) / (size_of::<Label>() + page_bytes);
        Arena {
            page_bytes,
            slots_per_chunk: slots as u32,
            reciprocal: u64::MAX / slots as u64 + 1,
            starts: (0..limit_max).map(|_| AtomicPtr::default()).collect(),
            limit: AtomicUsize::new(limit),
            chunks: Mutex::default(),
        }
    }

    pub fn page_bytes(&self) -> usize {
        self.page_bytes
    }

    fn slot_bytes(&self) -> usize {
        size_of::<Label>() + self.page_bytes
    }

    /// Whether a lower page has the same slot.
    pub fn is_beyond(&self, page: u32) -> bool {
        (page / self.slots_per_chunk) as usize >= self.limit.load(Relaxed)
    }

    /// The chunk of a page, and the offset of its content there.
    #[inline]
    fn place_of(&self, page: u32) -> (usize, usize) {
        let run = ((u128::from(page) * u128::from(self.reciprocal)) >> 64) as u32;
        let slot = page - run * self.slots_per_chunk;
        debug_assert!(slot < self.slots_per_chunk, "the reciprocal divides exactly");
        let chunk = chunk_of(run as usize, self.limit.load(Relaxed));
        (chunk, slot as usize * self.slot_bytes() + size_of::<Label>())
    }

    /// Where the page would be, or null. It is only good for a prefetch.
    pub fn guess_address(&self, page: u32) -> *const u8 {
        let (chunk, offset) = self.place_of(page);
        let start = self.starts[chunk].load(Relaxed);
        if start.is_null() { start } else { start.wrapping_add(offset) }
    }

    /// The content that the page has at `time`, unless it was stored for a time before `origin`. It
    /// can be read until it is unpinned or the arena is dropped.
    #[inline]
    pub fn get(&self, page: u32, origin: u64, time: u64, pins: &mut Pins) -> Option<NonNull<u8>> {
        let (chunk, offset) = self.place_of(page);
        let start = NonNull::new(self.starts[chunk].load(Relaxed)).filter(|_| page > 0)?;
        let content = NonNull::new(start.as_ptr().wrapping_add(offset))?;
        pins.pin(content.as_ptr())?;
        if self.starts[chunk].load(SeqCst) == start.as_ptr() {
            // SAFETY: the chunk was not withdrawn before the pin, so it stays mapped.
            let label = unsafe { label_of(content.as_ptr()) };
            if label.page.load(SeqCst) == page
                && (origin..=time).contains(&label.from.load(Relaxed))
                && time < label.until.load(Relaxed)
            {
                if !label.is_used.load(Relaxed) {
                    label.is_used.store(true, Relaxed);
                }
                return Some(content);
            }
        }
        pins.unpin(content);
        None
    }

    pub fn edit(&self) -> Editor<'_> {
        Editor { arena: self, chunks: self.chunks.lock() }
    }

    /// `None`: another thread is editing.
    pub fn try_edit(&self) -> Option<Editor<'_>> {
        Some(Editor { arena: self, chunks: self.chunks.try_lock()? })
    }
}

/// # Safety
/// `content` is that of a slot, whose chunk stays mapped for `'a`.
unsafe fn label_of<'a>(content: *mut u8) -> &'a Label {
    // SAFETY: see above. Zeros are valid, and all fields that change are atomic.
    unsafe { &*content.cast::<Label>().sub(1) }
}

/// The address of `Label::is_checked`, for atomic use by `transactions.c`.
///
/// # Safety
/// `content` comes from [`Arena::get`], and stays pinned while the flag is used.
pub unsafe extern "C" fn checked_flag(content: *mut u8) -> *mut bool {
    // SAFETY: see above.
    unsafe { label_of(content) }.is_checked.as_ptr()
}

/// The one thread that may change an arena.
pub(super) struct Editor<'a> {
    arena: &'a Arena,
    chunks: MutexGuard<'a, Chunks>,
}

impl Editor<'_> {
    /// `offset` is that of a slot's content.
    fn slot(&self, chunk: usize, offset: usize) -> Option<(&Label, *mut u8)> {
        let content = NonNull::new(self.arena.starts[chunk].load(Relaxed))?.as_ptr();
        let content = content.wrapping_add(offset);
        // SAFETY: only this editor can withdraw the chunk, and it is borrowed.
        Some((unsafe { label_of(content) }, content))
    }

    pub fn used_bytes(&self) -> usize {
        self.chunks.filled * self.arena.slot_bytes()
    }

    /// Offers the content that a page has at these times, which begin above 0. Another page in its
    /// slot gets a second chance, and gives way only if `may_evict` agrees.
    pub fn store(
        &mut self,
        page: u32,
        times: Range<u64>,
        bytes: &[u8],
        may_evict: impl FnOnce() -> bool,
    ) {
        assert!(bytes.len() == self.arena.page_bytes && times.start > 0);
        let (chunk, offset) = self.arena.place_of(page);
        debug_assert!(
            chunk < self.arena.limit.load(Relaxed),
            "only chunks within the limit are mapped"
        );
        debug_assert!(
            offset + bytes.len() + size_of::<Label>() <= CHUNK_BYTES,
            "a page and its padding lie within the chunk"
        );
        if self.slot(chunk, offset).is_none()
            && let Some(mapping) = Mapping::new().map(Arc::new)
        {
            self.arena.starts[chunk].store(mapping.0, SeqCst);
            let old =
                self.chunks.mapped.insert(chunk, Chunk { mapping, filled: 0, is_huge: false });
            debug_assert!(old.is_none(), "a chunk is unmapped only after its withdrawal");
        }
        let Some((label, content)) = self.slot(chunk, offset) else { return };
        let old = label.page.load(Relaxed);
        let from = label.from.load(Relaxed);
        let is_kept = match old {
            0 => false,
            _ if old == page => from > times.start,
            _ => !may_evict() || label.is_used.swap(false, Relaxed),
        };
        if is_kept {
            return;
        }
        label.page.store(0, SeqCst);
        if from > 0 && is_pinned(content.addr()..content.addr() + 1) {
            return label.page.store(old, SeqCst);
        }
        // SAFETY: the slot has this size. No reader holds it, and none accepts it without a page.
        unsafe { content.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        label.is_used.store(true, Relaxed);
        label.is_checked.store(false, Relaxed);
        label.from.store(times.start, Relaxed);
        label.until.store(times.end, Relaxed);
        label.page.store(page, SeqCst);
        if from == 0 {
            self.chunks.filled += 1;
            self.chunks.mapped.entry(chunk).and_modify(|chunk| chunk.filled += 1);
        }
    }

    /// The page changes at this time.
    pub fn expire(&self, page: u32, time: u64) {
        let (chunk, offset) = self.arena.place_of(page);
        if let Some((label, _)) = self.slot(chunk, offset)
            && label.page.load(Relaxed) == page
        {
            label.until.fetch_min(time, Relaxed);
        }
    }

    /// Moves the limit by one chunk. False: it has arrived, or can go no further.
    pub fn step_towards(&mut self, wanted: usize) -> bool {
        let arena = self.arena;
        let limit = self.arena.limit.load(Relaxed);
        let wanted = wanted.clamp(1, arena.starts.len());
        if wanted < limit {
            arena.limit.store(limit - 1, Relaxed);
            arena.starts[limit - 1].store(ptr::null_mut(), SeqCst);
            let chunk = self.chunks.mapped.remove(&(limit - 1));
            self.chunks.withdrawn.extend(chunk);
        } else if wanted > limit {
            arena.limit.store(limit + 1, Relaxed);
            // Pages that now belong to the new chunk would no longer expire in their old one.
            let split = chunk_of(limit, limit);
            let offsets = (size_of::<Label>()..).step_by(arena.slot_bytes());
            let slots = offsets.take(arena.slots_per_chunk as usize);
            for (label, _) in slots.map_while(|offset| self.slot(split, offset)) {
                let page = label.page.load(Relaxed);
                if page > 0 && arena.place_of(page).0 != split {
                    label.page.store(0, SeqCst);
                }
            }
        }
        wanted != limit
    }

    /// The withdrawn chunks that no reader holds. Dropping them frees their memory.
    pub fn take_unused(&mut self) -> Vec<Arc<Mapping>> {
        debug_assert_eq!(
            self.chunks
                .mapped
                .values()
                .chain(&self.chunks.withdrawn)
                .map(|it| it.filled as usize)
                .sum::<usize>(),
            self.chunks.filled,
            "every resident slot is counted"
        );
        let Chunks { withdrawn, filled, .. } = &mut *self.chunks;
        let unused = withdrawn.extract_if(.., |chunk| {
            !is_pinned(chunk.mapping.0.addr()..chunk.mapping.0.addr() + CHUNK_BYTES)
        });
        unused.inspect(|chunk| *filled -= chunk.filled as usize).map(|it| it.mapping).collect()
    }

    /// Chunks so full that a huge page wastes little. Each is given once.
    pub fn take_dense(&mut self, count_max: usize) -> Vec<Arc<Mapping>> {
        let filled_min = self.arena.slots_per_chunk / 4 * 3;
        let chunks = self.chunks.mapped.values_mut();
        let dense = chunks.filter(|chunk| !chunk.is_huge && chunk.filled >= filled_min);
        let take = |chunk: &mut Chunk| {
            chunk.is_huge = true;
            Arc::clone(&chunk.mapping)
        };
        dense.take(count_max).map(take).collect()
    }
}

#[cfg(test)]
mod tests;
