//! The state machine of a write that must be applied exactly once, whichever node leads. It retries
//! until the outcome is known or the deadline passes. `write::submit` carries out each [`Step`].
//!
//! Retries are safe because the write carries a request id. The database keeps the ids and outcomes
//! of recent entries, and an entry whose id is known changes nothing. Old ids expire, so an id says
//! after which index it was issued, and is refused if the kept ids do not reach back that far. If a
//! failed write may have reached a log, the client learns that the outcome is unknown.

use super::{Destination, ElectionWait, retry_at};
use crate::coordinator::{Error, Written, access};
use crate::node::NodeError;
use crate::node::handle::AppliedEntry;
use ferrolite_base::command::{Action, Command, Outcome, Repeat, RequestId, codec};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_base::telemetry::vars;
use ferrolite_sql::{NoSpace, TEXT_NO_KEYS, TEXT_USE_BATCHES, has_delete};
use ferrolite_transport::net::CallError;
use ferrolite_transport::net::call::{CallAnswer, FailureKind};
use raft::{Index, LogId};
use std::time::{Duration, Instant};

/// The time reserved for logging a write after its wait for the write lock.
const LOG_TIME_MIN: Duration = Duration::from_secs(1);
/// Each attempt sends the whole commit, so a retry waits one more second per this many bytes.
const RETRIED_BYTES_PER_S: usize = 32 << 20;

/// How long a request that may take `timeout` waits for the write lock. The rest of its time is for
/// the log. With a `timeout` of zero, this wait may take an hour.
pub fn lock_wait_max(timeout: Duration) -> Duration {
    let for_log = (timeout / 6).max(LOG_TIME_MIN).min(timeout / 2);
    if timeout.is_zero() { Duration::from_secs(3600) } else { timeout - for_log }
}

pub enum Step {
    /// Proposes here; [`Write::applied_here`] follows. Only the first attempt `may_block`.
    Propose {
        payload: Vec<u8>,
        may_block: bool,
    },
    /// Sends the write to the leader; [`Write::on_response`] follows.
    Forward {
        payload: Vec<u8>,
        timeout: Duration,
    },
    /// [`Write::attempt`] follows at this time.
    RetryAt(Instant),
    /// Draws random bytes for [`Write::renew_id`].
    DrawId {
        after: Index,
    },
    Finish(Result<Written, Error>),
}

pub struct Write {
    action: Action,
    request: RequestId,
    deadline: Instant,
    /// When a transaction that holds the write lock must yield it to this write.
    needs_lock_at: Instant,
    attempts: u32,
    election: ElectionWait,
    /// At least one attempt was routed to another node.
    is_remote: bool,
    /// An attempt may have reached a log, and may still be applied.
    may_be_logged: bool,
    /// This node's applied index before the first attempt. Any entry of this write comes later.
    began_at: Index,
}

impl Write {
    pub fn new(
        now: Instant,
        (action, mut request): (Action, RequestId),
        timeout: Duration,
        election: ElectionWait,
        applied: Index,
    ) -> Write {
        if request.is_short_lived && request.issued_after == Index(0) {
            // This node may have been suspended while its client retried elsewhere and the key
            // expired. Its applied index then predates the kept ids, so the write is refused.
            request.issued_after = applied.max(Index(1));
        }
        Write {
            action,
            request,
            deadline: now + timeout,
            needs_lock_at: now + lock_wait_max(timeout),
            attempts: 0,
            election,
            is_remote: false,
            may_be_logged: false,
            began_at: applied,
        }
    }

    pub fn request(&self) -> &RequestId {
        &self.request
    }

    pub fn action(&self) -> &Action {
        &self.action
    }

    /// Leaves out an attempt for which this node has no memory now.
    pub fn postpone(&mut self, now: Instant) -> Step {
        self.retry_or_fail(now, Error::EnqueueTimeout)
    }

    /// Frees the statements. [`Write::restore`] must precede the next attempt.
    pub fn drop_statements(&mut self) {
        match &mut self.action {
            Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
                request.statements = Vec::new()
            }
            Action::Batch(batch) => batch.steps = Vec::new(),
            _ => {}
        }
    }

    pub fn restore(&mut self, action: Action) {
        self.action = action;
    }

    /// Makes one attempt, here or on the leader.
    pub fn attempt(&mut self, now: Instant, destination: Result<Destination, Error>) -> Step {
        if self.may_be_logged {
            debug_assert!(
                self.request.issued_after > Index(0),
                "a repeated write is refused once its id may be forgotten"
            );
            debug_assert!(
                !matches!(&self.action, Action::Commit(commit) if !commit.is_resent),
                "the leader learns that a commit may be in the log already"
            );
        }
        self.attempts += 1;
        let is_first = self.attempts == 1;
        if !is_first {
            vars::cluster::NUM_CLIENT_RETRIES.add(1);
        }
        match destination {
            Ok(Destination::Here) => {
                Step::Propose { payload: self.payload(now), may_block: is_first }
            }
            Ok(Destination::Leader) => self.forward(now),
            Err(Error::Quarantined) => self.retry_or_fail(now, Error::Quarantined),
            // No leader is known. A first attempt waits only if one is expected, as in a hand-over.
            Err(Error::LeaderNotFound)
                if (!is_first || self.election.waits_from_start) && self.election.goes_on(now) =>
            {
                self.retry_or_fail(now, Error::LeaderNotFound)
            }
            Err(error) => self.fail(error),
        }
    }

    fn payload(&self, now: Instant) -> Vec<u8> {
        let mut payload = Command::encode_unstamped(&self.action, Some(&self.request));
        codec::limit_wait(&mut payload, self.needs_lock_at.saturating_duration_since(now));
        payload
    }

    fn forward(&mut self, now: Instant) -> Step {
        self.election.end();
        if let Some(operation) = access::of_action(&self.action).filter(|_| !self.is_remote) {
            access::count_remote(operation, false);
        }
        self.is_remote = true;
        let timeout = self.deadline.saturating_duration_since(now);
        if timeout.is_zero() {
            return self.fail(Error::Request("timeout waiting for the leader".into()));
        }
        Step::Forward { payload: self.payload(now), timeout }
    }

    /// Handles the response to [`Step::Forward`] from the node at the address `leader`.
    pub fn on_response(
        &mut self,
        now: Instant,
        response: Result<CallAnswer, CallError>,
        leader: String,
    ) -> Step {
        match response {
            Ok(CallAnswer::Written { id, outcome }) => match Outcome::decode(&outcome) {
                Ok(outcome) => self.applied(AppliedEntry { id, outcome }, Some(leader)),
                Err(error) => {
                    self.misunderstood(format!("the leader's response cannot be decoded: {error}"))
                }
            },
            Ok(CallAnswer::NotLeader { .. }) => self.retry_or_fail(now, Error::NotLeader),
            Ok(CallAnswer::Failed(failure)) => match failure.kind {
                FailureKind::Refused => self.fail(Error::Request(failure.text)),
                FailureKind::NoSpace => self.fail(Error::NoSpace(failure.text)),
                // An earlier attempt may have reached a leader that knows the caller.
                FailureKind::Unauthorized => {
                    let refused = access::of_action(&self.action).map(Error::Unauthorized);
                    self.fail(refused.unwrap_or(Error::Request(failure.text)))
                }
                FailureKind::NotReady => self.retry_or_fail(now, Error::Request(failure.text)),
                FailureKind::Unknown => self.retry_unknown(now, Error::Request(failure.text)),
            },
            Ok(_) => self.misunderstood("unexpected type of response from the leader".into()),
            Err(CallError::NotSent(text)) => self.retry_or_fail(now, Error::Request(text)),
            Err(CallError::Unknown(text)) => self.retry_unknown(now, Error::Request(text)),
        }
    }

    pub fn applied_here(&mut self, now: Instant, applied: Result<AppliedEntry, NodeError>) -> Step {
        match applied {
            Ok(applied) => self.applied(applied, None),
            Err(NodeError::NotLeader | NodeError::Overwritten | NodeError::RetryToLookUp) => {
                self.retry_or_fail(now, Error::NotLeader)
            }
            Err(NodeError::LeadershipLost) => self.retry_unknown(now, Error::LeadershipLost),
            // A commit may wait behind another large one, and its client cannot simply repeat it.
            Err(NodeError::EnqueueTimeout)
                if self.attempts > 1 || matches!(self.action, Action::Commit(_)) =>
            {
                self.retry_or_fail(now, Error::EnqueueTimeout)
            }
            Err(error) => self.fail(error.into()),
        }
    }

    fn applied(&mut self, AppliedEntry { id, outcome }: AppliedEntry, by: Option<String>) -> Step {
        // An id that this node has just drawn looks expired only because this node is far behind
        // the log. Nothing was applied, so a retry under a new id is safe.
        if outcome.repeat == Repeat::Expired
            && !self.may_be_logged
            && !self.request.is_from_client()
        {
            return Step::DrawId { after: id.index };
        }
        self.finish(written(id, outcome).map(|written| Written { served_by: by, ..written }))
    }

    /// Tries again under a new id, which the log up to `after` cannot contain.
    pub fn renew_id(
        &mut self,
        now: Instant,
        random: Result<[u8; 16], Error>,
        after: Index,
    ) -> Step {
        debug_assert!(!self.request.is_from_client(), "a client's key is never replaced");
        match random {
            Ok(random) => {
                let sender = std::mem::take(&mut self.request.sender);
                self.request = RequestId::from_server(random, after).sent_by(sender);
            }
            Err(error) => return self.fail(error),
        }
        let why = Error::Request("the leader keeps request ids for too short a time".into());
        self.retry_or_fail(now, why)
    }

    /// Retries after an attempt whose outcome is unknown.
    fn retry_unknown(&mut self, now: Instant, why: Error) -> Step {
        self.may_be_logged = true;
        if mutant!("resent_under_a_new_id") && self.is_remote && !self.request.is_from_client() {
            return Step::DrawId { after: self.began_at };
        }
        self.retry_or_fail(now, why)
    }

    /// Fails on an unreadable response, which a retry would get again. The write may be applied.
    fn misunderstood(&mut self, why: String) -> Step {
        self.may_be_logged = true;
        self.fail(Error::Request(why))
    }

    /// Tries again soon. If no time is left, fails with `why`.
    fn retry_or_fail(&mut self, now: Instant, why: Error) -> Step {
        if self.may_be_logged && self.request.issued_after == Index(0) {
            // An earlier attempt may have been applied, and its id forgotten since. Then the next
            // attempt must be refused, not applied. What the client did with its key before this
            // request is not known here.
            self.request.issued_after = self.began_at.max(Index(1));
        }
        let mut pause = Duration::ZERO;
        if let Action::Commit(commit) = &mut self.action {
            commit.is_resent = self.may_be_logged;
            let seconds = commit.steps.view().encoded_bytes() / RETRIED_BYTES_PER_S;
            pause = Duration::from_secs(seconds as u64);
        }
        retry_at(now + pause, self.deadline).map_or_else(|| self.fail(why), Step::RetryAt)
    }

    fn fail(&self, why: Error) -> Step {
        self.finish(Err(match self.may_be_logged {
            true => Error::OutcomeUnknown { why: why.to_string(), key: client_key(&self.request) },
            false => why,
        }))
    }

    fn finish(&self, mut result: Result<Written, Error>) -> Step {
        if let Err(Error::NoSpace(why)) = &mut result
            && NoSpace::of(why).is_some()
            && has_delete(&self.action)
        {
            *why = format!("{why}: {TEXT_USE_BATCHES}");
        }
        if let Some(operation) = access::of_action(&self.action)
            && self.is_remote
            && result.is_err()
        {
            access::count_remote(operation, true);
        }
        Step::Finish(result)
    }
}

/// The client's response for the entry `id`, which is applied.
pub fn written(id: LogId, outcome: Outcome) -> Result<Written, Error> {
    match (outcome.request_error, outcome.repeat) {
        (Some(why), Repeat::Expired) => Err(Error::OutcomeUnknown { why, key: None }),
        (Some(text), _) if NoSpace::of(&text).is_some() || text == TEXT_NO_KEYS => {
            Err(Error::NoSpace(text))
        }
        (Some(text), _) => Err(Error::Request(text)),
        (None, repeat) => {
            // A repeat changed nothing. The write that it repeats has its own position in the log.
            let at = if let Repeat::Of(first) = repeat { first } else { id };
            let is_repeat = at != id;
            Ok(Written {
                results: outcome.results,
                raft_index: at.index,
                served_by: None,
                is_repeat,
            })
        }
    }
}

/// The key as the client sent it.
fn client_key(request: &RequestId) -> Option<String> {
    // The first byte is the kind of id. Anything that a node has appended follows a line break.
    let key = request.key()[1..].split(|byte| *byte == b'\n').next()?;
    (request.is_from_client() && !key.is_empty()).then(|| String::from_utf8_lossy(key).into_owned())
}

#[cfg(test)]
mod tests;
