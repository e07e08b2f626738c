//! What a thread does when a write has found the disk full although the node had asked first. It
//! waits until there is space, and starts the program again. A node whose process ended would be
//! started by its supervisor, and end, again and again.

use super::Disk;
use ferrolite_base::sys::machine::disk;
use ferrolite_sql::DiskSpace;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, Weak};
use std::time::{Duration, Instant};

/// How often a thread that waits for space checks the disk.
const FULL_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The wait before a restart if the disk seems to have space, because a quota or temporary files
/// caused the error.
const SCRATCH_PAUSE: Duration = Duration::from_secs(10);

/// In this time, the thread `disk` has measured the disk, and has freed what it can.
const RECLAIM_PAUSE: Duration = Duration::from_secs(2);

/// The disk of this process, for [`is_used_up`].
static DISK: OnceLock<Disk> = OnceLock::new();
/// The space accounting of that disk, to which a failing thread reports that it has hit a quota.
pub(super) static ROOM: Mutex<Weak<DiskSpace>> = Mutex::new(Weak::new());
/// The log's disk is full, and holds log that is applied or that a snapshot replaces. Only a new
/// start can drop that if the log fails.
pub(super) static RESTART_FREES_LOG: AtomicBool = AtomicBool::new(false);

/// Makes the disk known to [`is_used_up`]. Call it before anything is written.
pub fn watch_for_end(disk: Disk) {
    disk.remove_old_reserve();
    let _ = DISK.set(disk);
}

/// Whether the disk is full, so that a write has probably failed because of that.
pub fn is_used_up() -> bool {
    DISK.get().is_some_and(|disk| disk.below(8).is_some())
}

/// Whether this process waits for space, instead of ending.
pub fn is_watched() -> bool {
    DISK.get().is_some_and(|disk| disk.min_bytes > 0)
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
    let frees_log =
        || began.elapsed() >= RECLAIM_PAUSE && RESTART_FREES_LOG.load(Ordering::Acquire);
    while began.elapsed() < pause || is_full() && !frees_log() {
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
