//! What a graceful stop means for requests and for the other members. The server's module `stop`
//! owns the sequence and its times, and records its progress in [`Stopping`].
//!
//! `peers` asks the members how far they are with their own stops. `freeze` keeps the data
//! unchanged during the last backup of a cluster.

mod freeze;
mod peers;

pub use freeze::Freeze;
pub use peers::{Peers, Survey};

use crate::coordinator::Coordinator;
use crate::node::NodeHandle;
use crate::node::leadership::Gate;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// How far a node is with its stop. The names are sent to other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Running,
    /// The node serves, but reports that it is not ready.
    Draining,
    /// It closes its port, and may need that of another node for the rest of its transactions.
    Closing,
    /// It finishes the open work, for which it needs a quorum.
    Finishing,
    /// Its work is done, and it is about to remove itself from the cluster.
    Leaving,
    /// Its work is done, so the others cannot count on its vote.
    Finished,
}

impl Phase {
    /// Whether the node is stopping, and still needs a quorum for its clients.
    pub(in crate::coordinator) fn has_work(self) -> bool {
        self != Phase::Running && self.stays()
    }

    /// Whether the node will ask the others before it takes its vote away.
    pub(in crate::coordinator) fn stays(self) -> bool {
        self < Phase::Leaving
    }
}

/// Has the queue write what it holds at once, and returns whether it is empty.
pub(in crate::coordinator) type FlushQueue = Box<dyn Fn() -> bool + Send + Sync>;

#[derive(Default)]
pub struct Stopping {
    phase: Mutex<Phase>,
    /// Every request reads this, so it takes no lock.
    has_begun: AtomicBool,
    refuses_transactions: AtomicBool,
    /// From this time on, queued writes take the write lock from its holder.
    pub queue_takes_lock_at: Mutex<Option<Instant>>,
    /// When a voter last asked for the freeze that is in force.
    frozen_at: Mutex<Option<Instant>>,
    pub(in crate::coordinator) flush_queue: OnceLock<FlushQueue>,
}

impl Stopping {
    pub fn phase(&self) -> Phase {
        *self.phase.lock()
    }

    pub fn enter(&self, phase: Phase) {
        *self.phase.lock() = phase;
        self.has_begun.store(true, Ordering::Release);
    }

    pub(in crate::coordinator) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    /// Refuses new transactions, which could not finish before the node stops.
    pub fn refuse_transactions(&self) {
        self.refuses_transactions.store(true, Ordering::Release);
    }

    pub(in crate::coordinator) fn refuses_transactions(&self) -> bool {
        self.refuses_transactions.load(Ordering::Acquire)
    }

    pub(in crate::coordinator) fn is_frozen(&self) -> bool {
        self.frozen_at.lock().is_some()
    }
}

/// What a member tells about its stop.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(in crate::coordinator) struct StopReport {
    phase: Phase,
    /// The member has a leader and can append to its log, so it is of use in a quorum.
    is_replicating: bool,
    /// The requested freeze is not complete, because earlier writes are still under way.
    is_flushing: bool,
    /// As a leader, the member would refuse all writes.
    refuses_writes: bool,
}

/// Begins or continues the freeze, if one is given, and reports.
pub(in crate::coordinator) fn report(
    coordinator: &Coordinator,
    node: &NodeHandle,
    freeze: Option<Freeze>,
) -> StopReport {
    StopReport {
        phase: coordinator.restart.stopping.phase(),
        is_replicating: coordinator.leader().is_some() && node.shared().space.stall().is_none(),
        is_flushing: freeze.is_some_and(|freeze| !freeze.apply(coordinator, node)),
        refuses_writes: node.shared().leadership.write_gate.lock().state == Gate::Closed,
    }
}
