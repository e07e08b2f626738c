//! The state machine that decides what a read must wait for to meet its consistency level.
//! `coordinator::read` carries out each [`Step`]. The result is a permit to run the SQL.
//!
//! A follower asks the leader which index it must have applied; asking again is harmless. The read
//! is delegated, which means that its permit names that index and the leader runs the SQL, if:
//!
//! - it is `weak`, and this node's applier is too busy to reach the index soon;
//! - this replica does not match the stamp (the leader's digest) on the response; or
//! - this replica is quarantined, because it is damaged (*held*) or differs from others (*marker*).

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

/// Practically unlimited, but small enough to add to an `Instant`.
const TIMEOUT_MAX: Duration = Duration::from_secs(u32::MAX as u64);

/// How long a `weak` read waits for a busy applier, before the leader runs it.
const BUSY_WAIT_MAX: Duration = Duration::from_millis(200);

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Finds out who leads; [`Read::routed`] follows.
    Route,
    /// As `Route`, at a later time.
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
    /// The permit to give once the awaited index is applied. `None`: the read is routed again.
    permit: Option<ReadPermit>,
    may_delegate: bool,
    /// If the read may be delegated: the index that the leader named, and the deadline to apply it.
    awaited: Option<(Index, Instant)>,
    /// What this replica must agree with, and the index that the read must see.
    stamp: Option<(Stamp, Index)>,
    /// Only this replica can serve the read.
    is_local_only: bool,
    /// Until when a local-only read waits for this replica to match the leader's stamp.
    agrees_by: Option<Instant>,
}

/// The level of a read that needs the leader. `None`: this node serves it without asking.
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
    /// The first step of a new read is [`Step::Route`].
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
            is_local_only: false,
            agrees_by: None,
        }
    }

    /// Forbids delegation: only this replica can serve the read.
    pub fn bind_to_replica(&mut self) {
        self.is_local_only = true;
    }

    /// Lets a weak read be delegated when the applier is busy.
    pub fn allow_delegation(&mut self) {
        self.may_delegate = self.is_weak() && !self.is_local_only;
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
        self.election.waits_from_start |= node.expects_transfer();
        match destination {
            // The replica may have been quarantined while the read waited.
            _ if self.is_local_only && node.copy.quarantine.is_on() => {
                Step::Finish(Err(Error::Quarantined))
            }
            Ok(Destination::Here) | Err(_) if node.copy.quarantine.has_marker() => {
                Step::Finish(Err(Error::Quarantined))
            }
            // A leader whose database is under repair is about to transfer leadership.
            Ok(Destination::Here) if node.copy.quarantine.is_held() => {
                self.retry_or_fail(now, Error::Quarantined)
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
            Err(Error::LeaderNotFound) if self.redirect && !node.expects_transfer() => {
                Step::Finish(Err(Error::RedirectUnknown))
            }
            // No leader is known. A first attempt waits only if one is expected, as in a hand-over.
            Err(error) if self.attempts == 0 && !self.election.waits_from_start => {
                Step::Finish(Err(error))
            }
            Err(error) if self.election.goes_on(now) => self.retry_or_fail(now, error),
            Err(error) => self.fail(error),
        }
    }

    fn serve_here(&mut self, timeout: Duration, node: &SharedState) -> Step {
        self.attempts = 0;
        self.stamp = None;
        self.election.end();
        match (self.level, check_ready(node)) {
            (ReadLevel::Strong, _) => Step::Barrier,
            (_, Err(error)) => Step::Finish(Err(error)),
            (ReadLevel::Linearizable, _) => match *node.freshness.sole_voter_commit.lock() {
                Some(commit) => self.await_index(commit, None, ReadPermit::default()),
                None => Step::Confirm,
            },
            (ReadLevel::Weak, _) if node.has_lease() => serve_weak(timeout, node),
            (ReadLevel::Weak, _) => Step::Confirm,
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
            // It need not wait for the commit index, which a long write may hold up.
            Ok(_) if self.is_weak() => {
                serve_weak(self.deadline.saturating_duration_since(now), node)
            }
            Ok(index) => self.await_index(index, None, ReadPermit::default()),
            Err(NodeError::NotLeader) if node.expects_transfer() => Step::Route,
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
    pub fn barrier_passed(
        &mut self,
        now: Instant,
        permit: Result<ReadPermit, Error>,
        node: &SharedState,
    ) -> Step {
        debug_assert_eq!(self.level, ReadLevel::Strong, "only a strong read goes through the log");
        match permit {
            Err(error @ (Error::NotLeader | Error::LeadershipLost))
                if self.election.waits_from_start || node.expects_transfer() =>
            {
                self.retry_or_fail(now, error)
            }
            permit => Step::Finish(permit),
        }
    }

    /// Handles the response to [`Step::Ask`] from the node at the address `leader`.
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
                self.permit = Some(permit);
                self.awaited = Some((index, now + self.apply_timeout));
                // The wait counts from when the applier began its entry, so later reads skip it.
                let since = node.applying.current().map_or(now, |running| running.entry_since);
                let wait = (since + BUSY_WAIT_MAX).saturating_duration_since(now);
                Step::Await { index, term: Some(term), timeout: wait.min(self.apply_timeout) }
            }
            Ok(CallAnswer::NotLeader { .. }) => self.retry_or_fail(now, Error::NotLeader),
            Ok(CallAnswer::Failed(failure))
                if matches!(failure.kind, FailureKind::Unknown | FailureKind::NotReady) =>
            {
                self.retry_or_fail(now, Error::Request(failure.text))
            }
            Ok(response) => Step::Finish(Err(access::error_of(Ok(response), self.purpose.into()))),
            Err(error) => self.retry_or_fail(now, Error::Request(error.into_text())),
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
                self.is_weak() && !self.is_local_only,
                "only a weak read avoids a busy applier"
            );
            // Entries that have arrived may be waiting for a slow disk.
            let has_arrived = node.raft.status.lock().last_log_index >= index.0;
            let is_busy = has_arrived || node.is_applying.load(Ordering::Relaxed);
            if is_busy || node.copy.quarantine.is_on() {
                let permit = self.permit.take().unwrap_or_default();
                return Step::Finish(Ok(ReadPermit { raft_index: Some(index), ..permit }));
            }
            // The entries have not arrived. Delegating would only use the same slow link.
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

    /// Delegates a read that this replica must not serve. A local-only read retries instead: a
    /// check may clear the replica, or the leader may reach an entry where both can be compared.
    fn leave_to_leader(
        &mut self,
        now: Instant,
        index: Index,
        permit: ReadPermit,
        node: &SharedState,
    ) -> Step {
        if !self.is_local_only {
            return Step::Finish(Ok(ReadPermit { raft_index: Some(index), ..permit }));
        }
        // The read's level is met already, so the retries only need a new stamp.
        self.level = ReadLevel::Weak;
        let wait = self.apply_timeout.min(self.deadline.saturating_duration_since(now) / 2);
        let agrees_by = *self.agrees_by.get_or_insert(now + wait);
        match retry_at(now, agrees_by) {
            Some(at) => Step::RouteAt(at),
            None if node.agreement.differs() => self.fail(Error::Quarantined),
            None => self.fail(Error::StoreNotReady),
        }
    }

    /// Asks again soon. If no time is left, fails with `why`.
    fn retry_or_fail(&self, now: Instant, why: Error) -> Step {
        retry_at(now, self.deadline).map_or_else(|| self.fail(why), Step::RouteAt)
    }

    fn fail(&self, why: Error) -> Step {
        access::count_remote(self.purpose.into(), true);
        Step::Finish(Err(why))
    }
}

/// A weak read on a node that is known to have led since the read arrived. It has applied all that
/// it has acknowledged itself, but perhaps not yet what the leader before it has.
fn serve_weak(timeout: Duration, node: &SharedState) -> Step {
    let leads_from = Index(node.raft.leads_from.load(Ordering::Acquire));
    match node.applier.applied.get() >= leads_from || mutant!("weak_read_of_a_new_leader") {
        true => Step::Finish(Ok(ReadPermit::default())),
        false => Step::Await { index: leads_from, term: None, timeout },
    }
}

/// Fails until the node has applied the log that it had at its start. Reads would be stale before.
pub fn check_ready(node: &SharedState) -> Result<(), Error> {
    match node.applier.caught_up.load(Ordering::Acquire) {
        true => Ok(()),
        false => Err(Error::StoreNotReady),
    }
}

/// A read of level none may set a limit to the age of the replica.
pub fn check_fresh(node: &SharedState, options: &RequestOptions) -> Result<(), Error> {
    // A database that lost applied entries at the start must catch up before any read.
    if node.is_set_back.load(Ordering::Relaxed) {
        check_ready(node)?;
    }
    let is_fresh = options.freshness.is_zero()
        || node.staleness(options.freshness_strict).is_some_and(|age| age <= options.freshness);
    if is_fresh { Ok(()) } else { Err(Error::StaleRead) }
}

/// Fails if a recovery or restore has lost the write at `min_index`. The new log skips such
/// indexes, so a higher applied index does not prove that the write is there.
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
