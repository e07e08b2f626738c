//! One call of a session. It runs steps until it needs something from the cluster, asks for that,
//! and goes on with the answer.

use super::claim::Claim;
use super::hot::Wanted;
use super::progress::{Answer, Mailbox, Progress, Waiting};
use super::transaction::{self, Transaction};
use super::{Session, Stage};
use crate::activity::Kind as ActivityKind;
use crate::auth::Operation;
use crate::command::outcome::VALUES_BYTES_MAX;
use crate::command::{
    self, Action, Batch, BatchResult, Code, Condition, Description, Grants, Request, RequestId,
    SessionState, SqlError, StatementResult, Step, StepResult, StepRows,
};
use crate::config::TransactionMode;
use crate::coordinator::delegated_read::Delegation;
use crate::coordinator::machine::lock_table::Pass;
use crate::coordinator::machine::write::lock_wait_max;
use crate::coordinator::machine::{ElectionWait, RETRY_INTERVAL};
use crate::coordinator::{Error, Level, ReadOptions, ReadPermit, ServeReads, Written, access};
use crate::db::Restriction;
use crate::db::session::kind::{Control, Kind, Mode, depends_on_pragmas};
use crate::db::session::layers::rolled_back;
use crate::db::session::statement::no_transaction;
use crate::sys::clock;
use crate::telemetry::metrics::Ending;
use raft::Index;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub struct Job {
    session: Session,
    steps: Vec<Step>,
    kinds: Vec<Kind>,
    results: Vec<Option<StepResult>>,
    /// Of the results so far, and when the last of them came.
    durations: Vec<Duration>,
    timed_until: Instant,
    ignores_rows: bool,
    result_bytes: usize,
    /// See [`Answer::Steps`].
    has_written: bool,
    /// A write has been sent with the idempotency key of the call.
    has_used_key: bool,
    /// Set if the call describes this statement, and has no steps.
    to_describe: Option<String>,
    options: ReadOptions,
    /// The answer to `Need::Permit`, until the session writes.
    permit: Option<Result<ReadPermit, SqlError>>,
    /// No step before this one begins a log entry.
    unlogged_until: usize,
    need: Need,
    election: ElectionWait,
    began: Instant,
}

/// What a job needs from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    /// The permission to read this node's replica, at the level of the call.
    Permit,
    /// That this node applies the index which the permit names.
    Applied(Index),
    /// The permission to read for the snapshot of a transaction.
    Snapshot,
    WriteLock,
    /// The lock of the next step, which is hot.
    StatementLock {
        key: u64,
    },
    /// A log entry of the steps from the next one up to this one.
    Entry {
        end: usize,
    },
    Vacuum,
    /// Rowids for the next step.
    Rowids,
    Commit,
    /// The outcome of an earlier COMMIT.
    Question,
}

/// What a job has waited for.
pub enum Event {
    /// With the outcome, if it was a write.
    Answered(Result<Option<Written>, Error>),
    Permitted(ReadPermit),
    /// The wait for the lock with this key is over.
    Passed(u64, Pass),
    /// It is time to ask again.
    Paused,
    /// No answer will come: the node stops.
    Stopped,
}

impl From<Error> for SqlError {
    fn from(error: Error) -> SqlError {
        let code = match error {
            Error::OutcomeUnknown { .. } | Error::LeadershipLost => Code::OUTCOME_UNKNOWN,
            Error::Unauthorized(_) => Code::UNAUTHORIZED,
            Error::NoSpace(_) => Code::FULL,
            Error::Request(_) | Error::DisallowedPragma => Code::ERROR,
            _ => Code::UNAVAILABLE,
        };
        SqlError::new(code, error.to_string())
    }
}

fn done() -> StepResult {
    Ok(StepRows::default())
}

/// Why a step has no result yet, or has failed before it ran.
enum Stop {
    Needs(Need),
    Fails(SqlError),
}

impl<E: Into<SqlError>> From<E> for Stop {
    fn from(error: E) -> Stop {
        Stop::Fails(error.into())
    }
}

impl Job {
    pub fn new(
        session: Session,
        steps: Vec<Step>,
        to_describe: Option<String>,
        options: ReadOptions,
    ) -> Box<Job> {
        let began = clock::now();
        let mut job = Box::new(Job {
            election: session.coordinator.restart.election_wait(),
            session,
            kinds: steps.iter().map(|step| Kind::of(&step.statement.sql)).collect(),
            results: Vec::with_capacity(steps.len()),
            steps,
            durations: Vec::new(),
            timed_until: began,
            ignores_rows: false,
            result_bytes: 0,
            has_written: false,
            has_used_key: false,
            to_describe,
            options: ReadOptions { redirect: false, ..options },
            permit: None,
            unlogged_until: 0,
            need: Need::Permit,
            began,
        });
        job.claims_of_request().for_each(Claim::begin_request);
        if let Stage::Open(transaction) = &mut job.session.stage {
            transaction.rowids = Default::default();
        }
        let depth = Condition::DEPTH_MAX;
        if !job.steps.iter().flat_map(|step| &step.condition).all(|it| it.is_within(depth)) {
            let text = format!("a condition is nested more than {depth} levels deep");
            job.fail_until(job.steps.len(), &SqlError::new(Code::ERROR, text));
        }
        job
    }

    pub fn ignoring_rows(mut self: Box<Self>) -> Box<Self> {
        self.ignores_rows = true;
        self
    }

    pub fn advance(mut self: Box<Self>, mut event: Option<Event>) -> Progress {
        loop {
            let mailbox = Mailbox::default();
            match event {
                Some(Event::Paused) => self.ask(&mailbox),
                Some(Event::Answered(Err(error))) if self.waits_for_leader(&error) => {
                    self.pause(&mailbox);
                }
                event => {
                    match event {
                        Some(Event::Answered(answer)) => self.take(answer),
                        Some(Event::Permitted(permit)) => {
                            self.election.end();
                            self.permit = Some(Ok(permit));
                        }
                        Some(Event::Passed(key, pass)) => self.end_wait(Some((key, pass))),
                        Some(_) => self.take(Err(self.stopped())),
                        None => {}
                    }
                    match self.work() {
                        Ok(answer) => {
                            self.claims_of_request().for_each(Claim::end_request);
                            if let Stage::Open(transaction) = &mut self.session.stage {
                                transaction.activity.idles();
                                transaction.pause(None);
                            }
                            return Progress::Done(self.session, answer);
                        }
                        Err(need) => self.need = need,
                    }
                    self.ask(&mailbox);
                }
            }
            event = mailbox.take();
            if event.is_none() {
                return Progress::Waits(Waiting { job: self, mailbox });
            }
        }
    }

    fn pause(&self, mailbox: &Mailbox) {
        let sender = mailbox.sender();
        self.session.coordinator.timer().after(RETRY_INTERVAL, move || sender.send(Event::Paused));
    }

    /// Drivers do not retry, so an election is waited out here. After these errors nothing was
    /// done.
    fn waits_for_leader(&mut self, error: &Error) -> bool {
        let now = clock::now();
        let is_undone =
            matches!(error, Error::LeaderNotFound | Error::NotLeader | Error::StoreNotReady);
        // A second reservation only leaves a gap.
        (is_undone || self.need == Need::Rowids && matches!(error, Error::LeadershipLost))
            && now - self.began < self.options.timeout
            && self.election.goes_on(now)
    }

    fn stopped(&self) -> Error {
        match self.need {
            Need::Entry { .. } | Need::Vacuum | Need::Commit | Need::Question => {
                Error::OutcomeUnknown { why: "the node is stopping".to_owned(), key: None }
            }
            _ => Error::StoreNotOpen,
        }
    }

    fn transaction(&mut self) -> &mut Transaction {
        match &mut self.session.stage {
            Stage::Open(transaction) => transaction,
            _ => unreachable!("only an open transaction asks for this"),
        }
    }

    /// The locks of the open transaction. A call that only keeps the transaction alive does not end
    /// the silence of its client.
    fn claims_of_request(&self) -> impl Iterator<Item = &Claim> {
        let is_request = !self.steps.is_empty() || self.to_describe.is_some();
        let transaction = match &self.session.stage {
            Stage::Open(transaction) if is_request => Some(transaction),
            _ => None,
        };
        transaction.into_iter().flat_map(|transaction| transaction.claims())
    }

    fn end_wait(&mut self, passed: Option<(u64, Pass)>) {
        let coordinator = Arc::clone(&self.session.coordinator);
        let waited = self.transaction().hot.end_wait();
        self.transaction().end_wait(&coordinator, passed);
        if self.transaction().mode != Mode::Concurrent
            && self.session.setting(&self.options.callers) == Some(TransactionMode::Standard)
        {
            coordinator.contention.lock_queue.note_wait(waited, coordinator.board());
        }
    }

    // ---- what the cluster is asked, and what it answers

    fn ask(&mut self, mailbox: &Mailbox) {
        let timeout = self.options.timeout;
        if self.need == Need::Commit && !self.transaction().may_send_commit(timeout) {
            return self.pause(mailbox);
        }
        let mut extended = None;
        let sender = mailbox.sender();
        if self.need == Need::Permit {
            let failed = |error| Event::Answered(Err(error));
            let done = move |permit: Result<_, _>| {
                sender.send(permit.map_or_else(failed, Event::Permitted))
            };
            return self.session.coordinator.permit_read(&self.options, Box::new(done));
        }
        if let Need::StatementLock { key } = self.need {
            let times = self
                .session
                .coordinator
                .replica
                .node()
                .map(|it| *it.shared().write_lock.times.lock());
            let wait_max = lock_wait_max(timeout).min(times.unwrap_or_default().wait);
            self.transaction().pause(Some(wait_max.saturating_add(timeout)));
            let passed = Box::new(move |pass| sender.send(Event::Passed(key, pass)));
            let claim = self.transaction().hot.claim.as_ref().expect("it has queued");
            claim.take_statement_lock(key, wait_max, timeout, passed);
            return self.transaction().give_way_to_checkpoints();
        }
        let answered = move |answer| sender.send(Event::Answered(answer));
        let action = match self.need {
            Need::Permit | Need::StatementLock { .. } => unreachable!("see above"),
            Need::Applied(index) => {
                let done = Box::new(move |applied: Result<_, _>| answered(applied.map(|()| None)));
                let timeout = self.options.linearizable_timeout;
                return self.session.coordinator.replica.when_applied(index, timeout, done);
            }
            Need::Snapshot => {
                let done = Box::new(move |permit: Result<_, _>| answered(permit.map(|_| None)));
                let coordinator = &self.session.coordinator;
                if self.options.level == Level::None {
                    return coordinator.permit_read(&self.options, done);
                }
                if self.session.level() >= command::Level::FOURTH
                    && self.session.access.is_on()
                    && self.check_permitted(Operation::Query).is_err()
                {
                    return coordinator.permit_writer(&self.options, done);
                }
                let options = ReadOptions { level: Level::Linearizable, ..self.options.clone() };
                return coordinator.permit_read(&options, done);
            }
            Need::WriteLock => {
                self.transaction().pause(Some(lock_wait_max(timeout).saturating_add(timeout)));
                let waits_until = clock::now() + lock_wait_max(timeout);
                let done = Box::new(move |taken: Result<_, _>| answered(taken.map(|()| None)));
                let write_lock = self.transaction().write_lock.as_ref().expect("it has queued");
                return write_lock.take_write_lock(waits_until, timeout, done);
            }
            Need::Entry { end } => Action::Batch(self.entry(end)),
            Need::Vacuum => {
                let statements = vec![self.steps[self.results.len()].statement.clone()];
                Action::Execute(Request { statements, ..Request::default() })
            }
            Need::Rowids => {
                let transaction = self.transaction();
                transaction.pause(Some(timeout));
                let reservation = transaction.rowids.reservation();
                extended = Some(ReadOptions {
                    idempotency_key: None,
                    once: false,
                    ..self.options.clone()
                });
                Action::Reserve(reservation)
            }
            Need::Commit => {
                let level = self.session.level();
                let timeout = self.options.timeout.saturating_add(self.transaction().commit_time());
                // A timeout of zero has a meaning of its own.
                extended = (!self.options.timeout.is_zero())
                    .then(|| ReadOptions { timeout, ..self.options.clone() });
                match self.transaction().commit(level) {
                    Ok(action) => action,
                    Err(error) => return answered(Err(Error::Request(error.message))),
                }
            }
            Need::Question => Action::Batch(Batch::question()),
        };
        let done = Box::new(move |written: Result<_, _>| answered(written.map(Some)));
        let (coordinator, options) =
            (&self.session.coordinator, extended.as_ref().unwrap_or(&self.options));
        let once = options.once || self.need == Need::Commit;
        match &options.idempotency_key {
            Some(key) if self.need == Need::Question => {
                // With index 0, a key that has expired would count as one that was never used.
                let since = self.session.asks_since.unwrap_or_default().max(Index(1));
                let id = RequestId::from_client(key, since, &action);
                coordinator.write_with_id(action, id, options, done);
            }
            Some(_) if self.has_used_key => {
                let options = options.of_part("step", self.results.len());
                coordinator.write_action(action, &options, once, done);
            }
            _ => coordinator.write_action(action, options, once, done),
        }
    }

    fn entry(&self, end: usize) -> Batch {
        let step = |Step { condition, statement }: &Step| Step {
            condition: condition.as_ref().map(|condition| condition.after(&self.results)),
            statement: statement.clone(),
        };
        let steps = self.steps[self.results.len()..end].iter().map(step).collect();
        let ignores_rows = self.ignores_rows && self.session.level() >= command::Level::FOURTH;
        let state = SessionState { ignores_rows, ..self.session.state };
        Batch { steps, state, vm_steps_max: self.vm_steps_max(), told: None }
    }

    fn vm_steps_max(&self) -> u64 {
        self.session.coordinator.settings.vm_steps_max(&self.options)
    }

    fn take(&mut self, answer: Result<Option<Written>, Error>) {
        self.election.end();
        self.has_used_key |= matches!(self.need, Need::Entry { .. } | Need::Vacuum | Need::Commit);
        let unavailable = |error: Error| match SqlError::from(error) {
            SqlError { code: Code::ERROR, message } => SqlError::new(Code::UNAVAILABLE, message),
            error => error,
        };
        match (self.need, answer) {
            (Need::Permit | Need::Applied(_), answer) => {
                self.permit = Some(answer.map(|_| ReadPermit::default()).map_err(unavailable));
            }
            (Need::Snapshot | Need::StatementLock { .. }, Err(error)) => {
                self.abort(unavailable(error))
            }
            (Need::Rowids, Ok(written)) => {
                self.transaction().rowids.receive(&written.expect("it is a write").results);
            }
            // Whatever has become of the reservation, the transaction is not committed.
            (Need::Rowids, Err(Error::OutcomeUnknown { why, .. })) => {
                self.abort(SqlError::new(Code::UNAVAILABLE, why));
            }
            (Need::Rowids, Err(Error::LeadershipLost)) => self.abort(Error::NotLeader.into()),
            (Need::Rowids, Err(error)) => self.abort(unavailable(error)),
            (Need::Snapshot | Need::StatementLock { .. }, Ok(_)) => {
                self.transaction().is_fresh = true
            }
            (Need::WriteLock, answer) => {
                match answer {
                    Ok(_) => self.transaction().is_fresh = true,
                    Err(_) => self.transaction().write_lock.iter().for_each(Claim::give_back),
                }
                self.end_wait(None);
            }
            (Need::Entry { end }, answer) => match self.batch_result(answer) {
                Ok(BatchResult { mut steps, state }) => {
                    if self.results.len() + steps.len() > end
                        && let Some(Some(Err(error))) = steps.pop()
                    {
                        self.abort(error);
                    }
                    // Without results, a transaction was left open: it needs a layer.
                    self.unlogged_until = self.results.len() + 1;
                    self.session.state = SessionState { ignores_rows: false, ..state };
                    steps.into_iter().for_each(|result| self.push(result));
                }
                Err(error) => self.fail_until(end, &error),
            },
            (Need::Question, Err(error)) if error.is_expired() => {
                let text = "outcome unknown: the cluster no longer remembers whether this \
                            transaction was committed. Read its data to find out";
                self.push(Some(Err(SqlError::new(Code::FORGOTTEN, text))));
            }
            // That the question has failed says nothing about the COMMIT before it.
            (Need::Question, Err(error)) if !matches!(error, Error::Unauthorized(_)) => {
                self.push(Some(Err(SqlError::new(Code::OUTCOME_UNKNOWN, error.to_string()))));
            }
            (Need::Question, answer) => {
                let result = self.only_result(answer).and_then(|_| self.earlier_commit());
                self.push(Some(result));
            }
            (Need::Vacuum, answer) => {
                let result = self.only_result(answer);
                self.push(Some(result));
            }
            (Need::Commit, answer) => {
                if let (Ok(_), Some(write_lock)) = (&answer, &self.transaction().write_lock) {
                    write_lock.stop_renewing();
                }
                if let (Ok(Some(written)), Some(claim)) = (&answer, &self.transaction().hot.claim) {
                    claim.note_commit(written.raft_index);
                }
                let result = self.commit_result(answer);
                self.end(result.as_ref().map_or_else(ending_of, |_| Ending::Committed));
                self.session.state.has_failed_commit = result.is_err();
                self.has_written |= result.is_ok();
                self.push(Some(result));
            }
        }
    }

    fn batch_result(
        &mut self,
        answer: Result<Option<Written>, Error>,
    ) -> Result<BatchResult, SqlError> {
        self.permit = None;
        let mut written = answer?.expect("a write has an outcome");
        self.session.raft_index = Some(written.raft_index);
        match written.results.pop() {
            Some(StatementResult::Batch(result)) => Ok(*result),
            Some(StatementResult::Error { text, .. }) => Err(SqlError::new(Code::ERROR, text)),
            _ if self.need == Need::Vacuum => {
                Ok(BatchResult { steps: vec![Some(done())], state: self.session.state })
            }
            _ => Err(used_key()),
        }
    }

    fn only_result(&mut self, answer: Result<Option<Written>, Error>) -> StepResult {
        match <[_; 1]>::try_from(self.batch_result(answer)?.steps) {
            Ok([Some(result)]) => result,
            _ => Err(used_key()),
        }
    }

    /// The answer to a repeated COMMIT whose key belongs to a write that has succeeded.
    fn earlier_commit(&self) -> StepResult {
        let text = "outcome unknown: no transaction is active, and the write that has used this \
                    idempotency key may be another one. Read the data to find out";
        match self.session.asks_since {
            Some(began) if self.session.raft_index > Some(began) => done(),
            Some(_) => Err(used_key()),
            None => Err(SqlError::new(Code::OUTCOME_UNKNOWN, text)),
        }
    }

    /// The error of a conflict has the position of the step that is the cause, if that is known.
    fn commit_result(&mut self, answer: Result<Option<Written>, Error>) -> StepResult {
        let mut steps = self.batch_result(answer)?.steps;
        let Some(result) = steps.pop().flatten().filter(|_| steps.iter().all(Option::is_none))
        else {
            return Err(used_key());
        };
        let coordinator = Arc::clone(&self.session.coordinator);
        match (&result, steps.len()) {
            (Ok(_), _) => self.transaction().note_commit(&coordinator),
            (Err(_), 0) => {}
            (Err(_), step) => self.transaction().note_conflict(&coordinator, step),
        }
        result
    }

    fn push(&mut self, mut result: Option<StepResult>) {
        if let Some(Ok(rows)) = &mut result {
            if self.ignores_rows {
                *rows = StepRows::default();
            }
            let columns = rows.columns.iter();
            let columns = columns.map(|it| size_of_val(it) + it.name.len() + it.decl_type.len());
            let values = rows.rows.iter().flatten().map(|it| it.as_ref().response_bytes_min());
            self.result_bytes += values.sum::<usize>() + columns.sum::<usize>();
            self.has_written |= self.kinds.get(self.results.len()).is_some_and(Kind::writes);
        }
        self.results.push(result);
    }

    /// Divides the time since the last results among the new ones.
    fn time_results(&mut self) {
        let new = self.results[self.durations.len()..].iter().flatten().count();
        if let Ok(new @ 1..) = u32::try_from(new) {
            let now = clock::now();
            let share = (now - std::mem::replace(&mut self.timed_until, now)) / new;
            self.durations.resize(self.results.len(), share);
        } else {
            self.durations.resize(self.results.len(), Duration::ZERO);
        }
    }

    fn fail_until(&mut self, end: usize, error: &SqlError) {
        self.results.resize(end, Some(Err(error.clone())));
    }

    fn end(&mut self, ending: Ending) {
        if let Stage::Open(transaction) = &mut self.session.stage {
            transaction.ending = ending;
        }
        self.session.stage = Stage::Autocommit;
        self.session.state.defers_foreign_keys = false;
    }

    fn abort(&mut self, error: SqlError) {
        self.end(ending_of(&error));
        self.session.stage = Stage::Aborted(error);
    }

    // ---- what runs here

    fn work(&mut self) -> Result<Answer, Need> {
        if let Some(sql) = self.to_describe.clone() {
            return match self.describe(&sql) {
                Ok(description) => Ok(Answer::Described(Ok(description))),
                Err(Stop::Fails(error)) => Ok(Answer::Described(Err(error))),
                Err(Stop::Needs(need)) => Err(need),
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
            match self.step(self.results.len()) {
                Ok(rows) => self.push(Some(Ok(rows))),
                Err(Stop::Fails(error)) => self.push(Some(Err(error))),
                Err(Stop::Needs(need)) => return Err(need),
            }
        }
        self.session.durations = std::mem::take(&mut self.durations);
        Ok(Answer::Steps {
            results: std::mem::take(&mut self.results),
            has_written: self.has_written,
        })
    }

    /// Gives the grants by which each statement must be judged, if there are any.
    fn check_permitted(&self, operation: Operation) -> Result<Option<Arc<Grants>>, SqlError> {
        if operation != Operation::Query
            && let Some(refusal) = self.session.coordinator.replica.edge_refusal(false)
        {
            return Err(refusal.into());
        }
        let (access, callers) = (&self.session.access, &self.options.callers);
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

    fn check_level(&self) -> Result<(), SqlError> {
        let (level, needed) =
            (self.session.coordinator.replica.node()?.level(), command::Level::THIRD);
        if level >= needed {
            return Ok(());
        }
        let text = format!(
            "this needs feature level {needed}, and the cluster is at level {level}: upgrade all \
             nodes, and start them without a lower -feature-level-max"
        );
        Err(SqlError::new(Code::UNAVAILABLE, text))
    }

    /// As [`Job::check_level`]. A node that has just started may be behind, so it catches up first.
    fn require_level(&self) -> Result<(), Stop> {
        self.check_level().or_else(|error| self.require_permit().and(Err(error.into())))
    }

    /// The index that a read must see, if this node has not applied it.
    fn lacks(&self) -> Result<Option<Index>, Stop> {
        match &self.permit {
            None => Err(Stop::Needs(Need::Permit)),
            Some(Err(error)) => Err(error.clone().into()),
            Some(Ok(permit)) => Ok(self.session.coordinator.replica.lacks(permit)),
        }
    }

    /// This node's replica may be read.
    fn require_permit(&self) -> Result<(), Stop> {
        self.lacks()?.map_or(Ok(()), |index| Err(Stop::Needs(Need::Applied(index))))
    }

    fn describe(&mut self, sql: &str) -> Result<Description, Stop> {
        self.check_permitted(Operation::Query)?;
        if matches!(Kind::of(sql), Kind::Control(_)) {
            return Ok(Description { is_readonly: true, ..Description::default() });
        }
        if let Stage::Open(transaction) = &mut self.session.stage
            && let Some(layer) = transaction.layer()
        {
            return Ok(layer.describe(sql).inspect_err(|error| self.abort(error.clone()))??);
        }
        self.require_permit()?;
        if Kind::is_described_on_layer(sql) {
            let start = transaction::start(self.session.state, 0)?;
            let mut layer =
                transaction::open_layer(&self.session.coordinator, &self.options.callers, start)?;
            return Ok(layer.describe(sql)??);
        }
        Ok(self.session.coordinator.replica.readable_node()?.readers().describe(sql)??)
    }

    fn step(&mut self, at: usize) -> Result<StepRows, Stop> {
        let kind = self.kinds[at].clone();
        let follows_failed_commit = std::mem::take(&mut self.session.state.has_failed_commit);
        let grants = match &kind {
            // Clients expect that the transaction is still open then, as in SQLite.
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
            kind if kind.writes() => self.check_permitted(Operation::Execute)?,
            _ => self.check_permitted(Operation::Query)?,
        };
        let _restriction = Restriction::to(grants.as_ref());
        if let Stage::Open(transaction) = &self.session.stage
            && let Some(error) = transaction.ended()
        {
            self.abort(error);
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
        if at >= self.unlogged_until {
            let (end, writes) = closed_part(&self.kinds[at..]);
            self.unlogged_until = at + end;
            let operation = || access::of_steps(&self.steps[at..at + end]);
            // Otherwise the steps are judged one by one.
            if writes && (!self.session.access.is_on() || self.may_write(operation())) {
                self.unlogged_until = at;
                self.require_level()?;
                return Err(Stop::Needs(Need::Entry { end: at + end }));
            }
        }
        let coordinator = &self.session.coordinator;
        let statement = &self.steps[at].statement;
        // The write of a user who may only read is refused on a layer, with its table and right.
        let kind = if kind.writes() && !self.may_write(Operation::Execute) {
            Kind::OfSession
        } else {
            kind
        };
        match kind {
            Kind::Write => {
                self.require_level()?;
                Err(Stop::Needs(Need::Entry { end: at + 1 }))
            }
            Kind::Vacuum => {
                crate::db::session::statement::check_single(&statement.sql)?;
                Err(Stop::Needs(Need::Vacuum))
            }
            Kind::Control(control @ (Control::Begin(_) | Control::Savepoint(_))) => {
                self.require_level()?;
                let mode = self.session.mode_of(&control, &statement.sql, &self.options.callers);
                let start = transaction::start(self.session.state, self.vm_steps_max())?;
                let registry = &coordinator.replica.node()?.shared().activity;
                let activity = registry.begin(
                    ActivityKind::Transaction,
                    self.options.client(),
                    [&*statement.sql],
                );
                self.session.stage =
                    Stage::Open(Transaction::new(statement.clone(), mode, start, activity));
                Ok(done()?)
            }
            Kind::Control(Control::Commit)
                if self.steps.len() == 1 && self.options.idempotency_key.is_some() =>
            {
                self.check_permitted(Operation::Execute)?;
                self.require_level()?;
                Err(Stop::Needs(Need::Question))
            }
            Kind::Control(control) => Err(no_transaction(&control).into()),
            Kind::Read if !depends_on_pragmas(&statement.sql, &self.session.state) => {
                let delegate = |index| {
                    Delegation { coordinator, index, options: &self.options }.step(statement)
                };
                let permit = self.permit.as_ref().and_then(|permit| permit.as_ref().ok());
                let index = permit.and_then(|permit| coordinator.replica.leaves_to_leader(permit));
                // The leader would collect the rows of a script.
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
                let mut layer = transaction::open_layer(coordinator, &self.options.callers, start)?;
                let registry = &coordinator.replica.node()?.shared().activity;
                let activity =
                    registry.begin(ActivityKind::Read, self.options.client(), [&*statement.sql]);
                let _watching = activity.watch();
                layer.ignores_rows = self.ignores_rows;
                let result = layer.run(statement)?;
                if layer.has_written {
                    let text = "this form of the statement is not supported";
                    return Err(SqlError::new(Code::ERROR, text).into());
                }
                self.session.state = layer.state;
                Ok(result?)
            }
        }
    }

    fn step_in_transaction(&mut self, at: usize, kind: &Kind) -> Result<StepRows, Stop> {
        let may_write = self.may_write(Operation::Execute);
        let Session { coordinator, stage: Stage::Open(transaction), state, .. } = &mut self.session
        else {
            unreachable!("the caller has checked");
        };
        if transaction.is_empty() && *kind == Kind::Control(Control::Commit) {
            self.end(Ending::Committed);
            return Ok(done()?);
        }
        transaction.activity.runs(self.options.client(), &self.steps[at].statement.sql);
        let wanted =
            transaction.wanted_lock(coordinator, &self.steps[at].statement, kind, may_write);
        let need = match wanted {
            Some(Wanted::WriteLock) => Some(Need::WriteLock),
            // Before a statement's lock, so that nobody waits for this round trip.
            _ if !transaction.is_fresh => return Err(Stop::Needs(Need::Snapshot)),
            Some(Wanted::StatementLock { key }) => Some(Need::StatementLock { key }),
            None => None,
        };
        if let Some((wanted, need)) = wanted.zip(need) {
            transaction.queue(coordinator, &self.options.callers, wanted, kind);
            return Err(Stop::Needs(need));
        }
        let (statement, left) = (self.steps[at].statement.clone(), self.steps.len() - at);
        let (result, layer) = match transaction.run(
            coordinator,
            &self.options.callers,
            statement,
            kind,
            self.ignores_rows,
            left,
        ) {
            Ok(Some(ran)) => ran,
            Ok(None) => return Err(Stop::Needs(Need::Rowids)),
            Err(error) => {
                // The step is taken again, as for a transaction that is aborted.
                let error = transaction.ended().unwrap_or(error);
                self.abort(error);
                return self.step(at);
            }
        };
        *state = layer.state;
        match (layer.is_autocommit, &result) {
            (false, _) => {}
            (true, Ok(_)) if layer.has_written && !may_write => {
                self.end(Ending::Aborted);
                self.check_permitted(Operation::Execute)?;
                return Err(SqlError::from(Error::Unauthorized(Operation::Execute)).into());
            }
            (true, Ok(_)) if layer.has_written => {
                if !transaction.activity.commits() {
                    return self.step(at);
                }
                transaction.leave_layer();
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

fn ending_of(error: &SqlError) -> Ending {
    match error.code {
        Code::BUSY => Ending::Conflict,
        Code::OUTCOME_UNKNOWN => Ending::Unknown,
        _ => Ending::Aborted,
    }
}

fn used_key() -> SqlError {
    SqlError::new(Code::ERROR, "the idempotency key was used for another request")
}

/// How many of these steps can be one log entry, and whether one of those writes. They begin
/// outside of a transaction, and end there unless something fails.
fn closed_part(kinds: &[Kind]) -> (usize, bool) {
    // The statement that began the open transaction.
    let mut opener: Option<&Control> = None;
    let (mut closed, mut writes) = ((0, false), false);
    for (number, kind) in kinds.iter().enumerate() {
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
