//! Runs a request (a list of SQL strings) or the SQL of a load. `entry` builds a [`RequestRun`],
//! and first runs it in the transaction of a *group* of log entries. If that is impossible, it runs
//! *alone*, and commits statement by statement unless the client has asked for a transaction.
//!
//! `strings` walks through the SQL, and passes ordinary statements to `statement`. The others are
//! special: `transactions` handles BEGIN, COMMIT and savepoints, `pragmas` the settings, and
//! `dump_catalogue` what `.dump` writes into the catalogue. `commits` records how far the request
//! has come, and `stretch` lets statements share a commit. `dropped_parents` keeps the children
//! of a dropped table. `whole_load` makes a load one transaction, `staged_script` runs a large one,
//! `script_errors` explains its errors, and `postponed_keys` checks its foreign keys late.

mod commits;
mod dropped_parents;
mod dump_catalogue;
mod postponed_keys;
mod pragmas;
mod script_errors;
pub(super) mod staged_script;
mod stretch;
mod strings;
pub(crate) mod transactions;
mod whole_load;

use crate::apply::applier::Applier;
use crate::apply::observers::partial_results::{PartialString, Position};
use crate::apply::result::{Applied, PendingRows, Rows};
use crate::apply::statement::{Core, Policy, Route, Scope};
use crate::apply::temporary::temporary_objects;
use crate::fatal::Fatal;
use crate::language::tokens;
use crate::policy::functions::NO_ROWID;
use crate::policy::settings::PragmaSettings;
use ferrolite_base::command::{Action, Command, Outcome, Repeat, Request, strict};
use raft::LogId;
use script_errors::ScriptRun;
use strings::StringsEnd;
use transactions::{ClientState, ClientTransaction};

/// A request while its statements run.
pub(super) struct RequestRun<'a> {
    db: &'a mut Applier,
    request: &'a Request,
    scope: Scope,
    string: StringRun,
    client: ClientState,
    script: ScriptRun,
    /// The string that was only partly done before a crash, until it continues.
    within: Option<PartialString>,
    /// A write of the request is committed, or will be with the entry.
    has_committed: bool,
    /// The statements up to this number share a commit (`stretch`).
    stretch_end: u64,
    /// This run only finds `stretch_end`, and is then rolled back.
    is_trial: bool,
}

/// The state of the SQL string that is running.
#[derive(Default)]
struct StringRun {
    /// Its position in the request.
    number: usize,
    /// How many results there were before its own.
    results_before: usize,
    /// The positions in the string before and after the running statement.
    start: Position,
    position: Position,
    /// The rows that it will return if no later statement has any.
    rows: PendingRows,
    /// `rows` come from inside a transaction, and no commit has recorded them yet.
    has_unrecorded_rows: bool,
}

impl<'a> RequestRun<'a> {
    /// `request` holds the SQL of `command`. `is_alone`: the entry has transactions of its own.
    pub fn new(
        db: &'a mut Applier,
        id: LogId,
        command: &Command,
        request: &'a Request,
        is_alone: bool,
    ) -> Self {
        let route = match command.action {
            Action::Script(_) => Route::Script,
            Action::LoadScript(_) => Route::StagedScript,
            _ => Route::Request,
        };
        // Temporary objects can be dropped only between transactions, and queued writes with
        // `transaction` put the requests of several clients into one.
        let is_shared = request.queued && request.transaction;
        let policy = Policy {
            route,
            returns_read_rows: matches!(command.action, Action::Request(_)),
            discards_rows: route != Route::Request || request.queued,
            qualifies_columns: request.qualify_columns,
            allows_temporary: db.rules.has_temporary_in_requests && !is_shared,
            steps_max: request.vm_steps_max,
            response_limit: request.response_limit,
        };
        db.observers.schema.keeps_temporary = is_alone;
        let scope = Scope::new(policy, id.index.0, command.seed, is_alone);
        RequestRun {
            db,
            request,
            scope: Scope { last_insert_rowid: NO_ROWID, ..scope },
            string: StringRun::default(),
            client: ClientState::default(),
            script: ScriptRun::default(),
            within: None,
            has_committed: false,
            stretch_end: 0,
            is_trial: false,
        }
    }

    /// Runs the request inside the transaction of its group. `None`: it must be applied alone.
    pub fn run_in_group(&mut self) -> Result<Option<Applied>, Fatal> {
        if self.is_whole_load() || self.stops_at_error() {
            return Ok(None);
        }
        // Most strict requests are one statement behind the mark, and SQLite undoes that by itself.
        let is_single =
            strict::has_header(&self.request.statements) && self.request.statements.len() == 2;
        let has_savepoint = self.request.transaction && !is_single;
        if has_savepoint {
            self.db.set_savepoint()?;
        }
        let StringsEnd::Ran { mut outcome, has_failed } = self.run_strings()? else {
            return Ok(None);
        };
        self.has_committed = self.scope.has_effects;
        if self.request.transaction && !self.may_commit(&mut outcome, has_failed)? {
            if has_savepoint {
                self.db.roll_back_to_savepoint()?;
            } else if self.scope.has_effects || self.db.violates_foreign_keys() {
                return Ok(None);
            }
        }
        if has_savepoint {
            self.db.release_savepoint()?;
        }
        self.end(outcome).map(Some)
    }

    /// Runs the request in transactions of its own. It leaves the last one open.
    pub fn run_alone(&mut self) -> Result<Applied, Fatal> {
        if self.request.transaction {
            self.db.begin()?;
        }
        let StringsEnd::Ran { mut outcome, has_failed } = self.run_strings()? else {
            unreachable!("checked in run_strings")
        };
        if !self.request.transaction {
            self.db.begin()?;
        } else if !self.may_commit(&mut outcome, has_failed)? {
            self.db.roll_back()?;
            self.db.begin()?;
        }
        self.end(outcome)
    }

    /// Whether a request that is one transaction may commit. A new error replaces `outcome`.
    fn may_commit(&mut self, outcome: &mut Outcome, has_failed: bool) -> Result<bool, Fatal> {
        let refused = match has_failed {
            true => None,
            false => match self.check_keys_at_end()? {
                None => temporary_objects::refuse_at_end_of_request(self.db)?,
                refused => refused,
            },
        };
        let may_commit = !has_failed && refused.is_none();
        if let Some(text) = refused {
            *outcome = Outcome::error(text, Repeat::First);
        }
        self.has_committed = may_commit && self.scope.has_effects;
        Ok(may_commit)
    }

    /// Resets the PRAGMAs that the request has set, and builds the result of its entry.
    fn end(&mut self, outcome: Outcome) -> Result<Applied, Fatal> {
        if self.client.defers_foreign_keys {
            self.db.defer_foreign_keys(false)?;
        }
        self.db.observers.schema.keeps_temporary = false;
        self.db.switch_settings(PragmaSettings::default())?;
        Ok(Applied {
            outcome,
            has_effects: self.has_committed,
            has_local_result: self.scope.has_local_result,
            is_cancelled: self.scope.used.is_cancelled()
                && (self.db.rules.knows_effects || !self.is_staged()),
            is_refused: false,
        })
    }

    fn core(&mut self) -> Core<'_> {
        let in_transaction = self.in_transaction();
        Core { db: self.db, scope: &mut self.scope, in_transaction, ends_temporary: false }
    }

    /// The client has begun a transaction, with BEGIN or a savepoint.
    fn has_begun(&self) -> bool {
        matches!(self.client.transaction, ClientTransaction::Open(_))
    }

    /// The statement that runs is one of several that succeed or fail together.
    fn in_transaction(&self) -> bool {
        self.request.transaction || self.has_begun()
    }

    /// The result of a statement that neither reads nor writes.
    fn no_columns(&self) -> Option<Rows> {
        self.scope.policy.returns_read_rows.then(|| Rows { columns: Vec::new(), rows: Vec::new() })
    }

    /// Its statements share no commit, so that the one that fails can be rolled back by itself.
    fn stops_at_error(&self) -> bool {
        self.db.rules.stops_at_errors && strict::is_stopping(self.request)
    }

    fn is_staged(&self) -> bool {
        self.scope.policy.route == Route::StagedScript
    }

    /// The statement that runs is the last of its client's request.
    fn is_last(&self) -> bool {
        !self.is_followed(tokens::has_statement)
    }

    /// Whether there are temporary objects that end with the running statement.
    fn ends_temporary(&self) -> bool {
        self.db.observers.schema.has_temporary && self.is_last()
    }
}
