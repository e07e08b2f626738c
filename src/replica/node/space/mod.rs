//! Handles a disk that fills up. The thread `disk` measures it into [`Space`], which the raft
//! thread and the applier consult. `free_space` tracks the voters' disks, `snapshot_space` makes
//! room for a snapshot, and `bypass` asks for one in place of entries that do not fit.
//!
//! A small write that finds the disk full cannot be refused, because other nodes may have applied
//! it. So the leader logs only as many as fit at their largest, and marks the others as refusable
//! (`sql::apply::marks`). And the cluster stops growing while there is still space for the log, for
//! SQLite's `-wal` file and for deletes. `-disk-min-free` is that space, and defines the levels
//! (`disk_state`). The *reserve* is a file that holds space back for an emergency.
//!
//! | free | level | what the node does |
//! |---|---|---|
//! | below 4 times the minimum | `Tight` | keeps less of its log, and creates the reserve |
//! | below the minimum | `Low` | as the leader, refuses what makes the database larger (`coordinator::space`) |
//! | below a half | `Low` | deletes the reserve |
//! | below a quarter | `Full` | as a follower, takes no more entries. Raft sends them again later |
//!
//! Pages that deletes have freed inside the database count as free, because new rows take them. So
//! a cluster that is full of its own data goes on after a delete. So does what the `-wal` file and
//! the open transaction will give back (`sql::DiskSpace`). A log on a disk of its own has these
//! levels too, and the worse one counts.
//!
//! An applier without room rolls back and waits (`applier::stall`). If the log finds the disk full,
//! its thread waits here until there is space, and starts the program again. A node whose process
//! ended would be started by its supervisor, and end, again and again.

pub(super) mod bypass;
pub(crate) mod disk_state;
pub(crate) mod free_space;
pub(crate) mod snapshot_space;

use super::startup::open::{DATABASE_FILE, WAL_DIR};
use crossbeam_channel::{Receiver, Sender, bounded};
use ferrolite_base::sys::machine::{disk, unnamed};
use ferrolite_base::text::size::friendly;
use ferrolite_sql::{DiskSpace, FileSpace, Readers};
use free_space::SpaceReport;
use parking_lot::Mutex;
use raft::{Index, NodeId};
use rustix::fs::{FallocateFlags, fallocate};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

pub(crate) use disk_state::DiskState;

#[doc(hidden)]
pub use crate::released::node::space::*;

const RESERVE_FILE: &str = "disk-reserve";

/// A follower that is short of space says so every second. The leader believes it for this time.
const REPORT_VALID: Duration = Duration::from_secs(4);

/// How often a thread that waits for space checks the disk.
const FULL_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The wait before a restart if the disk seems to have space, because a quota or temporary files
/// caused the error.
const SCRATCH_PAUSE: Duration = Duration::from_secs(10);

/// The disk of this process, for [`is_used_up`].
static DISK: OnceLock<Disk> = OnceLock::new();
/// The space accounting of that disk, to which a failing thread reports that it has hit a quota.
static ROOM: Mutex<Weak<DiskSpace>> = Mutex::new(Weak::new());

/// The disk of a data directory.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    dir: PathBuf,
    /// `-disk-min-free`; 0: no level but `Ample` is ever reached.
    min_bytes: u64,
}

impl Disk {
    pub fn new(dir: &Path, min_bytes: u64) -> Disk {
        Disk { dir: dir.to_owned(), min_bytes }
    }

    pub fn min_bytes(&self) -> u64 {
        self.min_bytes
    }

    /// `None`: the system cannot tell.
    pub fn free_bytes(&self) -> Option<u64> {
        disk::free_bytes(&self.dir).ok()
    }

    /// The disk of the log, if that is another one. It may be small, because it holds nothing else.
    pub(super) fn of_log(&self) -> Option<Disk> {
        let dir = self.dir.join(WAL_DIR);
        if dir.metadata().ok()?.dev() == self.dir.metadata().ok()?.dev() {
            return None;
        }
        let size = rustix::fs::statvfs(&dir).ok()?;
        let min_bytes = self.min_bytes.min(size.f_blocks.saturating_mul(size.f_frsize) / 4);
        Some(Disk { dir, min_bytes })
    }

    /// Returns the data disk or the log's disk, if it has less than `min_bytes / divisor` free.
    fn below(&self, divisor: u64) -> Option<Disk> {
        let is_below =
            |it: &Disk| it.free_bytes().is_some_and(|free| free < it.min_bytes / divisor);
        [Some(self.clone()), self.of_log()].into_iter().flatten().find(is_below)
    }

    pub(super) fn reserve_bytes(&self) -> u64 {
        self.dir.join(RESERVE_FILE).metadata().map_or(0, |file| file.len())
    }

    pub(super) fn release_reserve(&self) {
        let _ = fs::remove_file(self.dir.join(RESERVE_FILE));
    }

    /// The level that follows `before`. To avoid flapping, it improves only with an eighth to
    /// spare. `free` excludes the database's pending growth, and `reusable` is its free space.
    fn level(&self, before: DiskState, free: u64, reusable: u64) -> DiskState {
        let min = self.min_bytes;
        let enough =
            |level: DiskState, bytes: u64| bytes + if before >= level { bytes / 8 } else { 0 };
        // The log and the `-wal` file cannot use the free pages of the database.
        let inside = if free >= min / 8 * 3 { reusable } else { 0 };
        if free < enough(DiskState::Full, min / 4) {
            DiskState::Full
        } else if free.saturating_add(inside) < enough(DiskState::Low, min) {
            DiskState::Low
        } else if free < enough(DiskState::Tight, self.tight_bytes()) {
            DiskState::Tight
        } else {
            DiskState::Ample
        }
    }

    /// Like `level`, if `spare` bytes will be free soon. The log can use only what is free now.
    fn level_with(&self, before: DiskState, free: u64, spare: u64, reusable: u64) -> DiskState {
        match self.level(before, free, reusable) {
            DiskState::Full => DiskState::Full,
            _ => self.level(before, spare.max(free), reusable),
        }
    }

    fn tight_bytes(&self) -> u64 {
        self.min_bytes.saturating_mul(4)
    }

    /// Makes or deletes the reserve, as the free space demands.
    ///
    /// # Errors
    /// The file cannot be changed. A node can live without it.
    pub fn keep_reserve(&self, free: u64, level: DiskState) -> io::Result<()> {
        let path = self.dir.join(RESERVE_FILE);
        let bytes = self.min_bytes / 2;
        let exists = path.exists();
        if exists && (free < self.min_bytes / 2 || level == DiskState::Ample) {
            if level > DiskState::Tight {
                log::warn!(target: "store", "the disk has only {} free: releasing its reserve of {}", friendly(free), friendly(bytes));
            }
            return fs::remove_file(path);
        }
        if !exists && level == DiskState::Tight && free >= self.min_bytes * 2 + bytes {
            let file = File::create(&path)?;
            let reserved = fallocate(&file, FallocateFlags::empty(), 0, bytes);
            if reserved.is_err() {
                // Not every file system can reserve space.
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// What the threads of the node know of the disk. The thread `disk` writes it.
pub struct Space {
    disk: Disk,
    /// `None` with `-disk-min-free 0`.
    room: Option<Arc<DiskSpace>>,
    free_bytes: AtomicU64,
    level: AtomicU8,
    /// The level and the free bytes of the log's own disk.
    log_disk: Mutex<Option<(DiskState, u64)>>,
    /// Why the applier waits for space, unless the leader can still refuse that write.
    stall: Mutex<Option<String>>,
    /// Set while this node asks for a snapshot (`bypass`): the least index that would help.
    pub(super) bypass_from: Mutex<Option<Index>>,
    /// Other nodes that are short of space, and when they last said so.
    short: Mutex<BTreeMap<NodeId, Instant>>,
    /// Wakes the thread `disk` when this node or another gets short of space.
    heard: (Sender<()>, Receiver<()>),
    refuses: AtomicBool,
    refusal: Mutex<String>,
    /// Deletes are refused too, because the change stream would have to keep their rows.
    pub(crate) deletes_grow: AtomicBool,
    /// The entries up to this index fit unless they are large.
    fits_to: AtomicU64,
    /// The applied index when `fits_to` was measured.
    measured_at: AtomicU64,
}

/// A disk that is never short.
impl Default for Space {
    fn default() -> Space {
        Space::new(Disk::default())
    }
}

impl Space {
    pub fn new(disk: Disk) -> Space {
        let free = disk.free_bytes().unwrap_or(u64::MAX);
        let heard = bounded(1);
        let room =
            || DiskSpace::new(&disk.dir.join(DATABASE_FILE), disk.min_bytes, heard.0.clone());
        let room = (disk.min_bytes > 0).then(room).map(Arc::new);
        *ROOM.lock() = room.as_ref().map_or_else(Weak::new, Arc::downgrade);
        Space {
            room,
            disk,
            log_disk: Mutex::default(),
            stall: Mutex::default(),
            bypass_from: Mutex::default(),
            free_bytes: AtomicU64::new(free),
            level: AtomicU8::default(),
            short: Mutex::default(),
            heard,
            refuses: AtomicBool::default(),
            refusal: Mutex::default(),
            deletes_grow: AtomicBool::default(),
            fits_to: AtomicU64::new(u64::MAX),
            measured_at: AtomicU64::default(),
        }
    }

    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// The accounting that all large users of the disk share. `None` with `-disk-min-free 0`.
    pub(crate) fn room(&self) -> Option<&Arc<DiskSpace>> {
        self.room.as_ref()
    }

    /// What the leader needs to know of this node.
    pub(crate) fn report(&self) -> Option<SpaceReport> {
        let room = self.room()?;
        let database_bytes = room.database_bytes();
        let bytes = room.promised_bytes();
        let of_log = |disk: Disk| Some(disk.free_bytes()?.saturating_sub(disk.min_bytes / 2));
        let log_bytes = self.disk.of_log().and_then(of_log).unwrap_or_else(|| room.bytes());
        Some(SpaceReport {
            bytes,
            log_bytes,
            database_bytes,
            is_stalled: self.stall.lock().is_some(),
        })
    }

    /// The free bytes of the log's own disk, if that is the one that is short of space.
    pub(crate) fn short_log_disk(&self) -> Option<u64> {
        let (level, free) = (*self.log_disk.lock())?;
        (level >= self.level()).then_some(free)
    }

    pub(crate) fn stall(&self) -> Option<String> {
        self.stall.lock().clone()
    }

    pub(super) fn set_stall(&self, why: Option<String>) {
        let is_stalled = why.is_some();
        let was_stalled = std::mem::replace(&mut *self.stall.lock(), why).is_some();
        if was_stalled != is_stalled {
            self.poll_soon();
        }
    }

    /// The free bytes at the last poll, less the pending growth of the database file.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    pub fn level(&self) -> DiskState {
        DiskState::ALL[usize::from(self.level.load(Ordering::Relaxed))]
    }

    /// Checks the disk, and the database if there is not much space.
    pub(crate) fn poll(&self, readers: &Readers) -> DiskState {
        let Some(free) = self.disk.free_bytes() else { return self.level() };
        let room = self.room();
        if let Some(room) = room {
            room.probe_quota();
        }
        let free = room.map_or(free, |room| room.free());
        let owed_max = room.map_or(0, |room| room.wal_bytes());
        let space = match free.saturating_sub(owed_max) < self.disk.tight_bytes() {
            true => readers.file_space().unwrap_or_default(),
            false => FileSpace::default(),
        };
        let spare = room.map_or(free, |room| room.spare()).saturating_sub(space.owed);
        let free = free.saturating_sub(space.owed);
        let log_disk = self.disk.of_log().and_then(|disk| {
            let before = self.log_disk.lock().unwrap_or_default().0;
            disk.free_bytes().map(|free| (disk.level(before, free, 0), free))
        });
        *self.log_disk.lock() = log_disk;
        let level = self.disk.level_with(self.level(), free, spare, space.reusable);
        let level = level.max(log_disk.unwrap_or_default().0);
        self.free_bytes.store(free, Ordering::Relaxed);
        self.level.store(level as u8, Ordering::Relaxed);
        level
    }

    #[cfg(test)]
    pub(crate) fn set_level(&self, level: DiskState) {
        self.level.store(level as u8, Ordering::Relaxed);
    }

    /// Wakes the thread `disk`. A full channel means that a wake-up is pending already.
    pub(crate) fn poll_soon(&self) {
        let _ = self.heard.0.try_send(());
    }

    /// Another node says that it is short of space.
    pub fn hear_short(&self, peer: NodeId) {
        if self.short.lock().insert(peer, Instant::now()).is_none() {
            self.poll_soon();
        }
    }

    /// Gets a message when another node becomes short of space.
    pub fn heard_short(&self) -> &Receiver<()> {
        &self.heard.1
    }

    /// Nodes that have said a moment ago that they are short of space.
    pub fn short_peers(&self) -> Vec<NodeId> {
        let mut short = self.short.lock();
        short.retain(|_, heard| heard.elapsed() < REPORT_VALID);
        short.keys().cloned().collect()
    }

    /// Sets the error with which this leader refuses growing writes. `None` accepts them again.
    pub fn refuse(&self, why: Option<String>) {
        let refuses = why.is_some();
        if let Some(why) = why {
            *self.refusal.lock() = why;
        }
        self.refuses.store(refuses, Ordering::Release);
    }

    /// Records that `writes` small writes fit after `applied`. Returns whether more are admitted.
    pub(crate) fn note_free_space(&self, applied: Index, writes: u64) -> bool {
        let fits_to = applied.0.saturating_add(writes);
        let fitted_to = self.fits_to.swap(fits_to, Ordering::AcqRel);
        let measured_before = self.measured_at.swap(applied.0, Ordering::AcqRel);
        fitted_to < fits_to || measured_before < applied.0
    }

    /// Whether a small write is known to fit at this index. If not, it needs a mark.
    pub(crate) fn fits(&self, index: Index) -> bool {
        index.0 <= self.fits_to.load(Ordering::Acquire)
    }

    /// How many writes may be under way without a mark.
    pub(crate) fn unmarked_max(&self) -> u64 {
        let measured_at = self.measured_at.load(Ordering::Acquire);
        self.fits_to.load(Ordering::Acquire).saturating_sub(measured_at)
    }

    /// Polls the disk once half of the admitted writes are applied, so that none waits for a poll.
    pub(crate) fn measure_ahead(&self, applied: Index) {
        if !self.fits(Index(applied.0 + self.unmarked_max() / 2)) {
            self.poll_soon();
        }
    }

    /// Whether a write may be logged at `index`: it fits, or the disk was measured after all
    /// earlier entries. If not, this requests a poll.
    pub(crate) fn admits(&self, index: Index) -> bool {
        let fits = self.fits(index) || index.0 <= self.measured_at.load(Ordering::Acquire) + 1;
        if !fits {
            self.poll_soon();
        }
        fits
    }

    /// Why this leader refuses what makes the database larger. Costs a load of an atomic while
    /// there is space.
    pub fn refusal(&self) -> Option<String> {
        self.refuses.load(Ordering::Acquire).then(|| self.refusal.lock().clone())
    }
}

/// Makes the disk known to [`is_used_up`] and to background work, and gives up the reserve if the
/// process would not have the space to start.
pub fn watch_for_end(disk: Disk) {
    if let Some(free) = disk.free_bytes().filter(|free| *free < disk.min_bytes / 2)
        && let Err(error) = disk.keep_reserve(free, DiskState::Low)
    {
        log::warn!(target: "store", "cannot release the reserved disk space: {error}");
    }
    unnamed::protect(disk.min_bytes);
    let _ = DISK.set(disk);
}

/// Whether the disk is full, so that a write has probably failed because of that.
pub fn is_used_up() -> bool {
    DISK.get().is_some_and(|disk| disk.below(8).is_some())
}

/// Whether the disk has less space than a new start waits for.
pub(crate) fn lacks_space() -> bool {
    DISK.get().is_some_and(|disk| disk.below(1).is_some())
}

/// Whether this process waits for space, instead of ending.
pub fn is_watched() -> bool {
    DISK.get().is_some_and(|disk| disk.min_bytes > 0)
}

/// Whether the log's disk has space for files that are not needed yet. A failed write is fatal.
pub(super) fn has_spare_space() -> bool {
    let disk = DISK.get().map(|disk| disk.of_log().unwrap_or_else(|| disk.clone()));
    disk.is_none_or(|disk| disk.free_bytes().is_none_or(|free| free / 2 >= disk.min_bytes))
}

/// Waits until a full disk has space, and restarts the program in this process. `ends` must sleep
/// for the given time, and return true to give up. This returns only then, or if the restart fails.
pub fn restart_when_space_is_free(ends: impl Fn(Duration) -> bool) {
    let Some(disk) = DISK.get() else { return };
    let mut pause = Duration::ZERO;
    let full = disk.below(8).or_else(|| disk.below(4));
    if let Some(full) = &full {
        log::error!(
            target: "ferrolite",
            "the disk of {} is full: when space is freed, this node restarts by itself",
            full.dir.display()
        );
    } else {
        pause = SCRATCH_PAUSE;
        // Meanwhile the node raises its alarm, and gives back the space of the `-wal` file.
        ROOM.lock().upgrade().inspect(|room| room.note_refusal());
        log::error!(
            target: "ferrolite",
            "a disk or a quota is used up, perhaps by temporary files (SQLITE_TMPDIR names their \
             directory): this node restarts by itself in {} seconds",
            pause.as_secs()
        );
    }
    let began = Instant::now();
    // The node's own data may leave less than the minimum, and only a running node can delete it.
    let mut least = u64::MAX;
    let mut is_full = || {
        let Some((disk, free)) = full.as_ref().and_then(|it| Some((it, it.free_bytes()?))) else {
            return false;
        };
        least = least.min(free);
        free < disk.min_bytes.min((least + disk.min_bytes / 8).max(disk.min_bytes / 4))
    };
    while began.elapsed() < pause || is_full() {
        if ends(FULL_POLL_INTERVAL) {
            return;
        }
    }
    log::info!(target: "ferrolite", "the disk has space again: restarting");
    restart();
}

/// Starts the program again, in this process. Returns if that fails, or if the program is no server
/// (see [`watch_for_end`]).
pub(crate) fn restart() {
    if DISK.get().is_some() {
        log::logger().flush();
        let error = disk::replace_process();
        log::error!(target: "ferrolite", "cannot restart the program: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    fn disk() -> Disk {
        Disk::new(Path::new("/"), 80 * MB)
    }

    #[test]
    fn the_level_follows_the_free_space_and_gets_better_later_than_worse() {
        let level = |before, free| disk().level(before, free * MB, 0);
        assert_eq!(level(DiskState::Ample, 320), DiskState::Ample);
        assert_eq!(level(DiskState::Ample, 319), DiskState::Tight);
        assert_eq!(level(DiskState::Tight, 359), DiskState::Tight);
        assert_eq!(level(DiskState::Tight, 360), DiskState::Ample);
        assert_eq!(level(DiskState::Tight, 80), DiskState::Tight);
        assert_eq!(level(DiskState::Tight, 79), DiskState::Low);
        assert_eq!(level(DiskState::Low, 89), DiskState::Low);
        assert_eq!(level(DiskState::Low, 90), DiskState::Tight);
        assert_eq!(level(DiskState::Low, 20), DiskState::Low);
        assert_eq!(level(DiskState::Low, 19), DiskState::Full);
        assert_eq!(level(DiskState::Full, 22), DiskState::Full);
        assert_eq!(level(DiskState::Full, 23), DiskState::Low);
    }

    #[test]
    fn free_pages_of_the_database_count_unless_the_log_has_no_space() {
        let level = |free| disk().level(DiskState::Low, free * MB, 60 * MB);
        assert_eq!(level(40), DiskState::Tight);
        assert_eq!(level(29), DiskState::Low);
        assert_eq!(disk().level(DiskState::Low, 40 * MB, 49 * MB), DiskState::Low);
    }

    #[test]
    fn what_a_transaction_will_give_back_counts_unless_the_log_has_no_space() {
        let level = |free| disk().level_with(DiskState::Tight, free * MB, 200 * MB, 0);
        assert_eq!((level(40), level(19)), (DiskState::Tight, DiskState::Full));
    }

    #[test]
    fn without_a_limit_the_disk_is_never_short() {
        let disk = Disk::new(Path::new("/"), 0);
        assert_eq!(disk.level(DiskState::Ample, 0, 0), DiskState::Ample);
        assert!(disk.keep_reserve(0, DiskState::Ample).is_ok());
    }
}
