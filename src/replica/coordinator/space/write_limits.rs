//! What one write may use, which `/status` states for imports that plan large ones.
//!
//! The leader's timeout and disks decide. It answers each report of free space with its limits, so
//! that a follower can state them too.

use crate::node::NodeHandle;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Deserialize, Serialize)]
pub(super) struct WriteLimits {
    disk_bytes: u64,
    timeout_seconds: Option<f64>,
}

impl WriteLimits {
    pub fn own(node: &NodeHandle) -> Option<WriteLimits> {
        let state = node.shared();
        let elsewhere = state.space.room()?.free_elsewhere().unwrap_or(u64::MAX);
        Some(WriteLimits {
            disk_bytes: state.space_of_quorum().min(elsewhere),
            timeout_seconds: state.applying.timeout().map(|it| it.as_secs_f64()),
        })
    }
}

/// `None`: they are unknown.
pub(in crate::coordinator) fn status(node: &NodeHandle, steps: Option<u64>) -> Option<Value> {
    let mut limits = WriteLimits::own(node)?;
    if !node.is_leader() {
        let (term, answer) = &*node.shared().leader_limits.lock();
        let leader: WriteLimits =
            serde_json::from_slice(answer).ok().filter(|_| *term == node.term())?;
        limits.disk_bytes = limits.disk_bytes.min(leader.disk_bytes);
        limits.timeout_seconds = leader.timeout_seconds.or(limits.timeout_seconds);
    }
    let WriteLimits { disk_bytes, timeout_seconds } = limits;
    Some(json!({"disk_bytes": disk_bytes, "steps": steps, "timeout_seconds": timeout_seconds}))
}
