//! A write that must be applied exactly once, whichever node leads: it is tried until its outcome
//! is known or its time is over.
//!
//! A write may be tried again because it carries a request id. The database keeps the ids and
//! outcomes of recent entries, and an entry whose id is known changes nothing. If an attempt
//! certainly never reached a log, it is always safe to try again. If an attempt is still open at
//! the deadline, the client is told that the outcome is unknown.

use super::leader::{Leader, Place};
use super::write::{WriteDone, Written, written};
use super::{Coordinator, Error, access};
use crate::auth::Callers;
use crate::command::{Action, Command, Outcome, Repeat, RequestId, codec};
use crate::net::CallError;
use crate::net::call::{Call, CallAnswer, FailureKind, WriteCall};
use crate::node::NodeError;
use crate::node::handle::AppliedEntry;
use crate::sys::random;
use crate::telemetry::vars;
use raft::{Index, LogId};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Between two attempts. An election takes about a second, but a leader's address that is out of
/// date is corrected much sooner.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// What a write needs after it has waited for the write lock.
const LOG_TIME_MIN: Duration = Duration::from_secs(1);

/// How long a request that may take `timeout` waits for the write lock. The rest of its time is for
/// the log. A `timeout` of zero is no limit.
pub(super) fn lock_wait_max(timeout: Duration) -> Duration {
    let for_log = (timeout / 6).max(LOG_TIME_MIN).min(timeout / 2);
    if timeout.is_zero() { Duration::from_secs(3600) } else { timeout - for_log }
}

/// See the module.
pub struct Submission {
    coordinator: Arc<Coordinator>,
    action: Action,
    request: RequestId,
    /// The leader must permit the action to them.
    callers: Callers,
    deadline: Instant,
    /// Then the holder of the write lock must give way.
    needs_lock_at: Instant,
    attempts: u32,
    /// Since when no leader is known.
    lost_at: Option<Instant>,
    /// The leader was another node, at least once.
    is_remote: bool,
    /// An attempt may have reached a log, and may still be applied.
    open: bool,
    /// The index that this node had applied before the first attempt. Every attempt has a later
    /// one.
    began_at: Index,
    done: WriteDone,
}

impl Submission {
    pub fn new(
        coordinator: Arc<Coordinator>,
        action: Action,
        request: RequestId,
        callers: Callers,
        timeout: Duration,
        done: WriteDone,
    ) -> Box<Submission> {
        let (began_at, now) = (coordinator.applied_index(), Instant::now());
        Box::new(Submission {
            coordinator,
            action,
            request,
            callers,
            deadline: now + timeout,
            needs_lock_at: now + lock_wait_max(timeout),
            attempts: 0,
            lost_at: None,
            is_remote: false,
            open: false,
            began_at,
            done,
        })
    }

    /// Makes one attempt, here or on the leader.
    pub fn attempt(mut self: Box<Self>) {
        self.attempts += 1;
        if self.attempts > 1 {
            vars::cluster::NUM_CLIENT_RETRIES.add(1);
        }
        let coordinator = Arc::clone(&self.coordinator);
        match coordinator.place() {
            Ok(Place::Here(node)) if node.is_quarantined() => self.later(Error::Quarantined),
            Ok(Place::Here(node)) => {
                let payload = self.payload();
                // Later attempts run on the timer's thread, which must not block.
                let node = if self.attempts == 1 { node.clone() } else { node.without_waiting() };
                let applied = Box::new(move |applied| self.applied_here(applied));
                node.propose_encoded(payload, applied);
            }
            Ok(Place::Leader(leader)) => {
                self.lost_at = None;
                self.ask(leader);
            }
            // An election is under way. The first attempt does not wait for it.
            Err(Error::LeaderNotFound)
                if self.attempts > 1 && coordinator.awaits_leader(&mut self.lost_at) =>
            {
                self.later(Error::LeaderNotFound);
            }
            Err(error) => self.fail(error),
        }
    }

    fn payload(&self) -> Vec<u8> {
        let mut payload = Command::encode_unstamped(&self.action, Some(&self.request));
        let wait_max = self.needs_lock_at.saturating_duration_since(Instant::now());
        codec::limit_wait(&mut payload, wait_max);
        payload
    }

    fn ask(mut self: Box<Self>, leader: Leader<'_>) {
        if let Some(operation) = access::of_action(&self.action).filter(|_| !self.is_remote) {
            access::count_remote(operation, false);
        }
        self.is_remote = true;
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return self.fail(Error::Request("timeout waiting for the leader".into()));
        }
        let payload = self.payload();
        let address = leader.address.clone();
        let call = Call::Write(WriteCall { payload }).in_name_of(self.callers.clone());
        let answered = Box::new(move |answer| self.answered(answer, address));
        leader.call_while_it_leads(call, left, answered);
    }

    fn answered(mut self: Box<Self>, answer: Result<CallAnswer, CallError>, leader: String) {
        match answer {
            Ok(CallAnswer::Written { id, outcome }) => match Outcome::decode(&outcome) {
                Ok(outcome) if self.is_refused_though_new(&outcome) => self.attempt_with_new_id(id),
                Ok(outcome) => {
                    let written = written(id, outcome)
                        .map(|written| Written { served_by: Some(leader), ..written });
                    self.finish(written);
                }
                Err(error) => self
                    .fail(Error::Request(format!("the leader's answer cannot be read: {error}"))),
            },
            Ok(CallAnswer::NotLeader { .. }) => self.later(Error::NotLeader),
            Ok(CallAnswer::Failed(failure)) => match failure.kind {
                FailureKind::Refused => self.finish(Err(Error::Request(failure.text))),
                FailureKind::NoSpace => self.fail(Error::NoSpace(failure.text)),
                // An earlier attempt may have reached a leader that knows the caller.
                FailureKind::Unauthorized => {
                    let refused = access::of_action(&self.action).map(Error::Unauthorized);
                    self.fail(refused.unwrap_or(Error::Request(failure.text)));
                }
                FailureKind::NotReady => self.later(Error::Request(failure.text)),
                FailureKind::Unknown => {
                    self.open = true;
                    self.later(Error::Request(failure.text));
                }
            },
            Ok(_) => {
                self.fail(Error::Request("the leader gave an answer to another question".into()))
            }
            Err(CallError::NotSent(text)) => self.later(Error::Request(text)),
            Err(CallError::Unknown(text)) => {
                self.open = true;
                self.later(Error::Request(text));
            }
        }
    }

    fn applied_here(mut self: Box<Self>, applied: Result<AppliedEntry, NodeError>) {
        match applied {
            Ok(applied) if self.is_refused_though_new(&applied.outcome) => {
                self.attempt_with_new_id(applied.id)
            }
            Ok(applied) => self.finish(written(applied.id, applied.outcome)),
            Err(NodeError::NotLeader | NodeError::Overwritten) => self.later(Error::NotLeader),
            Err(NodeError::LeadershipLost) => {
                self.open = true;
                self.later(Error::LeadershipLost);
            }
            Err(NodeError::EnqueueTimeout) if self.attempts > 1 => {
                self.later(Error::EnqueueTimeout)
            }
            Err(error) => self.fail(error.into()),
        }
    }

    /// The leader says that this id is older than the ids that it still keeps. But the id was drawn
    /// for this attempt. So this node is far behind the log, and certainly nothing was applied.
    fn is_refused_though_new(&self, outcome: &Outcome) -> bool {
        outcome.repeat == Repeat::Expired && !self.open && !self.request.is_from_client()
    }

    /// Tries again under a new id. The log up to `refused_at` cannot contain that id.
    fn attempt_with_new_id(mut self: Box<Self>, refused_at: LogId) {
        let random = match random::bytes() {
            Ok(random) => random,
            Err(error) => return self.fail(Error::Request(format!("no random numbers: {error}"))),
        };
        self.request = RequestId::from_server(random, refused_at.index, &self.action);
        self.later(Error::Request("the leader keeps request ids for too short a time".into()));
    }

    /// Tries again soon. If no time is left, fails with `why`.
    fn later(mut self: Box<Self>, why: Error) {
        if self.open && self.request.issued_after == Index(0) {
            // An earlier attempt may have been applied, and its id forgotten since. Then the next
            // attempt must be refused, not applied. What the client did with its key before this
            // request is not known here.
            self.request.issued_after = self.began_at.max(Index(1));
        }
        if let Action::Commit(commit) = &mut self.action {
            commit.is_resent = self.open;
        }
        if Instant::now() + RETRY_INTERVAL >= self.deadline {
            return self.fail(why);
        }
        let timer = self.coordinator.timer().clone();
        timer.after(RETRY_INTERVAL, move || self.attempt());
    }

    fn fail(self, why: Error) {
        let error = match self.open {
            true => Error::OutcomeUnknown { why: why.to_string(), key: client_key(&self.request) },
            false => why,
        };
        self.finish(Err(error));
    }

    fn finish(self, result: Result<Written, Error>) {
        if let Some(operation) = access::of_action(&self.action)
            && self.is_remote
            && result.is_err()
        {
            access::count_remote(operation, true);
        }
        (self.done)(result);
    }
}

/// The key as the client sent it.
fn client_key(request: &RequestId) -> Option<String> {
    request.is_from_client().then(|| String::from_utf8_lossy(&request.key()[1..]).into_owned())
}
