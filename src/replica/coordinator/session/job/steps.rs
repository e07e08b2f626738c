//! The local part of a [`Job`], which is one call of a session. `work` runs its steps (statements)
//! until one has a [`Need`] that only the cluster can meet. Most steps then run again from the
//! start. A transaction's steps run on an overlay: its private changes over a snapshot.

use super::pragmas::read_only;
use super::{Job, Need, done, stopping};
use crate::activity::Kind as ActivityKind;
use crate::coordinator::read::delegated_read::Delegation;
use crate::coordinator::session::hot::WantedLock;
use crate::coordinator::session::transaction::{self, StepRun, Transaction};
use crate::coordinator::session::{Answer, Session, Stage};
use crate::coordinator::{Error, access};
use crate::node::upgrade::LACKS_USERS;
use ferrolite_base::auth::Operation;
use ferrolite_base::command::outcome::VALUES_BYTES_MAX;
use ferrolite_base::command::{Code, Description, Grants, Right, SqlError, StepRows};
use ferrolite_base::sys::admission::TEXT_RESULTS_BUSY;
use ferrolite_base::sys::held;
use ferrolite_base::telemetry::metrics::Ending;
use ferrolite_sql::Restriction;
use ferrolite_sql::limits::ROW_COPIES;
use ferrolite_sql::policy::stream_pragma::{StreamPragma, optimizes};
use ferrolite_sql::session::kind::{Control, Kind, depends_on_pragmas};
use ferrolite_sql::session::overlays::rolled_back;
use ferrolite_sql::session::statement::no_transaction;
use std::sync::Arc;

/// Why a step has no result yet, or has failed before it ran.
pub(super) enum Stop {
    Needs(Need),
    Fails(SqlError),
}

/// How far [`Job::work`] has come.
pub(super) enum Worked {
    Done(Answer),
    /// The next step must wait for this.
    Needs(Need),
}

impl<E: Into<SqlError>> From<E> for Stop {
    fn from(error: E) -> Stop {
        Stop::Fails(error.into())
    }
}

impl Job {
    /// Runs the remaining steps.
    pub(super) fn work(&mut self) -> Worked {
        if let Some(sql) = self.to_describe.clone() {
            return match self.describe(&sql) {
                Ok(description) => Worked::Done(Answer::Described(Ok(description))),
                Err(Stop::Fails(error)) => Worked::Done(Answer::Described(Err(error))),
                Err(Stop::Needs(need)) => Worked::Needs(need),
            };
        }
        if self.steps.is_empty() {
            self.session.keep_alive();
        }
        loop {
            self.time_results();
            let Some(step) = self.steps.get(self.results.len()) else { break };
            if !step.is_due(&self.results, self.session.is_autocommit()) {
                self.push(None);
                continue;
            }
            match self.step_with_spool(self.results.len()) {
                Ok(rows) => self.push(Some(Ok(rows))),
                Err(Stop::Fails(error)) => self.push(Some(Err(error))),
                Err(Stop::Needs(need)) => return Worked::Needs(need),
            }
        }
        self.session.durations = std::mem::take(&mut self.durations);
        Worked::Done(Answer::Steps {
            results: std::mem::take(&mut self.results),
            has_written: self.has_written,
        })
    }

    /// Checks the callers' permission. Returns the grants that restrict their SQL, if any.
    pub(super) fn check_permitted(
        &self,
        operation: Operation,
    ) -> Result<Option<Arc<Grants>>, SqlError> {
        if operation != Operation::Query
            && let Some(refusal) = self.session.coordinator.replica.edge_refusal(false)
        {
            return Err(refusal.into());
        }
        // A WebSocket may have been open before the cluster got users.
        if self.session.coordinator.replica.opened().is_some_and(|node| node.lacks_users()) {
            return Err(SqlError::new(Code::UNAVAILABLE, LACKS_USERS));
        }
        let access = &self.session.access;
        let callers = &self.options.callers;
        if access.permits_all(callers, operation)
            && let Ok(grants) = access.grants(callers, operation)
        {
            return Ok(grants);
        }
        let needed = match operation {
            Operation::Query => "permission query",
            Operation::Execute => "permission execute",
            _ => "permissions query and execute",
        };
        Err(SqlError::new(Code::UNAUTHORIZED, format!("not authorized: this needs the {needed}")))
    }

    fn may_write(&self, operation: Operation) -> bool {
        self.check_permitted(operation)
            .is_ok_and(|grants| grants.is_none_or(|it| it.allow_writes()))
    }

    /// Succeeds once this node's replica is fresh enough for the call's reads.
    pub(super) fn require_permit(&self) -> Result<(), Stop> {
        let permit = match &self.permit {
            None => return Err(Stop::Needs(Need::Permit)),
            Some(Err(error)) => return Err(error.clone().into()),
            Some(Ok(permit)) => permit,
        };
        match self.session.coordinator.replica.leaves_to_leader(permit) {
            Some(index) => Err(Stop::Needs(Need::Applied(index))),
            None => Ok(()),
        }
    }

    fn describe(&mut self, sql: &str) -> Result<Description, Stop> {
        self.check_permitted(Operation::Query)?;
        let sets_guard = matches!(self.stream_pragma(sql), Some(StreamPragma::SetQueryOnly(_)));
        if sets_guard || matches!(Kind::of(sql), Kind::Control(_)) {
            return Ok(Description { is_readonly: true, ..Description::default() });
        }
        if let Stage::Open(transaction) = &mut self.session.stage
            && let Some(overlay) = transaction.overlay()
        {
            let described = overlay.describe(sql);
            if let Err(error) = &described {
                self.abort(error.clone());
            }
            return Ok(described??);
        }
        self.require_permit()?;
        if Kind::is_described_on_overlay(sql) {
            let start = transaction::start(self.session.state, 0)?;
            let mut overlay =
                transaction::open_overlay(&self.session.coordinator, &self.options.callers, start)?;
            return Ok(overlay.describe(sql)??);
        }
        Ok(self.session.coordinator.replica.readable_node()?.readers().describe(sql)??)
    }

    /// Runs a step. If the session has a spool, a large read puts its rows into that file.
    fn step_with_spool(&mut self, at: usize) -> Result<StepRows, Stop> {
        let may_spool = self.kinds[at].reads();
        let Some(spool) = self.session.spool.take_if(|_| may_spool) else { return self.step(at) };
        let (spool, result) = spool.taking_rows(|| self.step(at));
        self.session.spool = Some(spool);
        result
    }

    fn step(&mut self, at: usize) -> Result<StepRows, Stop> {
        let kind = self.kinds[at].clone();
        let follows_failed_commit = std::mem::take(&mut self.session.state.has_failed_commit);
        let grants = match &kind {
            // As in SQLite, clients expect a transaction to be still open after a failed COMMIT.
            Kind::Control(Control::Rollback) if follows_failed_commit => return Ok(done()?),
            Kind::Control(_) => self
                .check_permitted(Operation::Query)
                .or_else(|_| self.check_permitted(Operation::Execute))?,
            _ if self.result_bytes > self.session.response_bytes_max.max(VALUES_BYTES_MAX) => {
                let text = format!(
                    "the results before it have more than {} bytes (-db-max-result-size), counting \
                     up to 26 for each value besides its text or blob",
                    self.session.response_bytes_max
                );
                return Err(SqlError::new(Code::TOO_LARGE, text).into());
            }
            _ if !held::reserve(ROW_COPIES * self.result_bytes) => {
                return Err(SqlError::new(Code::UNAVAILABLE, TEXT_RESULTS_BUSY).into());
            }
            kind if kind.writes() && self.session.is_query_only => {
                let is_needless = optimizes(&self.steps[at].statement.sql);
                return if is_needless { Ok(done()?) } else { Err(read_only().into()) };
            }
            kind if kind.writes() => self.check_permitted(Operation::Execute)?.or_else(|| {
                let statement = &self.steps[at].statement;
                self.session.coordinator.permissions.guard([statement], &self.options.callers)
            }),
            _ => self.check_permitted(Operation::Query)?,
        };
        let _restriction = Restriction::to(grants.as_ref());
        if let Stage::Open(transaction) = &self.session.stage
            && let Some(error) = transaction.ended()
        {
            self.abort(error);
        }
        // An overlay refuses `data_version` to a user who may not read everything.
        let reads_all = || grants.as_ref().is_none_or(|it| it.allow_everywhere(Right::Read));
        if let Some(pragma) = self.stream_pragma(&self.steps[at].statement.sql)
            && (pragma != StreamPragma::DataVersion || reads_all())
            && !matches!(self.session.stage, Stage::Aborted(_))
        {
            return self.run_stream_pragma(pragma);
        }
        match (&self.session.stage, kind) {
            (Stage::Autocommit, kind) => self.step_in_autocommit(at, kind),
            (_, Kind::Control(Control::Rollback)) => {
                self.end(Ending::RolledBack);
                Ok(done()?)
            }
            (Stage::Aborted(error), kind) => {
                let error = error.clone();
                if kind == Kind::Control(Control::Commit) {
                    self.end(Ending::Aborted);
                    self.session.state.has_failed_commit = true;
                }
                Err(error.into())
            }
            (Stage::Open(_), kind) => self.step_in_transaction(at, &kind),
        }
    }

    fn step_in_autocommit(&mut self, at: usize, kind: Kind) -> Result<StepRows, Stop> {
        if at >= self.unlogged_until && !self.session.is_query_only {
            let loggable = self.steps[at..]
                .iter()
                .take_while(|step| self.stream_pragma(&step.statement.sql).is_none());
            let (end, writes) = closed_part(loggable.zip(&self.kinds[at..]).map(|(_, kind)| kind));
            self.unlogged_until = at + end;
            let operation = || access::of_steps(&self.steps[at..at + end]);
            // If the callers may not run all of these steps, each is checked on its own below.
            if writes && (!self.session.access.is_on() || self.may_write(operation())) {
                self.unlogged_until = at;
                return Err(Stop::Needs(Need::Entry { end: at + end }));
            }
        }
        let coordinator = &self.session.coordinator;
        let statement = &self.steps[at].statement;
        // A read-only user's write goes to an overlay, whose refusal names the table and right.
        let kind = if kind.writes() && !self.may_write(Operation::Execute) {
            Kind::OfSession
        } else {
            kind
        };
        match kind {
            Kind::Write => Err(Stop::Needs(Need::Entry { end: at + 1 })),
            Kind::Vacuum => {
                ferrolite_sql::session::statement::check_single(&statement.sql)?;
                Err(Stop::Needs(Need::Vacuum))
            }
            Kind::Control(control @ (Control::Begin(_) | Control::Savepoint(_))) => {
                if coordinator.replica.level_hold().is_err() {
                    return Err(Stop::Needs(Need::Level));
                }
                let mode = self.session.mode_of(&control, &statement.sql, &self.options.callers);
                let start = transaction::start(self.session.state, self.vm_steps_max())?;
                let registry = &coordinator.replica.node()?.shared().activity;
                let activity = registry.begin(
                    ActivityKind::Transaction,
                    self.options.client(),
                    [&*statement.sql],
                );
                if self.session.has_connection {
                    activity.note_connection();
                }
                // The check follows the registration, so that a stop misses no transaction.
                if coordinator.restart.stopping.refuses_transactions() {
                    self.abort(stopping());
                    return Err(stopping().into());
                }
                self.session.stage =
                    Stage::Open(Transaction::new(statement.clone(), mode, start, activity));
                Ok(done()?)
            }
            // A lone COMMIT with a key is a retry, which asks for the outcome of the first.
            Kind::Control(Control::Commit)
                if self.steps.len() == 1 && self.options.idempotency_key.is_some() =>
            {
                self.check_permitted(Operation::Execute)?;
                Err(Stop::Needs(Need::CommitOutcome))
            }
            Kind::Control(control) => Err(no_transaction(&control).into()),
            Kind::Read if !depends_on_pragmas(&statement.sql, &self.session.state) => {
                let delegate = |index| {
                    Delegation { coordinator, index, options: &self.options }.step(statement)
                };
                let permit = self.permit.as_ref().and_then(|permit| permit.as_ref().ok());
                let index = permit.and_then(|permit| coordinator.replica.leaves_to_leader(permit));
                // A script is not delegated: the leader would collect rows that nobody wants.
                if let Some(result) = index.filter(|_| !self.ignores_rows).and_then(delegate) {
                    // The step may have seen more than the permit asks for, and so must the next.
                    self.permit = None;
                    return Ok(result?);
                }
                self.require_permit()?;
                let limit = (!self.ignores_rows).then_some(self.session.response_bytes_max);
                Ok(coordinator.read_step_here(statement, limit, &self.options)?)
            }
            Kind::Read | Kind::OfSession => {
                self.require_permit()?;
                let start = transaction::start(self.session.state, self.vm_steps_max())?;
                let mut overlay =
                    transaction::open_overlay(coordinator, &self.options.callers, start)?;
                let registry = &coordinator.replica.node()?.shared().activity;
                let activity =
                    registry.begin(ActivityKind::Read, self.options.client(), [&*statement.sql]);
                let _watching = activity.watch();
                overlay.ignores_rows = self.ignores_rows;
                let result = overlay.run(statement)?;
                if overlay.has_written {
                    let text = "this form of the statement is not supported";
                    return Err(SqlError::new(Code::ERROR, text).into());
                }
                self.session.state = overlay.state;
                Ok(result?)
            }
        }
    }

    fn step_in_transaction(&mut self, at: usize, kind: &Kind) -> Result<StepRows, Stop> {
        let may_write = self.may_write(Operation::Execute);
        let is_query_only = self.session.is_query_only;
        let Session { coordinator, stage: Stage::Open(transaction), state, .. } = &mut self.session
        else {
            unreachable!("the caller has checked");
        };
        if transaction.is_empty() && *kind == Kind::Control(Control::Commit) {
            self.end(Ending::Committed);
            return Ok(done()?);
        }
        transaction.activity.runs(self.options.client(), &self.steps[at].statement.sql);
        let statement = &self.steps[at].statement;
        let is_temporary = *kind == Kind::Write && transaction.takes_as_temporary(&statement.sql);
        let kind = if is_temporary { &Kind::OfSession } else { kind };
        let has_only_temporary = transaction.has_only_temporary();
        let wanted =
            transaction.wanted_lock(coordinator, statement, kind, may_write && !is_query_only);
        let need = match wanted {
            Some(WantedLock::WriteLock) => Some(Need::WriteLock),
            // This round trip precedes a statement lock, so that the lock is not held during it.
            _ if !transaction.is_fresh => return Err(Stop::Needs(Need::Snapshot)),
            Some(WantedLock::StatementLock { key }) => Some(Need::StatementLock { key }),
            None => None,
        };
        if let Some((wanted, need)) = wanted.zip(need) {
            transaction.queue(coordinator, &self.options.callers, wanted, kind);
            return Err(Stop::Needs(need));
        }
        let statement = self.steps[at].statement.clone();
        let left = self.steps.len() - at;
        let (result, overlay) = match transaction.run(
            coordinator,
            &self.options.callers,
            statement,
            kind,
            self.ignores_rows,
            left,
        ) {
            Ok(StepRun::Ran(result, overlay)) => (result, overlay),
            Ok(StepRun::NeedsRowids) => return Err(Stop::Needs(Need::Rowids)),
            Err(error) => {
                // Running the step again gives it the result for an aborted transaction.
                let error = transaction.ended().unwrap_or(error);
                self.abort(error);
                return self.step(at);
            }
        };
        *state = overlay.state;
        // The overlay is back in autocommit if this step has ended the transaction.
        match (overlay.is_autocommit, &result) {
            // A function of an extension has written inside a query.
            _ if is_query_only && overlay.has_just_written => {
                let SqlError { code, message } = read_only();
                self.abort(rolled_back(code, &message));
                return self.step(at);
            }
            (false, _) => {}
            (true, Ok(_)) if has_only_temporary && !overlay.has_changed_main => {
                self.end(Ending::Committed);
            }
            (true, Ok(_)) if overlay.has_written && !may_write => {
                self.end(Ending::Aborted);
                self.check_permitted(Operation::Execute)?;
                return Err(SqlError::from(Error::Unauthorized(Operation::Execute)).into());
            }
            (true, Ok(_)) if overlay.has_written => {
                if !transaction.activity.commits() {
                    // The transaction was cancelled, which running the step again reports.
                    return self.step(at);
                }
                transaction.leave_overlay();
                return Err(Stop::Needs(Need::Commit));
            }
            (true, Ok(_)) => self.end(Ending::Committed),
            (true, Err(error)) if error.is_constraint() => self.end(Ending::RolledBack),
            // The client has not asked for this rollback, and may not notice it.
            (true, Err(error)) => {
                self.abort(rolled_back(error.code, &error.message));
                return self.step(at);
            }
        }
        Ok(result?)
    }
}

/// How many of these steps can be one log entry, and whether one of those writes. They begin
/// outside of a transaction, and end there unless something fails.
fn closed_part<'a>(kinds: impl Iterator<Item = &'a Kind>) -> (usize, bool) {
    // The statement that began the open transaction.
    let mut opener: Option<&Control> = None;
    let mut closed = (0, false);
    let mut writes = false;
    for (number, kind) in kinds.enumerate() {
        match (kind, opener) {
            (Kind::Vacuum, None) => break,
            (Kind::Control(control @ (Control::Begin(_) | Control::Savepoint(_))), None) => {
                opener = Some(control);
            }
            (Kind::Control(Control::Commit | Control::Rollback), _) => opener = None,
            (Kind::Control(Control::Release(name)), Some(Control::Savepoint(first)))
                if name.eq_ignore_ascii_case(first) =>
            {
                opener = None;
            }
            (kind, _) => writes |= kind.writes(),
        }
        if opener.is_none() {
            closed = (number + 1, writes);
        }
    }
    closed
}
