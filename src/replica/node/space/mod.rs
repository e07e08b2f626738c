//! Handles a disk that fills up. **No node stays short of space while it holds bytes that it may
//! drop, and dropping needs no write, no leader and no free space.** *Caches* cost only speed when
//! they are dropped, and *loans* fail one job. Everything else is data.
//!
//! The thread `disk` measures the disk into [`Space`] and has both dropped (`reclaim`). The raft
//! thread asks before it appends (`admission`, `log_files`), and the applier before it writes
//! (`sql::DiskSpace`). `free_space` tracks the voters' disks, `snapshot_space` makes room for a
//! snapshot, and `bypass` asks for one in place of entries that do not fit.
//!
//! A small write that finds the disk full cannot be refused, because other nodes may have applied
//! it. So the leader logs only as many as fit at their largest, and marks the others as refusable
//! (`sql::apply::limits::marks`). All thresholds come from M, which is `-disk-min-free`:
//!
//! | below | level | what happens |
//! |---|---|---|
//! | 2M | `Tight` | caches are dropped |
//! | M | `Low` | loans are recalled; then the leader refuses growth (`coordinator::space`) until 9M/8 |
//! | 3M/4 | | loans grow no further, unless the node is short anyway |
//! | M/2 | | a write that the leader can still refuse does not grow the database |
//! | M/4 | `Full` | the log gets no new segment. A follower declines, and Raft sends the entries again |
//! | M/8 | | committed writes wait (`applier::stall`), and so do decisions and deletes |
//!
//! Pages that deletes have freed inside the database count as room, because new rows take them.
//! They become holes when another job needs their space, and then no longer count. A log on a disk
//! of its own has these levels too, and the worse one counts. If a write finds the disk full
//! nevertheless, `restart` takes over.

pub(crate) mod admission;
pub(super) mod bypass;
mod disk;
pub(crate) mod disk_state;
pub(crate) mod free_space;
pub(crate) mod log_files;
mod reclaim;
mod restart;
mod room;
pub(crate) mod snapshot_space;
pub(crate) mod unarchived;

use super::startup::open::DATABASE_FILE;
use admission::{Measurement, Shortage};
use crossbeam_channel::{Receiver, Sender, bounded};
use ferrolite_base::sys::machine::loans;
use ferrolite_sql::DiskSpace;
use free_space::SpaceReport;
use log_files::LogFiles;
use parking_lot::Mutex;
use raft::{Index, NodeId};
use reclaim::Reclaim;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use unarchived::Unarchived;

pub use disk::Disk;
pub(crate) use disk_state::DiskState;
pub(crate) use restart::restart;
pub use restart::{is_used_up, is_watched, restart_when_space_is_free, watch_for_end};

/// A follower that is short of space says so every second. The leader believes it for this time.
pub(crate) const REPORT_VALID: Duration = Duration::from_secs(4);

/// What the threads of the node know of the disk. The thread `disk` writes it.
pub struct Space {
    disk: Disk,
    /// `None` with `-disk-min-free 0`.
    room: Option<Arc<DiskSpace>>,
    free_bytes: AtomicU64,
    level: AtomicU8,
    /// The disk of the log, if that is another one, and its level and free bytes.
    own_log_disk: Option<Disk>,
    log_level: Mutex<Option<(DiskState, u64)>>,
    log: LogFiles,
    /// The free bytes that the entries need which this follower has declined; 0: there are none.
    declined: AtomicU64,
    /// This follower asks whether it may vacate, and so takes no writes (`snapshot_space`).
    pub(crate) is_vacating: AtomicBool,
    /// Raft has accepted a snapshot, which will replace the log.
    pub(in crate::node) is_installing: AtomicBool,
    pub(in crate::node) reclaim: Reclaim,
    pub(crate) unarchived: Unarchived,
    /// Why the applier waits for space, unless the leader can still refuse that write.
    stall: Mutex<Option<String>>,
    /// Set while this node asks for a snapshot (`bypass`): the least index that would help.
    pub(super) bypass_from: Mutex<Option<Index>>,
    /// Other nodes that are short of space, and when they last said so.
    short: Mutex<BTreeMap<NodeId, Instant>>,
    /// Wakes the thread `disk` when this node or another gets short of space.
    heard: (Sender<()>, Receiver<()>),
    measured: Mutex<Measurement>,
    /// Whether `measured` has a shortage. It spares the threads of clients the lock.
    refuses: AtomicBool,
    /// The error of the last shortage.
    refusal: Mutex<String>,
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
        *restart::ROOM.lock() = room.as_ref().map_or_else(Weak::new, Arc::downgrade);
        Space {
            own_log_disk: room.as_ref().and_then(|_| disk.of_log()),
            room,
            disk,
            log_level: Mutex::default(),
            log: LogFiles::default(),
            declined: AtomicU64::default(),
            is_vacating: AtomicBool::default(),
            is_installing: AtomicBool::default(),
            reclaim: Reclaim::default(),
            unarchived: Unarchived::default(),
            stall: Mutex::default(),
            bypass_from: Mutex::default(),
            free_bytes: AtomicU64::new(free),
            level: AtomicU8::default(),
            short: Mutex::default(),
            heard,
            refuses: AtomicBool::default(),
            refusal: Mutex::default(),
            measured: Mutex::default(),
        }
    }

    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Makes this the disk on which the jobs of this process borrow space.
    pub(crate) fn lend(&self) {
        let watcher = self.heard.0.clone();
        let wake = Box::new(move || _ = watcher.try_send(()));
        loans::protect(&self.disk.dir, self.disk.min_bytes, wake);
    }

    /// The accounting that all large users of the disk share. `None` with `-disk-min-free 0`.
    pub(crate) fn room(&self) -> Option<&Arc<DiskSpace>> {
        self.room.as_ref()
    }

    /// What the leader needs to know of this node.
    pub(crate) fn report(&self) -> Option<SpaceReport> {
        let room = self.room()?;
        let database_bytes = room.database_bytes();
        let (bytes, beside) = (room.promised(room.bytes()), room.bytes_beside());
        let log_bytes = self.own_log_disk.as_ref().and_then(|disk| {
            let room = disk.free_bytes()? + self.reclaim.for_log.load(Ordering::Acquire);
            Some(room.saturating_sub(disk.min_bytes / 2))
        });
        Some(SpaceReport {
            bytes,
            log_bytes: log_bytes.unwrap_or(beside),
            vacuum_bytes: room.promised(beside),
            database_bytes,
            is_stalled: self.stall.lock().is_some(),
            reuses_wal: room.reuses_wal(),
        })
    }

    /// The free bytes of the log's own disk, if that is the one that is short of space.
    pub(crate) fn short_log_disk(&self) -> Option<u64> {
        let (level, free) = (*self.log_level.lock())?;
        (level >= self.level()).then_some(free)
    }

    pub(crate) fn stall(&self) -> Option<String> {
        self.stall.lock().clone()
    }

    pub(super) fn set_stall(&self, why: Option<String>) {
        let is_stalled = why.is_some();
        let was_stalled = std::mem::replace(&mut *self.stall.lock(), why).is_some();
        if was_stalled != is_stalled {
            self.measured.lock().is_stalled = is_stalled;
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

    /// Records the free bytes that the entries need which this follower declines; 0: it takes them.
    pub(in crate::node) fn note_decline(&self, needed: u64) {
        if self.declined() != needed && self.declined.swap(needed, Ordering::AcqRel) == 0 {
            self.poll_soon();
        }
    }

    pub(crate) fn declined(&self) -> u64 {
        self.declined.load(Ordering::Acquire)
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

    /// Has this leader refuse growing writes with this error. `None` accepts them again.
    pub(crate) fn refuse(&self, refusal: Option<(Shortage, String)>) {
        let (shortage, why) = refusal.unzip();
        if let Some(why) = why {
            *self.refusal.lock() = why;
        }
        self.measured.lock().shortage = shortage;
        self.refuses.store(shortage.is_some(), Ordering::Release);
    }

    /// Records that `writes` small writes fit after `applied`. Returns whether more are admitted.
    pub(crate) fn note_free_space(&self, applied: Index, writes: u64) -> bool {
        let mut measured = self.measured.lock();
        let before = *measured;
        (measured.at, measured.writes) = (applied, writes);
        before.fits_to() < measured.fits_to() || before.at < applied
    }

    pub(crate) fn measured(&self) -> Measurement {
        *self.measured.lock()
    }

    /// Polls the disk once half of the admitted writes are applied, so that none waits for a poll.
    pub(crate) fn measure_ahead(&self, applied: Index) {
        let measured = self.measured();
        if applied.0.saturating_add(measured.writes / 2) > measured.fits_to() {
            self.poll_soon();
        }
    }

    /// The error of a write that a shortage keeps out of the log.
    pub(in crate::node) fn text_of_shortage(&self) -> String {
        self.refusal.lock().clone()
    }

    /// Why this leader refuses what makes the database larger. Costs a load of an atomic while
    /// there is space.
    pub fn refusal(&self) -> Option<String> {
        self.refuses.load(Ordering::Acquire).then(|| self.text_of_shortage())
    }
}
