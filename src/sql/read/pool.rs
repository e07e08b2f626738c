//! The pool of read-only connections. It decides which read gets which connection, and for how
//! long.
//!
//! Called from any thread (HTTP workers, peers' connections, background tasks). A call blocks until
//! its result is in the sink, but not beyond its deadline. Every read must end, because a snapshot
//! that is held prevents SQLite from resetting the WAL. There must never be more open connections
//! than allowed.
//!
//! A connection is opened when it is first needed. The one that was used last is lent first. So a
//! few connections do most of the work and profit from their page caches and prepared statements,
//! and the others can be closed.
//!
//! Open transactions run on *overlays*, private views of a snapshot, instead of these connections.
//! The pool tracks them and backups too, so that the writer can pause or end whatever holds the
//! WAL.

use crate::changes::tables::{TableClock, TableSet};
use crate::integrity::expected::ExpectedDigests;
use crate::policy::pragma::is_disallowed_pragma;
use crate::read::reader::{ConnectionOptions, Reader};
use crate::read::slow_reads::SlowReads;
use crate::session::overlays::Overlays;
use crate::space::overtaking::Obstacle;
use ferrolite_base::command::{
    Description, Extensions, Request, ResultSink, Settings, SqlError, Statement, StepResult,
};
use ferrolite_base::sys::byte_budget::ByteBudget;
use ferrolite_base::sys::descriptors::{self, Descriptors};
use ferrolite_base::sys::{admission, budget, clock};
use ferrolite_base::telemetry::vars::db as vars;
use ferrolite_sqlite::files::disk_space::DiskSpace;
use ferrolite_sqlite::files::read_files;
use ferrolite_sqlite::{Connection, Interrupter, SqliteError};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// This many idle connections always stay open.
const IDLE_KEPT: usize = 4;
/// Other connections are closed after they were idle for this time.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);
/// The idle timeout of connections with a full-size cache, whose memory is within the budget.
const CACHED_IDLE_TIME_MAX: Duration = Duration::from_secs(300);
/// How often reads that delay [`Readers::close`] are interrupted again: an interrupt ends only one
/// statement.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(20);
/// How long monitoring waits for a database that is being replaced. Health probes may be queued
/// behind it.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(2);

/// File descriptors per connection: the WAL and a sort's temporary files. The database's is shared.
const DESCRIPTORS_EACH: usize = 1 + read_files::PREPAID;
/// This many connections use the reserve of descriptors, so that reads always go on.
const RESERVED_CONNECTIONS: usize = 4;
/// So many are allowed however large the schema is, so that one slow read does not stop all.
const CONNECTIONS_MIN: usize = 2;
/// The page cache of a connection that opens when the budget for read caches is used up.
const SPARE_CACHE_KIB: u32 = 64;

/// Nothing signals that there is memory for a further connection.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How the pool is set up.
#[derive(Clone, Debug)]
pub struct ReaderOptions {
    /// Most connections at once; 0 = no limit (`-db-max-ro-conns`).
    pub connections_max: usize,
    pub foreign_keys: bool,
    /// Page cache of each connection, KiB, as far as the memory budget goes. Behind it is the cache
    /// of the operating system.
    pub cache_kib: u32,
    /// Time limit of reads without a deadline, including the time that they wait. A snapshot that
    /// is held forever would stop checkpoints.
    pub read_time_max: Duration,
}

impl Default for ReaderOptions {
    fn default() -> Self {
        ReaderOptions {
            connections_max: 256,
            foreign_keys: false,
            // This cache serves sorts, and pages that the shared cache lacks.
            cache_kib: (budget::get().read_cache_bytes / 8 / 1024).clamp(1024, 8192) as u32,
            read_time_max: Duration::from_secs(120),
        }
    }
}

/// Why a request as a whole could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No connection came free before the deadline.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// See [`is_disallowed_pragma`].
    #[error("disallowed pragma")]
    DisallowedPragma,
    /// The pool is closed (the database is being replaced, or the node stops).
    #[error("store not open")]
    Closed,
    /// A connection cannot be opened.
    #[error("{}", .0.text)]
    Open(SqliteError),
    /// The database file or its disk is damaged (corruption, IO error). This is not a result for a
    /// client; the node should log it as an error.
    #[error("{}", .0.text)]
    Broken(SqliteError),
}

impl From<ReadError> for SqlError {
    fn from(error: ReadError) -> SqlError {
        SqlError::new(ferrolite_base::command::Code::UNAVAILABLE, error.to_string())
    }
}

/// Counters of the pool, for `/status`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolStatus {
    pub connections_max: usize,
    pub open: usize,
    pub in_use: usize,
    pub idle: usize,
    /// Reads that had to wait for a connection, and how long all of them waited.
    pub wait_count: u64,
    pub wait_us: u64,
    /// Connections that were closed because they were idle.
    pub closed_idle: u64,
}

/// The pool of read-only connections. Shared as `Arc<Readers>`.
pub struct Readers {
    path: PathBuf,
    options: ReaderOptions,
    /// The SQLite extensions that new connections load.
    extensions: Mutex<Arc<Extensions>>,
    /// The settings of the cluster, as far as the writer has told them.
    settings: Mutex<Settings>,
    pool: Mutex<Pool>,
    /// The memory of the connections, each with its copy of the schema.
    memory: Arc<ByteBudget>,
    /// Notified when a connection is returned or closed.
    freed: Condvar,
    /// [`Readers::ask_for_report`] holds this while it exceeds the limit of connections.
    beyond_limit: Mutex<()>,
    /// A number that grows when new planner statistics are committed.
    statistics: AtomicU64,
    written: TableClock,
    is_wal_large: AtomicBool,
    is_wal_held_outside: AtomicBool,
    disk_space: OnceLock<Arc<DiskSpace>>,
    overlays: Overlays,
    /// On an edge replica, delays or refuses reads of data not yet verified against its source.
    expected: ExpectedDigests,
    pub(crate) slow: SlowReads,
    pub(crate) index_trust: Mutex<Arc<crate::IndexTrust>>,
}

#[derive(Default)]
struct Pool {
    /// The connection that was used last is at the back.
    idle: VecDeque<Idle>,
    /// One for each open connection, whether it is in use or not.
    interrupters: Vec<(u64, Interrupter)>,
    /// Connections that are open or being opened.
    open: usize,
    /// The file descriptors of each open connection beyond `RESERVED_CONNECTIONS`.
    descriptors: Vec<Descriptors>,
    /// The ids of the connections that have a full-size page cache.
    with_cache: Vec<u64>,
    /// A connection that is being opened, so that its size is not known yet.
    unmeasured: Option<u64>,
    in_use: usize,
    /// For each connection in use, the time when it was lent.
    lent: Vec<(u64, Instant)>,
    /// Long reads that have connections of their own.
    long_reads: Vec<Arc<LongReadState>>,
    /// The number of running calls of [`Readers::as_read`].
    opening_overlays: usize,
    /// New reads wait for a moment; see [`Readers::hold_off`].
    is_held_off: bool,
    /// New transactions wait, while plain reads go on.
    holds_transactions: bool,
    last_id: u64,
    /// Connections up to this id have old extensions or settings, and are not used again.
    outdated: u64,
    is_closed: bool,
    /// Since when reads wait, because the database is being replaced.
    held_since: Option<Instant>,
    wait_count: u64,
    waited: Duration,
    closed_idle: u64,
}

struct Idle {
    id: u64,
    reader: Reader,
    since: Instant,
}

impl Readers {
    /// A pool over the database file at `path`. Opens nothing yet: the file need not exist before
    /// the first read.
    pub fn open(path: &Path, options: ReaderOptions) -> Readers {
        let pool = Mutex::new(Pool::default());
        Readers {
            path: path.to_owned(),
            settings: Mutex::new(Settings {
                foreign_keys: options.foreign_keys,
                ..Settings::default()
            }),
            options,
            extensions: Mutex::default(),
            pool,
            memory: ByteBudget::lasting(budget::get().reader_bytes()),
            freed: Condvar::new(),
            beyond_limit: Mutex::new(()),
            statistics: AtomicU64::new(0),
            written: TableClock::default(),
            is_wal_large: AtomicBool::new(false),
            is_wal_held_outside: AtomicBool::new(false),
            disk_space: OnceLock::new(),
            overlays: Overlays::default(),
            expected: ExpectedDigests::default(),
            slow: SlowReads::default(),
            index_trust: Mutex::default(),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Shares the disk's space accounting with the writer, which may then end reads to free space.
    pub fn use_disk_space(&self, disk_space: Arc<DiskSpace>) {
        let _ = self.disk_space.set(disk_space);
    }

    pub(crate) fn disk_space(&self) -> Option<&Arc<DiskSpace>> {
        self.disk_space.get()
    }

    /// Whether long reads have let the WAL grow so much that they should end soon.
    pub fn is_wal_large(&self) -> bool {
        self.is_wal_large.load(Ordering::Relaxed)
    }

    /// The writer sets the value that [`Readers::is_wal_large`] returns.
    pub(crate) fn set_wal_large(&self, is_large: bool) {
        self.is_wal_large.store(is_large, Ordering::Relaxed);
    }

    /// Whether the WAL has grown large because another process holds a snapshot.
    pub fn is_wal_held_outside(&self) -> bool {
        self.is_wal_held_outside.load(Ordering::Relaxed)
    }

    pub(crate) fn set_wal_held_outside(&self, is_held: bool) {
        self.is_wal_held_outside.store(is_held, Ordering::Relaxed);
    }

    /// Runs all statements of a request on one snapshot of the database and gives their results to
    /// the sink in order. An error of one statement does not affect the others (`transaction`
    /// changes nothing here). Without a deadline, `read_time_max` is the limit.
    ///
    /// # Errors
    /// The request as a whole was not served. Results that the sink has received must then be
    /// ignored.
    pub fn query(
        &self,
        request: &Request,
        deadline: Option<Instant>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), ReadError> {
        count(request);
        if request.statements.iter().any(|statement| is_disallowed_pragma(&statement.sql)) {
            return Err(ReadError::DisallowedPragma);
        }
        if request.statements.iter().all(|statement| statement.sql.is_empty()) {
            return Ok(());
        }
        // An edge replica waits for verification here first, while it holds no connection or
        // snapshot.
        let mut deadline = self.deadline(deadline);
        deadline += self.expected.confirm_read()?;
        let texts = request.statements.iter().map(|statement| statement.sql.as_str());
        let _turn = self.slow.enter(texts, deadline, || self.oldest_statement());
        let mut lease = self.acquire(deadline)?;
        if Instant::now() >= deadline {
            return Err(ReadError::DeadlineExceeded);
        }
        let outcome = lease
            .reader()
            .query(request, deadline, sink, || self.expected.confirm_read().map(drop));
        match &outcome {
            // A connection that has found a damaged file is not used again.
            Err(_) => lease.discard(),
            Ok(()) => assert!(lease.reader().is_clean(), "a read ends with its transaction"),
        }
        outcome
    }

    /// Runs one read-only statement of a session. Without `response_bytes_max`, rows are discarded.
    pub fn step(
        &self,
        statement: &Statement,
        response_bytes_max: Option<usize>,
        deadline: Instant,
    ) -> Result<StepResult, ReadError> {
        vars::QUERIES.add(1);
        let texts = std::iter::once(statement.sql.as_str());
        let _turn = self.slow.enter(texts, deadline, || self.oldest_statement());
        let mut lease = self.acquire(deadline)?;
        let stepped = lease.reader().step(statement, response_bytes_max, deadline);
        if stepped.is_err() {
            lease.discard();
        }
        let result = stepped?;
        self.expected.confirm_read()?;
        Ok(result)
    }

    /// Prepares a statement of a session without running it. The inner error is the statement's.
    pub fn describe(&self, sql: &str) -> Result<Result<Description, SqlError>, ReadError> {
        Ok(self.acquire(self.deadline(None))?.reader().describe(sql))
    }

    pub fn expected_digests(&self) -> &ExpectedDigests {
        &self.expected
    }

    /// The overlays of open transactions, which hold snapshots as reads do.
    pub fn overlays(&self) -> &Overlays {
        &self.overlays
    }

    /// Waits until reads are admitted, and runs `open` to open an overlay. The database is not
    /// replaced meanwhile. `open` is told whether foreign keys are enforced by default.
    pub(crate) fn as_read<T>(&self, open: impl FnOnce(bool) -> T) -> Result<T, ReadError> {
        /// Decrements `opening_overlays` when dropped, also after a panic.
        struct Counted<'a>(&'a Readers);
        impl Drop for Counted<'_> {
            fn drop(&mut self) {
                let mut pool = self.0.pool.lock();
                pool.opening_overlays -= 1;
                if pool.is_shut() {
                    self.0.freed.notify_all();
                }
            }
        }
        let deadline = self.deadline(None);
        let mut pool = self.pool.lock();
        while pool.holds_transactions {
            if self.freed.wait_until(&mut pool, deadline).timed_out() {
                break;
            }
        }
        self.await_admission(&mut pool, deadline)?;
        pool.opening_overlays += 1;
        drop(pool);
        let _counted = Counted(self);
        let foreign_keys = self.settings.lock().foreign_keys;
        let opened = open(foreign_keys);
        self.expected.confirm_read().map(|_| opened)
    }

    /// Whether every statement of the request only reads, so that it need not go through the log.
    /// SQLite decides this, on a connection whose prepared statements the read will find again
    /// afterwards.
    ///
    /// # Errors
    /// No connection was available in time.
    pub fn only_reads(
        &self,
        request: &Request,
        deadline: Option<Instant>,
    ) -> Result<bool, ReadError> {
        let mut lease = self.acquire(self.deadline(deadline))?;
        Ok(lease.reader().only_reads(request))
    }

    /// Like [`Readers::only_reads`], but an invalid read counts as a read. An edge replica uses
    /// this to respond with the error itself.
    pub fn only_reads_or_fails(&self, request: &Request) -> Result<bool, ReadError> {
        Ok(self.acquire(self.deadline(None))?.reader().only_reads_or_fails(request))
    }

    /// The tables on which the results of a request depend. If that is not clear, or not known now:
    /// all tables.
    pub fn tables_read(&self, request: &Request) -> TableSet {
        let lease = self.acquire(self.deadline(None));
        lease.map_or(TableSet::ALL, |mut lease| lease.reader().tables_read(request))
    }

    /// Whether a queued delete may run ahead of these earlier writes. Blocks for a connection.
    pub fn may_overtake(
        &self,
        delete: &[Statement],
        earlier: &[&Statement],
    ) -> Result<(), Obstacle> {
        let mut lease = self.acquire(self.deadline(None)).map_err(|_| Obstacle::Unknown)?;
        lease.reader().may_overtake(delete, earlier)
    }

    /// When each table was last written.
    pub fn written(&self) -> &TableClock {
        &self.written
    }

    /// Lends a connection for internal queries about the database itself.
    pub fn ask<T>(
        &self,
        ask: impl FnOnce(&Connection) -> Result<T, SqliteError>,
    ) -> Result<T, ReadError> {
        self.acquire(self.deadline(None))?.ask(ask)
    }

    /// Like [`Readers::ask`], for monitoring, which must not wait for slow reads. If those use all
    /// connections, it opens one beyond the limit and closes it afterwards.
    pub(crate) fn ask_for_report<T>(
        &self,
        ask: impl FnOnce(&Connection) -> Result<T, SqliteError>,
    ) -> Result<T, ReadError> {
        let now = Instant::now();
        if let Ok(lease) = self.acquire(now) {
            return lease.ask(ask);
        }
        let _only_one = self.beyond_limit.lock();
        let mut pool = self.pool.lock();
        self.await_admission(&mut pool, now + REPORT_WAIT_MAX)?;
        let id = pool.acquire_new();
        drop(pool);
        let mut lease = self.open_connection(id, SPARE_CACHE_KIB)?;
        lease.discard();
        lease.ask(ask)
    }

    /// New statistics for SQLite's planner are committed: reads that begin from now on use them.
    pub fn note_new_statistics(&self) {
        self.statistics.fetch_add(1, Ordering::Release);
        self.overlays.renew();
    }

    /// Makes new reads use these extensions of SQLite. Running reads keep the previous ones.
    pub fn use_extensions(&self, extensions: Arc<Extensions>) {
        let before = std::mem::replace(&mut *self.extensions.lock(), Arc::clone(&extensions));
        if before != extensions {
            self.renew_connections();
        }
    }

    /// Sets the time zone of new reads, and the value that `PRAGMA foreign_keys` returns to them.
    pub(crate) fn use_settings(&self, settings: &Settings) {
        let before = std::mem::replace(&mut *self.settings.lock(), settings.clone());
        let has_new_zone = before.zone != settings.zone;
        let has_new_limit = before.write_memory != settings.write_memory;
        if has_new_zone || has_new_limit || before.fk_choice() != settings.fk_choice() {
            self.renew_connections();
        }
        if has_new_zone {
            // Any watched query may have another result now.
            self.written.note(TableSet::ALL);
        }
    }

    /// Closes the idle connections now, and the others when their reads end.
    pub fn renew_connections(&self) {
        self.overlays.renew();
        let mut pool = self.pool.lock();
        pool.outdated = pool.last_id;
        let idle = pool.take_idle();
        drop(pool);
        drop(idle);
        self.freed.notify_all();
    }

    /// The extensions of SQLite that reads use.
    pub fn extensions(&self) -> Arc<Extensions> {
        Arc::clone(&self.extensions.lock())
    }

    pub fn status(&self) -> PoolStatus {
        let pool = self.pool.lock();
        PoolStatus {
            connections_max: self.options.connections_max,
            open: pool.open,
            in_use: pool.in_use,
            idle: pool.idle.len(),
            wait_count: pool.wait_count,
            wait_us: pool.waited.as_micros() as u64,
            closed_idle: pool.closed_idle,
        }
    }

    /// Refuses new reads. Lets running reads continue for `grace` and then interrupts them. Returns
    /// when no connection is open, so that the file may be replaced. [`Readers::reopen`] allows
    /// reads again.
    pub fn close(&self, grace: Duration) {
        self.empty(grace, |pool| pool.is_closed = true);
    }

    /// Closes all connections and overlays, after `shut` has stopped the admission of new reads.
    fn empty(&self, grace: Duration, shut: impl FnOnce(&mut Pool)) {
        let grace_ends = Instant::now() + grace;
        let mut pool = self.pool.lock();
        shut(&mut pool);
        let idle = pool.take_idle();
        MutexGuard::unlocked(&mut pool, || drop(idle));
        self.freed.notify_all();
        while pool.open > 0 || pool.opening_overlays > 0 {
            let now = Instant::now();
            if now >= grace_ends {
                pool.interrupters.iter().for_each(|(_, interrupter)| interrupter.interrupt());
            }
            self.freed.wait_until(&mut pool, grace_ends.max(now + INTERRUPT_INTERVAL));
        }
        drop(pool);
        self.overlays.close();
    }

    /// As [`Readers::close`], but new reads wait, each until its deadline, and are not refused.
    pub fn hold(&self, grace: Duration) {
        self.empty(grace, |pool| pool.held_since = Some(clock::now()));
    }

    /// Allows reads again after [`Readers::close`] or [`Readers::hold`].
    pub fn reopen(&self) {
        self.reopen_if(true);
    }

    /// Reopens the pool if `is_readable`. Otherwise refuses reads, including those that wait.
    pub fn reopen_if(&self, is_readable: bool) {
        // The database may have been replaced, so every table counts as written.
        self.written.note(TableSet::ALL);
        let mut pool = self.pool.lock();
        pool.is_closed = !is_readable;
        pool.held_since = None;
        drop(pool);
        self.freed.notify_all();
    }

    /// Whether reads are refused, or have been held for longer than `wait_max`.
    pub fn is_unavailable(&self, wait_max: Duration) -> bool {
        let pool = self.pool.lock();
        pool.is_closed || pool.held_since.is_some_and(|since| clock::since(since) > wait_max)
    }

    /// Closes the connections and overlays that have been idle for too long. A timer must call
    /// this for the time after the last read or validation.
    pub fn close_surplus(&self) {
        self.overlays().close_spares(clock::now());
        let now = Instant::now();
        loop {
            // The lock is released before the connection closes.
            let surplus = self.pool.lock().take_surplus(now);
            if surplus.is_none() {
                return;
            }
        }
    }

    /// Makes new reads wait until the returned value is dropped. For short moments only.
    pub fn hold_off(&self) -> HeldOff<'_> {
        self.pool.lock().is_held_off = true;
        HeldOff(self)
    }

    /// Like [`Readers::hold_off`], but only new transactions wait.
    pub(crate) fn hold_transactions(&self) -> HeldOff<'_> {
        self.pool.lock().holds_transactions = true;
        HeldOff(self)
    }

    /// Registers a long read that has a connection of its own. Like every read, it prevents SQLite
    /// from resetting the WAL. So the pool must know it, and tells it to end if the WAL grows too
    /// large.
    pub fn register_long_read(self: &Arc<Self>) -> LongRead {
        let since = Mutex::new(clock::now());
        let state = Arc::new(LongReadState { since, is_ended: AtomicBool::new(false) });
        self.pool.lock().long_reads.push(Arc::clone(&state));
        LongRead { readers: Arc::clone(self), state }
    }

    /// Interrupts the statements of all reads that have run for longer than `age`. Gives their
    /// number.
    pub fn interrupt_older_than(&self, age: Duration) -> usize {
        let pool = self.pool.lock();
        let mut interrupted = 0;
        for state in pool.long_reads.iter().filter(|state| clock::since(*state.since.lock()) > age)
        {
            state.is_ended.store(true, Ordering::Release);
            interrupted += 1;
        }
        for (id, _) in pool.lent.iter().filter(|(_, since)| since.elapsed() > age) {
            if let Some((_, interrupter)) = pool.interrupters.iter().find(|(other, _)| other == id)
            {
                interrupter.interrupt_for_space();
                interrupted += 1;
            }
        }
        interrupted
    }

    /// How long the oldest read has been running.
    pub fn oldest_read(&self) -> Option<Duration> {
        let pool = self.pool.lock();
        let long_reads = pool.long_reads.iter().map(|state| *state.since.lock());
        pool.lent.iter().map(|(_, since)| *since).chain(long_reads).map(clock::since).max()
    }

    /// Like [`Readers::oldest_read`], but ignores transactions and backups.
    pub(crate) fn oldest_statement(&self) -> Option<Duration> {
        self.pool.lock().lent.iter().map(|(_, since)| since.elapsed()).max()
    }

    fn deadline(&self, deadline: Option<Instant>) -> Instant {
        deadline.unwrap_or_else(|| Instant::now() + self.options.read_time_max)
    }

    /// Lends a connection that uses the newest statistics.
    fn acquire(&self, deadline: Instant) -> Result<Lease<'_>, ReadError> {
        let mut lease = self.take(deadline)?;
        lease.reader().follow_statistics(self.statistics.load(Ordering::Acquire));
        Ok(lease)
    }

    /// Takes an idle connection, or opens one, or waits.
    fn take(&self, deadline: Instant) -> Result<Lease<'_>, ReadError> {
        let mut pool = self.pool.lock();
        let mut waiting_since = None;
        let mut is_late = false;
        loop {
            if pool.must_wait() {
                waiting_since.get_or_insert_with(Instant::now);
            }
            match self.await_admission(&mut pool, deadline) {
                Err(ReadError::DeadlineExceeded) => break,
                admitted => admitted?,
            }
            if let Some(idle) = pool.idle.pop_back() {
                pool.acquire(idle.id);
                pool.count_wait(waiting_since);
                return Ok(Lease {
                    readers: self,
                    id: idle.id,
                    reader: Some(idle.reader),
                    is_kept: true,
                });
            }
            if self.try_reserve_connection(&mut pool) {
                let id = pool.acquire_new();
                pool.count_wait(waiting_since);
                pool.unmeasured = Some(id);
                let cache_kib = self.grant_cache(&mut pool, id);
                drop(pool);
                return self.open_connection(id, cache_kib);
            }
            if is_late {
                break;
            }
            waiting_since.get_or_insert_with(Instant::now);
            // A thread may be woken at the very moment of its timeout. It must then take the
            // connection, because no other thread is woken for it.
            self.freed.wait_until(&mut pool, deadline.min(Instant::now() + MEMORY_POLL_INTERVAL));
            is_late = Instant::now() >= deadline;
        }
        pool.count_wait(waiting_since);
        Err(ReadError::DeadlineExceeded)
    }

    /// Waits while new reads are held.
    fn await_admission(
        &self,
        pool: &mut MutexGuard<'_, Pool>,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        while !pool.is_closed && pool.must_wait() {
            if self.freed.wait_until(pool, deadline).timed_out() && pool.must_wait() {
                return Err(ReadError::DeadlineExceeded);
            }
        }
        if pool.is_closed { Err(ReadError::Closed) } else { Ok(()) }
    }

    /// Whether the limits allow one more connection. If so, its descriptors are taken.
    fn try_reserve_connection(&self, pool: &mut Pool) -> bool {
        if self.options.connections_max != 0 && pool.open >= self.options.connections_max {
            return false;
        }
        // A backup may have been given the memory of the second one.
        let granted = if admission::SCHEMA_COPIES.is_in_use() { 1 } else { CONNECTIONS_MIN };
        if pool.open >= granted && !self.has_memory(pool) {
            return false;
        }
        if pool.open >= RESERVED_CONNECTIONS {
            let Ok(taken) = descriptors::take(DESCRIPTORS_EACH) else { return false };
            pool.descriptors.push(taken);
        }
        true
    }

    /// Whether one more connection fits, at the average size of the others.
    fn has_memory(&self, pool: &Pool) -> bool {
        let used = self.memory.used();
        let each = used / pool.open as u64;
        pool.unmeasured.is_none()
            && used + each <= self.memory.max()
            && (pool.open < RESERVED_CONNECTIONS || budget::fits_lasting(each as usize))
    }

    /// Whether connections should be closed, to give their memory back.
    fn lacks_memory(&self) -> bool {
        self.memory.is_full() || admission::is_lasting_wanted() && self.memory.is_half_full()
    }

    /// Closes all but a few idle connections. Each would load the new schema, which may be larger.
    pub(crate) fn note_new_schema(&self) {
        let mut pool = self.pool.lock();
        let count = pool.open.saturating_sub(CONNECTIONS_MIN).min(pool.idle.len());
        let closed: Vec<_> = pool.idle.drain(..count).collect();
        closed.iter().for_each(|gone| pool.forget(gone.id));
        drop(pool);
        drop(closed);
    }

    /// Grants a new connection a full-size page cache if the budget allows. Returns the size in
    /// KiB.
    fn grant_cache(&self, pool: &mut Pool, id: u64) -> u32 {
        let full_kib = self.options.cache_kib;
        if pool.with_cache.len() * full_kib as usize >= budget::get().read_cache_bytes / 1024 {
            return SPARE_CACHE_KIB.min(full_kib);
        }
        pool.with_cache.push(id);
        full_kib
    }

    /// Opens a connection that is already counted.
    fn open_connection(&self, id: u64, cache_kib: u32) -> Result<Lease<'_>, ReadError> {
        // The lease corrects the count, whatever happens from here on.
        let mut lease = Lease { readers: self, id, reader: None, is_kept: true };
        // Read before the database is opened, so that a change in between is noticed later.
        let statistics = self.statistics.load(Ordering::Acquire);
        // Only a few connections have full caches, but there may be hundreds of others.
        let divisor = if cache_kib == self.options.cache_kib { 1 } else { 8 };
        let Settings { foreign_keys, zone, .. } = self.settings.lock().clone();
        let options = ConnectionOptions {
            extensions: self.extensions(),
            index_trust: self.index_trust(),
            foreign_keys,
            zone,
            cache_kib,
            statement_bytes: budget::get().statement_cache_bytes() / divisor,
        };
        let mut reader = Reader::open(&self.path, &options).map_err(ReadError::Open)?;
        reader.statistics = statistics;
        reader.count_memory_in(&self.memory, divisor == 1);
        let mut pool = self.pool.lock();
        pool.interrupters.push((id, reader.interrupter()));
        if pool.unmeasured.take_if(|it| *it == id).is_some() {
            self.freed.notify_one();
        }
        drop(pool);
        lease.reader = Some(reader);
        Ok(lease)
    }
}

struct LongReadState {
    since: Mutex<Instant>,
    is_ended: AtomicBool,
}

/// A registered long read. Drop it when the read is over. See [`Readers::register_long_read`].
#[must_use]
pub struct LongRead {
    readers: Arc<Readers>,
    state: Arc<LongReadState>,
}

impl LongRead {
    /// Whether the read must end, because the WAL has grown too large.
    pub fn is_ended(&self) -> bool {
        self.state.is_ended.load(Ordering::Acquire)
    }

    /// The read now holds the newest state, so it counts as one that has just begun.
    pub(crate) fn renew(&self) {
        *self.state.since.lock() = clock::now();
    }
}

impl Drop for LongRead {
    fn drop(&mut self) {
        self.readers.pool.lock().long_reads.retain(|state| !Arc::ptr_eq(state, &self.state));
    }
}

/// See [`Readers::hold_off`].
#[must_use]
pub struct HeldOff<'a>(&'a Readers);

impl Drop for HeldOff<'_> {
    fn drop(&mut self) {
        let mut pool = self.0.pool.lock();
        pool.is_held_off = false;
        pool.holds_transactions = false;
        drop(pool);
        self.0.freed.notify_all();
    }
}

/// Counts a request for `/debug/vars`.
fn count(request: &Request) {
    vars::QUERIES.add(request.statements.iter().filter(|it| !it.sql.is_empty()).count() as u64);
    vars::QUERY_TRANSACTIONS.add(u64::from(request.transaction));
}

impl Pool {
    /// Whether returned connections are closed.
    fn is_shut(&self) -> bool {
        self.is_closed || self.held_since.is_some()
    }

    fn must_wait(&self) -> bool {
        self.held_since.is_some() || self.is_held_off
    }

    fn acquire(&mut self, id: u64) {
        self.in_use += 1;
        self.lent.push((id, Instant::now()));
    }

    /// Counts a connection that the caller will open, and returns its id.
    fn acquire_new(&mut self) -> u64 {
        self.open += 1;
        self.last_id += 1;
        self.acquire(self.last_id);
        self.last_id
    }

    fn release(&mut self, id: u64) {
        self.in_use -= 1;
        self.lent.retain(|(other, _)| *other != id);
        debug_assert_eq!(self.lent.len(), self.in_use, "checkpoints know of every running read");
    }

    fn count_wait(&mut self, since: Option<Instant>) {
        if let Some(since) = since {
            self.wait_count += 1;
            self.waited += since.elapsed();
        }
    }

    /// Removes all idle connections; the caller drops them without the lock.
    fn take_idle(&mut self) -> VecDeque<Idle> {
        let idle = std::mem::take(&mut self.idle);
        idle.iter().for_each(|gone| self.forget(gone.id));
        idle
    }

    /// Removes the connection that has been idle longest, if that is too long.
    fn take_surplus(&mut self, now: Instant) -> Option<Reader> {
        let oldest = self.idle.front()?;
        let has_cache = self.with_cache.contains(&oldest.id);
        let time_max = if has_cache { CACHED_IDLE_TIME_MAX } else { IDLE_TIME_MAX };
        if self.idle.len() <= IDLE_KEPT || now.duration_since(oldest.since) < time_max {
            return None;
        }
        let surplus = self.idle.pop_front().expect("there is an oldest one");
        self.forget(surplus.id);
        self.closed_idle += 1;
        Some(surplus.reader)
    }

    /// Call it when a connection is closed, or could not be opened.
    fn forget(&mut self, id: u64) {
        self.open -= 1;
        self.descriptors.truncate(self.open.saturating_sub(RESERVED_CONNECTIONS));
        self.with_cache.retain(|other| *other != id);
        self.unmeasured.take_if(|it| *it == id);
        self.interrupters.retain(|(other, _)| *other != id);
    }
}

/// A connection that is lent. It returns to the pool when this is dropped, unless it is discarded
/// or the thread panics.
struct Lease<'a> {
    readers: &'a Readers,
    id: u64,
    reader: Option<Reader>,
    is_kept: bool,
}

impl Lease<'_> {
    fn reader(&mut self) -> &mut Reader {
        self.reader.as_mut().expect("a lease that was handed out has a connection")
    }

    fn ask<T>(
        mut self,
        ask: impl FnOnce(&Connection) -> Result<T, SqliteError>,
    ) -> Result<T, ReadError> {
        self.reader().ask(ask).inspect_err(|_| self.discard()).map_err(ReadError::Broken)
    }

    fn discard(&mut self) {
        self.is_kept = false;
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut reader = self.reader.take();
        let is_kept = self.is_kept
            && !std::thread::panicking()
            && reader.as_mut().is_some_and(|it| it.count_memory().is_clean());
        let mut pool = self.readers.pool.lock();
        let is_kept = is_kept && !(pool.open > CONNECTIONS_MIN && self.readers.lacks_memory());
        let surplus = if is_kept && !pool.is_shut() && self.id > pool.outdated {
            let reader = reader.take().expect("a kept lease has a connection");
            // Connections with a full-size cache are lent first, and the others are closed first.
            let spare = |idle: &Idle| !pool.with_cache.contains(&idle.id);
            let at = match pool.with_cache.contains(&self.id) {
                true => pool.idle.len(),
                false => pool.idle.iter().take_while(|idle| spare(idle)).count(),
            };
            pool.idle.insert(at, Idle { id: self.id, reader, since: now });
            pool.take_surplus(now)
        } else {
            // The connection closes before the count drops, so that the limit holds and `close`
            // does not return too early.
            MutexGuard::unlocked(&mut pool, || drop(reader.take()));
            pool.forget(self.id);
            None
        };
        pool.release(self.id);
        let is_shut = pool.is_shut();
        drop(pool);
        if is_shut {
            self.readers.freed.notify_all();
        } else {
            self.readers.freed.notify_one();
        }
        drop(surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Node, request_of};
    use ferrolite_base::command::{Action, StatementResult, Value};

    fn plan(readers: &Readers, sql: &str) -> String {
        let mut results: Vec<StatementResult> = Vec::new();
        readers
            .query(&request_of(&[&format!("EXPLAIN QUERY PLAN {sql}")]), None, &mut results)
            .unwrap();
        match &results[..] {
            [StatementResult::Rows { rows, .. }] => match &rows[0][3] {
                Value::Text(detail) => String::from_utf8_lossy(detail).into_owned(),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn reads_that_begin_after_analyze_use_its_statistics() {
        let mut node = Node::new();
        node.execute(&[
            "CREATE TABLE t(a, b)",
            "CREATE INDEX many ON t(b)",
            "CREATE INDEX few ON t(a)",
            "INSERT INTO t WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 5000) SELECT n % 2, n FROM c",
        ]);
        let readers = Arc::new(Readers::open(&node.scratch.file(), ReaderOptions::default()));
        node.writer.attach_readers(Arc::clone(&readers));
        let both = "SELECT * FROM t WHERE a = 1 AND b = 7";
        assert!(
            plan(&readers, both).contains("INDEX few"),
            "without statistics the newest index is taken"
        );
        node.one(Action::Optimize { mask: 0xfffe });
        assert!(plan(&readers, both).contains("INDEX many"));
        node.execute(&["UPDATE t SET a = b, b = a", "ANALYZE"]);
        assert!(plan(&readers, both).contains("INDEX few"));
    }
}
