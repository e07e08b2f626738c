//! The cache of verified pages that reads and transactions share. It outlives commits, at which
//! SQLite empties the cache of each connection. Any thread.
//!
//! Time is counted in the stamps of the WAL's frames. A cached page has the times at which it has
//! its content, and a snapshot has the time of its last frame. A new frame ends the times of its
//! page before any snapshot can have that frame. Both that and a fill hold the lock of the WAL's
//! record, so a look-up needs no lock and is never stale.
//!
//! The cache is direct-mapped. Page numbers are dense, so a database that fits has no collisions.
//! For a larger one, the cache borrows the memory that the rest of the process does not use.
//!
//! The applier, scrubs, backups and divergence checks do not use it, so nothing from it can reach a
//! file. One snapshot evicts at most 64 pages, so a scan does not flush it. SQLite reads its pages
//! in place, but the file is not mapped, because a read error would then end the process with
//! `SIGBUS`.

use super::arena::{Arena, CHUNK_BYTES, Editor, Pins};
use ferrolite_base::sys::admission::reserved_bytes;
use ferrolite_base::sys::budget::{self, PAGE_CACHE_USED};
use ferrolite_base::sys::machine::process::resident_bytes;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use parking_lot::Once;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// A smaller cache gains little from huge pages.
const HUGE_BYTES_MIN: usize = 16 * 1024 * 1024;
/// Each takes about a millisecond, which delays the next check of the memory.
const HUGE_CHUNKS_PER_CHECK: usize = 16;
/// Each takes up to 20 µs, for which commits may wait.
const GROWTH_CHUNKS_PER_CHECK: usize = 128;
/// The memory is checked before a process that allocates this fast takes an eighth of its budget.
const ALLOCATED_BYTES_PER_MS: usize = 1024 * 1024;

/// Names a frame of the WAL, or a load of the record. Frame numbers and offsets are used again,
/// and checksums can collide; a stamp is above all earlier ones of the process.
pub(super) fn new_stamp() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Relaxed)
}

/// When a snapshot was taken.
#[derive(Clone, Copy)]
pub(super) struct Time {
    /// The load of the record. Pages from before it may have changed unnoticed.
    pub origin: u64,
    pub stamp: u64,
}

/// It takes no memory until it gets a page, which also tells the size of pages.
#[derive(Default)]
pub(super) struct Cache {
    arena: OnceLock<Arena>,
    watcher: Once,
}

fn chunks(bytes: usize) -> usize {
    (bytes / CHUNK_BYTES).max(1)
}

/// Runs an edit, and counts the memory that it takes or frees.
fn counted<T>(mut editor: Editor<'_>, edit: impl FnOnce(&mut Editor<'_>) -> T) -> T {
    let before = editor.used_bytes();
    let result = edit(&mut editor);
    PAGE_CACHE_USED.fetch_add(editor.used_bytes().wrapping_sub(before), Relaxed);
    result
}

impl Cache {
    fn arena(&self, page_bytes: usize) -> Option<&Arena> {
        self.arena.get().filter(|arena| arena.page_bytes() == page_bytes)
    }

    /// See [`Arena::get`].
    #[inline]
    pub fn get(&self, page: u32, bytes: usize, time: Time, pins: &mut Pins) -> Option<NonNull<u8>> {
        self.arena(bytes)?.get(page, time.origin, time.stamp, pins)
    }

    pub fn guess_address(&self, page: u32) -> *const u8 {
        self.arena.get().map_or(std::ptr::null(), |arena| arena.guess_address(page))
    }

    /// Offers a page. `may_evict` is asked if another page has its slot.
    pub fn insert(
        self: &Arc<Cache>,
        page: u32,
        times: Range<u64>,
        content: &[u8],
        may_evict: impl FnOnce() -> bool,
    ) {
        self.arena.get_or_init(|| {
            let shares = budget::get();
            let [own, most] = [shares.page_cache_bytes, shares.page_cache_bytes_beside(0)];
            Arena::new(content.len(), chunks(own), chunks(most))
        });
        let Some(arena) = self.arena(content.len()) else { return };
        // No read waits for another one.
        let Some(editor) = arena.try_edit() else { return };
        let used_bytes = counted(editor, |editor| {
            editor.store(page, times, content, may_evict);
            editor.used_bytes()
        });
        if arena.is_beyond(page) || used_bytes >= HUGE_BYTES_MIN {
            self.watcher.call_once(|| {
                let cache = Arc::downgrade(self);
                // Without the thread, the cache keeps to its own share.
                let _ = Thread::new("page-cache", OnPanic::Alarm).spawn(move || watch(&cache));
            });
        }
    }

    /// The page changes at this time.
    pub fn expire(&self, page: u32, stamp: u64) {
        if let Some(arena) = self.arena.get() {
            arena.edit().expire(page, stamp);
        }
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        let used_bytes = self.arena.get().map_or(0, |arena| arena.edit().used_bytes());
        let counted = PAGE_CACHE_USED.fetch_sub(used_bytes, Relaxed);
        debug_assert!(counted >= used_bytes, "all memory of the cache was counted");
    }
}

/// Fits a large cache to the memory that is free. That is measured, because much is in no account:
/// a large entry on a follower, a sort in the applier, or what the allocator keeps.
fn watch(cache: &Weak<Cache>) {
    let shares = budget::get();
    let pause_ms = (shares.total_bytes / 8 / ALLOCATED_BYTES_PER_MS).clamp(10, 250);
    let setting = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    let has_huge_pages = setting.is_ok_and(|setting| !setting.contains("[never]"));
    let mut limit = chunks(shares.page_cache_bytes);
    while let Some(cache) = cache.upgrade() {
        let arena = cache.arena.wait();
        let used_bytes = arena.edit().used_bytes();
        let others = resident_bytes().map_or(usize::MAX, |all| all.saturating_sub(used_bytes));
        let allowed =
            chunks(shares.page_cache_bytes_beside(others.saturating_add(reserved_bytes())));
        limit = allowed.min(limit + GROWTH_CHUNKS_PER_CHECK);
        while arena.edit().step_towards(limit) {}
        drop(counted(arena.edit(), |editor| editor.take_unused()));
        if has_huge_pages && used_bytes >= HUGE_BYTES_MIN {
            let dense = arena.edit().take_dense(HUGE_CHUNKS_PER_CHECK);
            dense.iter().for_each(|mapping| mapping.make_huge());
        }
        drop(cache);
        std::thread::sleep(Duration::from_millis(pause_ms as u64));
    }
}
