//! A [`Session`] is to a client what a connection is in SQLite, on any node and for any protocol.
//! The API calls [`Session::run`] with steps: statements, each with an optional condition.
//!
//! - Outside of a transaction, a read takes the usual path, and steps that write become one log
//!   entry together, with their conditions (`job`).
//! - An open transaction runs on an overlay: its private changes over a snapshot. COMMIT sends its
//!   steps and digests of their results to the leader, which checks for conflicts (`transaction`).
//! - A transaction that writes takes the cluster's write lock to avoid conflicts (`claim`). A
//!   concurrent one (`mode`) reserves the rowids of its new rows instead (`rowids`), and takes a
//!   lock only for a statement that has conflicted (`hot`).
//!
//! SQL runs on the calling thread. A call that must wait returns [`Progress::Waits`] instead.

mod claim;
mod hot;
mod job;
mod mode;
mod progress;
mod rowids;
mod transaction;

pub use progress::{Answer, Progress, Ready, Waiting};
pub(super) use rowids::SingleInserts;

use super::{Coordinator, RequestOptions};
use ferrolite_base::auth::AccessControl;
use ferrolite_base::command::outcome::VALUES_BYTES_MAX;
use ferrolite_base::command::{Condition, FeatureLevel, SessionState, SqlError, Statement, Step};
use ferrolite_sql::language::split;
use ferrolite_sql::session::spool::Spool;
use job::Job;
use raft::Index;
use std::sync::Arc;
use std::time::Duration;
use transaction::Transaction;

/// One client's connection state. Dropping it rolls its transaction back.
pub struct Session {
    coordinator: Arc<Coordinator>,
    access: Arc<AccessControl>,
    state: SessionState,
    stage: Stage,
    raft_index: Option<Index>,
    /// Set if the session repeats the COMMIT of a transaction that began after this log index.
    asks_since: Option<Index>,
    /// False: BEGIN means what it says, whatever `-transaction-mode` is.
    uses_transaction_mode: bool,
    has_connection: bool,
    /// `PRAGMA query_only`. It is no part of `state`, which goes into the log.
    is_query_only: bool,
    /// How long each step of the last call took.
    durations: Vec<Duration>,
    /// `-db-max-result-size`.
    response_bytes_max: usize,
    /// A file for the large results of the next call.
    spool: Option<Box<Spool>>,
}

enum Stage {
    Autocommit,
    Open(Box<Transaction>),
    /// The node has rolled the transaction back. Until the client ends it too, every step gets this
    /// error. Otherwise the rest of the transaction would be applied without its beginning.
    Aborted(SqlError),
}

impl Session {
    pub(super) fn new(
        coordinator: Arc<Coordinator>,
        access: Arc<AccessControl>,
        state: SessionState,
    ) -> Session {
        Session {
            coordinator,
            access,
            state,
            stage: Stage::Autocommit,
            raft_index: None,
            asks_since: None,
            uses_transaction_mode: true,
            has_connection: false,
            is_query_only: false,
            durations: Vec::new(),
            response_bytes_max: VALUES_BYTES_MAX,
            spool: None,
        }
    }

    pub fn with_response_limit(self, response_bytes_max: usize) -> Session {
        Session { response_bytes_max, ..self }
    }

    /// For a client that stays connected, so that a stop need not keep the port open for it.
    pub fn with_connection(self) -> Session {
        Session { has_connection: true, ..self }
    }

    /// With true, the session refuses all writes, until `PRAGMA query_only` allows them.
    pub fn with_query_only(self, is_query_only: bool) -> Session {
        Session { is_query_only, ..self }
    }

    pub fn is_query_only(&self) -> bool {
        self.is_query_only
    }

    /// With true, the rows of writes may have text that is not UTF-8. An open transaction keeps its
    /// choice.
    pub fn take_any_text(&mut self, takes_any: bool) {
        if self.is_autocommit() {
            self.state.is_exact = takes_any;
        }
    }

    /// With false, neither `-transaction-mode` nor the user's mode applies to this session.
    pub fn using_transaction_mode(self, uses_transaction_mode: bool) -> Session {
        Session { uses_transaction_mode, ..self }
    }

    /// For a session that repeats the COMMIT of a transaction which began after `index`. It can
    /// tell that nothing was committed only if no idempotency key since then has expired.
    pub fn asking_since(self, index: Index) -> Session {
        Session { asks_since: Some(index), ..self }
    }

    /// Runs the steps in order, with the permissions of `options.callers`. Ends with
    /// [`Answer::Steps`]. Without steps, it only keeps an open transaction from being idle.
    pub fn run(self, steps: Vec<Step>, options: RequestOptions) -> Progress {
        Job::new(self, steps, None, options).advance(None)
    }

    /// As [`Session::run`], but the results have no rows, so that no limit of their size applies.
    pub fn run_script(self, steps: Vec<Step>, options: RequestOptions) -> Progress {
        Job::new(self, steps, None, options).ignoring_rows().advance(None)
    }

    /// The large results of the next call keep their rows in a file, so that no limit of their size
    /// applies to its reads. [`Session::take_spool`] must follow that call.
    pub fn spool_rows(&mut self) {
        self.spool = self.coordinator.replica.node().ok().map(|node| Spool::new(node.readers()));
    }

    /// The rows of the last call that went to the file instead of into its results.
    pub fn take_spool(&mut self) -> Option<Box<Spool>> {
        self.spool.take().filter(|spool| spool.has_rows())
    }

    /// How long each step of the last call has taken, with its waits. The steps of one log entry
    /// have equal shares of its time.
    pub fn take_durations(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.durations)
    }

    /// Prepares a statement without running it. Ends with [`Answer::Described`].
    pub fn describe(self, sql: String, options: RequestOptions) -> Progress {
        Job::new(self, Vec::new(), Some(sql), options).advance(None)
    }

    /// Keeps an open transaction from being idle.
    pub fn keep_alive(&mut self) {
        if let Stage::Open(transaction) = &mut self.stage {
            if transaction.activity.is_cancelled() {
                transaction.leave_overlay();
            }
            if let Some(overlay) = transaction.overlay() {
                overlay.keep_alive();
            }
        }
    }

    /// Whether no transaction is open. Then a new session with this state can continue on any node.
    pub fn is_autocommit(&self) -> bool {
        matches!(self.stage, Stage::Autocommit)
    }

    /// The feature level, as far as this node knows it.
    pub fn level(&self) -> FeatureLevel {
        self.coordinator.replica.node().map(|node| node.level()).unwrap_or_default()
    }

    pub fn state(&self) -> SessionState {
        self.state
    }

    /// The position of the session's last write in the log.
    pub fn raft_index(&self) -> Option<Index> {
        self.raft_index
    }
}

/// The statements of a script as steps, of which each runs only if the one before has succeeded.
pub fn script_steps(sql: &str) -> impl Iterator<Item = Step> {
    let step = |(sql, number): (&str, u32)| Step {
        condition: number.checked_sub(1).map(Condition::Ok),
        statement: Statement { sql: sql.to_owned(), parameters: Vec::new() },
    };
    split::each(sql).zip(0..).map(step)
}
