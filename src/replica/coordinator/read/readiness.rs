//! Tells `/readyz` whether a read of the default level (`weak`) would be served. The probe acts
//! like such a read: the leader names the index that it has applied, and this node must reach it.
//!
//! So a long write makes no node unready while the leader applies it. A follower that needs longer
//! stays ready while the leader can run its reads, or else for as long as a read would wait.

use crate::coordinator::machine::read::check_ready;
use crate::coordinator::messages::PeerRequest;
use crate::coordinator::routing::leader::Route;
use crate::coordinator::{Coordinator, Done, Error};
use crate::node::NodeHandle;
use ferrolite_base::sys::clock;
use ferrolite_transport::net::CallError;
use ferrolite_transport::net::call::{CallAnswer, FailureKind};
use parking_lot::Mutex;
use raft::Index;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long a read waits by default until this node has applied the leader's index.
pub const READ_WAIT_DEFAULT: Duration = Duration::from_secs(10);

/// A new leader serves after a moment. A read would wait for that, and so does a probe.
const RETRIES: u32 = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The oldest index that a leader has named and this node may not have applied, and when that was.
#[derive(Default)]
pub(in crate::coordinator) struct Lag(Mutex<Option<(Index, Instant)>>);

impl Lag {
    pub(in crate::coordinator) fn note(&self, node: &NodeHandle, index: Index) {
        let applied = node.applied();
        if applied < index {
            let mut oldest = self.0.lock();
            if oldest.is_none_or(|(awaited, _)| awaited <= applied) {
                *oldest = Some((index, clock::now()));
            }
        }
    }

    /// Whether a read that waited for the noted index would have timed out by now.
    fn is_too_long(&self, node: &NodeHandle) -> bool {
        let oldest = *self.0.lock();
        oldest.is_some_and(|(index, at)| {
            node.applied() < index && clock::since(at) >= READ_WAIT_DEFAULT
        })
    }
}

impl Coordinator {
    /// Whether this node is ready, as far as it can tell without asking the leader.
    pub(in crate::coordinator) fn can_serve(&self) -> bool {
        let Some(node) = self.replica.opened() else { return false };
        // An edge replica follows the log over HTTP, and never has a leader.
        (self.leader().is_some() || self.replica.is_edge() || self.replica.expects_transfer())
            && !node.is_quarantined()
            && check_ready(node.shared()).is_ok()
            && !self.is_too_far_behind(node)
            && !node.readers().is_unavailable(READ_WAIT_DEFAULT)
            && !node.readers().index_trust().is_checking()
            // The first writes should wait until the feature level and extensions are agreed on.
            && !node.shared().upgrade.is_rising()
            && !node.shared().applier.extensions_pending.load(Ordering::Acquire)
    }

    fn is_too_far_behind(&self, node: &NodeHandle) -> bool {
        self.lag.is_too_long(node)
            && !(self.may_delegate() && node.shared().applying.current().is_some())
    }
}

/// Finds the index that a default read must wait for.
pub(in crate::coordinator) struct LeaderProbe {
    coordinator: Arc<Coordinator>,
    began: Instant,
    timeout: Duration,
    retries: u32,
}

impl LeaderProbe {
    pub fn new(coordinator: Arc<Coordinator>, timeout: Duration) -> LeaderProbe {
        LeaderProbe { coordinator, began: clock::now(), timeout, retries: RETRIES }
    }

    pub fn ask(self, done: Done<Index>) {
        let coordinator = Arc::clone(&self.coordinator);
        let began = self.began;
        let timeout = self.timeout;
        let (node, leader) = match coordinator.route() {
            // From `leads_from` on, a leader has all that earlier leaders have acknowledged.
            Ok(Route::Here(node)) => return done(Ok(node.applied().max(node.leads_from()))),
            Ok(Route::Leader(leader)) => (coordinator.replica.reading_node().clone(), leader),
            Err(error) if coordinator.replica.expects_transfer() => return self.retry(error, done),
            Err(error) => return done(Err(error)),
        };
        let time_left = timeout.saturating_sub(clock::since(began));
        let on_response = Box::new(move |response| {
            let error = match response {
                Ok(CallAnswer::Readable { term, index, .. }) => {
                    node.hear_commit(term, index);
                    self.coordinator.lag.note(&node, index);
                    return done(Ok(index));
                }
                Ok(CallAnswer::NotLeader { .. }) => Error::NotLeader,
                Ok(CallAnswer::Failed(failure)) if failure.kind == FailureKind::NotReady => {
                    Error::Request(failure.text)
                }
                Ok(_) => return done(Err(Error::unexpected_answer())),
                Err(CallError::Unknown(text)) => Error::Request(text),
                Err(CallError::NotSent(text)) => return done(Err(Error::Request(text))),
            };
            self.retry(error, done);
        });
        leader.call_while_it_leads(PeerRequest::Readiness.into(), time_left, on_response);
    }

    fn retry(self, error: Error, done: Done<Index>) {
        if self.retries == 0 || clock::since(self.began) + RETRY_INTERVAL >= self.timeout {
            return done(Err(error));
        }
        let timer = self.coordinator.timer().clone();
        timer.after(RETRY_INTERVAL, move || {
            LeaderProbe { retries: self.retries - 1, ..self }.ask(done)
        });
    }
}

/// Waits until this node has applied `index`. When `timeout` is over, a follower passes too if
/// it has spent all that time on one write, and a read would still be waiting for it.
pub(in crate::coordinator) fn probe_applied(
    coordinator: &Coordinator,
    index: Index,
    timeout: Duration,
    done: Done<()>,
) {
    let node = match coordinator.replica.node() {
        Ok(node) => node.clone(),
        Err(error) => return done(Err(error)),
    };
    let me = coordinator.shared_self();
    let before = node.applied();
    let is_only_busy = move || {
        !node.is_leader()
            && node.applied() == before
            && node.shared().is_applying.load(Ordering::Relaxed)
            && node.shared().raft_status().last_log_index >= index.0
            && timeout < READ_WAIT_DEFAULT
            && !me.is_too_far_behind(&node)
    };
    let waited = Box::new(move |applied| match applied {
        Err(Error::FsmTimeout { .. }) if is_only_busy() => done(Ok(())),
        applied => done(applied),
    });
    coordinator.replica.when_applied(index, timeout, waited);
}
