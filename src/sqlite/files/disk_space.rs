//! How much room the disk of a data directory has, and how much of it the applier's transaction
//! takes. The writer's VFS asks here before it writes.
//!
//! A transaction fails before the disk is full, so that the Raft log can go on. It must leave an
//! eighth of `-disk-min-free`, or a half while the leader can still refuse it
//! (`apply::limits::large`). The growth of the database file and the holes that get pages are
//! allocated before the commit, so a checkpoint needs no space. Under copy-on-write it does, and a
//! transaction must leave that too.
//!
//! The disk is asked once for each megabyte, and not for each write.

use super::ballast;
use super::free_blocks::{FreeBlocks, holes_in};
use super::quota::Quota;
use super::temp_dir::temporary_dir;
use super::vfs::{occupied, written};
use super::writeback::FileWrites;
use crate::additions::patched;
use crate::checksums::vfs::handle;
use crate::{Connection, FRAME_HEADER_BYTES, WAL_HEADER_BYTES};
use byteorder::{BE, ByteOrder};
use crossbeam_channel::Sender;
use ferrolite_base::sys::machine::disk::{copies_on_write, free_bytes};
use ferrolite_base::sys::machine::loans;
use ferrolite_base::sys::machine::sparse::allocated_bytes;
use ferrolite_base::sys::mutant::mutant;
use rusqlite::ffi;
use rustix::fd::{AsFd, BorrowedFd};
use rustix::fs::{FallocateFlags, fallocate, fstat, ftruncate, syncfs};
use rustix::io::Errno;
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

const STEP_BYTES: u64 = 1 << 20;
/// The database may always grow by so little, because even a delete is recorded in it.
pub const SMALL_GROWTH_BYTES: u64 = 256 << 10;

/// A transaction that may have taken more than this is large. Part of feature level 6.
pub const LARGE_BYTES: u64 = 4 << 20;
/// One that has certainly taken more than this is large on every replica.
pub const REFUSABLE_BYTES: u64 = 10 << 20;
/// The same for its journal of savepoints, which differs more. Part of feature level 7.
pub const REFUSABLE_JOURNAL_BYTES: u64 = 32 << 20;

/// Counts truncations of databases. They free what was allocated behind the end of the file.
pub(crate) static TRUNCATIONS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
    static SHORTFALL: Cell<Option<Shortfall>> = const { Cell::new(None) };
}

/// The disk of a database. Any thread.
pub struct DiskSpace {
    dir: PathBuf,
    database: PathBuf,
    wal: PathBuf,
    min_bytes: u64,
    /// What the open transaction has taken outside of the `-wal` file.
    borrowed: AtomicU64,
    database_bytes: AtomicU64,
    /// The log on this disk that the node may drop.
    log_cache_bytes: AtomicU64,
    quota: Quota,
    pub free_pages: FreeBlocks,
    is_wal_held: AtomicBool,
    is_log_starved: AtomicBool,
    /// The free bytes for which committed work or a snapshot waits.
    demand: AtomicU64,
    has_temporary_files: OnceLock<bool>,
    copies_on_write: OnceLock<bool>,
    /// Gets a message when the applier takes space from a disk that has little.
    watcher: Sender<()>,
}

impl DiskSpace {
    /// `min_bytes` is `-disk-min-free`.
    pub fn new(database: &Path, min_bytes: u64, watcher: Sender<()>) -> DiskSpace {
        let dir = database.with_file_name(".");
        let mut wal = database.to_owned();
        wal.as_mut_os_string().push("-wal");
        DiskSpace {
            quota: Quota::recall(&dir),
            free_pages: FreeBlocks::new(database),
            dir,
            database: database.to_owned(),
            wal,
            min_bytes,
            borrowed: AtomicU64::new(0),
            database_bytes: AtomicU64::new(database.metadata().map_or(0, |file| file.len())),
            log_cache_bytes: AtomicU64::new(0),
            is_wal_held: AtomicBool::new(false),
            is_log_starved: AtomicBool::new(false),
            demand: AtomicU64::new(0),
            has_temporary_files: OnceLock::new(),
            copies_on_write: OnceLock::new(),
            watcher,
        }
    }

    pub fn min_bytes(&self) -> u64 {
        self.min_bytes
    }

    /// As of the last commit.
    pub fn database_bytes(&self) -> u64 {
        self.database_bytes.load(Relaxed)
    }

    /// What the file system says. If it cannot tell, there is no limit.
    fn reported(&self) -> u64 {
        free_bytes(&self.dir).unwrap_or(u64::MAX / 2)
    }

    fn used(&self) -> u64 {
        self.database_bytes() + self.borrowed.load(Relaxed)
    }

    /// A quota is known only roughly, so it stops growth, but neither the log nor deletes.
    pub fn free(&self) -> u64 {
        let granted = self.quota.free(self.used()).unwrap_or(u64::MAX);
        self.reported().min(granted.max((self.min_bytes / 2).saturating_sub(STEP_BYTES)))
    }

    /// The system has refused a write to this disk for lack of space.
    pub fn note_refusal(&self) {
        if self.reported() >= self.min_bytes {
            self.quota.suspect();
            let _ = self.watcher.try_send(());
        }
    }

    /// Call it regularly. It does little unless a write was refused.
    pub fn probe_quota(&self) {
        let enough = || loans::ample(self.min_bytes).min(self.reported() / 2);
        self.quota.probe(&self.dir, self.used(), enough);
        ballast::keep(&self.dir, || self.free() > self.min_bytes / 2);
    }

    /// The free space for temporary files, if they have another disk.
    pub fn free_elsewhere(&self) -> Option<u64> {
        free_bytes(temporary_dir().filter(|_| !self.has_temporary_files())?).ok()
    }

    /// Says how much of the log on this disk may be dropped, and whether the node declines entries.
    pub fn note_log(&self, cache_bytes: u64, is_starved: bool) {
        self.log_cache_bytes.store(cache_bytes, Relaxed);
        self.is_log_starved.store(is_starved, Relaxed);
    }

    pub fn note_demand(&self, bytes: u64) {
        self.demand.store(bytes, Relaxed);
    }

    pub fn log_cache_bytes(&self) -> u64 {
        self.log_cache_bytes.load(Relaxed)
    }

    /// What is free once the open transaction is rolled back and the caches are dropped, including
    /// the free pages.
    pub fn spare(&self) -> u64 {
        // In this order, pages that are punched in between do not count twice.
        self.spare_without_holes() + self.free_pages.punchable()
    }

    /// The same if no further hole is punched.
    pub fn spare_without_holes(&self) -> u64 {
        let returns = || {
            let wal = if self.is_wal_held.load(Relaxed) { 0 } else { self.wal_bytes() };
            wal + self.borrowed.load(Relaxed) + self.log_cache_bytes()
        };
        // A transaction may end in between, and its space must not count twice.
        let measure = || (returns(), self.free(), returns());
        let (before, free, after) = measure();
        let (before, free, after) =
            if before > after + STEP_BYTES { measure() } else { (before, free, after) };
        free + before.max(after)
    }

    fn bytes_without_holes(&self) -> u64 {
        self.spare_without_holes().saturating_sub(self.min_bytes / 2)
    }

    /// The room for what takes no free pages: the log, and a VACUUM, whose need covers those. Under
    /// copy-on-write, a hole frees nothing while the rest of its extent is used.
    pub fn bytes_beside(&self) -> u64 {
        let spare = if self.copies_on_write() { self.spare_without_holes() } else { self.spare() };
        spare.saturating_sub(self.min_bytes / 2)
    }

    /// The room for a large write. Each of its pages may also fill a hole, or take a free page that
    /// counts as room here.
    pub fn bytes(&self) -> u64 {
        let holes = if self.copies_on_write() { 0 } else { self.free_pages.hole_bytes() };
        let beside_holes = self.bytes_without_holes().saturating_sub(holes);
        let has_choice = holes > 0 || self.free_pages.punchable() > 0;
        if has_choice { beside_holes.max(self.bytes_beside() / 2) } else { beside_holes }
    }

    /// How much of such room is reported to the leader, which decides by an earlier measurement.
    /// Under copy-on-write, that misses cached writes and pages that are overwritten meanwhile.
    pub fn promised(&self, bytes: u64) -> u64 {
        let copies = if self.copies_on_write() { self.min_bytes / 4 + self.wal_bytes() } else { 0 };
        bytes.saturating_sub(copies)
    }

    pub fn copies_on_write(&self) -> bool {
        *self
            .copies_on_write
            .get_or_init(|| File::open(&self.dir).is_ok_and(|dir| copies_on_write(dir.as_fd())))
    }

    /// Makes the space of removed files free. Under copy-on-write, only the next commit does.
    pub fn settle(&self) {
        if self.copies_on_write() && self.free() < loans::ample(self.min_bytes) {
            let _ = File::open(&self.dir).map(syncfs);
        }
    }

    /// Whether the next write can take the space that earlier ones have in the `-wal` file.
    pub fn reuses_wal(&self) -> bool {
        !self.is_wal_held.load(Relaxed) && !self.copies_on_write()
    }

    pub fn wal_bytes(&self) -> u64 {
        self.wal.metadata().map_or(0, |file| file.len())
    }

    /// The `-wal` file, if reads have prevented its truncation.
    pub fn held_wal_bytes(&self) -> u64 {
        if self.is_wal_held.load(Relaxed) { self.wal_bytes() } else { 0 }
    }

    /// What a truncation frees: the `-wal` file, and what the database file has beyond its pages.
    pub fn excess_bytes(&self) -> u64 {
        let allocated = self.database.metadata().map_or(0, |file| allocated_bytes(&file));
        (self.wal_bytes() + allocated).saturating_sub(self.used()).max(self.wal_bytes())
    }

    /// Whether the disk has little space, and a truncation is worth its cost.
    pub fn wants_truncation(&self) -> bool {
        let free = self.free();
        let least = if free < self.min_bytes { 2 * STEP_BYTES } else { self.min_bytes / 8 };
        free < loans::ample(self.min_bytes) && self.excess_bytes() > least
    }

    /// Whether a VACUUM or deletes have freed much of the database file. That space can be given
    /// back only after the WAL was emptied.
    pub fn has_freed_much(&self) -> bool {
        let file_bytes = self.database.metadata().map_or(0, |file| file.len());
        file_bytes > self.database_bytes() + self.min_bytes / 8
            || self.free_pages.has_freed(self.min_bytes / 8) && self.wal_bytes() > WAL_HEADER_BYTES
    }

    /// Whether the disk needs the space of the `-wal` file more than reads need its content.
    pub fn is_pressed(&self) -> bool {
        let needed = loans::enough(self.min_bytes, true).max(self.demand.load(Relaxed));
        self.wal_bytes() > self.min_bytes / 4 && self.free() < needed
    }

    /// Whether long reads must end, because they prevent the truncation.
    pub fn wants_reads_ended(&self) -> bool {
        self.is_wal_held.load(Relaxed) && self.is_pressed()
    }

    pub fn set_wal_held(&self, is_held: bool) {
        if self.is_wal_held.swap(is_held, Relaxed) != is_held {
            let _ = self.watcher.try_send(());
        }
    }

    /// What a VACUUM needs here if the pages in use have `used` bytes: it packs them into a
    /// temporary file, and then to the `-wal` file. The holes that it fills take the place of the
    /// temporary file.
    pub fn needed_for_vacuum(&self, used: u64) -> u64 {
        let packed = used.saturating_sub(crate::files::vacuum::savings(&self.database));
        let copy = packed + packed / 100;
        if self.has_temporary_files() {
            return 2 * copy;
        }
        let punched =
            if self.bytes_without_holes() < copy { self.free_pages.punchable() } else { 0 };
        copy + copy.min(self.free_pages.hole_bytes() + punched)
    }

    /// Whether SQLite's temporary files are on this disk.
    fn has_temporary_files(&self) -> bool {
        let device = |dir: &Path| dir.metadata().ok().map(|it| it.dev());
        *self
            .has_temporary_files
            .get_or_init(|| temporary_dir().and_then(device) == device(&self.dir))
    }

    fn wake_watcher(&self, free: u64) {
        if free < loans::ample(self.min_bytes) {
            let _ = self.watcher.try_send(());
        }
    }
}

/// Why the transaction on this thread cannot go on.
#[derive(Clone, Copy)]
pub struct Shortfall {
    /// The free space that it needs at least.
    pub bytes: u64,
    /// It is the disk of the temporary files, and that is not the database's.
    pub is_elsewhere: bool,
    pub is_refusable: bool,
    /// The part of the `-wal` file that earlier transactions have left.
    pub earlier_wal_bytes: u64,
}

/// What a transaction has taken at most so far. A rollback does not lower it, because another
/// replica may have run out of room before it came to that rollback.
#[derive(Clone, Copy, Default)]
struct Usage {
    /// SQLite's count of changed pages at the beginning.
    pages_before: u32,
    wal_written: u64,
    wal_peak: u64,
    /// Temporary files without journals of savepoints, whose size differs between replicas.
    temporary: Peak,
    /// The journals of savepoints, from feature level 7 on.
    journal: Peak,
    /// All temporary files.
    scratch: Peak,
    /// What was allocated for the database.
    growth: u64,
    /// The holes that get pages. They differ between replicas.
    filled: u64,
    is_vacuum: bool,
    /// What the database gains. A transaction that was rolled back may have allocated it here.
    gain: u64,
    /// The space announced for a VACUUM that has not begun.
    announced: u64,
    /// In place of [`REFUSABLE_BYTES`].
    refusable_above: Option<u64>,
}

#[derive(Clone, Copy, Default)]
struct Peak {
    now: u64,
    most: u64,
}

impl Peak {
    fn change(&mut self, before: u64, after: u64) {
        self.now = (self.now + after).saturating_sub(before);
        self.most = self.most.max(self.now);
    }
}

struct Meter {
    db: *mut ffi::sqlite3,
    file: Option<*mut ffi::sqlite3_file>,
    page_bytes: u64,
    /// `None`: nothing is refused or allocated.
    disk_space: Option<Arc<DiskSpace>>,
    is_undecided: bool,
    counts_journal: bool,
    usage: Usage,
    /// The time of the last frame whose page has its blocks.
    filled_to: u64,
    /// The holes that a VACUUM fills when it has closed its temporary file.
    unfilled: Vec<Range<u64>>,
}

impl Meter {
    fn pages(&self) -> u32 {
        // SAFETY: the connection outlives the meter, and belongs to this thread.
        unsafe { patched::ferrolite_changed_pages(self.db) }
    }

    /// A page that has spilled from the cache may count again.
    fn changed_bytes_max(&self) -> u64 {
        u64::from(self.pages().wrapping_sub(self.usage.pages_before)) * self.page_bytes
    }

    fn changed_bytes_min(&self) -> u64 {
        let in_cache = self.changed_bytes_max().saturating_sub(self.usage.wal_written);
        in_cache.max(self.usage.wal_peak).max(occupied().wal_bytes())
    }

    fn is_refusable(&self) -> bool {
        let Usage { temporary, announced, refusable_above, .. } = self.usage;
        self.changed_bytes_min() + temporary.most + announced
            > refusable_above.unwrap_or(REFUSABLE_BYTES)
            || self.usage.journal.most > REFUSABLE_JOURNAL_BYTES
    }

    fn bytes(&self) -> u64 {
        self.changed_bytes_min() + self.usage.scratch.most + self.usage.growth
    }

    /// What a checkpoint of so many bytes takes, besides the growth of the database.
    fn copied(&self, wal_bytes: u64) -> u64 {
        // SAFETY: the file is open, and no call of SQLite on this thread is using it.
        let descriptor = self.file.and_then(|file| unsafe { written(file) }.descriptor);
        // SAFETY: the file is open.
        let file = descriptor.map(|descriptor| unsafe { BorrowedFd::borrow_raw(descriptor) });
        let status = file.filter(|file| copies_on_write(*file)).and_then(|file| fstat(file).ok());
        status.map_or(0, |it| wal_bytes.saturating_sub(self.usage.growth).min(it.st_size as u64))
    }

    fn floor(&self, disk_space: &DiskSpace) -> u64 {
        disk_space.min_bytes / if self.is_undecided && self.is_refusable() { 2 } else { 8 }
            + self.copied(occupied().wal_end)
    }

    fn show_borrowed(&self) {
        if let Some(disk_space) = &self.disk_space {
            let Usage { scratch, growth, .. } = self.usage;
            let here =
                if scratch.now > 0 && disk_space.has_temporary_files() { scratch.now } else { 0 };
            disk_space.borrowed.store(here + growth, Relaxed);
        }
    }

    /// Records that `more` bytes were not there. Always false.
    fn fail(&self, disk_space: &DiskSpace, more: u64, is_elsewhere: bool) -> bool {
        let here = if disk_space.has_temporary_files() { 0 } else { self.usage.scratch.most };
        let shortfall = Shortfall {
            bytes: match is_elsewhere {
                true => self.usage.scratch.most + more,
                false => self.bytes() + self.usage.filled - here + more + self.floor(disk_space),
            },
            is_elsewhere,
            is_refusable: self.is_refusable(),
            earlier_wal_bytes: disk_space.wal_bytes().saturating_sub(occupied().wal_bytes()),
        };
        SHORTFALL.set(SHORTFALL.get().or(Some(shortfall)));
        false
    }

    /// Whether a file that ends here may grow by another step.
    fn admit_step(&mut self, is_temporary: bool, end: u64) -> bool {
        self.usage.wal_peak = self.usage.wal_peak.max(occupied().wal_bytes());
        let Some(disk_space) = self.disk_space.as_deref() else { return true };
        if is_temporary && !disk_space.has_temporary_files() {
            return true;
        }
        let free = disk_space.free();
        disk_space.wake_watcher(free);
        free >= self.floor(disk_space) + STEP_BYTES
            || !is_temporary && disk_space.wal_bytes() >= end + STEP_BYTES && self.copied(end) == 0
            || self.fail(disk_space, STEP_BYTES, false)
    }

    /// Whether the database file can take so many bytes. Its size stays.
    fn allocate(&mut self, bytes: u64) -> bool {
        // SAFETY: the file is open, and no call of SQLite on this thread is using it.
        let Some(file) = self.file.map(|file| unsafe { written(file) }) else { return true };
        let truncations = TRUNCATIONS.load(Relaxed);
        let allocated = if file.allocated.1 == truncations { file.allocated.0 } else { 0 };
        if bytes <= allocated || mutant!("growth_not_allocated") {
            return true;
        }
        let (Some(disk_space), Some(descriptor)) = (self.disk_space.clone(), file.descriptor)
        else {
            return true;
        };
        // SAFETY: the file is open.
        let descriptor = unsafe { BorrowedFd::borrow_raw(descriptor) };
        let Ok(status) = fstat(descriptor) else { return true };
        let mut end = allocated.max(status.st_size as u64);
        if end < bytes {
            let growth = bytes.saturating_sub(end.max(status.st_blocks as u64 * 512));
            let free = disk_space.free();
            let from = end;
            self.usage.growth += growth;
            if growth > SMALL_GROWTH_BYTES && free < self.floor(&disk_space) + growth {
                return self.fail(&disk_space, 0, false);
            }
            self.show_borrowed();
            end = if free > disk_space.min_bytes + growth { bytes + STEP_BYTES } else { bytes };
            // A file system that cannot allocate is not asked again before the next step.
            if let Err(Errno::NOSPC | Errno::DQUOT) =
                fallocate(descriptor, FallocateFlags::KEEP_SIZE, from, end - from)
            {
                disk_space.note_refusal();
                return self.fail(&disk_space, 0, false);
            }
        }
        file.allocated = (end, truncations);
        true
    }

    /// Whether the pages that are in the WAL have their blocks in the database file. `last`: the
    /// offset and the page of the frame that is about to commit.
    fn fill(&mut self, last: Option<(u64, u32)>) -> bool {
        let has_holes = |it: &&Arc<DiskSpace>| it.free_pages.has_holes();
        let disk_space = self.disk_space.as_ref().filter(has_holes).cloned();
        let Some((disk_space, file)) = disk_space.zip(self.file) else { return true };
        // SAFETY: our VFS has opened the file, and only this thread uses it.
        let handle = unsafe { handle(file) };
        // Under copy-on-write, the floor has room for all pages.
        let Some(file) = handle.file().filter(|it| !copies_on_write(*it)) else { return true };
        let pages = handle.checksums.first_written(&mut self.filled_to, last);
        let holes = holes_in(file, pages, self.page_bytes);
        let waits = self.usage.is_vacuum && disk_space.has_temporary_files();
        let returned = if waits { self.usage.temporary.now } else { 0 };
        let bytes = holes.iter().map(|it| it.end - it.start).sum::<u64>().saturating_sub(returned);
        self.usage.filled += bytes;
        if bytes > SMALL_GROWTH_BYTES && disk_space.free() < self.floor(&disk_space) + bytes {
            return self.fail(&disk_space, 0, false);
        }
        if returned > 0 {
            self.unfilled.extend(holes);
        } else if !allocate_holes(file, &holes) {
            disk_space.note_refusal();
            return self.fail(&disk_space, 0, false);
        }
        true
    }

    /// Looks again whether the checkpoint will fit. Btrfs counts cached writes as free space.
    fn check_copy(&self) {
        if let Some(disk_space) = self.disk_space.as_deref()
            && self.copied(self.changed_bytes_min()) > SMALL_GROWTH_BYTES
            && disk_space.free() / 8 < self.floor(disk_space)
            && File::open(&disk_space.dir).is_ok_and(|dir| syncfs(dir).is_ok())
            && disk_space.free() < self.floor(disk_space)
        {
            self.fail(disk_space, 0, false);
        }
    }

    /// The transaction leaves a database of so many bytes.
    fn note_size(&mut self, bytes: u64, is_commit: bool) {
        // SAFETY: the file is open, and no call of SQLite on this thread is using it.
        let Some(file) = self.file.map(|file| unsafe { written(file) }) else { return };
        if is_commit {
            file.committed = bytes;
            self.disk_space.iter().for_each(|it| it.database_bytes.store(bytes, Relaxed));
        } else if let Some(descriptor) = file.descriptor {
            // SAFETY: the file is open.
            let status = fstat(unsafe { BorrowedFd::borrow_raw(descriptor) });
            let before = status.map_or(bytes, |it| file.committed.max(it.st_size as u64));
            self.usage.gain = bytes.saturating_sub(before);
        }
    }

    fn restart(&mut self) {
        let has_grown = self.usage.growth > 0 || self.usage.filled > SMALL_GROWTH_BYTES;
        self.usage = Usage { pages_before: self.pages(), ..Usage::default() };
        self.show_borrowed();
        if let Some(disk_space) = self.disk_space.as_deref().filter(|_| has_grown) {
            disk_space.wake_watcher(disk_space.free());
        }
    }
}

/// False: the disk has no room for that.
fn allocate_holes(file: BorrowedFd<'_>, holes: &[Range<u64>]) -> bool {
    holes.iter().all(|hole| {
        let done = fallocate(file, FallocateFlags::KEEP_SIZE, hole.start, hole.end - hole.start);
        !matches!(done, Err(Errno::NOSPC | Errno::DQUOT))
    })
}

fn with<T>(act: impl FnOnce(&mut Meter) -> T) -> Option<T> {
    METER.with_borrow_mut(|meter| meter.as_mut().map(act))
}

/// The transactions of a connection are measured until this is dropped. The connection must
/// outlive it, and must be the only one with the writer's VFS that this thread uses meanwhile.
pub struct Metered(());

impl Metered {
    pub fn begin(
        connection: &Connection,
        page_bytes: u32,
        disk_space: Option<Arc<DiskSpace>>,
        counts_journal: bool,
    ) -> Metered {
        let db = connection.db;
        let file = connection.file(ffi::SQLITE_FCNTL_FILE_POINTER);
        let page_bytes = page_bytes.into();
        let usage = Usage::default();
        let mut meter = Meter {
            db,
            file,
            page_bytes,
            disk_space,
            is_undecided: false,
            counts_journal,
            usage,
            filled_to: 0,
            unfilled: Vec::new(),
        };
        meter.restart();
        METER.set(Some(meter));
        Metered(())
    }
}

impl Drop for Metered {
    fn drop(&mut self) {
        if let Some(Meter { disk_space: Some(disk_space), .. }) = METER.take() {
            disk_space.borrowed.store(0, Relaxed);
        }
    }
}

/// Counts from here on.
pub fn restart() {
    with(Meter::restart);
}

/// Says whether the leader can still refuse the transaction.
pub fn set_undecided(is_undecided: bool) {
    with(|meter| meter.is_undecided = is_undecided);
}

/// The changed pages and temporary files of the transaction have at most this size.
pub fn bytes_max() -> u64 {
    let bytes = |it: &Meter| it.changed_bytes_max() + it.usage.temporary.most + it.usage.announced;
    with(|meter| bytes(meter).max(meter.usage.journal.most)).unwrap_or(0)
}

pub fn bytes_of(pages: u64) -> u64 {
    with(|meter| pages * meter.page_bytes).unwrap_or(0)
}

/// What the transaction adds to the database, as of [`allocate`].
pub fn gain() -> u64 {
    with(|meter| meter.usage.gain).unwrap_or(0)
}

/// Records a [`shortfall`] if the transaction takes space for good, and leaves less than half of
/// the minimum. Under copy-on-write, overwritten pages may keep their space as well.
pub fn check_growth(grows: bool) {
    with(|meter| {
        let Some(disk_space) = meter.disk_space.as_deref() else { return };
        let copied = meter.copied(meter.changed_bytes_min());
        let least = disk_space.min_bytes / 2 + copied.max(meter.copied(occupied().wal_end));
        let takes_much = copied.max(meter.usage.filled) > SMALL_GROWTH_BYTES;
        if (grows || takes_much) && disk_space.free() < least {
            meter.fail(disk_space, least.saturating_sub(meter.floor(disk_space)), false);
        }
    });
}

/// The disk space that the transaction needs at least on a replica, and whether it may be refused
/// for its size.
pub fn need() -> (u64, bool) {
    let bytes = |it: &Meter| {
        it.bytes()
            + it.usage.gain.saturating_sub(it.usage.growth)
            + it.copied(it.changed_bytes_min())
    };
    with(|meter| (bytes(meter), meter.is_refusable())).unwrap_or_default()
}

/// Allocates for a database of so many pages, or records a [`shortfall`]. Gives its size in bytes.
pub fn allocate(pages: u64) -> u64 {
    let allocate = |meter: &mut Meter| {
        let bytes = pages * meter.page_bytes;
        meter.note_size(bytes, false);
        let _ = meter.allocate(bytes) && meter.fill(None);
        meter.check_copy();
        bytes
    };
    with(allocate).unwrap_or(0)
}

/// Every replica waits for the decision about the transaction if it has more than so many bytes.
/// Records a [`shortfall`] if it has then taken too much already.
pub fn refuse_above(bytes: u64) {
    with(|meter| {
        meter.usage.refusable_above = Some(bytes);
        let disk_space = meter.disk_space.as_deref().filter(|_| meter.is_refusable());
        disk_space
            .filter(|disk_space| disk_space.free() < meter.floor(disk_space))
            .map(|disk_space| meter.fail(disk_space, 0, false))
    });
}

/// The next commit is that of a VACUUM.
pub fn expect_vacuum() {
    with(|meter| meter.usage.is_vacuum = true);
}

/// A VACUUM of so many used pages is about to begin. Gives the space that it needs, and records a
/// [`shortfall`] if it can be refused for that.
pub fn announce_vacuum(pages: u64) -> u64 {
    let announce = |meter: &mut Meter| {
        let used = pages * meter.page_bytes;
        meter.usage.announced = 2 * used;
        let Some(disk_space) = meter.disk_space.as_deref() else { return 2 * used };
        let needed = disk_space.needed_for_vacuum(used);
        let elsewhere = temporary_dir().filter(|_| !disk_space.has_temporary_files());
        if meter.is_undecided && meter.is_refusable() {
            // If holes would make the room, it is tried again with them (`space::shortage`).
            if disk_space.bytes_without_holes() < needed {
                meter.fail(disk_space, needed, false);
            } else if elsewhere.and_then(|dir| free_bytes(dir).ok()).is_some_and(|it| it < needed) {
                meter.fail(disk_space, needed, true);
            }
        }
        needed
    };
    with(announce).unwrap_or(0)
}

/// Records a [`shortfall`] if the transaction holds space without which this node takes no log
/// entries. The decision that it waits for could not arrive.
pub fn starves_log() -> bool {
    let starves = |meter: &mut Meter| {
        let disk_space = meter.disk_space.as_deref()?;
        let is_starved = disk_space.is_log_starved.load(Relaxed);
        (is_starved && meter.bytes() > STEP_BYTES).then(|| meter.fail(disk_space, 0, false))
    };
    with(starves).flatten().is_some()
}

/// Set if a transaction on this thread has run out of room since [`forget_shortfall`].
pub fn shortfall() -> Option<Shortfall> {
    SHORTFALL.get()
}

pub fn forget_shortfall() {
    SHORTFALL.set(None);
}

/// Whether these bytes may be written to a file that is not the database.
pub(crate) fn admit_write(file: &FileWrites, offset: u64, bytes: &[u8]) -> bool {
    let end = offset + bytes.len() as u64;
    let admit = |meter: &mut Meter| {
        if !file.is_temporary {
            meter.usage.wal_written += bytes.len() as u64;
            // The frame that commits has the new size of the database.
            if bytes.len() == FRAME_HEADER_BYTES
                && let pages @ 1.. = BE::read_u32(&bytes[4..8])
            {
                let size = u64::from(pages) * meter.page_bytes;
                if !meter.allocate(size) || !meter.fill(Some((offset, BE::read_u32(bytes)))) {
                    return false;
                }
                meter.note_size(size, true);
            }
        }
        offset / STEP_BYTES == end / STEP_BYTES || meter.admit_step(file.is_temporary, end)
    };
    with(admit) != Some(false)
}

/// A temporary file has another size.
pub(crate) fn note_resize(is_subjournal: bool, before: u64, after: u64) {
    with(|meter| {
        meter.usage.scratch.change(before, after);
        if !is_subjournal {
            meter.usage.temporary.change(before, after);
        } else if meter.counts_journal {
            meter.usage.journal.change(before, after);
        }
        meter.show_borrowed();
    });
}

/// A temporary file is closed, so its space is free.
pub(crate) fn note_close() {
    with(|meter| {
        if meter.usage.temporary.now == 0
            && let holes @ [_, ..] = &std::mem::take(&mut meter.unfilled)[..]
            && shortfall().is_none()
            // SAFETY: our VFS has opened the file, and only this thread uses it.
            && let Some(file) = meter.file.and_then(|file| unsafe { handle(file) }.file())
        {
            // If another program was faster, the WAL keeps the pages until there is room.
            allocate_holes(file, holes);
        }
    });
}

/// The system has refused a write for lack of space.
pub(crate) fn note_refusal(is_temporary: bool) {
    with(|meter| {
        let Some(disk_space) = meter.disk_space.as_deref() else { return };
        let is_elsewhere = is_temporary && !disk_space.has_temporary_files();
        if !is_elsewhere && shortfall().is_none() {
            disk_space.note_refusal();
        }
        meter.fail(disk_space, STEP_BYTES, is_elsewhere);
    });
}

impl Connection {
    /// SQLite's own descriptor of the database file. The connection must use our VFS.
    pub fn database_file(&self) -> Option<BorrowedFd<'_>> {
        // SAFETY: our VFS has opened the file, and only this thread uses it.
        unsafe { handle(self.file(ffi::SQLITE_FCNTL_FILE_POINTER)?) }.file()
    }

    /// Gives back what is allocated behind the end of the database file. The WAL must be empty,
    /// and the connection must use the writer's VFS.
    pub fn release_allocation(&self, disk_space: &DiskSpace) {
        let Some(descriptor) = self.database_file() else { return };
        disk_space.free_pages.note_empty_wal();
        if disk_space.free_pages.has_holes() {
            disk_space.free_pages.find_holes(descriptor);
        }
        if let Ok(status) = fstat(descriptor) {
            let _ = ftruncate(descriptor, status.st_size as u64);
            TRUNCATIONS.fetch_add(1, Relaxed);
            // The file may be another than that of the last commit.
            disk_space.database_bytes.store(status.st_size as u64, Relaxed);
        }
        disk_space.settle();
    }
}
