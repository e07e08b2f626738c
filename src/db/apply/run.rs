//! The state of one entry while its statements run.

use crate::command::{Action, Command, Ending, Outcome, Request, StatementResult};
use crate::db::apply::disk_limit::{Bytes, TEXT_DISK_LIMIT, bytes_max};
use crate::db::apply::partial_results::{PartialResults, Position, Resumed, Within};
use crate::db::apply::result::{PendingRows, Rows};
use crate::db::apply::script_errors::ScriptRun;
use crate::db::apply::statement::TEXT_WRITE_TIMEOUT;
use crate::db::own_table::record::STEPS_MAX;
use raft::LogId;

const TEXT_AFTER_CANCEL: &str = "not executed: an earlier statement of the request was cancelled";

pub struct Run<'a> {
    pub entry: RunEntry<'a>,
    /// SQL statements met so far. Those inside one string are counted one by one.
    pub statements: u64,
    /// A statement that sets `changes()` has run.
    pub changes_set: bool,
    /// From feature level 4 on: the `changes()` of the session whose step this is.
    pub(super) session_changes: Option<i64>,
    /// The step belongs to a session's script.
    pub(super) ignores_rows: bool,
    pub used: Used,
    /// Steps of the requests before this one, if the entry holds queued writes.
    pub earlier_steps: u64,
    pub string: StringRun,
    pub client: ClientState,
    pub script: ScriptRun,
    /// What was done before a crash, until it is taken over.
    pub resumed: Option<Resumed>,
    /// The string that was only partly done before the crash, until it continues.
    pub within: Option<Within>,
    /// SQLite's code of the last error.
    pub sqlite_code: Option<i32>,
    /// The leader's decision about the statement that has just run, until it is carried out.
    pub(super) ending: Ending,
}

/// The entry itself, which does not change.
#[derive(Clone, Copy)]
pub struct RunEntry<'a> {
    pub index: u64,
    pub seed: u64,
    pub request: &'a Request,
    /// Statements that only read answer rows too.
    pub rows_from_reads: bool,
    /// The text of a load.
    pub is_script: bool,
    /// The entry has transactions of its own.
    pub is_alone: bool,
    /// Set for a step of a session: whether its client has a transaction open.
    pub session: Option<bool>,
}

/// What the entry has used of its limits. What counts is equal on all nodes. For queued writes:
/// what the client's request has used.
#[derive(Clone, Copy)]
pub struct Used {
    /// VM steps, of the budget of the request.
    pub steps: u64,
    /// Bytes in files.
    pub bytes: Bytes,
    /// Memory of the rows collected so far.
    pub result_bytes: usize,
}

impl Used {
    pub fn nothing() -> Used {
        Used { steps: 0, bytes: Bytes::begin(0), result_bytes: 0 }
    }

    /// Uses up the steps with a count that no request reaches. So it survives a crash like any
    /// other count. The request collects no more rows.
    pub(super) fn cancel(&mut self) {
        (self.steps, self.result_bytes) = (STEPS_MAX, 0);
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.steps >= STEPS_MAX
    }
}

/// The string that runs.
#[derive(Default)]
pub struct StringRun {
    /// Its position in the request.
    pub number: usize,
    /// How many results there were before its own.
    pub results_before: usize,
    /// How far it has come, including the statement that runs.
    pub position: Position,
    /// The rows that it will answer if no later statement has any.
    pub rows: PendingRows,
}

/// What the client's statements have set for the statements after them.
#[derive(Default)]
pub struct ClientState {
    pub transaction: ClientTransaction,
    /// The client's open savepoints by name. One without a name stands for BEGIN.
    pub savepoints: Vec<Option<String>>,
    /// Savepoints that earlier clients' requests in this entry have left open.
    pub earlier_savepoints: usize,
    /// `PRAGMA defer_foreign_keys` is in force, or will be when the next transaction begins.
    pub defers_foreign_keys: bool,
    /// A statement has run that does more than prepare for others (BEGIN and most PRAGMAs only
    /// prepare).
    pub has_acted: bool,
    /// A statement was refused on which the later statements of the client's request rely.
    pub was_refused: bool,
    /// Results that must be corrected.
    pub undone: Option<UndoneResults>,
}

/// A transaction that a client's request has begun.
#[derive(Default)]
pub enum ClientTransaction {
    #[default]
    None,
    Open(OpenTransaction),
    /// It could not begin, or an error has ended it. Holds the name of the savepoint that began it,
    /// if one did.
    Failed(Option<String>),
}

impl ClientState {
    /// The transaction has ended, by a commit or a rollback.
    pub fn transaction_ended(&mut self) {
        self.savepoints.clear();
        self.defers_foreign_keys = false;
    }
}

pub struct OpenTransaction {
    /// The position of its first result.
    pub results: ResultPosition,
    /// A savepoint has begun it, and ends it when it is released.
    pub by_savepoint: bool,
    /// Savepoints around it. There are some only if the request is a transaction as a whole.
    pub around: usize,
}

/// How many results there were: in the outcome, and in the partial results.
#[derive(Clone, Copy)]
pub struct ResultPosition {
    pub outcome: usize,
    pub partial_results: usize,
}

/// Results from a position on that must become errors with this text.
pub struct UndoneResults {
    pub from: ResultPosition,
    pub text: &'static str,
}

impl<'a> Run<'a> {
    /// `request` is that of the command.
    pub fn new(id: LogId, command: &Command, request: &'a Request, is_alone: bool) -> Run<'a> {
        Run::of(RunEntry {
            index: id.index.0,
            seed: command.seed,
            request,
            rows_from_reads: matches!(command.action, Action::Request(_)),
            is_script: matches!(command.action, Action::Script(_) | Action::LoadScript(_)),
            is_alone,
            session: None,
        })
    }

    pub fn of(entry: RunEntry<'a>) -> Run<'a> {
        Run {
            entry,
            sqlite_code: None,
            ending: Ending::Done,
            statements: 0,
            changes_set: false,
            session_changes: None,
            ignores_rows: false,
            used: Used::nothing(),
            earlier_steps: 0,
            string: StringRun::default(),
            client: ClientState::default(),
            script: ScriptRun::default(),
            resumed: None,
            within: None,
        }
    }

    /// Why no further statement of the request may begin.
    pub(super) fn stop_reason(&self) -> Option<&'static str> {
        match self.used.is_cancelled() {
            true => Some(TEXT_AFTER_CANCEL),
            false => self.is_out_of_steps().then(|| self.limit_text()),
        }
    }

    /// The error of a write that one of its limits has ended.
    pub(super) fn limit_text(&self) -> &'static str {
        match self.used.bytes.are_named(bytes_max(self.entry.request.vm_steps_max)) {
            true if self.entry.request.vm_steps_max > 0 => TEXT_DISK_LIMIT,
            _ => TEXT_WRITE_TIMEOUT,
        }
    }

    /// The request has used up its `db_timeout`: no further statement may begin.
    pub fn is_out_of_steps(&self) -> bool {
        let steps_max = self.entry.request.vm_steps_max;
        steps_max > 0
            && (self.used.steps >= steps_max || self.used.bytes.exceed(bytes_max(steps_max)))
    }

    /// The client has begun a transaction, with BEGIN or a savepoint.
    pub fn has_begun(&self) -> bool {
        matches!(self.client.transaction, ClientTransaction::Open(_))
    }

    /// The statement that runs is one of several that succeed or fail together.
    pub fn in_transaction(&self) -> bool {
        self.entry.request.transaction || self.has_begun() || self.entry.session == Some(true)
    }

    /// Each statement is a scope of its own for `changes()`, so that a crash between two of them
    /// changes nothing.
    pub fn stands_alone(&self) -> bool {
        self.entry.is_alone && !self.in_transaction() && self.entry.session.is_none()
    }

    /// What a statement answers that neither reads nor writes.
    pub fn no_columns(&self) -> Option<Rows> {
        self.entry.rows_from_reads.then(|| Rows { columns: Vec::new(), rows: Vec::new() })
    }

    /// Turns the results of undone statements into errors, also among the partial results.
    pub fn correct_results(&mut self, outcome: &mut Outcome, partial_results: &mut PartialResults) {
        let Some(UndoneResults { from, text }) = self.client.undone.take() else { return };
        let of_outcome = outcome.results.iter_mut().skip(from.outcome);
        for result in of_outcome.chain(partial_results.results_from(from.partial_results)) {
            if !result.is_error() {
                *result = StatementResult::Error { text: text.to_owned(), is_read: false };
            }
        }
    }
}
