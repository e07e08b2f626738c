//! What SQLite's callbacks need to know while a statement runs: the clock and the random numbers of
//! the entry, for whom SQL is compiled, and the facts from its compilation.
//!
//! There is one context for each thread, because callbacks run on the thread that steps. The
//! applier fills it for each statement. On all other threads it keeps its defaults: real time, and
//! internal authority unless another is set.

use crate::db::policy::captured_rows::Captured;
use crate::db::policy::random::Random;
use crate::db::policy::settings::PragmaSetting;
use crate::db::policy::shadow::Names;
use crate::db::tables::TableSet;
use std::cell::{Cell, RefCell};

/// For whom SQL is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authority {
    /// Internal SQL: everything is allowed.
    Internal,
    /// A client's statement while it is compiled. It contains only what the client has written.
    Client,
    /// A client's statement while it runs. Virtual tables run SQL of their own.
    Running,
    /// An ALTER TABLE of a client. It cannot contain a query, so everything that is read is read by
    /// SQLite itself.
    Altering,
    /// VACUUM while it runs: SQLite attaches a nameless scratch database.
    Vacuum,
}

/// What a statement does to the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    Begin,
    Commit,
    Rollback,
    Savepoint,
    Release,
    RollbackTo,
}

/// What the authorizer finds out while a statement is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatementFacts {
    /// The statement is `PRAGMA optimize` with this mask.
    pub optimize: Option<u32>,
    /// Planner statistics are written: by ANALYZE, DML on `sqlite_stat*`, or DROP, which removes
    /// those of what it drops.
    pub statistics: bool,
    /// A part of the schema is dropped.
    pub drops: bool,
    /// A column is read, or one of the catalogue; the clock is asked.
    pub reads: bool,
    pub reads_catalogue: bool,
    /// That column is `rootpage`.
    pub reads_rootpage: bool,
    /// It is `PRAGMA table_list`.
    pub lists_tables: bool,
    pub asks_clock: bool,
    /// A virtual table is created, written or dropped.
    pub writes_virtual: bool,
    /// The tables whose rows are written, also by triggers and foreign keys.
    pub writes: TableSet,
    /// A table is created; rows are selected. Both together: CREATE TABLE AS SELECT.
    pub creates_table: bool,
    pub selects: bool,
    /// A temporary table, index, view or trigger is created, altered or dropped.
    pub temporary: bool,
    pub control: Option<Control>,
    /// A PRAGMA that is in force until the request ends, with its value.
    pub setting: Option<(PragmaSetting, i64)>,
    /// The refused statement would have changed how the later statements run, so they must not run.
    pub affects_later_statements: bool,
}

impl StatementFacts {
    pub const NOTHING: StatementFacts = StatementFacts {
        optimize: None,
        statistics: false,
        drops: false,
        reads: false,
        reads_catalogue: false,
        reads_rootpage: false,
        lists_tables: false,
        asks_clock: false,
        writes_virtual: false,
        writes: TableSet::NONE,
        creates_table: false,
        selects: false,
        temporary: false,
        control: None,
        setting: None,
        affects_later_statements: false,
    };

    /// The statement is CREATE TABLE AS SELECT.
    pub fn creates_table_as_select(&self) -> bool {
        self.creates_table && self.selects
    }

    /// Planner statistics are gathered again, or may be.
    pub fn gathers_statistics(&self) -> bool {
        self.statistics || self.optimize.is_some()
    }
}

/// What `changes()` must return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    /// SQLite's own number.
    Counted,
    /// Internal SQL has run since the client's last change. Until `total_changes` moves on from
    /// this value, `changes()` returns this number.
    Hidden { changes: i64, total_changes: i64 },
}

impl Changes {
    /// The number to return while SQLite reports these two.
    pub fn seen(self, total_changes_now: i64, changes_now: i64) -> i64 {
        match self {
            Changes::Hidden { changes, total_changes } if total_changes == total_changes_now => {
                changes
            }
            _ => changes_now,
        }
    }
}

pub struct Context {
    /// The database's `now` in microseconds since the Unix epoch; `None`: the time of the machine.
    pub now_us: Cell<Option<i64>>,
    pub authority: Cell<Authority>,
    /// The statement is a step of a session.
    pub is_session: Cell<bool>,
    /// It may use the temporary database.
    pub allows_temporary: Cell<bool>,
    /// It reads `sqlite_schema.rootpage` as NULL.
    pub hides_rootpage: Cell<bool>,
    /// Why the authorizer refused, if SQLite's own text would say too little.
    pub refusal: Cell<Option<&'static str>>,
    pub facts: Cell<StatementFacts>,
    /// The connection's `total_changes` when the entry began.
    pub total_changes_base: Cell<i64>,
    pub changes: Cell<Changes>,
    pub random: RefCell<Random>,
    /// Pages in the WAL after the last commit.
    pub wal_pages: Cell<u32>,
    /// VM steps that the running statement may still take.
    pub steps_left: Cell<u64>,
    /// VM steps that statements inside the running statement may still take.
    pub inner_steps_left: Cell<u64>,
    pub steps_exceeded: Cell<bool>,
    /// The running statement is also ended at this count of bytes: see `apply::disk_limit`.
    pub bytes_written_max: Cell<u64>,
    /// See `rowids`: the ordinary tables that hold the largest rowid, or may hold it. Then a digest
    /// of the rowids of other rows that the running statement wrote into them; 0: none.
    pub full_tables: RefCell<Vec<String>>,
    pub suspect_digest: Cell<u64>,
    /// The names of virtual tables and of their shadow tables.
    pub names: RefCell<Names>,
    /// The rows that the running statement changes, if changes are kept.
    pub captured: RefCell<Captured>,
}

thread_local! {
    static CONTEXT: Context = const {
        Context {
            now_us: Cell::new(None),
            authority: Cell::new(Authority::Internal),
            is_session: Cell::new(false),
            allows_temporary: Cell::new(false),
            hides_rootpage: Cell::new(false),
            refusal: Cell::new(None),
            facts: Cell::new(StatementFacts::NOTHING),
            total_changes_base: Cell::new(0),
            changes: Cell::new(Changes::Counted),
            random: RefCell::new(Random::new([0; 8])),
            steps_left: Cell::new(0),
            inner_steps_left: Cell::new(0),
            wal_pages: Cell::new(0),
            steps_exceeded: Cell::new(false),
            bytes_written_max: Cell::new(u64::MAX),
            full_tables: RefCell::new(Vec::new()),
            suspect_digest: Cell::new(0),
            names: RefCell::new(Names::NONE),
            captured: RefCell::new(Captured::NOTHING),
        }
    };
}

/// Runs `f` on this thread's context.
pub fn with<T>(f: impl FnOnce(&Context) -> T) -> T {
    CONTEXT.with(f)
}

/// Gives the thread an authority. Dropping it restores the previous one.
pub struct AuthorityGuard(Authority);

impl AuthorityGuard {
    pub fn new(authority: Authority) -> AuthorityGuard {
        AuthorityGuard(with(|c| c.authority.replace(authority)))
    }
}

impl Drop for AuthorityGuard {
    fn drop(&mut self) {
        with(|c| c.authority.set(self.0));
    }
}
