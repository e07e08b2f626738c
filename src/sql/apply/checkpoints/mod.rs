//! Keeps SQLite's WAL small. Decides when pages are moved from it into the database file, and what
//! to do if readers prevent that. Applier thread, between transactions.
//!
//! Another thread moves the pages (`checkpointer`), in passes that get shorter, while writes go on.
//! But SQLite can start the WAL from the beginning again only at a moment when all pages are moved
//! and no reader uses it. So the applier moves the last few itself, and waits for the short reads
//! that are under way. New reads need not wait: once all pages are moved, they leave the WAL alone.
//!
//! If slow reads overlap, new ones are deferred (`read::slow_reads`) until the running ones have
//! ended, and writes still go on. Writes wait only if the WAL grows too large despite that. A long
//! read gets more and more time, until the disk space matters more than the read. Concurrent
//! transactions that have written give their snapshots up instead, and other transactions copy the
//! pages that they would lose (`session::source`).
//!
//! On a disk with little room, the file is truncated long before that, and reads that prevent it
//! are ended before writes have to be refused.
//!
//! All of this depends on the clock and on readers. It does not change the content of the database.

pub(super) mod checkpointer;
pub(crate) mod wal_frames;
pub(crate) mod wal_squashing;

use crate::apply::checkpoints::checkpointer::Checkpointer;
use crate::apply::observers::observer::Observer;
use crate::fatal::{self, Fatal};
use crate::own_table;
use crate::read::pool::Readers;
use crate::read::slow_reads::SHORT_READ_TIME;
use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::sys::clock;
use ferrolite_base::sys::machine::loans;
use ferrolite_sqlite::files::disk_space::{DiskSpace, Metered};
use ferrolite_sqlite::wal::squash::{Wal, WalPosition};
use ferrolite_sqlite::{Connection, SqliteError};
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
/// From this number of pages on, slow reads are deferred, and transactions held: 33 MB.
const RESTART_PAGES: u32 = 2 * MOVE_PAGES;
/// From this number of pages on, writes wait for the other thread and for slow reads: 49 MB.
const FORCE_PAGES: u32 = 3 * MOVE_PAGES;
/// So many pages before writes would wait, the other thread stops pausing.
const HURRY_PAGES: u32 = MOVE_PAGES / 2;
/// The applier moves so many pages itself, or the second number if passes get no shorter. The WAL
/// can start again only if none is added meanwhile.
const LAST_PAGES: u32 = 64;
const LAST_PAGES_MAX: u32 = 400;
/// From this number of pages on, checkpoints also run between the commits of one entry: 66 MB.
const WITHIN_ENTRY_PAGES: u32 = 4 * MOVE_PAGES;
/// From this number of pages on, long reads are interrupted: 1 GB.
const INTERRUPT_PAGES: u32 = 256 * 1024;
/// At this number of pages, and at each doubling, everything waits for the running reads: 2 GB.
/// Reads of a few seconds can follow each other for ever, each outlasting the usual wait.
const LIMIT_PAGES: u32 = 2 * INTERRUPT_PAGES;
/// The WAL file is truncated to this size when it starts again.
pub const WAL_BYTES_KEPT: u32 = 64 * 1024 * 1024;
/// From this number of pages on, and at each doubling, the operator is warned: 135 MB. Backups
/// then hurry, so that they end before they are interrupted.
const ALARM_PAGES: u32 = 32 * 1024;

/// How long writes wait for reads at most in the first forced attempt. The time doubles with each
/// further attempt, since reads take longer on a busy machine.
const HOLD_TIME: Duration = Duration::from_millis(100);
const HOLD_TIME_MAX: Duration = Duration::from_secs(2);
/// The interval at which the applier polls the reads while it waits for them.
const HOLD_STEP: Duration = Duration::from_millis(1);
/// A read that has run for this long will probably not end if we wait longer.
const LONG_READ_TIME: Duration = Duration::from_secs(2);
/// Pause after the first failed attempt. It doubles with each further one.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Pause between two attempts to end long reads or to get their snapshots.
const PRESS_PAUSE: Duration = Duration::from_secs(1);
/// If the WAL is far too large, reads that have run for longer than this are interrupted.
const READ_TIME_GRANTED: Duration = Duration::from_secs(10);
/// Replaces `READ_TIME_GRANTED` if the disk needs the space.
const READ_TIME_PRESSED: Duration = Duration::from_secs(1);
/// Pages between two checks of the free disk space.
const SPACE_INTERVAL_PAGES: u32 = 256;

pub struct Checkpoints {
    /// Page size of the database.
    page_bytes: u32,
    /// Reads that are held off when the WAL gets large.
    readers: Option<Arc<Readers>>,
    attempts: Attempts,
    /// A snapshot transfer, a backup or a hash is running. Its read takes too long to wait for it.
    is_pinned: bool,
    pub background: Checkpointer,
    /// The size in pages when the other thread began its latest pass.
    started_at: u32,
    /// The size in pages at the last check of the free disk space.
    space_checked_at: u32,
    /// Reads have prevented a truncation, so writes do not wait for the next before this time.
    truncate_at: Option<Instant>,
}

/// What was tried since the WAL last started from the beginning.
struct Attempts {
    /// The salt in the WAL's header, which changes with each restart of the WAL.
    salt: Option<[u8; 8]>,
    /// Size in pages at which pages are moved next, even if reads are in the way.
    move_at: u32,
    /// Size in pages from which writes wait.
    force_at: u32,
    /// When the other thread began a pass that no slow read hindered: the pages that were moved,
    /// and those that were left.
    pass: Option<(u32, u32)>,
    /// Failed attempts to restart the WAL, and when the next attempt may be made.
    failures: u32,
    retry_at: Option<Instant>,
    /// Long reads are left alone until then.
    press_at: Option<Instant>,
    /// Long transactions are not advanced again until then.
    advance_at: Option<Instant>,
    /// Size in pages at which the operator is warned next.
    alarm_at: u32,
    /// Size in pages at which everything waits next.
    limit_at: u32,
}

impl Default for Attempts {
    fn default() -> Attempts {
        Attempts {
            salt: None,
            move_at: MOVE_PAGES,
            force_at: FORCE_PAGES,
            pass: None,
            failures: 0,
            retry_at: None,
            press_at: None,
            advance_at: None,
            alarm_at: ALARM_PAGES,
            limit_at: LIMIT_PAGES,
        }
    }
}

impl Attempts {
    fn failed(&mut self) {
        let pause = doubled(RETRY_PAUSE, self.failures, RETRY_PAUSE_MAX);
        self.failures += 1;
        self.retry_at = Some(clock::now() + pause);
    }

    /// Raises `force_at`, to give the checkpointer time for a backlog that it has not caused.
    fn allow_for(&mut self, pages: u32) {
        self.force_at = self.force_at.max(pages.saturating_add((pages / 2).min(RESTART_PAGES)));
    }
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
            started_at: 0,
            space_checked_at: 0,
            truncate_at: None,
        }
    }

    /// Sets the readers that are held off when the WAL gets large.
    pub fn attach_readers(&mut self, readers: Arc<Readers>) {
        self.readers = Some(readers);
    }

    /// The readers that were attached.
    pub fn readers(&self) -> Option<Arc<Readers>> {
        self.readers.clone()
    }

    /// See [`Writer::tidy_up`](crate::Writer::tidy_up).
    pub fn tidy_up(&mut self, connection: &Connection, is_pinned: bool) -> Result<(), Fatal> {
        self.is_pinned = is_pinned;
        self.trim_if_grown(connection)?;
        let kept = self.keep_wal_small(connection, self.wal_pages());
        self.unless_full(kept)
    }

    /// Replaces [`LIMIT_PAGES`] until the WAL starts again.
    #[cfg(test)]
    pub fn limit_to(&mut self, pages: u32) {
        self.attempts.limit_at = pages;
    }

    pub fn disk_space(&self) -> Option<&Arc<DiskSpace>> {
        self.readers.as_ref()?.disk_space()
    }

    /// Measures the transactions of the connection, and keeps them within the room on the disk.
    pub(super) fn meter(&self, connection: &Connection, counts_journal: bool) -> Metered {
        Metered::begin(connection, self.page_bytes, self.disk_space().cloned(), counts_journal)
    }

    /// Ignores the error of a full disk: some file systems need space even to overwrite. The WAL
    /// keeps the pages until there is some.
    fn unless_full<T: Default>(&self, result: Result<T, Fatal>) -> Result<T, Fatal> {
        match (result, self.disk_space()) {
            (Err(fatal), Some(disk_space)) if fatal.is_of_full_disk() => {
                disk_space.note_refusal();
                fatal::forget_failures();
                Ok(T::default())
            }
            (result, _) => result,
        }
    }

    /// Truncates the WAL if it takes space that the disk is short of.
    pub fn trim(&mut self, connection: &Connection) -> Result<(), Fatal> {
        if let Some(disk_space) = self.disk_space().cloned() {
            if !disk_space.wants_truncation() {
                disk_space.set_wal_held(false);
                self.truncate_at = None;
            } else if self.truncate_at.is_none_or(|at| clock::now() >= at)
                || disk_space.is_pressed() && self.has_read_older_than(READ_TIME_PRESSED)
            {
                self.truncate(connection)?;
            }
        }
        self.space_checked_at = self.wal_pages();
        Ok(())
    }

    fn has_read_older_than(&self, age: Duration) -> bool {
        self.readers.as_ref().and_then(|it| it.oldest_read()).is_some_and(|it| it > age)
    }

    pub(super) fn trim_if_grown(&mut self, connection: &Connection) -> Result<(), Fatal> {
        if self.wal_pages().abs_diff(self.space_checked_at) >= SPACE_INTERVAL_PAGES {
            self.trim(connection)?;
        }
        Ok(())
    }

    /// Empties the WAL and gives its space back. False: reads have prevented that.
    pub fn truncate(&mut self, connection: &Connection) -> Result<bool, Fatal> {
        let Some((readers, disk_space)) = self.readers.clone().zip(self.disk_space().cloned())
        else {
            return Ok(false);
        };
        self.background.finish()?;
        self.advance_long_transactions(connection, &readers);
        let attempt = |wait| {
            checkpoint(connection)?;
            let drained = drain(connection, &readers, wait, || false)?;
            let done = if drained == DrainOutcome::Done {
                truncate(connection, &disk_space)
            } else {
                Ok(false)
            };
            done.map_err(|error| Fatal::sqlite("truncating the -wal file", &error))
        };
        let is_long = self.is_pinned || self.has_read_older_than(LONG_READ_TIME);
        let mut done =
            self.unless_full(attempt(if is_long { Duration::ZERO } else { HOLD_TIME }))?;
        if !done
            && disk_space.is_pressed()
            && let ended @ 1.. = readers.interrupt_older_than(READ_TIME_PRESSED)
        {
            log::warn!(target: "store", "the disk needs the space of the -wal file: {ended} long reads were ended");
            done = self.unless_full(attempt(HOLD_TIME))?;
        }
        disk_space.set_wal_held(!done);
        readers.set_wal_large(!done);
        self.truncate_at = (!done).then(|| clock::now() + READ_TIME_PRESSED);
        if done {
            self.attempts = Attempts::default();
            wal_frames::set(0);
        }
        Ok(done)
    }

    fn wal_pages(&self) -> u32 {
        self.pages_of(wal_frames::get())
    }

    fn pages_of(&self, frames: u32) -> u32 {
        let bytes = u64::from(frames) * u64::from(self.page_bytes);
        u32::try_from(bytes / PAGE_BYTES).unwrap_or(u32::MAX)
    }

    fn keep_wal_small(&mut self, connection: &Connection, pages: u32) -> Result<(), Fatal> {
        let Some(readers) = self.readers.clone() else {
            // No client waits.
            debug_assert!(
                self.background.is_finished(),
                "another checkpoint could hide a failed sync"
            );
            return if pages >= MOVE_PAGES { checkpoint(connection) } else { Ok(()) };
        };
        readers.set_wal_large(pages >= ALARM_PAGES || self.truncate_at.is_some());
        if pages < ALARM_PAGES {
            readers.set_wal_held_outside(false);
        }
        if pages < MOVE_PAGES {
            return if self.background.is_running() { Ok(()) } else { self.background.finish() };
        }
        let salt = moved(connection).map(|moved| moved.salt);
        if salt.is_some() && salt != self.attempts.salt {
            self.attempts = Attempts { salt, ..Attempts::default() };
            // Without a limit, the WAL would grow with each crash before a restart.
            self.attempts.allow_for(pages.min(WITHIN_ENTRY_PAGES));
        }
        if pages >= RESTART_PAGES {
            self.advance_long_transactions(connection, &readers);
        }
        if pages >= self.attempts.limit_at && !self.is_pinned {
            return self.outwait_reads(connection, &readers, pages);
        }
        let oldest = readers.oldest_read().unwrap_or_default();
        let is_blocked = self.is_pinned || oldest > LONG_READ_TIME;
        if is_blocked {
            self.attempts.allow_for(pages);
        }
        let may_try = self.attempts.retry_at.is_none_or(|at| clock::now() >= at);
        let is_urgent = pages >= RESTART_PAGES;
        let is_forced = may_try && pages >= self.attempts.force_at;
        if is_urgent && may_try && !self.is_pinned && (!is_blocked || readers.slow.is_any_running())
        {
            readers.slow.defer();
        }
        if self.background.is_running() && !is_forced {
            self.adjust_throttle(pages);
            return Ok(());
        }
        self.background.finish()?;

        // Once it is urgent, transactions are held or give way, so they are no obstacle.
        let obstacle = if is_urgent { readers.oldest_statement() } else { Some(oldest) };
        let is_clear = !is_blocked
            && !readers.slow.is_any_running()
            && obstacle.is_none_or(|age| age <= SHORT_READ_TIME);
        let moved = self.pages_of(moved(connection).map_or(0, |moved| moved.frames));
        let left = pages.saturating_sub(moved);
        let pass = self.attempts.pass.take();
        let is_stuck = pass.is_some_and(|(moved_before, _)| moved_before == moved);
        let is_little = left <= LAST_PAGES
            || left <= LAST_PAGES_MAX && pass.is_some_and(|(_, before)| left > before / 2);
        let is_ready = may_try && is_clear;
        if is_forced || is_ready && (is_little || is_stuck && is_urgent) {
            self.restart_wal(connection, &readers, pages, is_forced)
        } else if is_ready && is_stuck {
            self.attempts.retry_at = Some(clock::now() + RETRY_PAUSE);
            Ok(())
        } else if is_blocked
            && is_urgent
            && self.attempts.press_at.is_none_or(|at| clock::now() >= at)
        {
            self.press_long_reads(&readers, pages);
            Ok(())
        } else if is_ready || pages >= self.attempts.move_at {
            self.attempts.move_at = pages.saturating_add(MOVE_INTERVAL_PAGES);
            self.attempts.pass = is_ready.then_some((moved, left));
            let is_started = !clock::is_simulated() && self.background.start(readers.path());
            self.started_at = pages;
            self.adjust_throttle(pages);
            if is_started { Ok(()) } else { checkpoint(connection) }
        } else {
            Ok(())
        }
    }

    /// Takes long transactions out of the way, unless another long read holds the WAL anyway.
    fn advance_long_transactions(&mut self, connection: &Connection, readers: &Readers) {
        let is_long = |age: Option<Duration>| age.is_some_and(|age| age > LONG_READ_TIME);
        if !self.is_pinned
            && self.attempts.advance_at.is_none_or(|at| clock::now() >= at)
            && is_long(readers.oldest_read())
            && !is_long(readers.oldest_statement())
        {
            readers.overlays().releasing_snapshots(|| advance_transactions(connection, readers));
            self.attempts.advance_at = Some(clock::now() + PRESS_PAUSE);
        }
    }

    fn adjust_throttle(&self, pages: u32) {
        let throttle = &self.background.throttle;
        throttle.note_growth(u64::from(pages.saturating_sub(self.started_at)) * PAGE_BYTES);
        if pages.saturating_add(HURRY_PAGES) >= self.attempts.force_at {
            throttle.lift();
        }
    }

    /// Moves the last pages and waits for reads, so that the next write can start the WAL from the
    /// beginning. Unless `is_forced`, it gives up as soon as a statement turns out to be slow.
    fn restart_wal(
        &mut self,
        connection: &Connection,
        readers: &Readers,
        pages: u32,
        is_forced: bool,
    ) -> Result<(), Fatal> {
        debug_assert!(self.background.is_finished(), "another checkpoint could hide a failed sync");
        let is_urgent = pages >= RESTART_PAGES;
        let hold_time = doubled(HOLD_TIME, self.attempts.failures, HOLD_TIME_MAX);
        let wait = if is_urgent { hold_time } else { 2 * SHORT_READ_TIME };
        let is_slow = || readers.oldest_statement().is_some_and(|age| age > 2 * SHORT_READ_TIME);
        if is_forced {
            // The time of the wait is for reads, not for copying.
            checkpoint(connection)?;
        }
        // The last resort, if slow reads have ever new SQL: then all new reads wait.
        let _held = (is_forced && pages >= ALARM_PAGES).then(|| readers.hold_off());
        let drained = drain(connection, readers, wait, || !is_forced && is_slow())?;
        readers.set_wal_held_outside(drained == DrainOutcome::HeldOutside && pages >= ALARM_PAGES);
        match drained {
            DrainOutcome::Done => {
                self.attempts = Attempts::default();
                wal_frames::set(0);
                return Ok(());
            }
            DrainOutcome::HeldOutside => {
                self.attempts.allow_for(pages);
                self.attempts.failed();
            }
            DrainOutcome::TimedOut if is_urgent => self.attempts.failed(),
            _ => self.attempts.retry_at = Some(clock::now() + RETRY_PAUSE),
        }
        self.warn(readers, pages);
        Ok(())
    }

    /// Restarts the WAL once the running reads have ended, or have used up their granted time.
    fn outwait_reads(
        &mut self,
        connection: &Connection,
        readers: &Readers,
        pages: u32,
    ) -> Result<(), Fatal> {
        // If another process holds the WAL, it is no use to wait again soon.
        self.attempts.limit_at = pages.saturating_mul(2);
        self.background.finish()?;
        let _held = readers.hold_off();
        let deadline = Instant::now() + READ_TIME_GRANTED;
        while readers.oldest_read().is_some() && Instant::now() < deadline {
            std::thread::sleep(HOLD_STEP);
        }
        let ended = readers.interrupt_older_than(READ_TIME_GRANTED);
        log::warn!(target: "store", "the -wal file has {pages} pages: {ended} reads were ended");
        self.restart_wal(connection, readers, pages, true)
    }

    /// A read has run for so long that writes do not wait for its end.
    fn press_long_reads(&mut self, readers: &Readers, pages: u32) {
        if pages >= INTERRUPT_PAGES {
            let ended = readers.interrupt_older_than(READ_TIME_GRANTED);
            log::warn!(target: "store", "the -wal file has {pages} pages: {ended} long reads were ended");
        }
        // A transaction can give its snapshot up only between two statements.
        let is_long = |age: Option<Duration>| age.is_some_and(|age| age > LONG_READ_TIME);
        if !self.is_pinned && !is_long(readers.oldest_statement()) {
            let deadline = Instant::now() + SHORT_READ_TIME;
            readers.overlays().releasing_snapshots(|| {
                while is_long(readers.oldest_read()) && Instant::now() < deadline {
                    std::thread::sleep(HOLD_STEP);
                }
            });
        }
        readers.set_wal_held_outside(false);
        self.attempts.press_at = Some(clock::now() + PRESS_PAUSE);
        self.warn(readers, pages);
    }

    fn warn(&mut self, readers: &Readers, pages: u32) {
        if pages >= self.attempts.alarm_at {
            self.attempts.alarm_at = pages.saturating_mul(2);
            log::warn!(
                target: "store",
                "the -wal file has {} MB and cannot be reused: a read holds it. The oldest read of this node runs for \
                 {:.1} s; a snapshot for another node, or another process, may read too",
                u64::from(pages) * PAGE_BYTES / 1_000_000,
                readers.oldest_read().unwrap_or_default().as_secs_f64()
            );
        }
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

/// How far the WAL is checkpointed. `None`: the index of the WAL is suspect.
fn moved(connection: &Connection) -> Option<WalPosition> {
    Wal::of(connection).map(|wal| wal.moved())
}

/// Lets transactions that wait for their clients hold only the end of the WAL. Their copies must be
/// no larger than the WAL that they free, and leave the disk ample room. Writes wait for them.
fn advance_transactions(connection: &Connection, readers: &Readers) -> bool {
    let Some(wal) = Wal::of(connection) else { return false };
    let room = |disk: &Arc<DiskSpace>| disk.free().saturating_sub(loans::ample(disk.min_bytes()));
    let bytes_max = readers.disk_space().map_or(u64::MAX, room).min(WAL_BYTES_KEPT.into());
    let pages_max = (bytes_max as usize / wal.frame_bytes()).min(wal.frames() as usize);
    // Younger ones usually end by themselves while the applier waits.
    readers.overlays().advance(&wal, HOLD_TIME / 2, pages_max)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DrainOutcome {
    Done,
    GivenUp,
    TimedOut,
    /// Another process holds the WAL. That may last for hours, so it is no use to wait.
    HeldOutside,
}

/// Moves all pages, and waits until no reader uses the WAL. Only new transactions and slow reads
/// wait meanwhile. Other reads delay it only if they begin before the last page is moved.
fn drain(
    connection: &Connection,
    readers: &Readers,
    wait: Duration,
    gives_up: impl Fn() -> bool,
) -> Result<DrainOutcome, Fatal> {
    let _held = readers.hold_transactions();
    let began = Instant::now();
    let mut last_moved = moved(connection);
    let mut last_moved_at = began;
    let mut may_advance = true;
    let drained = readers.overlays().releasing_snapshots(|| {
        loop {
            readers.slow.defer();
            // Once all pages are moved, this takes a transaction out of the WAL altogether.
            may_advance = may_advance && advance_transactions(connection, readers);
            let oldest = readers.oldest_read();
            let stalled = last_moved_at.elapsed();
            // Wait briefly, or SQLite would keep waiting for a lock that newer reads have taken.
            if connection.checkpoint_restart(wait.min(HOLD_STEP), BUSY_TIMEOUT_MS)? {
                break Ok(DrainOutcome::Done);
            }
            let now_moved = moved(connection);
            if now_moved != last_moved {
                last_moved = now_moved;
                last_moved_at = Instant::now();
            } else if stalled >= HOLD_TIME / 2 && oldest.is_none_or(|age| age < stalled / 4) {
                break Ok(DrainOutcome::HeldOutside);
            }
            if began.elapsed() >= wait {
                break Ok(DrainOutcome::TimedOut);
            } else if gives_up() {
                break Ok(DrainOutcome::GivenUp);
            }
            // SQLite does not wait for every lock.
            std::thread::sleep(HOLD_STEP / 10);
        }
    });
    readers.slow.admit();
    drained.map_err(|error| Fatal::sqlite("checkpointing", &error))
}

fn truncate(connection: &Connection, disk_space: &DiskSpace) -> Result<bool, SqliteError> {
    connection.set_busy_timeout_ms(0);
    let done = connection.checkpoint_truncate();
    connection.set_busy_timeout_ms(BUSY_TIMEOUT_MS);
    if matches!(done, Ok(true)) {
        connection.release_allocation(disk_space);
    }
    done
}

/// See [`Writer::checkpoint`](crate::Writer::checkpoint).
pub fn checkpoint(connection: &Connection) -> Result<(), Fatal> {
    connection.checkpoint_passive().map_err(|error| Fatal::sqlite("checkpointing", &error))
}
