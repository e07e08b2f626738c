//! A follower without the disk space or memory for entries that its leader has applied asks for
//! their result, a snapshot, until one fits (`snapshot_space`). It goes on trying them meanwhile.
//! Thread `repair`.

use super::snapshot_space::{keep_placeholder_room, release_placeholder_room};
use crate::node::NodeHandle;
use crate::node::snapshots::snapshot_in;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_transport::net::NetHandle;
use ferrolite_transport::net::call::Call;
use raft::Index;
use std::time::{Duration, Instant};

/// Before each request. The applier has tried again by then, if there is any hope.
const ASK_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(in crate::node) struct Bypass {
    /// The applied index at which this node is stuck, and when it asks next.
    stuck: Option<(Index, Instant)>,
    is_room_released: bool,
}

impl Bypass {
    pub fn poll(&mut self, node: &NodeHandle, net: &NetHandle, own_id: &str) {
        let state = node.shared();
        let applied = node.applied();
        let now = Instant::now();
        let is_stuck = !node.is_leader()
            && !node.is_quarantined()
            && (state.space.stall().is_some()
                || state.space.declined() > 0
                || state.applying.lacks_memory());
        let dir = state.space.disk().dir.as_path();
        if !snapshot_in::is_receiving() && state.space.room().is_some() {
            if is_stuck {
                keep_placeholder_room(dir);
            } else if !self.is_room_released {
                release_placeholder_room(dir);
            }
            self.is_room_released = !is_stuck;
        }
        let Some((_, ask_at)) = self.stuck.as_mut().filter(|it| is_stuck && it.0 == applied) else {
            self.stuck = is_stuck.then_some((applied, now + ASK_INTERVAL));
            if state.space.bypass_from.lock().take().is_some() {
                state.alarms.clear(Alarm::SnapshotSpace, "");
            }
            return;
        };
        let is_due = now >= *ask_at && !snapshot_in::is_receiving();
        let Some((_, leader)) = node.known_leader().filter(|_| is_due) else { return };
        *ask_at = now + ASK_INTERVAL;
        // Raft takes no snapshot that ends before what the applier has got.
        let commit = Index(state.raft.status.lock().commit_index);
        state.space.bypass_from.lock().get_or_insert(commit.max(applied.next()));
        net.call(&leader, Call::SendCopy { id: own_id.to_owned() }, ASK_INTERVAL, Box::new(drop));
    }
}
