//! A private, writable view of a snapshot, on which an open transaction runs its steps
//! (statements). `overlays` pools these views and lends each to one thread at a time.
//!
//! An overlay has an `Applier` of its own on a copy-on-write file (`sqlite::overlay`), so
//! statements run by the same code as when their commit is applied. Changed pages that exceed the
//! memory budget *spill* to disk.

use super::kind;
use crate::apply::applier::Applier;
use crate::apply::entry_guard::{EntryGuard, EntryInputs};
use crate::apply::legacy::rowids::FullTables;
use crate::apply::session::{SessionRun, Stepped};
use crate::apply::statement::BudgetUsage;
use crate::fatal::{self, Fatal};
use crate::language::quote::literal;
use crate::limits;
use crate::own_table::record::{self, Record};
use crate::policy::{grants, shadow};
use ferrolite_base::command::{
    Code, Description, SessionState, SqlError, Statement, StepResult, time,
};
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_sqlite::checksums;
use ferrolite_sqlite::memory::Excess;
use ferrolite_sqlite::overlay::Overlay;
use ferrolite_sqlite::overlay::source::Source;
use ferrolite_sqlite::spill::Spill;
use ferrolite_sqlite::wal::squash::Wal;
use ferrolite_sqlite::{Interrupter, PreparedStatement, SqliteError, Step};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// The size of the page cache while a statement runs. Further changes go to the overlay's file.
const CACHE_BYTES: usize = 1024 * 1024;
/// The page cache if the budget is used up. SQLite allocates so much for any connection.
const CACHE_BYTES_MIN: usize = 88 * 1024;
/// What an overlay takes besides the schema, the client's statements and what it can spill: two
/// connections with their least page caches, and its transaction's session. Measured as resident.
const OWN_BYTES: usize = 208 * 1024;
/// An overlay keeps no more prepared statements than this if the memory for overlays is scarce.
const SCARCE_STATEMENT_BYTES: usize = 48 * 1024;
/// Smaller commits need no check of the disk, because `-disk-min-free` leaves room for them.
const LARGE_COMMIT_BYTES: u64 = 8 * 1024 * 1024;

/// How a transaction begins.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    pub state: SessionState,
    pub seed: u64,
    pub vm_steps_max: u64,
    /// Microseconds since the Unix epoch.
    pub time_us: i64,
    /// The transaction has not run before, so `time_us` may be raised to that of the last log
    /// entry.
    pub is_new: bool,
}

/// A copy-on-write view of the database for one transaction. Between two transactions it holds no
/// snapshot, but it keeps the schema and its prepared statements.
pub struct SessionOverlay {
    /// The first field: statements must be closed before their connection.
    read_record: PreparedStatement,
    /// Boxed because it takes kilobytes, and an overlay is moved several times per transaction.
    applier: Box<Applier>,
    file: Overlay,
    /// The snapshot from which `file` reads unchanged pages.
    source: Arc<Mutex<Source>>,
    /// The overlay's memory without the client's prepared statements.
    fixed_bytes: usize,
    /// The budget's charge for the memory that cannot spill.
    resident: Charge,
    spill: Arc<Spill>,
    /// The budget's charge for open savepoints.
    savepoints: Charge,
    /// The size to which the page cache is set.
    cache_bytes_max: usize,
    /// The budget's charge for the page cache between two statements.
    cached: Charge,
    pub session: SessionRun,
    pub time_us: i64,
}

impl SessionOverlay {
    /// Begins a transaction on a new overlay. `foreign_keys` is the setting of this node.
    pub fn open(
        path: &Path,
        spill: &Arc<Spill>,
        foreign_keys: bool,
        start: Start,
    ) -> Result<SessionOverlay, Fatal> {
        fatal::forget_failures();
        let (source, file, connection) = Source::open(path, spill).map_err(failed)?;
        limits::set_all(&connection, 1);
        // The journal stays a file. In memory mode, the journals of savepoints could not spill.
        let settings = format!("PRAGMA synchronous = OFF; {}", cache_size(CACHE_BYTES));
        connection.execute(&settings).map_err(failed)?;
        let mut read_record = record::prepare_read(&connection)?;
        let record = record_from(&mut read_record)?;
        // The allocator adds about half to the small blocks of a schema.
        let fixed_bytes = OWN_BYTES + connection.schema_bytes() / 2 * 3;
        let mut applier = Applier::open_private(connection, record, foreign_keys)?;
        applier.observers.counters.uses_changes = true;
        // The pages of the schema are not read again.
        applier.connection.release_memory();
        let mut overlay = SessionOverlay {
            read_record,
            applier: Box::new(applier),
            file,
            source,
            fixed_bytes,
            resident: Charge::none(&spill.overlays),
            savepoints: Charge::none(&spill.overlays),
            spill: Arc::clone(spill),
            cache_bytes_max: CACHE_BYTES,
            cached: Charge::none(&spill.held),
            session: session_of(start),
            time_us: 0,
        };
        overlay.count_memory();
        overlay.begin(start)?;
        Ok(overlay)
    }

    /// Begins another transaction. `None`: the schema or the feature level has changed, and a new
    /// overlay is needed.
    pub fn reuse(mut self, start: Start) -> Result<Option<SessionOverlay>, Fatal> {
        debug_assert!(!self.file.is_changed(), "no page of the last transaction remains");
        debug_assert!(!self.applier.connection.has_snapshot(), "its cache holds no old snapshot");
        fatal::forget_failures();
        let before = self.source.lock().renew().map_err(failed)?;
        let snapshot = self.source.lock().snapshot;
        if snapshot.schema_version != before.schema_version {
            return Ok(None);
        }
        self.file.reset(snapshot.pages).map_err(failed)?;
        if !self.applier.rules.is_reproducible {
            self.applier.observers.full_tables = FullTables::of_overlay(&self.applier.connection)?;
        }
        self.session = session_of(start);
        // The level decides which functions the connection has.
        let level = self.applier.record.level;
        self.begin(start)?;
        Ok((self.applier.record.level == level).then_some(self))
    }

    fn begin(&mut self, start: Start) -> Result<(), Fatal> {
        let session = &self.session;
        let read_record = &mut self.read_record;
        self.applier.in_context(|applier| {
            applier.begin()?;
            applier.record = record_from(read_record)?;
            session.enter(applier)
        })?;
        self.time_us = match start.is_new {
            true => time::after(self.applier.record.time_us, start.time_us),
            false => start.time_us,
        };
        Ok(())
    }

    /// Gives up the snapshot, after which no step may run. [`SessionOverlay::end`] notices a
    /// failure.
    pub fn release_snapshot(&self) {
        let _ = self.source.lock().release();
    }

    /// See [`Source::outdated`].
    pub(super) fn outdated_pages(&self, wal: &Wal) -> Option<BTreeSet<u32>> {
        self.source.lock().outdated(wal)
    }

    /// See [`Source::advance`].
    pub(super) fn advance(&self, outdated: BTreeSet<u32>) -> Result<(), SqliteError> {
        self.source.lock().advance(&self.applier.connection, outdated)
    }

    /// Ends the transaction and gives the snapshot up. `None`: the overlay is not worth keeping.
    pub fn end(mut self) -> Option<SessionOverlay> {
        if self.applier.observers.schema.is_changed()
            || self.applier.connection.is_autocommit()
            || self.source.lock().has_copies()
        {
            return None;
        }
        // The changed pages are discarded. The reset makes SQLite drop those in its cache too.
        self.applier.connection.empty_journal().ok()?;
        self.file.reset(self.file.source_pages()).ok()?;
        let session = &self.session;
        let ended = self.applier.in_context(|applier| {
            session.leave(applier)?;
            applier.roll_back()
        });
        if self.file.spill_failure().is_some() || self.file.is_changed() {
            return None;
        }
        self.source.lock().release().ok()?;
        self.count_memory();
        if self.cached_bytes() > 0 {
            self.applier.connection.release_memory();
        }
        self.cached.record(0);
        self.savepoints.record(0);
        // A virtual table that still reads would keep the pages of this snapshot in the cache.
        (ended.is_ok() && !self.applier.connection.has_snapshot()).then_some(self)
    }

    /// Runs a step. The outer error means that the transaction cannot go on.
    pub fn run(&mut self, step: &Statement) -> Result<StepResult, SqlError> {
        fatal::forget_failures();
        let running = self.spill.running.admit(CACHE_BYTES);
        self.resize_cache(if running.is_some() { CACHE_BYTES } else { CACHE_BYTES_MIN })?;
        let _guard = self.enter_step();
        let session = &mut self.session;
        // Each result has a limit of its own, and written bytes are counted for each thread.
        session.scope.used =
            BudgetUsage { steps: session.scope.used.steps, ..BudgetUsage::nothing() };
        let run = |applier: &mut Applier| {
            if !kind::checks_integrity(&step.sql) {
                return session.run_step(applier, step);
            }
            shadow::refresh_full_text(&applier.connection)?;
            checksums::without_cache(|| session.run_step(applier, step))
        };
        let stepped = self.file.with_temporary_files(|| self.applier.in_context(run));
        self.check_memory()?;
        if let Some(error) = self.file.spill_failure() {
            return Err(error.into());
        }
        let result = match stepped.map_err(|fatal| self.unavailable(fatal))? {
            Stepped::Done(result) => result,
            Stepped::Lost(error) => Err(error),
            Stepped::NeedsAlone => unreachable!("an overlay serves one transaction"),
        };
        match result {
            // The transaction ends, because a replay would not hit these limits at the same step.
            Err(error) if error.code == Code::INTERRUPT && self.session.is_out_of_steps() => {
                let limit = "-write-steps-max, or the db_timeout of its first request";
                let text =
                    format!("{}: its statements took too many steps ({limit})", error.message);
                Err(SqlError::new(error.code, text))
            }
            Err(error) if [Code::INTERRUPT, Code::NOMEM].contains(&error.code) => Err(error),
            result => self.keep_budget().map(|()| result),
        }
    }

    /// Ends the transaction if SQLite has found no memory, even if it has gone on without.
    fn check_memory(&mut self) -> Result<(), SqlError> {
        match self.applier.memory.take_excess() {
            None => Ok(()),
            Some(Excess::OverLimit) => {
                Err(SqlError::new(Code::NOMEM, self.applier.memory_refusal()))
            }
            Some(Excess::Busy) => {
                let text = "the node is busy with other large statements (-memory-budget): try \
                            again, or split the statement";
                Err(SqlError::new(Code::UNAVAILABLE, text))
            }
        }
    }

    /// Charges the open savepoints, which cannot spill. Fails if more of them find no memory.
    pub(super) fn count_savepoints(&mut self, bytes_before: usize) -> Result<(), SqlError> {
        let bytes = self.session.savepoint_bytes();
        self.savepoints.record(bytes);
        let bytes_max = ferrolite_base::sys::budget::get().total_bytes as u64 / 4;
        if bytes > bytes_before
            && self.spill.overlays.used() > bytes_max
            && bytes > self.fixed_bytes
        {
            let text = "its open savepoints need too much memory (RELEASE a savepoint after \
                        ROLLBACK TO, split the transaction, or raise -memory-budget)";
            return Err(SqlError::new(Code::FULL, text));
        }
        Ok(())
    }

    /// Gives SQL the transaction's time and seed, and the grants that the caller has put in force.
    fn enter_step(&self) -> EntryGuard {
        EntryGuard::enter(EntryInputs {
            time_us: self.time_us,
            index: self.session.scope.index,
            seed: self.session.scope.seed,
            grants: grants::in_force(),
            may_split: false,
        })
    }

    fn resize_cache(&mut self, bytes: usize) -> Result<(), SqlError> {
        if self.cache_bytes_max != bytes {
            self.cache_bytes_max = bytes;
            self.applier.connection.execute(&cache_size(bytes))?;
        }
        Ok(())
    }

    /// Charges the memory that cannot spill. Drops prepared statements if that budget is scarce.
    fn count_memory(&mut self) {
        let statements = self.applier.observers.schema.cache(true);
        let mut bytes = statements.bytes();
        if bytes > SCARCE_STATEMENT_BYTES && self.spill.overlays.is_half_full() {
            statements.clear();
            bytes = 0;
        }
        self.resident.record(self.fixed_bytes + bytes);
    }

    /// The memory of a new overlay on this schema.
    pub(super) fn fixed_bytes(&self) -> usize {
        self.fixed_bytes
    }

    /// What the page cache could give up.
    fn cached_bytes(&self) -> usize {
        self.applier.connection.cache_bytes().saturating_sub(CACHE_BYTES_MIN)
    }

    /// Spills the page cache, and then the file, while the budget for idle transactions is
    /// exceeded.
    fn keep_budget(&mut self) -> Result<(), SqlError> {
        let cached = self.cached_bytes();
        self.cached.record(cached);
        if !self.spill.held.is_full() {
            return Ok(());
        }
        if cached > 0 {
            let connection = &self.applier.connection;
            let flushed = self.file.with_temporary_files(|| connection.flush_cache());
            flushed
                .map_err(|error| self.file.spill_failure().map_or(error.into(), SqlError::from))?;
            connection.release_memory();
            self.cached.record(self.cached_bytes());
        }
        if self.spill.held.is_full() {
            self.file.spill()?;
        }
        Ok(())
    }

    /// Fails if this node's disk cannot take the commit. The applier writes the changed pages to
    /// its WAL, their old content to its journal, and added pages to the database file too. A
    /// commit that adds no page is never refused, because deletes are the way out of a full disk.
    pub fn check_space_for_commit(&self) -> Result<(), SqlError> {
        let growth = self.file.growth_bytes();
        let overwritten = self.applier.connection.overwritten_bytes();
        let more = self.file.memory_bytes() as u64 + overwritten + growth;
        if more >= LARGE_COMMIT_BYTES && growth > 0 {
            self.spill.check_free(more)?;
        }
        Ok(())
    }

    pub fn describe(&mut self, sql: &str) -> Result<Result<Description, SqlError>, SqlError> {
        fatal::forget_failures();
        let _guard = self.enter_step();
        let session = &mut self.session;
        let described = self.applier.in_context(|applier| session.describe_step(applier, sql));
        self.check_memory()?;
        if self.applier.connection.is_autocommit() {
            return Err(SqlError::new(Code::ERROR, "a statement could not be prepared"));
        }
        described.map_err(|fatal| self.unavailable(fatal))
    }

    /// Converts a machine failure into the client's error. Only the real applier ends the process.
    fn unavailable(&self, fatal: Fatal) -> SqlError {
        let text = self.file.failure().map_or(fatal.text, |cause| cause.text);
        SqlError::new(Code::UNAVAILABLE, text)
    }

    /// Begins another transaction on the effects of the last one, as validating a group needs.
    /// Returns false if the overlay cannot reproduce what the applier does between the two.
    pub fn begin_next(&mut self, start: Start, has_committed: bool) -> bool {
        let Applier { observers, connection, rules, .. } = &*self.applier;
        let ends_virtual = rules.resets_connection && connection.writes_virtual();
        if observers.schema.is_changed()
            || observers.schema.has_temporary
            // An extension's table is not reconnected, so it could remember a discarded commit.
            || ends_virtual && connection.writes_extension_table()
            || connection.is_autocommit()
        {
            return false;
        }
        let _guard = ends_virtual.then(|| self.enter_step());
        let last = std::mem::replace(&mut self.session, session_of(start));
        self.time_us = start.time_us;
        let next = &self.session;
        let switch = |applier: &mut Applier| {
            last.leave(applier)?;
            // The applier commits a write to virtual tables alone, which flushes and merges them. A
            // rolled-back transaction never reaches the applier, so it must cause no merge.
            if ends_virtual {
                if has_committed && let Some(text) = applier.sync_virtual_tables("validating")? {
                    return Err(Fatal::new(text));
                }
                applier.connection.end_virtual_transaction();
            }
            next.enter(applier)
        };
        self.file.with_temporary_files(|| self.applier.in_context(switch)).is_ok()
    }

    /// The snapshot's record of its last applied log entry.
    pub fn record(&self) -> &Record {
        &self.applier.record
    }

    /// The hash of the rows that the transaction has written so far.
    pub fn row_hash(&self) -> Option<u64> {
        self.session.row_hash(&self.applier)
    }

    pub fn has_changed_schema(&self) -> bool {
        self.applier.observers.schema.is_changed()
    }

    /// The size of the permanent database's pages that were changed or added.
    pub fn touched_bytes(&self) -> u64 {
        self.applier.connection.overwritten_bytes() + self.file.growth_bytes()
    }

    /// Whether a temporary table, view or index has this name.
    pub fn has_temporary(&mut self, name: &str) -> Result<bool, SqlError> {
        let name = literal(name);
        let sql = format!("SELECT 1 FROM temp.sqlite_schema WHERE name = {name} COLLATE NOCASE");
        let find = |applier: &mut Applier| applier.connection.query_integer(&sql);
        let found = self.file.with_temporary_files(|| self.applier.in_context(find));
        Ok(found?.is_some())
    }

    pub fn interrupter(&self) -> Interrupter {
        self.applier.connection.interrupter()
    }
}

impl Drop for SessionOverlay {
    fn drop(&mut self) {
        self.file.discard();
    }
}

fn failed(error: SqliteError) -> Fatal {
    Fatal::sqlite("opening a transaction", &error)
}

fn record_from(read: &mut PreparedStatement) -> Result<Record, Fatal> {
    let record = match read.step() {
        Ok(Step::Row) => Record::decode(read.column_bytes(0)),
        Ok(Step::Done) => Err(Fatal::new("it holds no applied row")),
        Err(error) => Err(failed(error)),
    };
    read.reset();
    record
}

fn cache_size(bytes: usize) -> String {
    format!("PRAGMA cache_size = -{}", bytes / 1024)
}

/// The index of the entry is not known yet, so the random numbers do not depend on it.
fn session_of(start: Start) -> SessionRun {
    SessionRun::new(start.state, 0, start.seed, start.vm_steps_max, true)
}
