//! The pool of a node's overlays. An overlay is a private, writable view of a snapshot, on which
//! one transaction runs its steps (statements). Spare ones are kept for reuse. Any thread.
//!
//! `coordinator::session` holds an [`OpenOverlay`] for each open transaction. So does a
//! *validation*, in which the leader reruns transactions to check their results. A client may never
//! come back, so the pool can take an overlay away at a limit, or to replace the database.
//!
//! A statement *taints* the schema if merely compiling it may change SQLite's copy in memory.

use super::RowidPool;
use super::kind::{Control, Kind, creates_or_drops, taints_schema};
use super::overlay::SessionOverlay;
pub use super::overlay::Start;
use super::row_memory::RowMemory;
use super::size::Size;
use super::spool;
use super::statement::{digest_of_data, has_digest};
use crate::fatal::Fatal;
use crate::language::tokens::Tokens;
use crate::policy::grants::is_refusal;
use crate::read::pool::{LongRead, Readers};
use ferrolite_base::command::{
    Code, CommitStep, Description, FeatureLevel, SessionState, SqlError, Statement, StepResult,
};
use ferrolite_base::sys::admission::{self, NEW_OVERLAYS, PERMIT_WAIT_MAX, TEXT_RESULTS_BUSY};
use ferrolite_base::sys::byte_budget::ByteBudget;
use ferrolite_base::sys::machine::memory;
use ferrolite_base::sys::{budget, clock, held};
use ferrolite_base::telemetry::metrics::OpenTransaction;
use ferrolite_sqlite::Interrupter;
use ferrolite_sqlite::spill::Spill;
use ferrolite_sqlite::wal::squash::Wal;
use parking_lot::Mutex;
use raft::Index;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// The memory budget sets the limit of open transactions within this range. The upper end is also
/// the most HTTP streams that a node keeps.
const OPEN_LIMITS: RangeInclusive<usize> = 1..=4096;
/// The number of transactions that one user must leave to the others, or a quarter of all.
const OPEN_FOR_OTHERS: usize = 64;
/// The limit on the sum of a transaction's pauses, unless five times `-transaction-idle` is more.
/// Time in statements does not count, because their work has a limit of its own.
const IDLE_TOTAL_MAX: Duration = Duration::from_secs(300);
/// Shorter pauses do not count towards that sum, because the client is busy. Drivers that only keep
/// a transaction alive pause for longer.
const SHORT_PAUSE: Duration = Duration::from_millis(250);
/// An overlay that nobody has used for this time is closed, if overlays take much memory.
pub(super) const SPARE_TIME: Duration = Duration::from_secs(5);
/// The idle timeout of the last spare overlay, and of all while they take little memory. It saves a
/// quiet application from parsing the schema and its statements again.
const LONG_SPARE_TIME: Duration = Duration::from_secs(300);
/// The most overlays that one timer tick closes. With a large schema, each takes a millisecond.
const CLOSED_AT_ONCE_MAX: usize = 128;
/// An interrupt ends only one statement, so it is repeated.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct Overlays {
    pool: Mutex<Pool>,
    spill: OnceLock<Arc<Spill>>,
    /// `-transaction-idle`.
    idle_max: OnceLock<Duration>,
    /// Locked while a client's overlay is opened, whose size shows only afterwards. It has the
    /// size of the last one.
    opening: Mutex<u64>,
    /// Set while the applier waits for all snapshots to end, so that the WAL can restart.
    wants_snapshots: AtomicBool,
}

#[derive(Default)]
struct Pool {
    /// Idle overlays and when each was returned, the newest last.
    spare: VecDeque<(SessionOverlay, Instant)>,
    lent: Vec<Arc<Slot>>,
    /// Rises when the overlays that exist must not be used again.
    generation: u64,
    /// A timer is calling `enforce_limits`.
    is_watched: bool,
    /// A transaction has begun since free memory was last given back to the system.
    is_untrimmed: bool,
}

impl Pool {
    /// The average size of the overlays that exist.
    fn bytes_each(&self, account: &ByteBudget) -> usize {
        account.used() as usize / (self.lent.len() + self.spare.len()).max(1)
    }

    /// How many overlays fit into their share of memory.
    fn open_max(&self, account: &ByteBudget) -> usize {
        let each = self.bytes_each(account);
        (account.max() as usize / each.max(1)).clamp(*OPEN_LIMITS.start(), *OPEN_LIMITS.end())
    }

    fn check_limits(&self, user: &str, account: &ByteBudget) -> Result<(), SqlError> {
        let open_max = self.open_max(account);
        let user_max = open_max - OPEN_FOR_OTHERS.min(open_max / 4);
        let of_user = || self.lent.iter().filter(|slot| slot.user == user).count();
        let why = if self.lent.len() >= open_max {
            format!("this node has its limit of {open_max} open transactions")
        } else if self.lent.len() >= user_max && !user.is_empty() && of_user() >= user_max {
            format!("its user has the limit of {user_max} open transactions on this node")
        } else {
            return Ok(());
        };
        let flag = if open_max < *OPEN_LIMITS.end() { " (-memory-budget)" } else { "" };
        Err(rolled_back(Code::LIMIT, &(why + flag)))
    }
}

/// The state that a transaction shares with the pool. `held` is locked while a statement runs.
struct Slot {
    held: Mutex<Option<ActiveOverlay>>,
    user: String,
    since: Instant,
    generation: u64,
    interrupter: OnceLock<Interrupter>,
    long_read: OnceLock<Weak<LongRead>>,
    /// Why the transaction was rolled back.
    ended: OnceLock<SqlError>,
}

struct ActiveOverlay {
    overlay: SessionOverlay,
    /// Registers the snapshot with the read pool. `None`: the snapshot is released.
    long_read: Option<Arc<LongRead>>,
    /// See [`OpenOverlay::offer_snapshot`].
    is_offered: bool,
    /// See [`OpenOverlay::when_snapshot_is_wanted`].
    when_wanted: Option<Box<dyn FnOnce() + Send>>,
    used_at: Instant,
    /// The total run time of the statements. `None` for a validation, which waits for no client.
    work: Option<Duration>,
    /// When its last statement ended.
    ran_at: Instant,
    short_pauses: Duration,
    _open: Option<OpenTransaction>,
}

impl ActiveOverlay {
    /// The time that does not count towards `IDLE_TOTAL_MAX`.
    fn busy_time(&self) -> Option<Duration> {
        Some(self.work? + self.short_pauses)
    }

    fn release_if_offered(&mut self) {
        if let Some(hurry) = self.when_wanted.take() {
            hurry();
        }
        if self.is_offered && self.long_read.is_some() {
            self.long_read = None;
            self.overlay.release_snapshot();
        }
    }
}

pub fn rolled_back(code: Code, why: &str) -> SqlError {
    SqlError::new(code, format!("the transaction is rolled back: {why}"))
}

/// Only the cause in a text of [`rolled_back`], for a client that goes on in another way.
pub fn without_rollback(error: &str) -> String {
    error.replace("is rolled back: it ", "")
}

pub fn cancelled() -> SqlError {
    rolled_back(Code::INTERRUPT, "it was cancelled")
}

pub fn timed_out() -> SqlError {
    rolled_back(Code::INTERRUPT, "it held up other writes for longer than -db-write-timeout")
}

impl Overlays {
    /// Sets the budget of the transactions and where they spill. Call it before the first one.
    pub fn use_spill(&self, spill: Arc<Spill>) {
        assert!(self.spill.set(spill).is_ok(), "no transaction has begun yet");
    }

    /// Sets `-transaction-idle`.
    pub fn limit_idle_time(&self, idle_max: Duration) {
        let _ = self.idle_max.set(idle_max);
    }

    pub(super) fn spill(&self, database: &Path) -> &Arc<Spill> {
        let dir = || database.parent().unwrap_or(database);
        self.spill.get_or_init(|| Spill::on_disk(budget::get().transaction_bytes, dir()))
    }

    /// Rolls a transaction back. False: its statement still runs after `wait`.
    fn end(&self, slot: &Slot, why: SqlError, wait: Duration) -> bool {
        let _ = slot.ended.set(why);
        if let Some(interrupter) = slot.interrupter.get() {
            interrupter.interrupt();
        }
        let Some(mut held) = slot.held.try_lock_for(wait) else { return false };
        // The connection closes under the lock: `close` assumes that an empty slot has none open.
        *held = None;
        true
    }

    /// Runs `wait`, and meanwhile releases the snapshots that transactions offer.
    pub(crate) fn releasing_snapshots<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.wants_snapshots.store(true, Ordering::SeqCst);
        let lent = self.pool.lock().lent.clone();
        for slot in lent {
            // A locked slot is skipped, because its next `offer_snapshot` sees the flag.
            if let Some(mut held) = slot.held.try_lock() {
                held.iter_mut().for_each(ActiveOverlay::release_if_offered);
            }
        }
        let result = wait();
        self.wants_snapshots.store(false, Ordering::SeqCst);
        result
    }

    /// Advances the sources of the transactions that are older than `age` and between two
    /// statements, so that they hold only the end of the WAL. Only the applier may call it. False:
    /// that would copy more than `pages_max` pages, or has failed.
    pub(crate) fn advance(&self, wal: &Wal, age: Duration, mut pages_max: usize) -> bool {
        let lent = self.pool.lock().lent.clone();
        let old = lent.iter().filter(|slot| clock::since(slot.since) >= age);
        let idle: Vec<_> = old.filter_map(|slot| slot.held.try_lock()).collect();
        let reading = idle
            .iter()
            .flat_map(|held| &**held)
            .filter_map(|held| held.long_read.as_ref().map(|long_read| (&held.overlay, long_read)));
        // All or none, because a single one that stays holds the whole WAL.
        let planned = reading.map(|(overlay, long_read)| {
            let pages = overlay.outdated_pages(wal)?;
            pages_max = pages_max.checked_sub(pages.len())?;
            Some((overlay, long_read, pages))
        });
        planned.collect::<Option<Vec<_>>>().is_some_and(|planned| {
            planned.into_iter().all(|(overlay, long_read, pages)| {
                overlay.advance(pages).map(|()| long_read.renew()).is_ok()
            })
        })
    }

    /// New transactions get new overlays: the extensions, settings or statistics have changed.
    pub(crate) fn renew(&self) {
        let mut pool = self.pool.lock();
        pool.generation += 1;
        pool.spare.clear();
    }

    /// Rolls all transactions back, and returns when no overlay has the database open.
    pub(crate) fn close(&self) {
        self.renew();
        let lent = self.pool.lock().lent.clone();
        for slot in lent {
            let why = || rolled_back(Code::BUSY, "the database is being replaced");
            while !self.end(&slot, why(), INTERRUPT_INTERVAL) {}
        }
    }

    /// Returns true to the one caller that must now call [`Overlays::enforce_limits`] every second.
    pub fn needs_watching(&self) -> bool {
        !std::mem::replace(&mut self.pool.lock().is_watched, true)
    }

    /// Ends transactions that take too long, and closes spare overlays. It does not wait. False:
    /// nothing is left to watch.
    pub fn enforce_limits(&self, now: Instant) -> bool {
        let idle_max = self.idle_max.get().copied().unwrap_or(IDLE_TOTAL_MAX / 5);
        let total_max = IDLE_TOTAL_MAX.max(5 * idle_max);
        let lent = self.pool.lock().lent.clone();
        for slot in lent {
            let seen = slot
                .held
                .try_lock()
                .and_then(|held| held.as_ref().map(|held| (now - held.used_at, held.busy_time())));
            let long_read = slot.long_read.get().and_then(Weak::upgrade);
            let why = match seen {
                Some((idle, _)) if idle > idle_max => {
                    format!(
                        "it was idle for more than {} seconds (-transaction-idle)",
                        idle_max.as_secs_f64()
                    )
                }
                Some((_, Some(busy))) if now - slot.since > busy + total_max => {
                    let seconds = total_max.as_secs();
                    format!("it was open for more than {seconds} seconds, besides its statements")
                }
                _ if long_read.is_some_and(|read| read.is_ended()) => {
                    "it was ended to free disk space, because its snapshot kept the -wal file \
                     from being reused"
                        .to_owned()
                }
                _ => continue,
            };
            self.end(&slot, rolled_back(Code::TIMEOUT, &why), Duration::ZERO);
        }
        let has_more_to_close = (0..CLOSED_AT_ONCE_MAX).all(|_| self.close_spare(now));
        let mut pool = self.pool.lock();
        pool.lent.retain(|slot| slot.is_in_use());
        pool.is_watched = !pool.lent.is_empty() || !pool.spare.is_empty();
        let is_watched = pool.is_watched;
        let is_quiet = pool.lent.is_empty()
            && !has_more_to_close
            && pool.spare.iter().all(|(_, since)| now - *since >= SPARE_TIME);
        let trims = is_quiet && pool.is_untrimmed;
        if trims {
            pool.is_untrimmed = false;
        }
        drop(pool);
        if trims || !is_watched {
            memory::release();
        }
        is_watched
    }

    /// Closes the overlays that have been spare for too long.
    pub(crate) fn close_spares(&self, now: Instant) {
        // The lock is free in between, for transactions that begin.
        while self.close_spare(now) {}
    }

    /// Closes the oldest spare overlay if its idle timeout has passed. Returns whether it did.
    fn close_spare(&self, now: Instant) -> bool {
        let Some(spill) = self.spill.get() else { return false };
        let mut pool = self.pool.lock();
        // Spares leave less memory for other work, so they may fill only a quarter of their limit.
        let is_kept = pool.spare.len() == 1 || spill.overlays.used() <= spill.overlays.max() / 4;
        let time = match is_kept {
            _ if admission::is_lasting_wanted() => Duration::ZERO,
            true => LONG_SPARE_TIME,
            false => SPARE_TIME,
        };
        pool.spare.pop_front_if(|(_, since)| now - *since >= time).is_some()
    }

    /// Calls `open` for a client's transaction, if there is memory for another overlay.
    fn open_within_budget(
        &self,
        account: &ByteBudget,
        open: impl FnOnce() -> Result<SessionOverlay, SqlError>,
    ) -> Result<SessionOverlay, SqlError> {
        let no_memory = || {
            let why = "this node has no memory for another open transaction (-memory-budget)";
            rolled_back(Code::LIMIT, why)
        };
        let bytes = self.pool.lock().bytes_each(account);
        let _permit = match held::has_client() && !budget::fits_lasting(bytes) {
            true => Some(NEW_OVERLAYS.reserve(bytes, PERMIT_WAIT_MAX).ok_or_else(no_memory)?),
            false => None,
        };
        let mut last_bytes = self.opening.lock();
        let used = account.used();
        let fits = used + *last_bytes <= account.max()
            && (!held::has_client() || budget::may_fit_lasting(*last_bytes as usize));
        if used > 0 && !fits {
            return Err(no_memory());
        }
        let overlay = open()?;
        *last_bytes = overlay.fixed_bytes() as u64;
        Ok(overlay)
    }

    /// Counts a new transaction, and gives it a spare overlay if there is one. A validation has no
    /// user, and is always admitted.
    fn admit(
        &self,
        user: Option<&str>,
        spill: &Spill,
    ) -> Result<(Arc<Slot>, Option<SessionOverlay>), SqlError> {
        let mut pool = self.pool.lock();
        if let Some(user) = user {
            pool.check_limits(user, &spill.overlays)?;
        }
        pool.is_untrimmed = true;
        let slot = Arc::new(Slot {
            held: Mutex::new(None),
            user: user.unwrap_or_default().to_owned(),
            since: clock::now(),
            generation: pool.generation,
            interrupter: OnceLock::new(),
            long_read: OnceLock::new(),
            ended: OnceLock::new(),
        });
        pool.lent.push(Arc::clone(&slot));
        Ok((slot, pool.spare.pop_back().map(|(overlay, _)| overlay)))
    }
}

impl Slot {
    fn is_in_use(&self) -> bool {
        self.ended.get().is_none() || self.held.try_lock().is_none_or(|held| held.is_some())
    }
}

/// The state of the database below an overlay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Base {
    /// The last log entry that is completely applied in the snapshot.
    pub index: Index,
    pub level: FeatureLevel,
    /// The index of the last change, the time of the last scheduled VACUUM, and the pool's
    /// generation. `None`: an entry is half applied.
    version: Option<(Index, i64, u64)>,
}

impl Base {
    /// Whether no write lies between the two, so that what was read on one holds on the other.
    pub fn reads_like(&self, other: &Base) -> bool {
        self.version.is_some() && (self.version, self.level) == (other.version, other.level)
    }
}

/// The overlay of an open transaction. Dropping it rolls the transaction back.
pub struct OpenOverlay {
    readers: Arc<Readers>,
    slot: Arc<Slot>,
    /// The time that the transaction's SQL sees.
    pub time_us: i64,
    pub base: Base,
    /// The number of the next step, which selects its random numbers.
    pub number: u32,
    /// The size of the steps so far. `None` for a validation, which has no limit.
    size: Option<Size>,
    /// The last step may have changed data.
    pub has_just_written: bool,
    /// The last statement that was described and has not run, if compiling it taints the schema.
    described: Option<String>,
    /// A tainting statement was compiled here that the commit will not contain.
    has_unlogged_taint: bool,
    /// Reserved rowids for the next write. The caller sets them before, and takes the rest back.
    pub supply: Option<RowidPool>,
    /// The next steps are part of a script, so their rows are discarded.
    pub ignores_rows: bool,
    /// This field and those below describe the transaction after its last step.
    pub state: SessionState,
    pub is_autocommit: bool,
    pub has_written: bool,
    /// A write has touched a page of the permanent database, even if that is undone. A read of
    /// `sqlite_schema` does not count, although it rewrites a page to hide the internal table.
    pub has_changed_main: bool,
    pub has_changed_schema: bool,
    /// DDL has run, even without effect: a migration may find that its table exists already.
    pub is_migration: bool,
    /// The hash of the rows written so far. `None` below feature level 6.
    pub row_hash: Option<u64>,
}

impl OpenOverlay {
    /// Begins a transaction on the newest state of the database. `user` is empty if there is none.
    pub fn begin(
        readers: &Arc<Readers>,
        user: &str,
        start: Start,
    ) -> Result<OpenOverlay, SqlError> {
        OpenOverlay::begin_for(readers, Some(user), start)
    }

    /// Like [`OpenOverlay::begin`], but exempt from the limits on the number and size of
    /// transactions.
    pub fn begin_validation(readers: &Arc<Readers>, start: Start) -> Result<OpenOverlay, SqlError> {
        OpenOverlay::begin_for(readers, None, start)
    }

    fn begin_for(
        readers: &Arc<Readers>,
        user: Option<&str>,
        start: Start,
    ) -> Result<OpenOverlay, SqlError> {
        let unavailable = |why: &str| rolled_back(Code::UNAVAILABLE, why);
        let opened = readers.as_read(|foreign_keys| {
            let overlays = readers.overlays();
            let (slot, spare) = overlays.admit(user, overlays.spill(readers.path()))?;
            let long_read = Arc::new(readers.register_long_read());
            let mut open = OpenOverlay {
                readers: Arc::clone(readers),
                slot,
                time_us: 0,
                base: Base::default(),
                number: 0,
                size: user.map(|_| Size::default()),
                has_just_written: false,
                described: None,
                has_unlogged_taint: false,
                supply: None,
                ignores_rows: false,
                state: start.state,
                is_autocommit: true,
                has_written: false,
                has_changed_main: false,
                has_changed_schema: false,
                is_migration: false,
                row_hash: None,
            };
            let failed = |fatal: Fatal| unavailable(&fatal.text);
            let new = || {
                SessionOverlay::open(readers.path(), open.spill(), foreign_keys, start)
                    .map_err(failed)
            };
            let overlay = match spare.map_or(Ok(None), |it| it.reuse(start)).map_err(failed)? {
                Some(reused) => reused,
                None if user.is_none() => new()?,
                None => overlays.open_within_budget(&open.spill().overlays, new)?,
            };
            open.time_us = overlay.time_us;
            let record = overlay.record();
            // An edge replica serves while it replays old entries, whose effects `changed` omits.
            let changed = if record.level.records_all_changes() {
                record.changed
            } else {
                record.applied.index
            };
            // A scheduled VACUUM is no change, but it may renumber rows.
            let version = (changed, record.vacuum_us, open.slot.generation);
            let version = (record.progress.statements == 0).then_some(version);
            open.base = Base { index: record.applied.index, level: record.level, version };
            let _ = open.slot.interrupter.set(overlay.interrupter());
            let _ = open.slot.long_read.set(Arc::downgrade(&long_read));
            *open.slot.held.lock() = Some(ActiveOverlay {
                overlay,
                long_read: Some(long_read),
                is_offered: false,
                when_wanted: None,
                used_at: clock::now(),
                work: user.map(|_| Duration::ZERO),
                ran_at: open.slot.since,
                short_pauses: Duration::ZERO,
                _open: user.map(|_| OpenTransaction::begin()),
            });
            Ok(open)
        });
        opened.map_err(|error| unavailable(&error.to_string()))?
    }

    /// The budget of the node's transactions.
    pub fn spill(&self) -> &Arc<Spill> {
        self.readers.overlays().spill(self.readers.path())
    }

    /// Begins another transaction on the effects of the last. False: that needs a new overlay.
    pub fn begin_next(&mut self, start: Start, has_committed: bool) -> bool {
        self.with(|held| Ok(held.overlay.begin_next(start, has_committed))) == Ok(true)
    }

    /// Runs a step, and returns its result and its record for the commit. After the outer error the
    /// transaction is rolled back.
    pub fn record(&mut self, statement: Statement) -> Result<(StepResult, CommitStep), SqlError> {
        let number = self.number;
        let result = self.run(&statement)?;
        let digest = digest_of_data(&statement.sql, &result);
        let has_failed = result.is_err();
        let taints =
            taints_schema(&statement.sql) && !ferrolite_base::mutant!("changes_are_unchecked");
        let described = self.described.take();
        self.has_unlogged_taint |= described.is_some_and(|sql| sql != statement.sql);
        self.has_unlogged_taint |= taints && result.as_ref().is_err_and(is_refusal);
        let is_read = !self.has_just_written && !taints && only_reads(&statement.sql);
        // Only reads may overflow into the spool, a cursor's file of rows: the applier has none.
        if !is_read && result.is_ok() && spool::hash().is_some() {
            return Err(rolled_back(
                Code::TOO_LARGE,
                "a query that writes has over 16 MiB of rows",
            ));
        }
        let ignores_rows = self.ignores_rows;
        let rowids = None;
        let step =
            CommitStep { statement, number, digest, is_read, has_failed, ignores_rows, rowids };
        Ok((result, step))
    }

    /// Whether the applier will have the same schema and statistics in memory as this overlay. If
    /// not, the commit must be validated even if no write has come between.
    pub fn is_like_applier(&self) -> bool {
        // New statistics may have reached the snapshot before they reached this connection.
        !self.has_unlogged_taint
            && self.slot.generation == self.readers.overlays().pool.lock().generation
    }

    /// Runs a recorded step again, and says whether its result is the same.
    pub fn repeat(&mut self, step: &CommitStep) -> Result<bool, SqlError> {
        self.number = step.number;
        self.supply = RowidPool::of(step);
        self.ignores_rows = step.ignores_rows;
        let may_be_large = step.is_read && !step.has_failed;
        let result = spool::hashing(may_be_large, || self.run(&step.statement))?;
        let has_rowids = self.supply.take().is_none_or(|supply| supply.missing.is_empty());
        Ok(has_rowids && has_digest(&step.statement.sql, &result, step.digest))
    }

    /// Counts a recorded step towards the size limit without rerunning it: the commit still has it.
    pub fn pass_over(&mut self, step: &CommitStep) {
        self.size = self.size.map(|size| size.with(&step.statement));
    }

    /// Runs a step. After the outer error the transaction is rolled back.
    pub fn run(&mut self, step: &Statement) -> Result<StepResult, SqlError> {
        let mut supply = self.supply.take();
        let size = self.size.map(|size| size.with(step));
        let (result, after, changes, row_hash) = self.with(|held| {
            if let Some(size) = size {
                size.check()?;
            }
            let pause = clock::since(held.ran_at);
            if pause < SHORT_PAUSE {
                held.short_pauses += pause;
            }
            let touched_bytes = held.overlay.touched_bytes();
            let session = &mut held.overlay.session;
            session.scope.statements = self.number.into();
            session.has_written = false;
            session.supply = supply.take();
            session.state.ignores_rows = self.ignores_rows;
            let savepoint_bytes = session.savepoint_bytes();
            session.scope.row_memory =
                if size.is_some() { RowMemory::Reserved } else { RowMemory::Uncounted };
            let result = held.overlay.run(step)?;
            // The transaction ends, because a replay would not fail at the same step.
            if held.overlay.session.scope.row_memory == RowMemory::Refused {
                return Err(SqlError::new(Code::UNAVAILABLE, TEXT_RESULTS_BUSY));
            }
            if size.is_some() {
                held.overlay.count_savepoints(savepoint_bytes)?;
            }
            held.overlay.session.state.ignores_rows = false;
            supply = held.overlay.session.supply.take();
            held.ran_at = clock::now();
            let session = &held.overlay.session;
            if self.has_written && result.is_ok() && session.is_autocommit() && commits(&step.sql) {
                held.overlay.check_space_for_commit()?;
            }
            let number = u32::try_from(session.scope.statements).expect("their number is limited");
            let after = (session.state, session.is_autocommit(), session.has_written, number);
            let has_changed_main = self.has_changed_main
                || session.has_written && held.overlay.touched_bytes() != touched_bytes;
            let changes = (has_changed_main, held.overlay.has_changed_schema());
            Ok((result, after, changes, held.overlay.row_hash()))
        })?;
        (self.state, self.is_autocommit, self.has_just_written, self.number) = after;
        self.has_written |= self.has_just_written;
        (self.has_changed_main, self.has_changed_schema) = changes;
        self.row_hash = row_hash;
        self.is_migration |=
            self.has_changed_schema || creates_or_drops(&step.sql) && result.is_ok();
        // A step that lacks rowids runs again, and is counted then.
        if supply.as_ref().is_none_or(|supply| supply.missing.is_empty()) {
            self.size = size;
        }
        self.supply = supply;
        Ok(result)
    }

    /// Prepares a statement without running it. After the outer error the transaction is rolled
    /// back.
    pub fn describe(&mut self, sql: &str) -> Result<Result<Description, SqlError>, SqlError> {
        if taints_schema(sql) {
            let earlier = self.described.replace(sql.to_owned());
            self.has_unlogged_taint |= earlier.is_some_and(|earlier| earlier != sql);
        }
        self.with(|held| held.overlay.describe(sql))
    }

    /// Whether a temporary table, view or index has this name. An error rolls the transaction back.
    pub fn has_temporary(&self, name: &str) -> bool {
        self.with(|held| held.overlay.has_temporary(name)) == Ok(true)
    }

    /// Restarts the idle timeout after `time`, during which the transaction waits for the cluster.
    pub fn wait_for(&mut self, time: Duration) {
        if let Some(held) = self.slot.held.lock().as_mut() {
            held.used_at = clock::now() + time.min(IDLE_TOTAL_MAX);
        }
    }

    /// Until [`OpenOverlay::claim_snapshot`], the applier may release the snapshot to restart the
    /// WAL. Transactions that overlap would prevent that for ever.
    pub fn offer_snapshot(&mut self) {
        let with_held =
            |work: fn(&mut ActiveOverlay)| self.slot.held.lock().iter_mut().for_each(work);
        with_held(|held| held.is_offered = true);
        if self.readers.overlays().wants_snapshots.load(Ordering::SeqCst) {
            with_held(ActiveOverlay::release_if_offered);
        }
    }

    /// For a transaction that must keep its snapshot: until [`OpenOverlay::claim_snapshot`],
    /// `hurry` runs if the applier waits for that snapshot. It must not block or use the overlay.
    pub fn when_snapshot_is_wanted(&mut self, hurry: Box<dyn FnOnce() + Send>) {
        if let Some(held) = self.slot.held.lock().as_mut() {
            held.when_wanted = Some(hurry);
        }
        if self.readers.overlays().wants_snapshots.load(Ordering::SeqCst) {
            self.slot.held.lock().iter_mut().for_each(ActiveOverlay::release_if_offered);
        }
    }

    /// Withdraws the offer of the snapshot. False: it is gone, and the transaction needs a new
    /// overlay.
    pub fn claim_snapshot(&mut self) -> bool {
        self.slot.held.lock().as_mut().is_none_or(|held| {
            held.is_offered = false;
            held.when_wanted = None;
            held.long_read.is_some()
        })
    }

    pub fn keep_alive(&mut self) {
        let _ = self.with(|_| Ok(()));
    }

    /// Why the transaction was rolled back, if it was.
    pub fn ended(&self) -> Option<SqlError> {
        self.slot.ended.get().cloned()
    }

    /// Runs `work` on the overlay unless the transaction has ended. An error rolls it back.
    fn with<T>(
        &self,
        work: impl FnOnce(&mut ActiveOverlay) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let mut guard = self.slot.held.lock();
        if let Some(held) = guard.as_mut().filter(|_| self.slot.ended.get().is_none()) {
            let before = held.work.map(|work| (work, clock::now()));
            let result = work(held);
            held.used_at = clock::now();
            held.work = before.map(|(work, began)| work + (held.used_at - began));
            match result {
                Ok(result) if self.slot.ended.get().is_none() => return Ok(result),
                Ok(_) => {}
                Err(error) => drop(self.slot.ended.set(rolled_back(error.code, &error.message))),
            }
        }
        *guard = None;
        Err(self.ended().expect("an overlay is only taken away for a reason"))
    }
}

impl Drop for OpenOverlay {
    fn drop(&mut self) {
        let overlays = self.readers.overlays();
        // The slot stays locked and listed until the overlay is spare or closed: see
        // `Overlays::close`.
        let mut held = self.slot.held.lock();
        let is_sound = self.slot.ended.get().is_none() && !std::thread::panicking();
        let overlay =
            held.take().map(|held| held.overlay).filter(|_| is_sound).and_then(SessionOverlay::end);
        let mut pool = overlays.pool.lock();
        if let Some(overlay) = overlay.filter(|_| pool.generation == self.slot.generation) {
            pool.spare.push_back((overlay, clock::now()));
        }
        if let Some(at) = pool.lent.iter().rposition(|slot| Arc::ptr_eq(slot, &self.slot)) {
            pool.lent.swap_remove(at);
        }
    }
}

/// Whether the statement neither writes nor sets anything of the session, as far as its text tells.
fn only_reads(sql: &str) -> bool {
    match Kind::of(sql) {
        Kind::Read => true,
        Kind::OfSession => !Tokens::new(sql).any(|token| token.is("pragma")),
        _ => false,
    }
}

fn commits(sql: &str) -> bool {
    matches!(Kind::of(sql), Kind::Control(Control::Commit | Control::Release(_)))
}

#[cfg(test)]
impl OpenOverlay {
    /// Runs `work` as if a statement were running meanwhile.
    pub(super) fn while_running(&self, work: impl FnOnce()) {
        let _held = self.slot.held.lock();
        work();
    }
}
