//! Repairs the only voter with the pages of a read replica. Runs on the thread `repair`.
//!
//! The voter keeps leading, and takes no writes meanwhile. It accepts only a snapshot that ends
//! where its log ends, so the replica has applied every write, and Raft has nothing to learn.

use super::repair::{ASK_TIMEOUT, ATTEMPT_INTERVAL, CONTACT_MS_MAX};
use crate::node::NodeHandle;
use crate::node::repair::verify;
use crate::node::snapshots::snapshot_in;
use ferrolite_base::sys::backoff::doubled;
use ferrolite_transport::net::NetHandle;
use ferrolite_transport::net::call::{Call, CallAnswer};
use raft::Member;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Attempts that fail must not keep refusing the writes that need no damaged page.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

pub(super) struct FromReplica {
    attempts: u32,
    ended_at: Instant,
}

impl FromReplica {
    pub fn new(now: Instant) -> FromReplica {
        FromReplica { attempts: 0, ended_at: now }
    }

    /// Tries the replicas in turn: others may be damaged too.
    pub fn step(&mut self, node: &NodeHandle, net: &NetHandle, own_id: &str) {
        let state = node.shared();
        let mut peers = state.raft.peers.lock().clone();
        peers.retain(|peer| peer.last_contact_ms < CONTACT_MS_MAX);
        let mut replicas = node.members();
        replicas.retain(|it| peers.iter().any(|peer| *peer.id == *it.id.0));
        let pause = match self.attempts {
            0 => Duration::ZERO,
            _ if state.damage.is_halted() => ATTEMPT_INTERVAL,
            attempts => doubled(ATTEMPT_INTERVAL, attempts, PAUSE_MAX),
        };
        let may_differ = state.replica_mismatch.alarm().is_some();
        if replicas.is_empty() || may_differ || self.ended_at.elapsed() < pause {
            return;
        }
        let replica = &replicas[self.attempts as usize % replicas.len()];
        state.damage.is_fetching.store(true, Ordering::Release);
        fetch(node, net, own_id, replica);
        state.damage.is_fetching.store(false, Ordering::Release);
        self.attempts += 1;
        self.ended_at = Instant::now();
    }
}

/// Returns when the node is repaired, or no snapshot is on its way.
fn fetch(node: &NodeHandle, net: &NetHandle, own_id: &str, replica: &Member) {
    let state = node.shared();
    let until = Instant::now() + ATTEMPT_INTERVAL;
    loop {
        std::thread::sleep(POLL_INTERVAL);
        if !state.damage.is_proven() || state.is_stopping() {
            return;
        }
        if snapshot_in::is_receiving() {
            continue;
        }
        if Instant::now() >= until {
            return;
        }
        // Only the results of all writes tell whether the replica has what clients were told.
        if !node.is_idle() && !state.damage.is_halted() {
            continue;
        }
        let ask = |call| net.call_wait(&replica.address, call, ASK_TIMEOUT).ok();
        match verify::is_known_to_differ(state, ask) {
            None => continue,
            Some(false) => {}
            Some(true) => {
                return log::warn!(target: "store", "node {} cannot repair this one, because its replica has diverged", replica.id);
            }
        }
        // A replica that is behind refuses, or sends a snapshot that is not accepted.
        let response = ask(Call::SendCopy { id: own_id.to_owned() });
        if !matches!(response, Some(CallAnswer::Done | CallAnswer::Failed(_))) {
            return;
        }
    }
}

impl NodeHandle {
    /// Whether this node is a read replica that may send a snapshot to the node `id`.
    pub(crate) fn serves_repair_of(&self, id: &str) -> bool {
        let is_replica = !self.shared().raft.status.lock().voter;
        let may_differ = self.is_quarantined() || self.shared().replica_mismatch.alarm().is_some();
        is_replica && !may_differ && self.known_leader().is_some_and(|it| it.0 == id)
    }

    /// Whether it has applied its whole log.
    pub(crate) fn is_idle(&self) -> bool {
        self.applied().0 >= self.shared().raft.status.lock().last_log_index
    }
}
