//! The cache of verified pages that reads and transactions share. It outlives commits, at which
//! SQLite empties the cache of each connection. Any thread.
//!
//! Nothing here is ever stale, because a page is found only by its [`Version`]. The caller takes
//! that from the record of the WAL, and holds the record's lock meanwhile.
//!
//! The cache is direct-mapped: a page's number decides its slot. Page numbers are dense, so a
//! database that fits has no collisions. In a larger one, a page that is read gets a second chance.
//!
//! The applier, scrubs, backups and divergence checks do not use it, so nothing from it can reach a
//! file. One snapshot evicts at most 64 pages, so a scan does not flush it. SQLite reads its pages
//! in place, but the file is not mapped, because a read error would then end the process with
//! `SIGBUS`.

use crate::sys::budget::{self, PAGE_CACHE_USED};
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// Slots are allocated together, when the first of them is needed.
const SLOTS_PER_GROUP: usize = 128;
/// SQLite may read a few bytes beyond a malformed page before it notices.
const PADDING_BYTES: usize = 32;
/// What the slot, the padding and the allocator add to a page, rounded up.
const OVERHEAD_BYTES: usize = 128;

/// Names a frame of the WAL, or a load of the record. Frame numbers and offsets are used again,
/// and checksums can collide; a stamp is unique within the process.
pub(super) fn new_stamp() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Relaxed)
}

/// One content of a page.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    pub page: u32,
    pub sum: u32,
    /// That of its frame. Without a frame, that of the load.
    pub stamp: u64,
}

/// The content of a page. It does not change while anybody else holds it.
#[derive(Clone)]
pub(super) struct Page(Arc<[u8]>);

impl Page {
    fn new(content: &[u8]) -> Page {
        let mut page = Page(std::iter::repeat_n(0, content.len() + PADDING_BYTES).collect());
        page.overwrite(content);
        page
    }

    /// False: it is in use, or has another size.
    fn overwrite(&mut self, content: &[u8]) -> bool {
        let own = Arc::get_mut(&mut self.0).filter(|it| it.len() == content.len() + PADDING_BYTES);
        own.map(|own| own[..content.len()].copy_from_slice(content)).is_some()
    }

    pub fn content(&self) -> &[u8] {
        &self.0[..self.0.len() - PADDING_BYTES]
    }

    /// The content with its padding.
    pub fn as_ptr(&self) -> *const u8 {
        self.0.as_ptr()
    }
}

struct Entry {
    version: Version,
    /// It was read since another page has last wanted its slot.
    is_used: bool,
    page: Page,
}

impl Entry {
    fn new(version: Version, content: &[u8]) -> Entry {
        PAGE_CACHE_USED.fetch_add(content.len() + OVERHEAD_BYTES, Relaxed);
        Entry { version, is_used: false, page: Page::new(content) }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        PAGE_CACHE_USED.fetch_sub(self.page.content().len() + OVERHEAD_BYTES, Relaxed);
    }
}

type Group = OnceLock<Box<[Mutex<Option<Entry>>]>>;

/// It takes no memory until it gets a page, which also tells the size of pages.
#[derive(Default)]
pub(super) struct Cache(OnceLock<Slots>);

struct Slots {
    count: u32,
    groups: Box<[Group]>,
}

impl Slots {
    fn new(count: usize) -> Slots {
        let count = count.clamp(1, u32::MAX as usize);
        let groups = (0..count.div_ceil(SLOTS_PER_GROUP)).map(|_| Group::new()).collect();
        Slots { count: count as u32, groups }
    }

    fn place_of(&self, page: u32) -> (&Group, usize) {
        let slot = (page % self.count) as usize;
        (&self.groups[slot / SLOTS_PER_GROUP], slot % SLOTS_PER_GROUP)
    }
}

impl Cache {
    fn slot_of(&self, page: u32) -> Option<MutexGuard<'_, Option<Entry>>> {
        let (group, at) = self.0.get()?.place_of(page);
        Some(group.get()?[at].lock())
    }

    pub fn get(&self, version: Version) -> Option<Page> {
        let mut slot = self.slot_of(version.page)?;
        let entry = slot.as_mut().filter(|entry| entry.version == version)?;
        entry.is_used = true;
        Some(entry.page.clone())
    }

    /// Offers a page. `may_evict` is asked if another page has its slot.
    pub fn insert(&self, version: Version, content: &[u8], may_evict: impl FnOnce() -> bool) {
        let count = || budget::get().page_cache_bytes / (content.len() + OVERHEAD_BYTES);
        let (group, at) = self.0.get_or_init(|| Slots::new(count())).place_of(version.page);
        let group = group.get_or_init(|| (0..SLOTS_PER_GROUP).map(|_| Mutex::default()).collect());
        let mut slot = group[at].lock();
        if let Some(entry) = slot.as_mut() {
            let is_other = entry.version.page != version.page;
            if is_other && (!may_evict() || std::mem::take(&mut entry.is_used)) {
                return;
            }
            if entry.page.overwrite(content) {
                entry.version = version;
                return;
            }
        }
        *slot = Some(Entry::new(version, content));
    }

    /// The WAL starts again, and this version is the one that the database file keeps. It gets the
    /// stamp of the load, which an older version of its page must lose.
    pub fn settle(&self, version: Version, load: u64) {
        let Some(mut slot) = self.slot_of(version.page) else { return };
        match slot.as_mut() {
            Some(entry) if entry.version == version => entry.version.stamp = load,
            Some(entry) if entry.version.page == version.page => *slot = None,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_slots(count: usize) -> Cache {
        Cache(OnceLock::from(Slots::new(count)))
    }

    /// All have the same checksum, as if it had collided.
    fn version(page: u32, stamp: u64) -> Version {
        Version { page, sum: 7, stamp }
    }

    fn content(cache: &Cache, version: Version) -> Option<u8> {
        cache.get(version).map(|page| page.content()[0])
    }

    #[test]
    fn a_restart_of_the_wal_keeps_only_the_last_version_of_a_page() {
        let (cache, load) = (with_slots(2), 1);
        cache.insert(version(1, load), &[10], || true);
        cache.insert(version(2, 3), &[20], || true);
        assert_eq!(content(&cache, version(1, 2)), None);
        assert_eq!(content(&cache, version(2, load)), None);
        [(1, 2), (2, 3), (4, 4)].into_iter().for_each(|it| cache.settle(version(it.0, it.1), load));
        assert_eq!(content(&cache, version(1, load)), None);
        assert_eq!(content(&cache, version(2, load)), Some(20));
    }

    #[test]
    fn a_page_keeps_its_slot_while_it_is_read_and_its_content_while_it_is_held() {
        let cache = with_slots(1);
        for page in 1..10 {
            cache.insert(version(page, 1), &[page as u8], || true);
            assert_eq!(content(&cache, version(1, 1)), Some(1));
        }
        let held = cache.get(version(1, 1)).unwrap();
        (0..3).for_each(|_| cache.insert(version(2, 1), &[2], || false));
        assert_eq!(content(&cache, version(2, 1)), None);
        (0..2).for_each(|_| cache.insert(version(2, 1), &[2], || true));
        assert_eq!((held.content()[0], content(&cache, version(2, 1))), (1, Some(2)));
    }
}
