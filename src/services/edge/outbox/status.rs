//! What the outbox shows in `/status`, and its alarms. Any thread; none waits for the disk here.

use super::OutboxError;
use super::store::Store;
use crate::edge::follower::offline_max;
use crate::edge::upstream::FollowError;
use ferrolite_base::sys::clock;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_replica::coordinator::{Coordinator, Service};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The writes in an outbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    pub waiting: u64,
    pub rejected: u64,
}

pub(super) struct Status {
    /// `-outbox`. `None`: the outbox only delivers what it has.
    pub bytes_max: Option<u64>,
    /// Writes may wait so long without progress and without an alarm.
    patience: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    counts: Counts,
    bytes: u64,
    /// Since when writes wait and none was settled.
    waiting_since: Option<Instant>,
    /// Why the sender's last round has failed.
    failure: Option<FollowError>,
    /// A fault of the file. It stays until the node restarts.
    fault: Option<String>,
}

impl Status {
    pub fn new(bytes_max: Option<u64>, is_metered: bool) -> Status {
        Status { bytes_max, patience: offline_max(is_metered), state: Mutex::default() }
    }

    pub fn show(self: &Arc<Self>, coordinator: &Coordinator) {
        coordinator.services.show(Arc::clone(self) as _, Alarm::OutboxStuck);
        let status = Arc::clone(self);
        coordinator.alarm_registry().watch(Alarm::OutboxRejected, move || {
            let count = status.counts().rejected;
            (count > 0).then(|| format!("{count} rejected: GET /db/outbox on the device says why"))
        });
    }

    pub fn counts(&self) -> Counts {
        self.state.lock().counts
    }

    /// Call it after each use of the store, with the error if there was one.
    pub fn note_store(&self, store: &Store, error: Option<&OutboxError>) {
        let counts = store.counts();
        let mut state = self.state.lock();
        if state.counts.waiting == 0 || counts.waiting < state.counts.waiting {
            state.waiting_since = (counts.waiting > 0).then(clock::boot_now);
        }
        state.counts = counts;
        state.bytes = store.bytes();
        if let Some(error) = error.filter(|error| error.is_lasting()) {
            state.fault = Some(error.to_string());
        }
    }

    /// Logs only the beginning and the end of a series of failures.
    pub fn note_round(&self, failure: Option<FollowError>) {
        let mut state = self.state.lock();
        match (&state.failure, &failure) {
            (None, Some(new)) => log::warn!(target: "edge", "the outbox waits: {}", new.to_text()),
            (Some(_), None) => log::info!(target: "edge", "the outbox delivers again"),
            _ => {}
        }
        state.failure = failure;
    }
}

impl State {
    fn error(&self) -> Option<String> {
        self.fault.clone().or_else(|| self.failure.as_ref().map(FollowError::to_text))
    }
}

impl Service for Status {
    fn name(&self) -> &'static str {
        "outbox"
    }

    fn status(&self) -> Value {
        let state = self.state.lock();
        json!({
            "waiting": state.counts.waiting,
            "rejected": state.counts.rejected,
            "bytes": state.bytes,
            "bytes_max": self.bytes_max.unwrap_or_default(),
            "error": state.error(),
        })
    }

    fn alarms(&self) -> Vec<String> {
        let state = self.state.lock();
        if state.fault.is_some() || matches!(state.failure, Some(FollowError::Stopped(_))) {
            return Vec::from_iter(state.error());
        }
        let waited = state.waiting_since.map(|since| clock::boot_now() - since).unwrap_or_default();
        if waited < self.patience {
            return Vec::new();
        }
        let why = state.error().unwrap_or_else(|| "the member has not responded".to_owned());
        vec![format!("no write was delivered for {} s: {why}", waited.as_secs())]
    }
}
