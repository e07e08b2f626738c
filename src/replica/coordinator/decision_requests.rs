//! Gets a decision for a statement that is long on this replica but was not on the leader
//! (`sql::applying`). Another release of SQLite may take more steps, for example.

use super::Coordinator;
use super::leader::Route;
use crate::node::NodeHandle;
use ferrolite_base::command::FeatureLevel;
use ferrolite_transport::net::call::Call;
use raft::Index;
use std::time::Duration;

const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn send_reminders(coordinator: &Coordinator, node: &NodeHandle) {
    let coordinator = coordinator.me.clone();
    let _ = node.shared().applying.remind_leader.set(Box::new(move |entry| {
        let Some(coordinator) = coordinator.upgrade() else { return };
        if let Ok(Route::Leader(leader)) = coordinator.route() {
            leader.call(Call::Remind { entry }, CALL_TIMEOUT, Box::new(drop));
        }
    }));
}

/// An entry that is not applied here gets its decision in the usual way.
pub(super) fn on_reminder(node: &NodeHandle, entry: Index) {
    if entry <= node.applied() && node.level() >= FeatureLevel::FOURTH {
        node.shared().applying.remind(entry);
    }
}
