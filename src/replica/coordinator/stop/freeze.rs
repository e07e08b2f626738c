//! Keeps the data unchanged from the last backup until the quorum has ended. The voter whose stop
//! ends the quorum asks every member, so that a change of the leader does not end the freeze.
//!
//! That voter may crash, or be wrong about the quorum. So nobody has to call a freeze off: each
//! member watches the quorum on the thread `freeze`, and decides for itself.

use super::Peers;
use crate::coordinator::Coordinator;
use crate::node::NodeHandle;
use crate::node::leadership::Gate;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use std::time::{Duration, Instant};

/// This outlasts the rest of any stop. It frees a member that has a leader but cannot call others.
const TIME_MAX: Duration = Duration::from_secs(60);

/// The steps of a freeze. All members must complete the first before any begins the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freeze {
    /// The member refuses queued writes, and writes those that it has acknowledged.
    Queue,
    /// As a leader, it also refuses all other writes, and applies those that are in its log.
    Writes,
    /// The freeze is called off, and will be repeated.
    Off,
}

impl Freeze {
    /// Returns whether the step is complete. Never blocks.
    pub(super) fn apply(self, coordinator: &Coordinator, node: &NodeHandle) -> bool {
        let stopping = &coordinator.restart.stopping;
        let mut frozen_at = stopping.frozen_at.lock();
        if frozen_at.is_none() && self != Freeze::Off {
            let coordinator = coordinator.shared_self();
            let node = node.clone();
            let thread = Thread::new("freeze", OnPanic::Abort);
            if thread.spawn(move || watch(&coordinator, &node)).is_err() {
                return false;
            }
            log::info!(target: "store", "the quorum is about to end: refusing writes, so that the last backup is complete");
        }
        *frozen_at = (self != Freeze::Off).then(Instant::now);
        let mut gate = node.shared().leadership.write_gate.lock();
        match self {
            Freeze::Off => {
                gate.state = Gate::Open;
                true
            }
            Freeze::Queue => {
                // Another stopping voter may be a step ahead.
                gate.state = gate.state.max(Gate::Closing);
                drop(gate);
                stopping.flush_queue.get().is_none_or(|flush| flush())
            }
            Freeze::Writes => {
                gate.state = Gate::Closed;
                gate.last_write.term != node.term() || gate.last_write.index <= node.applied()
            }
        }
    }
}

/// Ends the freeze when the quorum lives on, or has ended so that no write can succeed anyway.
fn watch(coordinator: &Coordinator, node: &NodeHandle) {
    let mut peers = Peers::new(coordinator, Peers::SILENCE_MAX);
    while !node.shared().is_stopping() {
        std::thread::sleep(Peers::POLL_INTERVAL);
        let began = Instant::now();
        let survey = peers.survey(|it| it.quorum_lives_on());
        let has_ended = !survey.has_quorum() && coordinator.leader().is_none();
        let is_over = survey.quorum_lives_on() || has_ended;
        let mut frozen_at = coordinator.restart.stopping.frozen_at.lock();
        // A request that came during the survey may know of a further stop.
        if frozen_at.is_none_or(|at| is_over && at < began || at.elapsed() >= TIME_MAX) {
            *frozen_at = None;
            node.shared().leadership.write_gate.lock().state = Gate::Open;
            return log::info!(target: "store", "writes are no longer refused for the last backup");
        }
    }
}
