//! The state that the statements of one request or session share: counters, used limits, and the
//! policy of their route (the kind of entry that they came in). `request` and `session` each own a
//! [`Scope`], and lend it to `Core` for every statement. Steps are those of SQLite's VM.

use super::TEXT_WRITE_TIMEOUT;
use crate::apply::limits::disk_limit::{Bytes, TEXT_DISK_LIMIT, bytes_max};
use crate::apply::observers::schema::StatementInfo;
use crate::own_table::record::STEPS_MAX;
use crate::session::row_memory::RowMemory;
use ferrolite_base::command::ResponseLimit;

const TEXT_AFTER_CANCEL: &str = "not executed: an earlier statement of the request was cancelled";

/// All that differs on purpose between the routes on which a statement can come.
#[derive(Clone, Copy)]
pub(crate) struct Policy {
    pub route: Route,
    /// Statements that only read return rows too.
    pub returns_read_rows: bool,
    /// Nobody gets rows: loads, queued writes and the scripts of sessions.
    pub discards_rows: bool,
    /// The columns of a read are named `table.column`.
    pub qualifies_columns: bool,
    pub allows_temporary: bool,
    /// The step budget of all statements together. 0: there is none.
    pub steps_max: u64,
    pub response_limit: Option<ResponseLimit>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Request,
    /// The SQL of a load.
    Script,
    /// The SQL of a large load, which earlier entries have stored in parts.
    StagedScript,
    Session,
}

impl Policy {
    pub fn is_script(&self) -> bool {
        matches!(self.route, Route::Script | Route::StagedScript)
    }

    pub fn is_session(&self) -> bool {
        self.route == Route::Session
    }

    /// The result of the statement has the form of a read.
    pub fn is_read(&self, meta: &StatementInfo) -> bool {
        self.returns_read_rows && meta.readonly
    }

    pub fn returns_rows(&self, meta: &StatementInfo) -> bool {
        !self.discards_rows && (self.returns_read_rows || meta.dml)
    }
}

/// The state that one statement hands to the next.
#[derive(Clone, Copy)]
pub(crate) struct Scope {
    pub policy: Policy,
    /// The log index. With `seed` and a statement's number, it determines the random numbers.
    pub index: u64,
    pub seed: u64,
    /// The entry has transactions of its own. Otherwise it shares one with its group.
    pub is_alone: bool,
    /// The statements met so far. Those inside one string are counted one by one.
    pub statements: u64,
    pub used: BudgetUsage,
    pub row_memory: RowMemory,
    /// Steps of the requests before this one, if the entry holds queued writes.
    pub earlier_steps: u64,
    /// What `changes()` and `last_insert_rowid()` give to the next statement.
    pub changes: i64,
    pub last_insert_rowid: i64,
    /// The last rowid that the last statement has inserted itself, or 0.
    pub own_rowid: i64,
    /// A statement has left a write behind since the owner of the scope last cleared this flag.
    pub has_effects: bool,
    /// The hash of the rows that the statements have written, also of those that a rollback has
    /// undone since. It must be the same when a transaction runs for its client and from the log.
    pub row_hash: u64,
    /// A result describes this node, so it must not be stored.
    pub has_local_result: bool,
    /// A statement was refused on which the later statements of a request rely.
    pub was_refused: bool,
    /// SQLite's code of the last error.
    pub sqlite_code: Option<i32>,
    /// For `legacy`: a statement that sets `changes()` has run.
    pub has_set_changes: bool,
}

impl Scope {
    pub fn new(policy: Policy, index: u64, seed: u64, is_alone: bool) -> Scope {
        Scope {
            policy,
            index,
            seed,
            is_alone,
            statements: 0,
            used: BudgetUsage::nothing(),
            row_memory: RowMemory::Uncounted,
            earlier_steps: 0,
            changes: 0,
            last_insert_rowid: 0,
            own_rowid: 0,
            has_effects: false,
            row_hash: 0,
            has_local_result: false,
            was_refused: false,
            sqlite_code: None,
            has_set_changes: policy.is_session(),
        }
    }

    /// Why no further statement of the request may begin.
    pub fn stop_reason(&self) -> Option<&'static str> {
        match self.used.is_cancelled() {
            true => Some(TEXT_AFTER_CANCEL),
            false => self.is_out_of_steps().then(|| self.limit_text()),
        }
    }

    /// The error of a write that one of its limits has ended.
    pub fn limit_text(&self) -> &'static str {
        match self.used.bytes.are_named(bytes_max(self.policy.steps_max)) {
            true if self.policy.steps_max > 0 => TEXT_DISK_LIMIT,
            _ => TEXT_WRITE_TIMEOUT,
        }
    }

    /// The request has used up its `db_timeout`: no further statement may begin.
    pub fn is_out_of_steps(&self) -> bool {
        let steps_max = self.policy.steps_max;
        steps_max > 0
            && (self.used.steps >= steps_max || self.used.bytes.exceed(bytes_max(steps_max)))
    }
}

/// What the entry has used of its limits, counted alike on all nodes. In an entry of queued writes,
/// each client's request is counted separately.
#[derive(Clone, Copy)]
pub(crate) struct BudgetUsage {
    /// The VM steps that count against `Policy::steps_max`.
    pub steps: u64,
    /// The disk space that counts against the limit of `disk_limit`.
    pub bytes: Bytes,
    /// Memory of the rows collected so far.
    pub result_bytes: usize,
    /// What those rows count against `Policy::response_limit`.
    pub response_bytes: u64,
}

impl BudgetUsage {
    pub fn nothing() -> BudgetUsage {
        BudgetUsage { steps: 0, bytes: Bytes::begin(0), result_bytes: 0, response_bytes: 0 }
    }

    /// HighWaterMarks the request as cancelled, with a step count that no request reaches. The
    /// count is stored with each commit, so the mark survives a crash.
    pub fn cancel(&mut self) {
        self.steps = STEPS_MAX;
        self.result_bytes = 0;
    }

    pub fn is_cancelled(&self) -> bool {
        self.steps >= STEPS_MAX
    }
}
