//! The alarm for replicas that differ where no verdict repairs them: two nodes, a tie, or an only
//! voter that its read replicas outvote.
//!
//! The leader learns it from its check. A follower whose last hash has got no verdict compares it
//! with the leader's. Hashes are on disk, so it does that again after a restart.

use super::NodeHandle;
use crate::net::NetHandle;
use crate::net::call::{Call, CallAnswer, FailureKind};
use parking_lot::Mutex;
use raft::Index;
use std::time::{Duration, Instant};

/// Before the first question about a hash. Usually the verdict is there by then.
const VERDICT_WAIT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct ReplicaMismatch(Mutex<State>);

#[derive(Default)]
struct State {
    /// No difference up to this index needs a person.
    settled: Index,
    found: Option<(Index, String)>,
}

impl ReplicaMismatch {
    /// `which` names the replicas that differ at `index`.
    pub(super) fn find(&self, index: Index, which: &str) {
        let text = format!(
            "replicas differ at index {index} ({which}), and no majority decides which is right. \
             Compare their databases, move the directory of the wrong node away, start it with \
             -join, and run POST /verify"
        );
        self.0.lock().found = Some((index, text));
    }

    /// At `index` the replicas were equal, a verdict repairs those that were not, or this one was
    /// replaced.
    pub(super) fn settle(&self, index: Index) {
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
pub(super) struct Comparison {
    index: Index,
    /// `None`: the hash at `index` is compared, or never can be.
    ask_at: Option<Instant>,
}

impl Comparison {
    pub(super) fn poll(&mut self, node: &NodeHandle, net: &NetHandle, now: Instant) {
        let difference = &node.shared().replica_mismatch;
        let Some((index, own)) = node.shared().copy.hashes.newest() else { return };
        if index != self.index {
            *self = Comparison { index, ask_at: Some(now + VERDICT_WAIT) };
        }
        let is_due = self.ask_at.is_some_and(|at| now >= at) && index > difference.0.lock().settled;
        let leader = node.known_leader().filter(|_| is_due && !node.is_leader());
        let Some((leader, address)) = leader else { return };
        self.ask_at = None;
        match net.call_wait(&address, Call::Hash { index }, ASK_TIMEOUT) {
            Ok(CallAnswer::Hash(Some(hash))) if hash == own => difference.settle(index),
            Ok(CallAnswer::Hash(Some(_))) => {
                difference.find(index, &format!("this node and {leader}"));
            }
            Ok(CallAnswer::Failed(failure)) if failure.kind == FailureKind::Refused => {}
            _ => self.ask_at = Some(now + RETRY_INTERVAL),
        }
    }
}
