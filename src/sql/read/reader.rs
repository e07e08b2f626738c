//! One read-only connection. It runs the statements of a request on one snapshot, and tells whether
//! statements only read.
//!
//! Runs on the thread that holds it (an HTTP worker, a peer's connection), one at a time; `pool`
//! lends it. It must never leave a transaction, a running statement or a changed setting behind,
//! and never judge SQL by its text.
//!
//! A client's SQL string may hold several statements, its *parts*. A *session* is a client's
//! stateful connection, which sends one statement per *step*. *Our own table* holds the node's
//! internal state, and `catalogue_overlay` hides it.

use crate::changes::tables::TableSet;
use crate::extensions;
use crate::language::bind::{BindError, Binder, Checks};
use crate::language::tokens::{self, Leading};
use crate::limits;
use crate::monitor::slow;
use crate::policy::{grants, work};
use crate::read::catalogue_overlay::CatalogueOverlay;
use crate::read::footprint::Footprint;
use crate::read::pool::ReadError;
use crate::read::step::StepSink;
use crate::read::{dependencies, policy};
use crate::session::statement as of_session;
use crate::space::overtaking::{self, Obstacle};
use crate::statement_cache::{Cached, Script, StatementCache};
use ferrolite_base::command::{
    self, Code, Column, Description, Extensions, Request, ResultSink, SqlError, Statement,
    StepResult, ValueRef, Zone,
};
use ferrolite_base::sys::admission::{LARGE_READS, PERMIT_WAIT_MAX, Permit};
use ferrolite_base::sys::byte_budget::ByteBudget;
use ferrolite_base::sys::cancel;
use ferrolite_base::sys::descriptors::Exhausted;
use ferrolite_base::telemetry::vars::db as vars;
use ferrolite_sqlite::files::read_files;
use ferrolite_sqlite::memory::{self, Budget};
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::view_columns::ViewColumns;
use ferrolite_sqlite::{
    Connection, Interrupter, PreparedStatement, SqliteError, Step, checksums, code, pages,
};
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The error for a write on a read path.
pub const WRITE_REFUSED: &str = "attempt to change database via query operation";
const TEXT_ENDED_FOR_SPACE: &str =
    "the read was ended to free disk space: it kept the -wal file from being reused";
/// The error if the deadline passes while a statement runs.
pub const TIMED_OUT: &str = "query timeout";

pub const TEXT_READ_CANCELLED: &str = "the query was cancelled";
pub(crate) const TEXT_READ_MEMORY: &str =
    "the read needs too much memory: select less, or from fewer nested views";
const TEXT_BUSY: &str =
    "the node is busy with other large reads (-memory-budget): try again, or select less";

/// VM steps between two checks of the clock. They take about ten microseconds.
const STEPS_PER_CHECK: i32 = 1000;
/// Rows between two checks of the clock. This is for rows that take long but need few steps.
const ROWS_PER_CHECK: u64 = 64;
/// A connection keeps so many prepared statements besides the recurring ones.
const RECENT_STATEMENTS_MAX: usize = 64;
/// Most statements in one string: all are prepared before the first runs, and only one of them
/// gives rows.
const STATEMENTS_PER_STRING_MAX: usize = 1000;
/// How long to wait for a lock of another connection (recovery of the WAL after a crash).
const BUSY_TIMEOUT_MS: i32 = 5000;
/// Begins a snapshot when it gives its row, and holds it until it is reset. Because it reads the
/// catalogue, SQLite first compares the schema in its memory with that of the snapshot, and loads
/// it again if they differ.
const HOLD_SNAPSHOT: &str = "SELECT EXISTS (SELECT 1 FROM sqlite_schema)";

/// How each connection of the pool is set up.
#[derive(Clone, Debug)]
pub struct ConnectionOptions {
    pub foreign_keys: bool,
    pub zone: Zone,
    /// Page cache, KiB.
    pub cache_kib: u32,
    /// The size of the cache of prepared statements.
    pub statement_bytes: usize,
    pub extensions: Arc<Extensions>,
    pub index_trust: Arc<crate::IndexTrust>,
}

pub struct Reader {
    cache: StatementCache<Meta>,
    /// The prepared `HOLD_SNAPSHOT`.
    snapshot: PreparedStatement,
    /// How often SQLite has recompiled `snapshot`. A change means a new schema, and clears `cache`.
    schemas_seen: i32,
    /// The version of the loaded planner statistics; see [`Reader::follow_statistics`].
    pub statistics: u64,
    /// Buffers that are empty between requests but keep their memory.
    parts: Vec<Cached<Meta>>,
    row: Vec<ValueRef<'static>>,
    /// Our own table is in the catalogue. So statements that read the catalogue must run on
    /// `overlay`, which is made when it is first needed.
    pub lists_own_table: bool,
    overlay: Option<Box<CatalogueOverlay>>,
    footprint: Option<Footprint>,
    views: ViewColumns,
    /// Once it is false, it stays so for this connection.
    uses_computed_indexes: bool,
    options: ConnectionOptions,
    connection: Connection,
}

/// What is remembered of a prepared statement.
struct Meta {
    /// The statement is an EXPLAIN, or SQLite says that it changes nothing.
    is_read: bool,
    facts: policy::StatementFacts,
    allowed: grants::Allowed,
    columns: Vec<Column>,
    /// The columns with the names of their tables. They are computed when they are first needed.
    qualified: Option<Vec<Column>>,
    /// The columns for a session, with their types as declared. Also computed on first use.
    of_session: Option<Vec<Column>>,
}

/// How parameters are bound and columns are shown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Plain,
    /// Columns are named `table.column`.
    Qualified,
    Session,
}

/// Why a string of SQL gave no result.
enum Failure {
    Client(String),
    Coded(SqlError),
    Sqlite(SqliteError),
    TimedOut,
    SinkFull,
    /// An integrity check must reload the schema first. Full-text tables cache where their index
    /// is, and refresh that for a search but not for a check. A reload clears their cache.
    SchemaInUse,
    /// The statement must run where the reserved table is not listed.
    ReadsCatalogue,
}

impl From<SqliteError> for Failure {
    fn from(error: SqliteError) -> Self {
        Failure::Sqlite(error)
    }
}

const TEXT_OPEN: &str =
    "a transaction of reads begins and ends in one request: BEGIN, the reads, COMMIT";

thread_local! {
    /// The request that this thread runs ends all transactions that it begins.
    static HOLDS_TRANSACTIONS: Cell<bool> = const { Cell::new(false) };
    /// The deadline of the statement that runs on this thread.
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Sets the deadline until it is dropped, also after a panic, because the thread then serves other
/// clients.
struct Deadline {
    _work: Scoped<Option<work::Meter>>,
}

impl Deadline {
    fn set(deadline: Instant) -> Deadline {
        DEADLINE.set(Some(deadline));
        Deadline { _work: work::scoped(STEPS_PER_CHECK as u64, must_stop, None) }
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        DEADLINE.set(None);
    }
}

fn time_left() -> Duration {
    DEADLINE
        .get()
        .map_or(Duration::ZERO, |deadline| deadline.saturating_duration_since(Instant::now()))
}

fn is_deadline_passed() -> bool {
    DEADLINE.get().is_some_and(|deadline| Instant::now() >= deadline)
}

fn must_stop() -> bool {
    is_deadline_passed() || cancel::is_work_unwanted()
}

impl Reader {
    /// Opens a connection that can do nothing but read.
    ///
    /// # Errors
    /// The file is missing, is no database, or cannot be opened now.
    pub fn open(path: &Path, options: &ConnectionOptions) -> Result<Reader, SqliteError> {
        Reader::on(pages::open_cached(path)?, options)
    }

    /// Uses a connection that has not served clients yet.
    pub fn on(connection: Connection, options: &ConnectionOptions) -> Result<Reader, SqliteError> {
        connection.set_busy_timeout_ms(BUSY_TIMEOUT_MS);
        connection.harden(options.foreign_keys)?;
        connection.set_time_zone(&options.zone)?;
        limits::set_all(&connection, 0);
        connection.keep_plans();
        let cache_kib = options.cache_kib;
        connection.execute(&format!(
            "PRAGMA query_only=1; PRAGMA synchronous=0; PRAGMA cache_size=-{cache_kib}"
        ))?;
        extensions::add_for_reads(&connection, &options.extensions)?;
        policy::install(&connection)?;
        connection.set_progress_handler(STEPS_PER_CHECK, |_| {
            must_stop() || read_files::is_recalled() || memory::must_yield()
        });
        let snapshot =
            policy::without_client_policy(|| connection.prepare_internal(HOLD_SNAPSHOT))?;
        let cache = StatementCache::growing(RECENT_STATEMENTS_MAX, options.statement_bytes, true);
        let mut reader = Reader {
            uses_computed_indexes: true,
            cache,
            snapshot,
            schemas_seen: 0,
            statistics: 0,
            parts: Vec::new(),
            row: Vec::new(),
            lists_own_table: true,
            overlay: None,
            footprint: None,
            views: ViewColumns::default(),
            options: options.clone(),
            connection,
        };
        reader.follow_index_trust();
        Ok(reader)
    }

    fn follow_index_trust(&mut self) {
        if self.uses_computed_indexes && !self.options.index_trust.allows_use() {
            self.uses_computed_indexes = false;
            self.connection.avoid_computed_indexes();
            self.cache.clear();
        }
    }

    /// From now on the connection's memory counts in `account`.
    pub(super) fn count_memory_in(&mut self, account: &Arc<ByteBudget>, has_full_cache: bool) {
        self.footprint = Some(Footprint::new(account, has_full_cache));
        self.count_memory();
    }

    /// Counts the connection's memory again.
    pub(super) fn count_memory(&mut self) -> &Reader {
        let Some(footprint) = &mut self.footprint else { return self };
        let overlay = self.overlay.as_ref().map(|it| it.reader.cache.bytes());
        footprint.count(
            self.schemas_seen,
            || self.connection.schema_bytes(),
            1 + usize::from(overlay.is_some()),
            self.cache.bytes() + overlay.unwrap_or(0),
        );
        self
    }

    pub fn interrupter(&self) -> Interrupter {
        self.connection.interrupter()
    }

    /// Runs an internal query (`/status`), without the policy for clients.
    pub fn ask<T>(
        &mut self,
        ask: impl FnOnce(&Connection) -> Result<T, SqliteError>,
    ) -> Result<T, SqliteError> {
        policy::without_client_policy(|| ask(&self.connection))
    }

    /// No transaction is open, and nothing holds a snapshot.
    pub fn is_clean(&self) -> bool {
        self.connection.is_autocommit() && !self.connection.has_snapshot()
    }

    /// Reloads the schema if the version of the planner statistics has changed. SQLite loads them
    /// with the schema, and does not notice when ANALYZE replaces them.
    pub fn follow_statistics(&mut self, statistics: u64) {
        if self.statistics != statistics && self.forget_schema().is_ok() {
            self.statistics = statistics;
        }
    }

    /// Forgets the schema and loads it again. This is internal SQL.
    fn forget_schema(&mut self) -> Result<(), SqliteError> {
        self.cache.clear();
        policy::without_client_policy(|| {
            self.connection.forget_schema()?;
            self.connection.prepare(HOLD_SNAPSHOT).map(drop)
        })
    }

    /// Runs all statements of a request on one snapshot. An error of one does not affect the
    /// others. `confirm` may refuse the snapshot before the sink, which may stream, gets a row.
    ///
    /// # Errors
    /// The request as a whole cannot be served; SQL errors go to the sink.
    pub fn query(
        &mut self,
        request: &Request,
        deadline: Instant,
        sink: &mut dyn ResultSink,
        confirm: impl FnOnce() -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let mut statements =
            request.statements.iter().filter(|statement| !statement.sql.is_empty());
        let _deadline = Deadline::set(deadline);
        let form = if request.qualify_columns { Form::Qualified } else { Form::Plain };
        // All statements see one snapshot in any case, so BEGIN and COMMIT around them need not do
        // anything.
        let mut texts = statements.clone().map(|statement| statement.sql.as_str());
        let begins =
            texts.clone().next().is_some_and(|sql| tokens::leading(sql) == Leading::Protecting);
        HOLDS_TRANSACTIONS.set(begins && tokens::ends_what_it_begins(&mut texts));
        let begun = self.begin();
        if let Err(error) = confirm() {
            self.end();
            return Err(error);
        }
        let outcome = match begun {
            Ok(()) => statements.try_for_each(|statement| {
                slow::watched(&statement.sql, false, || self.execute(statement, form, sink))
            }),
            Err(error) => {
                statements.try_for_each(|_| send_error(Failure::Sqlite(error.clone()), sink))
            }
        };
        self.end();
        outcome.map_err(ReadError::Broken)
    }

    /// Runs one read-only statement of a session. Without `response_bytes_max`, rows are discarded.
    pub(super) fn step(
        &mut self,
        statement: &command::Statement,
        response_bytes_max: Option<usize>,
        deadline: Instant,
    ) -> Result<StepResult, ReadError> {
        let _deadline = Deadline::set(deadline);
        HOLDS_TRANSACTIONS.set(false);
        let mut sink = StepSink::new(response_bytes_max);
        let begun = match of_session::check_single(&statement.sql) {
            Ok(()) => self.begin().map_err(Failure::Sqlite),
            Err(error) => Err(Failure::Coded(error)),
        };
        let outcome = match begun {
            Ok(()) => slow::watched(&statement.sql, false, || {
                self.execute(statement, Form::Session, &mut sink)
            }),
            Err(failure) => send_error(failure, &mut sink),
        };
        self.end();
        outcome.map(|()| sink.result).map_err(ReadError::Broken)
    }

    /// Prepares a statement of a session without running it.
    pub(super) fn describe(&mut self, sql: &str) -> Result<Description, SqlError> {
        of_session::check_single(sql)?;
        let small = self.small_budget();
        let described = self.try_describe(sql);
        drop(small);
        if described.is_ok() || !memory::is_budget_exceeded() {
            return described;
        }
        let _permit = reserve_large_read(sql, PERMIT_WAIT_MAX).map_err(error_of)?;
        let _budget = Budget::begin_large_read(sql.len());
        self.try_describe(sql)
    }

    fn small_budget(&self) -> Budget {
        Budget::begin_small_read(self.options.cache_kib)
    }

    fn try_describe(&mut self, sql: &str) -> Result<Description, SqlError> {
        let mut parts = std::mem::take(&mut self.parts);
        let prepared = self
            .begin()
            .map_err(Failure::Sqlite)
            .and_then(|()| self.prepare(sql, &mut parts, true));
        let described = match (prepared, parts.first()) {
            (Ok(()), Some(part)) => Ok(of_session::describe(&part.statement)),
            (Ok(()), None) => Err(of_session::no_statement()),
            (Err(failure), _) => Err(error_of(failure)),
        };
        self.put_back(parts);
        self.end();
        described
    }

    /// Whether every statement only reads. One that cannot be prepared counts as a write, so that
    /// the write path reports its error. A SELECT still counts as a read in two cases:
    /// - It is in a transaction, where the write path would skip the reads after the error.
    /// - It has only exceeded the small memory budget.
    pub fn only_reads(&mut self, request: &Request) -> bool {
        self.classify(request, |sql| {
            let is_large = memory::is_budget_exceeded();
            (request.transaction || is_large) && tokens::leading(sql) == Leading::Select
        })
    }

    /// Like [`Reader::only_reads`], for an edge replica. A statement that cannot be prepared counts
    /// as a read, unless its verb is that of a write.
    pub fn only_reads_or_fails(&mut self, request: &Request) -> bool {
        const WRITES: [&str; 9] = [
            "insert", "update", "delete", "replace", "create", "drop", "alter", "analyze",
            "reindex",
        ];
        let writes = |verb: tokens::Token<'_>| WRITES.iter().any(|it| verb.is(it));
        self.classify(request, |sql| !tokens::verb(sql).is_some_and(writes))
    }

    /// Whether every statement only reads. `is_read` decides for those that cannot be prepared.
    fn classify(&mut self, request: &Request, is_read: impl Fn(&str) -> bool) -> bool {
        let only_reads = self.begin().is_ok()
            && request.statements.iter().all(|statement| {
                let mut parts = std::mem::take(&mut self.parts);
                let _budget = self.small_budget();
                let is_known = self.prepare(&statement.sql, &mut parts, true).is_ok()
                    || is_read(&statement.sql);
                let only_reads = is_known
                    && parts.iter().all(|part| {
                        // SQLite calls `DROP TRIGGER IF EXISTS` read-only if this replica lacks the
                        // trigger, but the leader may have it.
                        part.meta.is_read
                            && !tokens::begins_with(part.statement.sql(), &["create", "drop"])
                            && !part.meta.facts.acts_if_logged
                            && !part.meta.facts.is_control
                    });
                self.put_back(parts);
                only_reads
            });
        self.end();
        only_reads
    }

    /// The tables on which the results of a request depend. If that is not clear: all tables.
    pub fn tables_read(&mut self, request: &Request) -> TableSet {
        let _budget = self.small_budget();
        let tables = self.begin().and_then(|()| {
            request.statements.iter().try_fold(TableSet::NONE, |mut all, statement| {
                all.add(dependencies::tables_read(&self.connection, &statement.sql)?);
                Ok(all)
            })
        });
        self.end();
        tables.unwrap_or(TableSet::ALL)
    }

    /// See [`overtaking`].
    pub fn may_overtake(
        &mut self,
        delete: &[Statement],
        earlier: &[&Statement],
    ) -> Result<(), Obstacle> {
        let _budget = self.small_budget();
        let verdict = match self.begin() {
            Ok(()) => overtaking::check(&self.connection, delete, earlier),
            Err(error) => Err(error.into()),
        };
        self.end();
        verdict
    }

    /// Holds a snapshot until [`Reader::end`]. Everything prepared after this uses the schema of
    /// the snapshot. SQLite itself would check the schema only when a statement runs. That is too
    /// late for statements that take their result from the schema.
    fn begin(&mut self) -> Result<(), SqliteError> {
        policy::without_client_policy(|| self.snapshot.step())?;
        let schemas_seen = self.snapshot.times_reprepared();
        if self.schemas_seen != schemas_seen {
            self.schemas_seen = schemas_seen;
            self.cache.clear();
        }
        self.follow_index_trust();
        Ok(())
    }

    fn end(&mut self) {
        self.snapshot.reset();
    }

    /// Runs one string and gives its result or its error to the sink. A read that exceeds the small
    /// memory budget is retried with a permit for a large one. `Err`: the database is damaged.
    fn execute(
        &mut self,
        sql: &command::Statement,
        form: Form,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqliteError> {
        let mut is_schema_fresh = false;
        let mut permit = None;
        loop {
            let budget = match permit {
                None => self.small_budget(),
                Some(_) => Budget::begin_large_read(sql.sql.len()),
            };
            let outcome = self.attempt(sql, form, is_schema_fresh, sink);
            let has_yielded = memory::has_yielded();
            let held = memory::held_bytes();
            drop(budget);
            self.views.trim(&self.connection, held);
            match outcome {
                Ok(()) => return Ok(()),
                Err(Failure::SchemaInUse) => {
                    self.forget_schema()?;
                    is_schema_fresh = true;
                }
                Err(Failure::ReadsCatalogue) => {
                    let executed = self.execute_on_overlay(sql, form, sink);
                    return executed.or_else(|error| send_error(Failure::Sqlite(error), sink));
                }
                Err(Failure::Sqlite(_) | Failure::Coded(_)) if memory::is_budget_exceeded() => {
                    if permit.take().is_some() && !has_yielded {
                        return send_error(Failure::Client(TEXT_READ_MEMORY.to_owned()), sink);
                    }
                    match reserve_large_read(&sql.sql, time_left().min(PERMIT_WAIT_MAX)) {
                        Ok(reserved) => permit = Some(reserved),
                        Err(busy) => return send_error(busy, sink),
                    }
                }
                Err(Failure::Sqlite(error))
                    if error.primary() == code::SQLITE_INTERRUPT
                        && self.connection.was_interrupted_for_space() =>
                {
                    let text = TEXT_ENDED_FOR_SPACE.to_owned();
                    return send_error(Failure::Sqlite(SqliteError { text, ..error }), sink);
                }
                Err(failure) => return send_error(failure, sink),
            }
        }
    }

    fn attempt(
        &mut self,
        sql: &command::Statement,
        form: Form,
        is_schema_fresh: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<(), Failure> {
        let started = Instant::now();
        let mut parts = std::mem::take(&mut self.parts);
        let outcome = self.prepare(&sql.sql, &mut parts, false).and_then(|()| {
            if let Some(grants) = grants::in_force() {
                // The writes of a user who may only read come here to be refused.
                let judged =
                    parts.iter_mut().filter(|it| it.meta.is_read || !grants.allow_writes());
                for Cached { statement, meta, .. } in judged {
                    grants::judge(&grants, &self.connection, statement, &mut meta.allowed)?;
                }
            }
            let is_any = |what: fn(&Meta) -> bool| parts.iter().any(|part| what(&part.meta));
            let checks_content = is_any(|meta| meta.facts.checks_content);
            if checks_content && !is_schema_fresh {
                parts.clear();
                return Err(Failure::SchemaInUse);
            }
            // A check of the content needs a catalogue that lists all tables.
            if self.lists_own_table
                && is_any(|meta| meta.facts.reads_catalogue)
                && !checks_content
                && !is_any(|meta| !meta.is_read)
            {
                return Err(Failure::ReadsCatalogue);
            }
            let mut run = || self.run(&mut parts, &sql.parameters, form, started, sink);
            // An integrity check must read the file, not the shared page cache.
            if checks_content { checksums::without_cache(run) } else { run() }
        });
        self.put_back(parts);
        outcome
    }

    /// Runs a string that reads the catalogue, on the same snapshot without the reserved table.
    fn execute_on_overlay(
        &mut self,
        sql: &command::Statement,
        form: Form,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqliteError> {
        let mut overlay = match self.overlay.take() {
            Some(overlay) => overlay,
            None => Box::new(CatalogueOverlay::new(&self.connection, &self.options)?),
        };
        let executed = overlay
            .follow(&self.connection, self.statistics)
            .and_then(|()| overlay.reader.begin())
            .and_then(|()| overlay.reader.execute(sql, form, sink));
        overlay.reader.end();
        executed.map_err(|error| overlay.cause(error))?;
        self.overlay = Some(overlay);
        Ok(())
    }

    /// Fills `parts` with the string's statements, cached or newly prepared. The caller must return
    /// them with [`Reader::put_back`], also after an error.
    fn prepare(
        &mut self,
        sql: &str,
        parts: &mut Vec<Cached<Meta>>,
        stop_at_write: bool,
    ) -> Result<(), Failure> {
        // Forgets the facts about earlier statements of this thread.
        policy::forget();
        let mut script = Script::new(sql);
        while let Some(part) = self.cache.next(&self.connection, &mut script, Meta::of)? {
            let is_read = part.meta.is_read;
            parts.push(part);
            if stop_at_write && !is_read {
                return Ok(());
            }
            if parts.len() > STATEMENTS_PER_STRING_MAX {
                return Err(Failure::Client(format!(
                    "more than {STATEMENTS_PER_STRING_MAX} statements in one string"
                )));
            }
        }
        Ok(())
    }

    fn put_back(&mut self, mut parts: Vec<Cached<Meta>>) {
        parts.drain(..).for_each(|part| self.cache.put(part));
        self.parts = parts;
    }

    /// Runs every statement of a string; the last one that has columns gives the result.
    fn run(
        &mut self,
        parts: &mut [Cached<Meta>],
        parameters: &[command::Parameter],
        form: Form,
        started: Instant,
        sink: &mut dyn ResultSink,
    ) -> Result<(), Failure> {
        if parts.iter().any(|part| !part.meta.is_read) {
            return Err(Failure::Client(WRITE_REFUSED.to_owned()));
        }
        if parts.iter().any(|part| part.meta.facts.is_control) && !HOLDS_TRANSACTIONS.get() {
            return Err(Failure::Client(TEXT_OPEN.to_owned()));
        }
        if let (Form::Session, [part]) = (form, &mut *parts) {
            of_session::bind(&mut part.statement, parameters).map_err(Failure::Coded)?;
        } else {
            let mut binder = Binder::new(parameters, Checks::All)
                .map_err(|error| Failure::Client(error.to_string()))?;
            let bound = parts.iter_mut().try_for_each(|part| binder.bind(&mut part.statement));
            bound.and_then(|()| binder.check_surplus("", 0)).map_err(|error| match error {
                BindError::Client(text) => Failure::Client(text),
                BindError::Sqlite(error) => Failure::Sqlite(error),
            })?;
        }
        if is_deadline_passed() || cancel::is_cancelled() {
            return Err(Failure::TimedOut);
        }
        let result_position = parts.iter().rposition(|part| !part.meta.columns.is_empty());
        // No statement changes anything. So the one whose rows are returned can run last, and no
        // error follows its rows.
        for (position, part) in parts.iter_mut().enumerate() {
            if result_position != Some(position) {
                discard_rows(&mut part.statement)?;
            }
        }
        if let Some(position) = result_position {
            return self.stream(&mut parts[position], form, started, sink);
        }
        sink.begin_rows(&[]);
        sink.end_rows(started.elapsed().as_secs_f64());
        Ok(())
    }

    /// Gives the rows of one statement to the sink.
    fn stream(
        &mut self,
        part: &mut Cached<Meta>,
        form: Form,
        started: Instant,
        sink: &mut dyn ResultSink,
    ) -> Result<(), Failure> {
        let statement = &mut part.statement;
        let mut step = statement.step()?;
        sink.begin_rows(part.meta.columns(form, statement));
        let columns = part.meta.columns.len();
        let mut rows: u64 = 0;
        while step == Step::Row {
            let mut row = empty(std::mem::take(&mut self.row));
            row.extend((0..columns).map(|index| statement.column(index)));
            let taken = sink.row(&row);
            self.row = empty(row);
            taken.map_err(|_| Failure::SinkFull)?;
            // Waits for a slow client. If the read is interrupted meanwhile, the next step fails.
            while !sink.make_room().map_err(|_| Failure::SinkFull)?
                && !self.connection.is_interrupted()
            {
                if is_deadline_passed() || cancel::is_cancelled() {
                    return Err(Failure::TimedOut);
                }
            }
            rows += 1;
            if rows.is_multiple_of(ROWS_PER_CHECK) && is_deadline_passed() {
                return Err(Failure::TimedOut);
            }
            step = statement.step()?;
        }
        sink.end_rows(started.elapsed().as_secs_f64());
        Ok(())
    }
}

fn reserve_large_read(sql: &str, wait_max: Duration) -> Result<Permit, Failure> {
    let reserved = LARGE_READS.reserve(memory::large_read_bytes(sql.len()), wait_max);
    reserved.ok_or_else(|| Failure::Client(TEXT_BUSY.to_owned()))
}

/// Gives the error of one statement to the sink. `Err`: the database itself is damaged.
fn send_error(failure: Failure, sink: &mut dyn ResultSink) -> Result<(), SqliteError> {
    vars::QUERY_ERRORS.add(1);
    match failure {
        Failure::Sqlite(error) if is_damage(&error) => return Err(error),
        failure => {
            let error = error_of(failure);
            sink.failed_read(error.code, &error.message);
        }
    }
    Ok(())
}

fn error_of(failure: Failure) -> SqlError {
    if let Some(error) = read_files::take_lack_of_space() {
        return SqlError::new(Code::FULL, format!("database or disk is full: {error}"));
    }
    match failure {
        Failure::Client(text) => SqlError::new(Code::ERROR, text),
        Failure::Coded(error) => error,
        Failure::TimedOut if cancel::is_cancelled() => {
            SqlError::new(Code::INTERRUPT, TEXT_READ_CANCELLED)
        }
        Failure::TimedOut => SqlError::new(Code::INTERRUPT, TIMED_OUT),
        Failure::SinkFull => SqlError::new(Code::TOO_LARGE, "result too large"),
        Failure::SchemaInUse | Failure::ReadsCatalogue => unreachable!("such a read is run again"),
        Failure::Sqlite(error)
            if error.primary() == code::SQLITE_CANTOPEN && read_files::take_refusal() =>
        {
            SqlError::new(Code::UNAVAILABLE, format!("no temporary file: {Exhausted}"))
        }
        Failure::Sqlite(error) => {
            let text = match error.primary() {
                code::SQLITE_INTERRUPT if cancel::is_cancelled() => TEXT_READ_CANCELLED,
                code::SQLITE_INTERRUPT if is_deadline_passed() => TIMED_OUT,
                code::SQLITE_READONLY => WRITE_REFUSED,
                code::SQLITE_AUTH => policy::take_refusal().unwrap_or(&error.text),
                _ => &error.text,
            };
            SqlError::new(Code(error.code), text)
        }
    }
}

/// Empties the vector and keeps its memory for another lifetime: collecting a vector's own iterator
/// into items of the same layout reuses the allocation.
fn empty<'a>(mut row: Vec<ValueRef<'_>>) -> Vec<ValueRef<'a>> {
    row.clear();
    row.into_iter().map(|_| ValueRef::Null).collect()
}

fn discard_rows(statement: &mut PreparedStatement) -> Result<(), Failure> {
    let mut rows: u64 = 0;
    while statement.step()? == Step::Row {
        rows += 1;
        if rows.is_multiple_of(ROWS_PER_CHECK) && is_deadline_passed() {
            return Err(Failure::TimedOut);
        }
    }
    Ok(())
}

/// Whether this error means that the file or the disk is damaged. Temporary files that cannot be
/// written (a sort without enough space) only concern the statement.
fn is_damage(error: &SqliteError) -> bool {
    match error.primary() {
        code::SQLITE_CORRUPT => error.code != code::SQLITE_CORRUPT_VTAB,
        code::SQLITE_NOTADB => true,
        code::SQLITE_IOERR => !matches!(
            error.code,
            code::SQLITE_IOERR_WRITE | code::SQLITE_IOERR_GETTEMPPATH | code::SQLITE_IOERR_NOMEM
        ),
        _ => false,
    }
}

impl Meta {
    fn of(statement: &PreparedStatement) -> Meta {
        let facts = policy::take_facts();
        let is_read = statement.is_explain() || statement.is_readonly() || facts.reads_journal_mode;
        let columns = if is_read { read_columns(statement, false) } else { Vec::new() };
        let allowed = grants::Allowed::default();
        Meta { is_read, facts, allowed, columns, qualified: None, of_session: None }
    }

    fn columns(&mut self, form: Form, statement: &PreparedStatement) -> &[Column] {
        match form {
            Form::Plain => &self.columns,
            Form::Qualified => self.qualified.get_or_insert_with(|| read_columns(statement, true)),
            Form::Session => self.of_session.get_or_insert_with(|| of_session::columns(statement)),
        }
    }
}

fn read_columns(statement: &PreparedStatement, qualify: bool) -> Vec<Column> {
    let column = |index| {
        let name = statement.column_name(index);
        let table = if qualify { statement.column_table_name(index) } else { None };
        let name = table.map_or_else(|| name.to_owned(), |table| format!("{table}.{name}"));
        let decl_type =
            statement.column_decl_type(index).map(str::to_lowercase).unwrap_or_default();
        Column { name, decl_type }
    };
    (0..statement.column_count()).map(column).collect()
}
