//! Keeps SQLite's WAL small. Decides when pages are moved from it into the database file, and what
//! to do if readers prevent that. Applier thread, between transactions.
//!
//! Moving pages does not disturb reads or writes. But SQLite can start the WAL from the beginning
//! again only at a moment when all pages are moved and no reader uses it. If short reads overlap,
//! there is no such moment. So above a certain size, new reads wait for some milliseconds until the
//! running ones have ended. A long read gets more and more time, until the WAL is so large that the
//! disk space matters more than the read. Concurrent transactions that have written give their
//! snapshots up instead.
//!
//! On a disk with little room, the file is truncated long before that, and reads that prevent it
//! are ended before writes have to be refused.
//!
//! Under heavy writes, another thread moves most pages (`checkpointer`), and the applier only the
//! last ones.
//!
//! All of this depends on the clock and on readers. It does not change the content of the database.

use crate::db::apply::checkpointer::Checkpointer;
use crate::db::apply::observer::Observer;
use crate::db::fatal::{self, Fatal};
use crate::db::own_table;
use crate::db::policy::context;
use crate::db::read::pool::Readers;
use crate::db::sqlite::room::{Metered, Room};
use crate::db::sqlite::{Connection, SqliteError};
use crate::sys::clock;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Other connections of this process hold locks only for moments (checkpoints). If it takes longer,
/// another process holds the lock.
pub const BUSY_TIMEOUT_MS: i32 = 5000;

/// WAL sizes are counted in pages of this size, whatever page size the database has. A database
/// from elsewhere may have another.
const PAGE_BYTES: u64 = 4096;
/// From this number of pages on, they are moved into the database file: 16 MB.
const MOVE_PAGES: u32 = 4000;
/// Pages between two moves while the WAL cannot start again.
const MOVE_INTERVAL_PAGES: u32 = 1000;
/// From this number of pages on, a restart of the WAL is forced: 33 MB.
const RESTART_PAGES: u32 = 2 * MOVE_PAGES;
/// From this number of pages on, the applier waits for the other thread: 49 MB.
const BACKGROUND_PAGES_MAX: u32 = 3 * MOVE_PAGES;
/// The applier moves so many pages itself. The WAL can start again only if none is added meanwhile.
const LAST_PAGES: u32 = 400;
/// If the WAL fills more slowly, checkpoints take little of the applier's time. And its commits are
/// probably being squashed, which a checkpoint on another thread would prevent.
const BACKGROUND_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// From this number of pages on, all this is also done between two statements of one long entry: 66
/// MB.
const WITHIN_ENTRY_PAGES: u32 = 4 * MOVE_PAGES;
/// From this number of pages on, long reads are interrupted: 1 GB.
const INTERRUPT_PAGES: u32 = 256 * 1024;
/// The WAL file is truncated to this size when it starts again.
pub const WAL_BYTES_KEPT: u32 = 64 * 1024 * 1024;
/// From this number of pages on, and at each doubling, the operator is warned: 135 MB. Backups
/// then hurry, so that they end before they are interrupted.
const ALARM_PAGES: u32 = 32 * 1024;

/// How long new reads, and writes with them, wait at most in the first attempt. The time doubles
/// with each further attempt, since reads take longer on a busy machine.
const HOLD_TIME: Duration = Duration::from_millis(100);
const HOLD_TIME_MAX: Duration = Duration::from_secs(1);
/// A read that has run for this long will probably not end if we wait longer.
const LONG_READ_TIME: Duration = Duration::from_secs(2);
/// Pause after the first failed attempt. It doubles with each further one.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// If the WAL is far too large, reads that have run for longer than this are interrupted.
const READ_TIME_GRANTED: Duration = Duration::from_secs(10);
/// The same if the disk needs the space.
const READ_TIME_PRESSED: Duration = Duration::from_secs(1);
/// Pages between two looks at the disk.
const ROOM_INTERVAL_PAGES: u32 = 256;

pub struct Checkpoints {
    /// Page size of the database.
    page_bytes: u32,
    /// Reads that are held off when the WAL gets large.
    readers: Option<Arc<Readers>>,
    attempts: Attempts,
    /// A snapshot transfer, a backup or a hash is running. Its read takes too long to wait for it.
    is_pinned: bool,
    pub background: Checkpointer,
    /// When the WAL last reached `MOVE_PAGES`.
    filled_at: Option<Instant>,
    /// The size in pages at the last look at the disk.
    room_checked_at: u32,
    /// Reads have prevented a truncation, so writes do not wait for the next before this time.
    truncate_at: Option<Instant>,
}

/// What was tried since the WAL last started from the beginning.
struct Attempts {
    /// Size in pages at which pages are moved next.
    move_at: u32,
    /// The size when the other thread last began to move pages.
    background_at: Option<u32>,
    /// Failed attempts to restart the WAL, and when the next attempt may be made.
    failures: u32,
    retry_at: Option<Instant>,
    /// Size in pages at which the operator is warned next.
    alarm_at: u32,
}

impl Default for Attempts {
    fn default() -> Attempts {
        Attempts {
            move_at: MOVE_PAGES,
            background_at: None,
            failures: 0,
            retry_at: None,
            alarm_at: ALARM_PAGES,
        }
    }
}

impl Attempts {
    fn failed(&mut self) {
        let pause = doubled(RETRY_PAUSE, self.failures, RETRY_PAUSE_MAX);
        self.failures += 1;
        self.retry_at = Some(clock::now() + pause);
    }
}

fn doubled(time: Duration, times: u32, most: Duration) -> Duration {
    time.saturating_mul(1 << times.min(16)).min(most)
}

impl Checkpoints {
    pub fn open(connection: &Connection) -> Result<Checkpoints, Fatal> {
        let page_bytes = own_table::number(connection, "PRAGMA page_size")?;
        Ok(Checkpoints::new(page_bytes))
    }

    fn new(page_bytes: u32) -> Checkpoints {
        Checkpoints {
            page_bytes,
            readers: None,
            attempts: Attempts::default(),
            is_pinned: false,
            background: Checkpointer::default(),
            filled_at: None,
            room_checked_at: 0,
            truncate_at: None,
        }
    }

    /// Reads that are held off when the WAL gets large. Without this none are.
    pub fn attach_readers(&mut self, readers: Arc<Readers>) {
        self.readers = Some(readers);
    }

    /// The readers that were attached.
    pub fn readers(&self) -> Option<Arc<Readers>> {
        self.readers.clone()
    }

    /// See [`Writer::tidy_up`](crate::db::Writer::tidy_up).
    pub fn tidy_up(&mut self, connection: &Connection, is_pinned: bool) -> Result<(), Fatal> {
        self.is_pinned = is_pinned;
        if self.wal_pages().abs_diff(self.room_checked_at) >= ROOM_INTERVAL_PAGES {
            self.trim(connection)?;
        }
        let kept = self.keep_wal_small(connection, self.wal_pages());
        self.unless_full(kept)
    }

    pub fn room(&self) -> Option<&Arc<Room>> {
        self.readers.as_ref()?.room()
    }

    /// Measures the transactions of the connection, and keeps them within the room on the disk.
    pub(super) fn meter(&self, connection: &Connection) -> Metered {
        Metered::begin(connection, self.page_bytes, self.room().cloned())
    }

    /// Some file systems need space to overwrite. The WAL keeps the pages until there is some.
    fn unless_full<T: Default>(&self, result: Result<T, Fatal>) -> Result<T, Fatal> {
        match result {
            Err(it) if it.is_of_full_disk() && self.room().is_some_and(|it| it.is_used_up()) => {
                fatal::forget_failures();
                Ok(T::default())
            }
            result => result,
        }
    }

    /// Truncates the WAL if it takes space that the disk is short of.
    pub fn trim(&mut self, connection: &Connection) -> Result<(), Fatal> {
        if let Some(room) = self.room().cloned() {
            if room.free() / 4 >= room.min_bytes() || !room.has_long_wal() {
                room.set_wal_held(false);
                self.truncate_at = None;
            } else if self.truncate_at.is_none_or(|at| clock::now() >= at) {
                self.truncate(connection)?;
            }
        }
        self.room_checked_at = self.wal_pages();
        Ok(())
    }

    /// Empties the WAL and gives its space back. False: reads have prevented that.
    pub fn truncate(&mut self, connection: &Connection) -> Result<bool, Fatal> {
        let Some((readers, room)) = self.readers.clone().zip(self.room().cloned()) else {
            return Ok(false);
        };
        self.background.finish()?;
        let attempt = |wait| {
            checkpoint(connection)?;
            let _held = readers.hold_off();
            let done = readers.overlays().releasing_snapshots(|| truncate(connection, wait));
            done.map_err(|error| Fatal::sqlite("truncating the -wal file", &error))
        };
        let is_long = self.is_pinned || readers.oldest_read().is_some_and(|it| it > LONG_READ_TIME);
        let mut done =
            self.unless_full(attempt(if is_long { Duration::ZERO } else { HOLD_TIME }))?;
        if !done
            && room.is_pressed()
            && let ended @ 1.. = readers.interrupt_older_than(READ_TIME_PRESSED)
        {
            log::warn!(target: "store", "the disk needs the space of the -wal file: {ended} long reads were ended");
            done = self.unless_full(attempt(HOLD_TIME))?;
        }
        room.set_wal_held(!done);
        readers.set_wal_large(!done);
        self.truncate_at = (!done).then(|| clock::now() + READ_TIME_PRESSED);
        if done {
            self.attempts = Attempts::default();
            context::with(|c| c.wal_pages.set(0));
        }
        Ok(done)
    }

    fn wal_pages(&self) -> u32 {
        let bytes = u64::from(context::with(|c| c.wal_pages.get())) * u64::from(self.page_bytes);
        u32::try_from(bytes / PAGE_BYTES).unwrap_or(u32::MAX)
    }

    fn keep_wal_small(&mut self, connection: &Connection, pages: u32) -> Result<(), Fatal> {
        if let Some(readers) = &self.readers {
            readers.set_wal_large(pages >= ALARM_PAGES || self.truncate_at.is_some());
            if pages < ALARM_PAGES {
                readers.set_wal_held_outside(false);
            }
        }
        if self.background.is_running() && pages < BACKGROUND_PAGES_MAX {
            return Ok(());
        }
        self.background.finish()?;
        if pages < MOVE_PAGES {
            self.attempts = Attempts::default();
            return Ok(());
        }
        if self.wants_background(pages)
            && self.readers.as_ref().is_some_and(|readers| self.background.start(readers.path()))
        {
            self.attempts.background_at = Some(pages);
            return Ok(());
        }
        if pages >= self.attempts.move_at {
            checkpoint(connection)?;
            self.attempts.move_at = pages.saturating_add(MOVE_INTERVAL_PAGES);
        }
        let may_try = self.attempts.retry_at.is_none_or(|at| clock::now() >= at);
        if pages >= RESTART_PAGES && may_try {
            self.restart_wal(connection, pages)?;
        }
        Ok(())
    }

    fn wants_background(&mut self, pages: u32) -> bool {
        let is_busy = match self.attempts.background_at.take() {
            Some(before) => pages.saturating_sub(before) > LAST_PAGES,
            None if self.attempts.move_at != MOVE_PAGES => false,
            None => {
                let before = self.filled_at.replace(clock::now());
                before.is_some_and(|at| clock::since(at) < BACKGROUND_INTERVAL_MAX)
            }
        };
        is_busy && pages < BACKGROUND_PAGES_MAX && !self.is_pinned && !clock::is_simulated()
    }

    /// How long new reads, and the writes behind them, wait for the reads that are under way.
    /// `oldest` is how long the oldest of those has been running.
    fn hold_time(&self, oldest: Duration) -> Duration {
        match oldest < LONG_READ_TIME {
            _ if self.is_pinned => Duration::ZERO,
            true => doubled(HOLD_TIME, self.attempts.failures, HOLD_TIME_MAX),
            false => HOLD_TIME,
        }
    }

    /// Makes new reads wait, so that the next write can start the WAL from the beginning.
    fn restart_wal(&mut self, connection: &Connection, pages: u32) -> Result<(), Fatal> {
        let readers = self.readers.clone();
        let held = readers.as_ref().map(|readers| readers.hold_off());
        if pages >= INTERRUPT_PAGES
            && let Some(readers) = &readers
        {
            let ended = readers.interrupt_older_than(READ_TIME_GRANTED);
            log::warn!(target: "store", "the -wal file has {pages} pages: {ended} long reads were ended");
        }
        let oldest_read = || readers.as_ref().and_then(|readers| readers.oldest_read());
        let oldest = oldest_read().unwrap_or_default();
        let mut time_left = self.hold_time(oldest);
        // Once this node's reads have ended, only another process can be in the way. That may last
        // for hours, and holding our reads for longer would not help.
        let mut restart = || loop {
            let (is_alone, wait) = (oldest_read().is_none(), time_left.min(HOLD_TIME));
            let done = connection.checkpoint_restart(wait, BUSY_TIMEOUT_MS);
            let done = done.map_err(|error| Fatal::sqlite("checkpointing", &error))?;
            time_left -= wait;
            if done || is_alone || time_left.is_zero() {
                break Ok::<_, Fatal>((done, !done && is_alone && !self.is_pinned));
            }
        };
        let (done, is_outside) = match &readers {
            Some(readers) => readers.overlays().releasing_snapshots(restart)?,
            None => restart()?,
        };
        drop(held);
        if let Some(readers) = &readers {
            readers.set_wal_held_outside(is_outside && pages >= ALARM_PAGES);
        }
        if done {
            self.attempts = Attempts::default();
            context::with(|c| c.wal_pages.set(0));
            return Ok(());
        }
        self.attempts.failed();
        if pages >= self.attempts.alarm_at {
            self.attempts.alarm_at = pages.saturating_mul(2);
            log::warn!(
                target: "store",
                "the -wal file has {} MB and cannot be reused: a read holds it. The oldest read of this node runs for \
                 {:.1} s; a snapshot for another node, or another process, may read too",
                u64::from(pages) * PAGE_BYTES / 1_000_000,
                oldest.as_secs_f64()
            );
        }
        Ok(())
    }
}

impl Observer for Checkpoints {
    /// One long entry may commit many times before [`Checkpoints::tidy_up`] is called.
    fn committed(&mut self, connection: &Connection) -> Result<(), Fatal> {
        match self.wal_pages() {
            pages if pages >= WITHIN_ENTRY_PAGES => {
                let kept = self.keep_wal_small(connection, pages);
                self.unless_full(kept)
            }
            _ => Ok(()),
        }
    }
}

fn truncate(connection: &Connection, wait: Duration) -> Result<bool, SqliteError> {
    let done = match connection.checkpoint_restart(wait, 0) {
        Ok(true) => connection.checkpoint_truncate(),
        other => other,
    };
    connection.set_busy_timeout_ms(BUSY_TIMEOUT_MS);
    if matches!(done, Ok(true)) {
        connection.release_allocation();
    }
    done
}

/// See [`Writer::checkpoint`](crate::db::Writer::checkpoint).
pub fn checkpoint(connection: &Connection) -> Result<(), Fatal> {
    connection.checkpoint_passive().map_err(|error| Fatal::sqlite("checkpointing", &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_do_not_wait_for_a_snapshot_that_is_under_way() {
        let mut checkpoints = Checkpoints::new(4096);
        assert_eq!(checkpoints.hold_time(Duration::ZERO), HOLD_TIME);
        checkpoints.attempts.failed();
        assert_eq!(checkpoints.hold_time(Duration::ZERO), 2 * HOLD_TIME);
        assert_eq!(checkpoints.hold_time(LONG_READ_TIME), HOLD_TIME);
        checkpoints.is_pinned = true;
        assert_eq!(checkpoints.hold_time(Duration::ZERO), Duration::ZERO);
    }
}
