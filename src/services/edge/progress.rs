//! What an edge replica shows of itself. The thread `follow` writes it, and any thread reads it.

use crate::coordinator::{EdgeView, Service};
use crate::node::NodeHandle;
use parking_lot::Mutex;
use raft::Index;
use serde_json::{Value, json};

#[derive(Default)]
pub(super) struct Progress(pub Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    pub node: Option<NodeHandle>,
    pub source: String,
    /// Why the last attempt has failed.
    pub error: Option<String>,
    /// The last trouble that needs a person, until the replica has caught up again.
    pub alarm: Option<String>,
    pub is_connected: bool,
    pub source_index: Index,
    pub received_bytes: u64,
    pub snapshots: u64,
    /// How many pages of how many are there, during a snapshot.
    pub pages: Option<(u64, u64)>,
}

impl Service for Progress {
    fn name(&self) -> &'static str {
        "edge"
    }

    fn status(&self) -> Value {
        let state = self.0.lock();
        let age_ms = state.node.as_ref().and_then(|node| node.shared().leader_heard());
        json!({
            "source": state.source,
            "state": match (state.pages, state.is_connected, &state.alarm) {
                (Some(_), true, _) => "snapshot",
                (_, _, Some(_)) => "stopped",
                (_, true, _) => "following",
                _ => "connecting",
            },
            "error": state.alarm.as_ref().or(state.error.as_ref()),
            "applied_index": state.node.as_ref().map_or(0, |node| node.applied().0),
            "source_index": state.source_index.0,
            "age_seconds": age_ms.map(|ms| ms as f64 / 1000.0),
            "received_bytes": state.received_bytes,
            "snapshots": state.snapshots,
            "snapshot": state.pages.map(|(pages, all)| json!({"pages": pages, "pages_total": all})),
        })
    }

    fn alarms(&self) -> Vec<String> {
        self.0.lock().alarm.iter().cloned().collect()
    }
}

impl EdgeView for Progress {
    fn source(&self) -> String {
        self.0.lock().source.clone()
    }

    fn first_snapshot(&self) -> String {
        let state = self.0.lock();
        let pages =
            state.pages.map(|(pages, all)| format!(", of which it has {pages} of {all} pages"));
        let error = state.error.as_ref().map(|error| format!(": {error}"));
        let (pages, error) = (pages.unwrap_or_default(), error.unwrap_or_default());
        format!("this edge replica waits for its first snapshot{pages}{error}")
    }
}
