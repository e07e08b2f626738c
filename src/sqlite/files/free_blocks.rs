//! What the free pages of a database mean for its disk. They are counted in blocks: one that is a
//! hole is no room, and to write it takes space. `space::holes` makes the holes. Any thread.

use ferrolite_base::sys::clock;
use ferrolite_base::sys::machine::disk::can_punch;
use ferrolite_base::sys::machine::sparse::{BLOCK_BYTES, allocated_bytes};
use parking_lot::Mutex;
use rustix::fd::BorrowedFd;
use rustix::fs::{SeekFrom, fstat, seek};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Free pages that could not be punched do not count as room for this time.
const BLOCKED_TIME: Duration = Duration::from_secs(2);

pub struct FreeBlocks {
    database: PathBuf,
    counts: Mutex<Counts>,
    has_holes: AtomicBool,
    can_punch: OnceLock<bool>,
}

/// In bytes.
#[derive(Clone, Copy, Default)]
struct Counts {
    free: u64,
    used: u64,
    /// What was free when the WAL was last empty.
    settled: u64,
    /// What no hole can cover: trunks, and parts of blocks.
    kept: u64,
    blocked_until: Option<Instant>,
}

impl FreeBlocks {
    pub(super) fn new(database: &Path) -> FreeBlocks {
        FreeBlocks {
            database: database.to_owned(),
            counts: Mutex::default(),
            has_holes: AtomicBool::new(false),
            can_punch: OnceLock::new(),
        }
    }

    /// The free and the used pages have so many bytes. Zeros: no job could need the free ones.
    pub fn note(&self, free: u64, used: u64) {
        let counts = &mut *self.counts.lock();
        (counts.free, counts.used) = (free, used);
        counts.settled = counts.settled.min(free);
        counts.kept = counts.kept.min(free);
    }

    pub fn allocated(&self) -> u64 {
        self.database.metadata().map_or(0, |file| allocated_bytes(&file))
    }

    /// The free pages that have blocks, so that new rows can take them on a full disk.
    pub fn reusable(&self) -> u64 {
        let Counts { free, used, .. } = *self.counts.lock();
        match free > 0 && self.has_holes() && self.can_punch() {
            true => free.min(self.allocated().saturating_sub(used)),
            false => free,
        }
    }

    /// The part of those that holes would give to other files.
    pub fn punchable(&self) -> u64 {
        let Counts { free, kept, blocked_until, .. } = *self.counts.lock();
        if free == 0 || blocked_until.is_some_and(|at| clock::now() < at) || !self.can_punch() {
            return 0;
        }
        // Each trunk lists about a thousand pages.
        self.reusable().saturating_sub(kept.max(free / 512 + BLOCK_BYTES as u64))
    }

    /// What the file would take if all its holes were filled.
    pub(super) fn hole_bytes(&self) -> u64 {
        let file = self.has_holes().then(|| self.database.metadata().ok()).flatten();
        file.map_or(0, |file| file.len().saturating_sub(allocated_bytes(&file)))
    }

    pub(super) fn has_holes(&self) -> bool {
        self.has_holes.load(Relaxed)
    }

    /// Looks whether the file has holes. It may have arrived as a sparse copy.
    pub fn find_holes(&self, file: BorrowedFd<'_>) {
        let bytes = fstat(file).map_or(0, |it| it.st_size as u64);
        self.has_holes.store(seek(file, SeekFrom::Hole(0)).is_ok_and(|at| at < bytes), Relaxed);
    }

    fn can_punch(&self) -> bool {
        self.can_punch.get().copied().unwrap_or_else(|| {
            // The test needs a file, for which a full disk may have no room.
            let tested = can_punch(&self.database.with_file_name("."));
            tested.map_or(true, |can| *self.can_punch.get_or_init(|| can))
        })
    }

    /// Whether so much was freed that the WAL should be emptied before a job holds it: pages can
    /// be punched only once it has started again.
    pub(super) fn has_freed(&self, least: u64) -> bool {
        let Counts { free, used, settled, .. } = *self.counts.lock();
        free > settled + least.max(used / 8) && self.can_punch()
    }

    pub(super) fn note_empty_wal(&self) {
        let counts = &mut *self.counts.lock();
        counts.settled = counts.free;
    }

    /// All that can be a hole is one.
    pub fn note_exhausted(&self) {
        let kept = self.reusable();
        self.counts.lock().kept = kept;
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn unblock(&self) {
        self.counts.lock().blocked_until = None;
    }

    /// No holes can be punched at the moment.
    pub fn note_blocked(&self) {
        self.counts.lock().blocked_until = Some(clock::now() + BLOCKED_TIME);
    }
}

/// The holes that the file has in these pages.
pub(super) fn holes_in(
    file: BorrowedFd<'_>,
    mut pages: Vec<u32>,
    page_bytes: u64,
) -> Vec<Range<u64>> {
    let block = BLOCK_BYTES as u64;
    let file_bytes = fstat(file).map_or(0, |it| it.st_size as u64);
    pages.sort_unstable();
    let blocks = pages.into_iter().flat_map(|page| {
        let end = u64::from(page) * page_bytes;
        ((end - page_bytes) / block * block..end.min(file_bytes)).step_by(BLOCK_BYTES)
    });
    let mut holes: Vec<Range<u64>> = Vec::new();
    let mut data_at = 0;
    for at in blocks {
        if at >= data_at {
            data_at = seek(file, SeekFrom::Data(at)).unwrap_or(u64::MAX);
        }
        match holes.last_mut() {
            _ if at >= data_at => {}
            Some(hole) if hole.end >= at => hole.end = at + block,
            _ => holes.push(at..at + block),
        }
    }
    holes
}
