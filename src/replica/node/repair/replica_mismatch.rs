//! The alarm for replicas that differ, until a verdict repairs them. None comes with two nodes, a
//! tie, or an only voter that its read replicas outvote.
//!
//! The leader learns it from the result digests and from its check. A follower whose last hash has
//! got no verdict compares it with that of each leader. Hashes are on disk, so it does that again
//! after a restart.

use super::verify::{Peers, PendingCall};
use crate::node::NodeHandle;
use ferrolite_transport::net::call::{Call, CallAnswer, FailureKind};
use parking_lot::Mutex;
use raft::Index;
use std::time::{Duration, Instant};

/// Before the first question about a hash. Usually the verdict is there by then.
const VERDICT_WAIT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct ReplicaMismatch(Mutex<State>);

#[derive(Default)]
struct State {
    /// No difference up to this index needs a person.
    settled: Index,
    found: Option<(Index, String)>,
}

impl ReplicaMismatch {
    /// `which` names the replicas that differ at `index`.
    pub(in crate::node) fn find(&self, index: Index, which: &str) {
        let text = format!(
            "replicas differ at index {index} ({which}), and no majority decides which is right. \
             Compare their databases, move the directory of the wrong node away, start it with \
             -join, and run POST /verify"
        );
        self.0.lock().found = Some((index, text));
    }

    /// This node has refused the verdict about `index`.
    pub(in crate::node) fn reopen(&self, index: Index) {
        self.find(index, "this node and the leader");
        self.0.lock().settled = Index(index.0 - 1);
    }

    /// Whether a difference at `index` would raise the alarm.
    pub(in crate::node) fn is_news(&self, index: Index) -> bool {
        let state = self.0.lock();
        index > state.settled && state.found.as_ref().is_none_or(|it| it.0 <= state.settled)
    }

    /// The result digests of `member` and of this node differ at `index`.
    pub(in crate::node) fn suspect(&self, index: Index, member: &str) {
        let text = format!(
            "writes up to index {index} had other results on {member} than on this node, so the \
             replicas may have diverged. The leader compares them, as POST /verify does"
        );
        log::error!(target: "store", "{text}");
        self.0.lock().found = Some((index, text));
    }

    /// At `index` the replicas were equal, a verdict repairs those that were not, or this one was
    /// replaced.
    pub(in crate::node) fn settle(&self, index: Index) {
        let mut state = self.0.lock();
        state.settled = state.settled.max(index);
    }

    pub fn alarm(&self) -> Option<String> {
        let state = self.0.lock();
        state.found.clone().filter(|(index, _)| *index > state.settled).map(|(_, text)| text)
    }
}

/// A follower's comparison with the leader. The thread `verify` polls it.
#[derive(Default)]
pub(in crate::node) struct Comparison {
    /// The index of the hash, and the first entry of the leader's term.
    subject: (Index, Index),
    /// `None`: the hash is compared, or never can be.
    ask_at: Option<Instant>,
    pending: PendingCall,
}

impl Comparison {
    pub(in crate::node) fn poll(&mut self, node: &NodeHandle, peers: &dyn Peers, now: Instant) {
        let state = node.shared();
        let difference = &state.replica_mismatch;
        let Some((index, own)) = state.copy.hashes.newest() else { return };
        let term_start = state.digests.term_start();
        let subject = (index, term_start);
        if subject != self.subject {
            *self = Comparison { subject, ask_at: Some(now + VERDICT_WAIT), ..Self::default() };
        }
        let is_open = index > difference.0.lock().settled && !node.is_leader();
        let Some((leader, address)) = node.known_leader().filter(|_| is_open) else { return };
        if self.ask_at.take_if(|at| now >= *at).is_some() {
            self.pending = PendingCall::ask(peers, &address, Call::Hash { index });
        }
        match self.pending.take() {
            None => {}
            Some(Ok(CallAnswer::Hash(Some(hash)))) if hash == own => {
                difference.settle(index);
                state.agreement.confirm(index);
            }
            Some(Ok(CallAnswer::Hash(Some(_)))) => {
                difference.find(index, &format!("this node and {leader}"));
                // The leader that began the check may have been lost before its verdict.
                if index < term_start {
                    state.result_mismatch.request_check(term_start);
                }
            }
            Some(Ok(CallAnswer::Failed(failure))) if failure.kind == FailureKind::Refused => {}
            Some(_) => self.ask_at = Some(now + RETRY_INTERVAL),
        }
    }
}
