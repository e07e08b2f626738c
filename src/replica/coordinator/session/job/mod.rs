//! A [`Job`] is one call of a session, with its steps (statements). [`Job::advance`] runs them on
//! this node (`steps`) until one has a [`Need`] that only the cluster can meet. It asks for that
//! (`requests`), and continues when the response arrives as an [`Event`].

mod pragmas;
mod requests;
mod steps;

use super::claim::Claim;
use super::progress::{Mailbox, Progress, Waiting};
use super::transaction::Transaction;
use super::{Session, Stage};
use crate::coordinator::machine::lock_table::Pass;
use crate::coordinator::machine::{ElectionWait, RETRY_INTERVAL};
use crate::coordinator::{Coordinator, Error, ReadPermit, RequestOptions, Returned, Written};
use ferrolite_base::command::{
    Code, Condition, SqlError, StatementResult, Step, StepResult, StepRows,
};
use ferrolite_base::config::TransactionMode;
use ferrolite_base::sys::{clock, held};
use ferrolite_base::telemetry::metrics::Ending;
use ferrolite_sql::limits::ROW_COPIES;
use ferrolite_sql::session::kind::{Kind, Mode};
use raft::Index;
use std::sync::Arc;
use std::time::{Duration, Instant};
use steps::Worked;

pub struct Job {
    session: Session,
    steps: Vec<Step>,
    kinds: Vec<Kind>,
    /// One for each finished step, so the length is the next step's position. `None`: skipped.
    results: Vec<Option<StepResult>>,
    /// How long each step took, measured up to `timed_until`.
    durations: Vec<Duration>,
    timed_until: Instant,
    ignores_rows: bool,
    result_bytes: usize,
    /// See [`super::Answer::Steps`].
    has_written: bool,
    /// A write has been sent with the idempotency key of the call.
    has_used_key: bool,
    /// Set if the call describes this statement, and has no steps.
    to_describe: Option<String>,
    options: RequestOptions,
    /// The response to `Need::Permit`, until the session writes.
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
    /// The feature level must rise before a transaction begins.
    Level,
    /// This replica must reach the permit's index, and match the leader's replica there.
    Applied(Index),
    /// This replica must be fresh enough for a transaction's snapshot.
    Snapshot,
    WriteLock,
    /// The lock of the next step, whose statement has recently caused conflicts.
    StatementLock {
        key: u64,
    },
    /// A log entry of the steps from the next one up to, but without, `end`.
    Entry {
        end: usize,
    },
    Vacuum,
    /// Rowids for the next step.
    Rowids,
    Commit,
    /// The outcome of an earlier COMMIT.
    CommitOutcome,
}

/// What a job has waited for.
pub enum Event {
    /// The response to a need. It is `Ok(Some)` only for a write.
    Responded(Result<Option<Written>, Error>),
    /// The response to a write, which has rows.
    Returned(Written, Returned),
    Permitted(ReadPermit),
    /// The wait for the lock with this key is over, whether or not the lock was granted.
    Passed(u64, Pass),
    /// It is time to ask again.
    RetryDue,
    /// No response will come: the node stops.
    Stopped,
}

impl Event {
    /// Counts the rows of a response. It runs on the thread that delivers it.
    fn of_response(coordinator: &Coordinator, response: Result<Option<Written>, Error>) -> Event {
        match response {
            Ok(Some(mut written)) if row_bytes(&written) > 0 => {
                let rows = coordinator.keep_rows(&mut written);
                Event::Returned(written, rows)
            }
            response => Event::Responded(response),
        }
    }
}

fn row_bytes(written: &Written) -> usize {
    written.results.iter().map(StatementResult::row_bytes).sum()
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

/// The error of a transaction that its client can run again on another node.
fn stopping() -> SqlError {
    SqlError::new(Code::UNAVAILABLE, "the node is stopping: the transaction is rolled back")
}

fn done() -> StepResult {
    Ok(StepRows::default())
}

impl Job {
    pub fn new(
        session: Session,
        steps: Vec<Step>,
        to_describe: Option<String>,
        options: RequestOptions,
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
            options: RequestOptions { redirect: false, ..options },
            permit: None,
            unlogged_until: 0,
            need: Need::Permit,
            began,
        });
        job.claims_of_request().for_each(Claim::begin_request);
        if let Stage::Open(transaction) = &mut job.session.stage {
            transaction.rowids.begin_request();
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

    pub fn needs_lock(&self) -> bool {
        matches!(self.need, Need::WriteLock | Need::StatementLock { .. })
    }

    /// Runs until the call is done or must wait. `event` is `None` at the start of the call.
    pub fn advance(mut self: Box<Self>, mut event: Option<Event>) -> Progress {
        loop {
            let mailbox = Mailbox::default();
            match event {
                Some(Event::RetryDue) => self.ask(&mailbox),
                Some(Event::Responded(Err(error))) if self.waits_for_leader(&error) => {
                    self.pause(&mailbox);
                }
                event => {
                    if let Some(event) = event {
                        self.note_event(event);
                    }
                    let stage = &self.session.stage;
                    held::set_urgent(matches!(stage, Stage::Open(it) if it.write_lock.is_some()));
                    match self.work() {
                        Worked::Done(response) => {
                            self.end_call();
                            return Progress::Done(self.session, response);
                        }
                        Worked::Needs(need) => self.need = need,
                    }
                    self.ask(&mailbox);
                }
            }
            // A response that is there already needs no wait.
            event = mailbox.take();
            if event.is_none() {
                return Progress::Waits(Waiting { job: self, mailbox });
            }
        }
    }

    /// Records how the wait for the current need has ended. `advance` handles retries itself.
    fn note_event(&mut self, event: Event) {
        match event {
            Event::Responded(response) => self.on_response(response),
            Event::Returned(mut written, rows) => {
                rows.restore(&mut written.results);
                held::reserve_due(ROW_COPIES * (self.result_bytes + row_bytes(&written)));
                self.on_response(Ok(Some(written)));
            }
            Event::Permitted(permit) => {
                self.election.end();
                self.permit = Some(Ok(permit));
            }
            Event::Passed(key, pass) => self.end_wait(Some((key, pass))),
            Event::Stopped | Event::RetryDue => self.on_response(Err(self.stopped())),
        }
    }

    /// Leaves an open transaction and its locks idle until the session's next call.
    fn end_call(&mut self) {
        self.claims_of_request().for_each(Claim::end_request);
        if let Stage::Open(transaction) = &mut self.session.stage {
            transaction.activity.idles();
            transaction.pause(None);
        }
    }

    fn pause(&self, mailbox: &Mailbox) {
        let sender = mailbox.sender();
        let timer = self.session.coordinator.timer();
        timer.after(RETRY_INTERVAL, move || sender.send(Event::RetryDue));
    }

    /// Whether to retry after `error`. Drivers do not retry, so an election is waited out here.
    fn waits_for_leader(&mut self, error: &Error) -> bool {
        let now = clock::now();
        let had_no_effect =
            matches!(error, Error::LeaderNotFound | Error::NotLeader | Error::StoreNotReady);
        // Repeating a reservation is safe too: it only leaves a gap in the rowids.
        (had_no_effect || self.need == Need::Rowids && matches!(error, Error::LeadershipLost))
            && now - self.began < self.options.timeout
            && !self.is_cancelled_by_stop()
            && self.election.goes_on(now)
    }

    fn stopped(&self) -> Error {
        match self.need {
            Need::Entry { .. } | Need::Vacuum | Need::Commit | Need::CommitOutcome => {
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

    /// The locks whose idle time this call resets. A mere keep-alive resets none.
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
        // The transaction may now take a new snapshot, which a differing replica must not give.
        if coordinator.replica.node().is_ok_and(|node| node.shared().agreement.differs()) {
            self.transaction().is_fresh = false;
        }
        if self.transaction().mode != Mode::Concurrent
            && self.session.setting(&self.options.callers) == Some(TransactionMode::Standard)
        {
            coordinator.contention.lock_queue.note_wait(waited, coordinator.alarm_registry());
        }
    }

    /// Records the next step's result. Large results go to the session's spool, which is a file.
    fn push(&mut self, mut result: Option<StepResult>) {
        if let (Some(spool), Some(result)) = (&mut self.session.spool, &mut result) {
            spool.end_step(self.results.len(), result);
        }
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
        if let Some(Err(error)) = &result {
            self.result_bytes += error.message.len();
        }
        self.results.push(result);
    }

    /// Divides the time since the last results among the new ones.
    fn time_results(&mut self) {
        let new = self.results[self.durations.len()..].iter().flatten().count();
        if let Ok(new @ 1..) = u32::try_from(new) {
            let now = clock::now();
            let share = (now - self.timed_until) / new;
            self.timed_until = now;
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

    fn is_cancelled_by_stop(&self) -> bool {
        self.session.coordinator.restart.is_draining()
            && matches!(&self.session.stage, Stage::Open(it) if it.activity.is_cancelled())
    }

    fn abort(&mut self, error: SqlError) {
        let error = if self.is_cancelled_by_stop() { stopping() } else { error };
        self.end(ending_of(&error));
        self.session.stage = Stage::Aborted(error);
    }

    fn vm_steps_max(&self) -> u64 {
        self.session.coordinator.settings.vm_steps_max(&self.options)
    }
}

fn ending_of(error: &SqlError) -> Ending {
    match error.code {
        Code::BUSY => Ending::Conflict,
        Code::OUTCOME_UNKNOWN => Ending::Unknown,
        _ => Ending::Aborted,
    }
}
