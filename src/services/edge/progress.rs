//! What an edge replica shows of itself. The thread `follow` writes it, and any thread reads it.

use super::running_clock::RunningClock;
use ferrolite_replica::coordinator::{EdgeView, Service};
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::epoch::LogPoint;
use parking_lot::Mutex;
use raft::{ClusterId, Index};
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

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
    pub cluster: Option<ClusterId>,
    /// The thread `scout` has found a cluster to move to, at the source with this position.
    pub better_source: Option<(usize, ClusterId)>,
    pub source_index: Index,
    pub received_bytes: u64,
    pub snapshots: u64,
    /// How many pages of how many are there, during a snapshot.
    pub pages: Option<(u64, u64)>,
    /// The last entry that the replica has applied, even if its database is damaged now.
    pub at: Option<LogPoint>,
    /// When another history last stopped this replica. Only later news of its own leader clears
    /// that alarm, because the next source may be a relay that is cut off too.
    pub other_history_met: Option<Instant>,
    log_clock: Option<RunningClock>,
}

impl State {
    fn entry_us(&self) -> i64 {
        let applier = self.node.as_ref().map(|node| &node.shared().applier);
        applier.map_or(0, |it| it.last_entry_time_us.load(Ordering::Relaxed))
    }

    /// The earliest time that the leader's clock can show now.
    pub fn log_time_us(&self) -> i64 {
        let entry_us = self.entry_us();
        // An entry is applied before its position is noted, and may have set the clock back.
        let log_clock = self.log_clock.filter(|it| it.agrees_with(entry_us, true));
        log_clock.map_or(entry_us, RunningClock::now_us)
    }

    pub fn is_following(&self) -> bool {
        self.is_connected && self.pages.is_none() && self.alarm.is_none()
    }

    pub fn note_position(&mut self, at: LogPoint) {
        self.at = Some(at);
        let entry_us = self.entry_us();
        let is_late = at.id.index <= self.source_index;
        if !self.log_clock.is_some_and(|it| it.agrees_with(entry_us, is_late)) {
            self.log_clock = Some(RunningClock::start(entry_us));
        }
    }
}

impl Progress {
    /// The alarm for a replica that has not been up to date for `span`, unless it has another one
    /// that says why. `uptime` counts if it never was.
    pub fn offline(&self, span: Duration, uptime: Duration) -> Option<String> {
        let state = self.0.lock();
        let age = state.node.as_ref().and_then(|it| it.shared().leader_silence()).unwrap_or(uptime);
        let is_copying = state.is_connected && state.pages.is_some();
        if age < span || state.alarm.is_some() || is_copying {
            return None;
        }
        let why = state.error.as_deref().filter(|_| !state.is_connected);
        let why = why.unwrap_or("it is behind its source, or that hears no leader");
        Some(format!("this replica has not been up to date for {} s: {why}", age.as_secs()))
    }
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
            "cluster": state.cluster.map(|it| it.to_string()),
            "state": match (state.pages, state.is_connected, &state.alarm) {
                (Some(_), true, _) => "snapshot",
                (_, _, Some(_)) => "stopped",
                (_, true, _) => "following",
                _ => "connecting",
            },
            "error": state.alarm.as_ref().or(state.error.as_ref()),
            "applied_index": state.node.as_ref().map_or(0, |node| node.applied().0),
            "time_zone": state.node.as_ref().map(|node| node.settings().zone.name().to_owned()),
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
        let pages = pages.unwrap_or_default();
        let error = error.unwrap_or_default();
        format!("this edge replica waits for its first snapshot{pages}{error}")
    }
}
