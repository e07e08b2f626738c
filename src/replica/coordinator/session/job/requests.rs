//! The cluster's part of a [`Job`], which is one call of a session. `ask` sends the request for the
//! job's current [`Need`], such as a lock or a commit. `on_response` turns the response into
//! results of steps (statements), or into the state that lets the next step run.

use super::{Event, Job, Need, done, ending_of};
use crate::coordinator::machine::write::lock_wait_max;
use crate::coordinator::session::progress::Mailbox;
use crate::coordinator::{Consistency, Error, ReadPermit, RequestOptions, Written};
use crate::node::upgrade::rising_deadline;
use ferrolite_base::auth::Operation;
use ferrolite_base::command::{
    Action, Batch, BatchResult, Code, Request, RequestId, SessionState, SqlError, StatementResult,
    Step, StepResult,
};
use ferrolite_base::sys::budget;
use ferrolite_base::sys::clock;
use ferrolite_base::telemetry::metrics::Ending;
use raft::Index;
use std::sync::Arc;

impl Job {
    pub(super) fn ask(&mut self, mailbox: &Mailbox) {
        let timeout = self.options.timeout;
        if self.need == Need::Commit && !self.transaction().may_send_commit(timeout) {
            return self.pause(mailbox);
        }
        if self.need == Need::Level {
            let hold = self.session.coordinator.replica.level_hold();
            if hold.is_err() && clock::now() < rising_deadline(self.began, timeout) {
                return self.pause(mailbox);
            }
            return mailbox.sender().send(Event::Responded(hold.map(|()| None)));
        }
        let mut own_options = None;
        let sender = mailbox.sender();
        if self.need == Need::Permit {
            let failed = |error| Event::Responded(Err(error));
            let done = move |permit: Result<_, _>| {
                sender.send(permit.map_or_else(failed, Event::Permitted))
            };
            return self.session.coordinator.permit_read(&self.options, Box::new(done));
        }
        if let Need::StatementLock { key } = self.need {
            let node = self.session.coordinator.replica.node();
            let times = node.map(|node| *node.shared().write_lock.times.lock());
            let wait_max = lock_wait_max(timeout).min(times.unwrap_or_default().wait);
            self.transaction().pause(Some(wait_max.saturating_add(timeout)));
            let passed = Box::new(move |pass| sender.send(Event::Passed(key, pass)));
            let claim = self.transaction().hot.claim.as_ref().expect("it has queued");
            claim.take_statement_lock(key, wait_max, timeout, passed);
            return self.transaction().yield_to_checkpoints();
        }
        let keeper = self.session.coordinator.clone();
        let on_response = move |response| sender.send(Event::of_response(&keeper, response));
        let action = match self.need {
            Need::Level | Need::Permit | Need::StatementLock { .. } => unreachable!("see above"),
            Need::Applied(index) => {
                let done =
                    Box::new(move |applied: Result<_, _>| on_response(applied.map(|()| None)));
                return self.session.coordinator.await_own_replica(index, &self.options, done);
            }
            Need::Snapshot => {
                let done = Box::new(move |permit: Result<_, _>| on_response(permit.map(|_| None)));
                let coordinator = &self.session.coordinator;
                if self.options.level == Consistency::None {
                    return coordinator.permit_read(&self.options, done);
                }
                if self.session.access.is_on() && self.check_permitted(Operation::Query).is_err() {
                    return coordinator.permit_writer(&self.options, done);
                }
                let options =
                    RequestOptions { level: Consistency::Linearizable, ..self.options.clone() };
                return coordinator.permit_here(&options, done);
            }
            Need::WriteLock => {
                // The holder gives way as for a plain write. Those ahead in line need time too.
                let wait = lock_wait_max(timeout);
                let wait = wait + timeout.saturating_sub(wait) / 2;
                self.transaction().pause(Some(wait.saturating_add(timeout)));
                let waits_until = clock::now() + wait;
                let done = Box::new(move |taken: Result<_, _>| on_response(taken.map(|()| None)));
                let write_lock = self.transaction().write_lock.as_ref().expect("it has queued");
                return write_lock.take_write_lock(waits_until, timeout, done);
            }
            Need::Entry { end } if !self.has_memory_for_entry(end) => {
                return on_response(Err(Error::Request(budget::TEXT_PARAMETERS.to_owned())));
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
                own_options = Some(RequestOptions {
                    idempotency_key: None,
                    once: false,
                    ..self.options.clone()
                });
                Action::Reserve(reservation)
            }
            Need::Commit => {
                // The leader checks this too, but may lack the memory even to receive the commit.
                let bytes = self.transaction().spilled_bytes();
                if let Ok(node) = self.session.coordinator.replica.node()
                    && let Err(why) = node.shared().upgrade.check_commit(bytes)
                {
                    return on_response(Err(Error::NoSpace(why)));
                }
                let timeout = self.options.timeout.saturating_add(self.transaction().commit_time());
                // A timeout of zero stays zero: it allows a long wait for the write lock.
                own_options = (!self.options.timeout.is_zero())
                    .then(|| RequestOptions { timeout, ..self.options.clone() });
                match self.transaction().commit() {
                    Ok(action) => action,
                    Err(error) => return on_response(Err(Error::Request(error.message))),
                }
            }
            Need::CommitOutcome => Action::Batch(Batch::outcome_query()),
        };
        let done = Box::new(move |written: Result<_, _>| on_response(written.map(Some)));
        let coordinator = &self.session.coordinator;
        let options = own_options.as_ref().unwrap_or(&self.options);
        let once = options.once || self.need == Need::Commit;
        match &options.idempotency_key {
            Some(key) if self.need == Need::CommitOutcome => {
                // With index 0, a key that has expired would count as one that was never used.
                let since = self.session.asks_since.unwrap_or_default().max(Index(1));
                let id = RequestId::from_client(key, since, &action)
                    .map(|id| id.kept_for(options.key_lifetime));
                coordinator.write_with_id(action, id, options, done);
            }
            // Under the same key, a second write of this call would be taken for a retry.
            Some(_) if self.has_used_key => {
                let options = options.of_part("step", self.results.len());
                coordinator.write_action(action, &options, once, done);
            }
            _ => coordinator.write_action(action, options, once, done),
        }
    }

    /// The job and the applier each hold the parameters, and so does a write that may be sent
    /// again. The encoded entry is much smaller.
    fn has_memory_for_entry(&self, end: usize) -> bool {
        let parameters = self.steps[self.results.len()..end].iter();
        let (count, bytes) = parameters
            .flat_map(|step| &step.statement.parameters)
            .fold((0, 0), |(count, bytes), it| (count + 1, bytes + it.memory_bytes()));
        let leads = self.session.coordinator.replica.node().is_ok_and(|node| node.is_leader());
        let copies = if leads && self.options.idempotency_key.is_none() { 2 } else { 3 };
        budget::get().fits_parameters(count, bytes * copies + bytes / 4)
    }

    /// The log entry for the steps from the next one up to `end`.
    fn entry(&self, end: usize) -> Batch {
        let step = |Step { condition, statement }: &Step| Step {
            condition: condition.as_ref().map(|condition| condition.after(&self.results)),
            statement: statement.clone(),
        };
        let steps = self.steps[self.results.len()..end].iter().map(step).collect();
        let state = SessionState { ignores_rows: self.ignores_rows, ..self.session.state };
        Batch { steps, state, vm_steps_max: self.vm_steps_max(), told: None }
    }

    pub(super) fn on_response(&mut self, response: Result<Option<Written>, Error>) {
        self.election.end();
        self.has_used_key |= matches!(self.need, Need::Entry { .. } | Need::Vacuum | Need::Commit);
        let unavailable = |error: Error| match SqlError::from(error) {
            SqlError { code: Code::ERROR, message } => SqlError::new(Code::UNAVAILABLE, message),
            error => error,
        };
        match (self.need, response) {
            (Need::Level, Ok(_)) => {}
            // The steps after a failed BEGIN must not run on their own.
            (Need::Level, Err(error)) => self.fail_until(self.steps.len(), &unavailable(error)),
            (Need::Permit | Need::Applied(_), response) => {
                self.permit = Some(response.map(|_| ReadPermit::default()).map_err(unavailable));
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
            (Need::WriteLock, response) => {
                match response {
                    Ok(_) => self.transaction().is_fresh = true,
                    Err(_) => {
                        if let Some(write_lock) = &self.transaction().write_lock {
                            write_lock.forgo();
                        }
                    }
                }
                self.end_wait(None);
            }
            (Need::Entry { end }, response) => match self.batch_result(response) {
                Ok(BatchResult { mut steps, state }) => {
                    // A result beyond those of the steps says why the transaction was aborted.
                    if self.results.len() + steps.len() > end
                        && let Some(Some(Err(error))) = steps.pop()
                    {
                        self.abort(error);
                    }
                    // No results: the steps left a transaction open, and must run on this node.
                    self.unlogged_until = self.results.len() + 1;
                    self.session.state = SessionState { ignores_rows: false, ..state };
                    steps.into_iter().for_each(|result| self.push(result));
                }
                Err(error) => self.fail_until(end, &error),
            },
            (Need::CommitOutcome, Err(error)) if error.is_expired() => {
                let text = "outcome unknown: the cluster no longer remembers whether this \
                            transaction was committed. Read its data to find out";
                self.push(Some(Err(SqlError::new(Code::FORGOTTEN, text))));
            }
            // A failure to look up the outcome says nothing about the earlier COMMIT.
            (Need::CommitOutcome, Err(error)) if !matches!(error, Error::Unauthorized(_)) => {
                self.push(Some(Err(SqlError::new(Code::OUTCOME_UNKNOWN, error.to_string()))));
            }
            (Need::CommitOutcome, response) => {
                let result = self.only_result(response).and_then(|_| self.earlier_commit());
                self.session.state.defers_foreign_keys = false;
                self.session.state.has_failed_commit = result.is_err();
                self.push(Some(result));
            }
            (Need::Vacuum, response) => {
                let result = self.only_result(response);
                self.push(Some(result));
            }
            (Need::Commit, response) => {
                if let (Ok(_), Some(write_lock)) = (&response, &self.transaction().write_lock) {
                    write_lock.stop_renewing();
                }
                if let (Ok(Some(written)), Some(claim)) = (&response, &self.transaction().hot.claim)
                {
                    claim.note_commit(written.raft_index);
                }
                let result = self.commit_result(response);
                self.end(result.as_ref().map_or_else(ending_of, |_| Ending::Committed));
                self.session.state.has_failed_commit = result.is_err();
                self.has_written |= result.is_ok();
                self.push(Some(result));
            }
        }
    }

    fn batch_result(
        &mut self,
        response: Result<Option<Written>, Error>,
    ) -> Result<BatchResult, SqlError> {
        self.permit = None;
        let mut written = response?.expect("a write has an outcome");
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

    fn only_result(&mut self, response: Result<Option<Written>, Error>) -> StepResult {
        match <[_; 1]>::try_from(self.batch_result(response)?.steps) {
            Ok([Some(result)]) => result,
            _ => Err(used_key()),
        }
    }

    /// The response to a repeated COMMIT whose key belongs to a write that has succeeded.
    fn earlier_commit(&self) -> StepResult {
        let text = "outcome unknown: no transaction is active, and the write that has used this \
                    idempotency key may be another one. Read the data to find out";
        match self.session.asks_since {
            Some(began) if self.session.raft_index > Some(began) => done(),
            Some(_) => Err(used_key()),
            None => Err(SqlError::new(Code::OUTCOME_UNKNOWN, text)),
        }
    }

    /// The result of a COMMIT. A conflict is at the position of the step that caused it, or at
    /// position 0 if that is unknown.
    fn commit_result(&mut self, response: Result<Option<Written>, Error>) -> StepResult {
        let mut steps = self.batch_result(response)?.steps;
        let last = steps.pop().flatten();
        let Some(result) = last.filter(|_| steps.iter().all(Option::is_none)) else {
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
}

fn used_key() -> SqlError {
    SqlError::new(Code::ERROR, "the idempotency key was used for another request")
}
