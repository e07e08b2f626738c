//! What a source knows of the leader, for its heartbeats. Any thread.
//!
//! That a member hears the leader does not say how much it lacks, so it asks the leader for its
//! index. One response serves all followers.

use ferrolite_base::sys::clock;
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::node::NodeHandle;
use parking_lot::Mutex;
use raft::Index;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// An older response is renewed.
const RENEWED_AFTER: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct LeaderContact {
    coordinator: Weak<Coordinator>,
    /// The last response with the time of its question, and whether another is under way.
    state: Mutex<(Option<(Index, Instant)>, bool)>,
}

impl LeaderContact {
    pub fn new(coordinator: &Coordinator) -> Arc<LeaderContact> {
        let coordinator = Arc::downgrade(&coordinator.shared_self());
        Arc::new(LeaderContact { coordinator, state: Mutex::default() })
    }

    /// An index, and how long ago the leader had acknowledged nothing behind it. It never waits.
    pub fn newest(
        self: &Arc<Self>,
        node: &NodeHandle,
        is_member: bool,
    ) -> (Index, Option<Duration>) {
        if !is_member {
            // In this order, the index is at least as new as the age says.
            let age = node.shared().leader_silence();
            return (node.applied(), age);
        }
        if node.is_leader() {
            let age = node.shared().unconfirmed_lead_age().unwrap_or_default();
            let commit = Index(node.shared().raft_status().commit_index);
            return (commit.max(node.leads_from()), Some(age));
        }
        let mut state = self.state.lock();
        let known = state.0.map(|(index, asked)| (index, clock::boot_now() - asked));
        if known.is_none_or(|(_, age)| age >= RENEWED_AFTER) && !state.1 {
            state.1 = true;
            drop(state);
            self.ask();
        }
        known.map_or((node.applied(), None), |(index, age)| (index, Some(age)))
    }

    fn ask(self: &Arc<Self>) {
        let Some(coordinator) = self.coordinator.upgrade() else { return };
        let contact = Arc::clone(self);
        let asked = clock::boot_now();
        let on_response = move |index: Result<Index, _>| {
            let mut state = contact.state.lock();
            *state = (index.ok().map(|index| (index, asked)).or(state.0), false);
        };
        coordinator.leader_commit(TIMEOUT, Box::new(on_response));
    }
}
