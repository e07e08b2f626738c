//! What a read must wait for, so that it keeps the promise of its level.
//!
//! A node that does not lead asks the leader for one number: the index that it must have applied.
//! The leader may be asked any number of times. If this node's applier is too busy to get there
//! soon, the permit of a `weak` read names that index, and the leader runs the read. So it
//! does at any level if this replica does not agree with the stamp on the leader's response.

use super::{Destination, ElectionWait, retry_at};
use crate::coordinator::{Consistency, ReadPurpose, RequestOptions};
use crate::coordinator::{Error, ReadPermit, access};
use crate::node::NodeError;
use crate::node::repair::verify::Stamp;
use crate::node::state::shared::SharedState;
use ferrolite_base::sys::mutant::mutant;
use ferrolite_transport::net::CallError;
use ferrolite_transport::net::call::{CallAnswer, FailureKind, ReadLevel};
use raft::{Index, Term};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// As good as no limit, and an `Instant` can hold it.
const TIMEOUT_MAX: Duration = Duration::from_secs(u32::MAX as u64);

/// How long a `weak` read waits for a busy applier, before the leader runs it.
const BUSY_WAIT_MAX: Duration = Duration::from_millis(200);

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Finds out who leads; [`Read::routed`] follows.
    Route,
    /// The same at a later time.
    RouteAt(Instant),
    /// Sends the client to the leader.
    Redirect {
        timeout: Duration,
    },
    /// Asks a quorum whether this node leads; [`Read::confirmed`] follows.
    Confirm,
    /// Puts an empty entry through the log, and finishes when that is applied.
    Barrier,
    /// Asks the leader; [`Read::on_response`] follows.
    Ask {
        level: ReadLevel,
        timeout: Duration,
    },
    /// Waits until this node has applied `index`; [`Read::applied`] follows. If the leader has
    /// named the index, it is committed in `term` or before.
    Await {
        index: Index,
        term: Option<Term>,
        timeout: Duration,
    },
    Finish(Result<ReadPermit, Error>),
}

pub struct Read {
    level: ReadLevel,
    purpose: ReadPurpose,
    redirect: bool,
    timeout: Duration,
    deadline: Instant,
    /// How long this node may take to apply the leader's index.
    apply_timeout: Duration,
    /// How often the leader was asked.
    attempts: u32,
    election: ElectionWait,
    /// What the end of the wait for an index gives. `None`: the read begins again.
    permit: Option<ReadPermit>,
    may_delegate: bool,
    /// If the leader may run the read: the index that it has named, and the end of the wait for it.
    awaited: Option<(Index, Instant)>,
    /// What this replica must agree with, and the index that the read must see.
    stamp: Option<(Stamp, Index)>,
    /// Only this replica can serve the read.
    is_bound: bool,
    /// Such a read waits until then for the replica to agree.
    agrees_by: Option<Instant>,
}

/// The level of a read that needs the leader; `None`: it needs nobody.
pub fn leader_level(level: Consistency, node: &SharedState) -> Option<ReadLevel> {
    match level {
        Consistency::Auto if node.raft.status.lock().voter => Some(ReadLevel::Weak),
        Consistency::None | Consistency::Auto => None,
        Consistency::Weak => Some(ReadLevel::Weak),
        Consistency::Linearizable => Some(ReadLevel::Linearizable),
        Consistency::Strong => Some(ReadLevel::Strong),
    }
}

impl Read {
    /// Its first step is [`Step::Route`].
    pub fn new(
        now: Instant,
        level: ReadLevel,
        options: &RequestOptions,
        election: ElectionWait,
    ) -> Read {
        let timeout = options.timeout.min(TIMEOUT_MAX);
        Read {
            level,
            purpose: options.purpose,
            redirect: options.redirect,
            timeout,
            deadline: now + timeout,
            apply_timeout: options.linearizable_timeout,
            attempts: 0,
            election,
            permit: None,
            may_delegate: false,
            awaited: None,
            stamp: None,
            is_bound: false,
            agrees_by: None,
        }
    }

    /// The leader cannot run this read.
    pub fn bind_to_replica(&mut self) {
        self.is_bound = true;
    }

    /// The leader can run reads for this node.
    pub fn allow_delegation(&mut self) {
        self.may_delegate = self.is_weak() && !self.is_bound;
    }

    pub fn is_weak(&self) -> bool {
        self.level == ReadLevel::Weak
    }

    pub fn routed(
        &mut self,
        now: Instant,
        destination: Result<Destination, Error>,
        node: &SharedState,
    ) -> Step {
        let timeout = self.deadline.saturating_duration_since(now);
        match destination {
            // It may have been found out while the read waited.
            _ if self.is_bound && node.copy.quarantine.is_on() => {
                Step::Finish(Err(Error::Quarantined))
            }
            Ok(Destination::Here) | Err(_) if node.copy.quarantine.is_marked() => {
                Step::Finish(Err(Error::Quarantined))
            }
            // It is about to hand over.
            Ok(Destination::Here) if node.copy.quarantine.is_held() => {
                self.later(now, Error::Quarantined)
            }
            Ok(Destination::Here) => self.serve_here(timeout, node),
            Ok(Destination::Leader) if self.redirect => Step::Redirect { timeout },
            Ok(Destination::Leader) => {
                if self.attempts == 0 {
                    access::count_remote(self.purpose.into(), false);
                }
                self.attempts += 1;
                self.election.end();
                Step::Ask { level: self.level, timeout }
            }
            Err(Error::LeaderNotFound) if self.redirect => {
                Step::Finish(Err(Error::RedirectUnknown))
            }
            // An election is under way. The first attempt usually does not wait for it.
            Err(error) if self.attempts == 0 && !self.election.waits_from_start => {
                Step::Finish(Err(error))
            }
            Err(error) if self.election.goes_on(now) => self.later(now, error),
            Err(error) => self.fail(error),
        }
    }

    fn serve_here(&mut self, timeout: Duration, node: &SharedState) -> Step {
        self.attempts = 0;
        self.stamp = None;
        self.election.end();
        let leads_from = Index(node.raft.leads_from.load(Ordering::Acquire));
        let is_current =
            node.applier.applied.get() >= leads_from || mutant!("weak_read_of_a_new_leader");
        match (self.level, check_ready(node)) {
            (ReadLevel::Strong, _) => Step::Barrier,
            (_, Err(error)) => Step::Finish(Err(error)),
            (ReadLevel::Linearizable, _) => match *node.freshness.sole_voter_commit.lock() {
                Some(commit) => self.await_index(commit, None, ReadPermit::default()),
                None => Step::Confirm,
            },
            (ReadLevel::Weak, _) if node.unconfirmed_lead_age().is_some() => Step::Confirm,
            (ReadLevel::Weak, _) if is_current => Step::Finish(Ok(ReadPermit::default())),
            // A new leader may not have applied yet what the one before it has acknowledged.
            (ReadLevel::Weak, _) => Step::Await { index: leads_from, term: None, timeout },
        }
    }

    pub fn confirmed(
        &mut self,
        now: Instant,
        index: Result<Index, NodeError>,
        node: &SharedState,
    ) -> Step {
        debug_assert!(self.level != ReadLevel::Strong, "a strong read goes through the log");
        match index {
            Ok(index) => self.await_index(index, None, ReadPermit::default()),
            Err(NodeError::NotLeader)
                if !self.election.waits_from_start && node.raft.leader.lock().is_none() =>
            {
                Step::Finish(Err(Error::LeaderNotFound))
            }
            // Another node leads now, and can be asked.
            Err(NodeError::NotLeader) if !self.redirect => {
                self.deadline = now + self.timeout;
                Step::Route
            }
            Err(error) => Step::Finish(Err(error.into())),
        }
    }

    /// The outcome of [`Step::Barrier`], which a leader refuses while it hands over.
    pub fn barrier_passed(&mut self, now: Instant, permit: Result<ReadPermit, Error>) -> Step {
        debug_assert_eq!(self.level, ReadLevel::Strong, "only a strong read goes through the log");
        match permit {
            Err(error @ (Error::NotLeader | Error::LeadershipLost))
                if self.election.waits_from_start =>
            {
                self.later(now, error)
            }
            permit => Step::Finish(permit),
        }
    }

    /// The response of the node at the address `leader`.
    pub fn on_response(
        &mut self,
        now: Instant,
        response: Result<CallAnswer, CallError>,
        leader: String,
        node: &SharedState,
    ) -> Step {
        let (response, stamp) = Stamp::detach(response);
        match response {
            Ok(CallAnswer::Readable { term, index, logged }) => {
                let index = stamp.map_or(index, |stamp| index.max(stamp.index()));
                self.stamp = stamp.map(|stamp| (stamp, index));
                let permit = ReadPermit { raft_index: logged, served_by: Some(leader) };
                if node.copy.quarantine.is_on() {
                    return self.leave_to_leader(now, index, permit, node);
                }
                if !self.may_delegate || node.applier.applied.get() >= index {
                    return self.await_index(index, Some(term), permit);
                }
                (self.permit, self.awaited) =
                    (Some(permit), Some((index, now + self.apply_timeout)));
                // The wait counts from the start of the write, so later reads do not wait.
                let since = node.applying.current().map_or(now, |running| running.entry_since);
                let wait = (since + BUSY_WAIT_MAX).saturating_duration_since(now);
                Step::Await { index, term: Some(term), timeout: wait.min(self.apply_timeout) }
            }
            Ok(CallAnswer::NotLeader { .. }) => self.later(now, Error::NotLeader),
            Ok(CallAnswer::Failed(failure))
                if matches!(failure.kind, FailureKind::Unknown | FailureKind::NotReady) =>
            {
                self.later(now, Error::Request(failure.text))
            }
            Ok(response) => Step::Finish(Err(access::error_of(Ok(response), self.purpose.into()))),
            Err(error) => self.later(now, Error::Request(error.into_text())),
        }
    }

    fn await_index(&mut self, index: Index, term: Option<Term>, permit: ReadPermit) -> Step {
        self.permit = Some(permit);
        Step::Await { index, term, timeout: self.apply_timeout }
    }

    pub fn applied(
        &mut self,
        now: Instant,
        applied: Result<(), Error>,
        node: &SharedState,
    ) -> Step {
        if let (Err(Error::FsmTimeout { .. }), Some((index, until))) = (&applied, self.awaited) {
            debug_assert!(
                self.is_weak() && !self.is_bound,
                "only a weak read avoids a busy applier"
            );
            // Entries that have arrived may be waiting for a slow disk.
            let has_arrived = node.raft.status.lock().last_log_index >= index.0;
            let is_busy = has_arrived || node.is_applying.load(Ordering::Relaxed);
            if is_busy || node.copy.quarantine.is_on() {
                let permit = self.permit.take().unwrap_or_default();
                return Step::Finish(Ok(ReadPermit { raft_index: Some(index), ..permit }));
            }
            // The entries have not arrived. Results would come over the same slow link.
            if now < until {
                return Step::Await { index, term: None, timeout: BUSY_WAIT_MAX.min(until - now) };
            }
        }
        match (applied, self.permit.take()) {
            (Err(error), _) => Step::Finish(Err(error)),
            (Ok(()), Some(permit)) => match self.stamp.take() {
                Some((stamp, index)) if !node.agrees_with(&stamp) => {
                    self.leave_to_leader(now, index, permit, node)
                }
                _ => Step::Finish(Ok(permit)),
            },
            // Another node may lead by now.
            (Ok(()), None) => Step::Route,
        }
    }

    /// This replica must not serve the read. A read that is bound to it waits, because a check may
    /// clear the replica, or the leader may reach an entry at which the two can be compared.
    fn leave_to_leader(
        &mut self,
        now: Instant,
        index: Index,
        permit: ReadPermit,
        node: &SharedState,
    ) -> Step {
        if !self.is_bound {
            return Step::Finish(Ok(ReadPermit { raft_index: Some(index), ..permit }));
        }
        // The replica has all that the level asks for.
        self.level = ReadLevel::Weak;
        let wait = self.apply_timeout.min(self.deadline.saturating_duration_since(now) / 2);
        match retry_at(now, *self.agrees_by.get_or_insert(now + wait)) {
            Some(at) => Step::RouteAt(at),
            None if node.agreement.differs() => self.fail(Error::Quarantined),
            None => self.fail(Error::StoreNotReady),
        }
    }

    /// Asks again soon. If no time is left, fails with `why`.
    fn later(&self, now: Instant, why: Error) -> Step {
        retry_at(now, self.deadline).map_or_else(|| self.fail(why), Step::RouteAt)
    }

    fn fail(&self, why: Error) -> Step {
        access::count_remote(self.purpose.into(), true);
        Step::Finish(Err(why))
    }
}

/// After a start, the log that was there must be applied first: reads would show the past before
/// that.
pub fn check_ready(node: &SharedState) -> Result<(), Error> {
    match node.applier.caught_up.load(Ordering::Acquire) {
        true => Ok(()),
        false => Err(Error::StoreNotReady),
    }
}

/// A read of level none may set a limit to the age of the replica.
pub fn check_fresh(node: &SharedState, options: &RequestOptions) -> Result<(), Error> {
    if node.is_set_back.load(Ordering::Relaxed) {
        check_ready(node)?;
    }
    let is_fresh = options.freshness.is_zero()
        || node.staleness(options.freshness_strict).is_some_and(|age| age <= options.freshness);
    if is_fresh { Ok(()) } else { Err(Error::StaleRead) }
}

/// That a later index is applied proves nothing about one that a new history has skipped.
pub fn check_not_lost(node: &SharedState, min_index: Index) -> Result<(), Error> {
    if min_index == Index(0) {
        return Ok(());
    }
    match node.lost_indexes.lock().iter().rfind(|lost| lost.contains(&min_index)) {
        None => Ok(()),
        Some(lost) => Err(Error::Request(format!(
            "index {min_index}: the write was lost in a recovery or a restore, which kept the log \
             up to index {}",
            lost.start.0 - 1
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn read(now: Instant, level: ReadLevel) -> (Read, SharedState) {
        let node = SharedState::default();
        node.applier.caught_up.store(true, Ordering::Release);
        let options = RequestOptions {
            timeout: 5 * SECOND,
            linearizable_timeout: SECOND,
            ..Default::default()
        };
        (Read::new(now, level, &options, ElectionWait::new(10 * SECOND)), node)
    }

    #[test]
    fn a_deposed_leader_asks_its_successor_and_waits_for_the_index_that_it_names() {
        let now = Instant::now();
        let (mut read, node) = read(now, ReadLevel::Linearizable);
        assert_eq!(read.routed(now, Ok(Destination::Here), &node), Step::Confirm);
        *node.raft.leader.lock() = Some(("b".into(), "b:1".into()));
        assert_eq!(read.confirmed(now, Err(NodeError::NotLeader), &node), Step::Route);
        let ask = Step::Ask { level: ReadLevel::Linearizable, timeout: 5 * SECOND };
        assert_eq!(read.routed(now, Ok(Destination::Leader), &node), ask);
        let (term, index) = (Term(2), Index(9));
        let step = read.on_response(
            now,
            Ok(CallAnswer::Readable { term, index, logged: None }),
            "b:1".into(),
            &node,
        );
        assert_eq!(step, Step::Await { index, term: Some(term), timeout: SECOND });
        let permit = ReadPermit { raft_index: None, served_by: Some("b:1".into()) };
        assert_eq!(read.applied(now, Ok(()), &node), Step::Finish(Ok(permit)));
    }

    #[test]
    fn only_a_weak_read_behind_a_busy_applier_is_left_to_the_leader() {
        let (now, term, index) = (Instant::now(), Term(2), Index(9));
        let late = Error::FsmTimeout { index: 9 };
        let behind = |level| {
            let (mut read, node) = read(now, level);
            read.allow_delegation();
            let response = Ok(CallAnswer::Readable { term, index, logged: None });
            let step = read.on_response(now, response, "b:1".into(), &node);
            (read, node, step)
        };
        let (mut weak, node, step) = behind(ReadLevel::Weak);
        assert_eq!(step, Step::Await { index, term: Some(term), timeout: BUSY_WAIT_MAX });
        let again = Step::Await { index, term: None, timeout: BUSY_WAIT_MAX };
        assert_eq!(weak.applied(now + BUSY_WAIT_MAX, Err(late.clone()), &node), again);
        node.is_applying.store(true, Ordering::Relaxed);
        let permit = ReadPermit { raft_index: Some(index), served_by: Some("b:1".into()) };
        assert_eq!(weak.applied(now, Err(late.clone()), &node), Step::Finish(Ok(permit)));
        let failed = Step::Finish(Err(late.clone()));
        let (mut linearizable, ..) = behind(ReadLevel::Linearizable);
        assert_eq!(linearizable.applied(now, Err(late.clone()), &node), failed);
        let (mut weak, idle, _) = behind(ReadLevel::Weak);
        assert_eq!(weak.applied(now + SECOND, Err(late), &idle), failed);
    }

    #[test]
    fn the_leader_is_asked_again_until_the_deadline() {
        let now = Instant::now();
        let (mut read, node) = read(now, ReadLevel::Weak);
        read.routed(now, Ok(Destination::Leader), &node);
        let lost = Err(CallError::Unknown("reset".into()));
        assert!(matches!(read.on_response(now, lost, String::new(), &node), Step::RouteAt(_)));
        let mut without_leader = |at| read.routed(at, Err(Error::LeaderNotFound), &node);
        assert!(matches!(without_leader(now + 4 * SECOND), Step::RouteAt(_)));
        assert_eq!(without_leader(now + 5 * SECOND), Step::Finish(Err(Error::LeaderNotFound)));
    }
}
