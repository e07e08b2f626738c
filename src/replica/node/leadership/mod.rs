//! Which voter should lead (`-raft-leader-priority`). Elections know nothing of this, because the
//! least wanted voter may have the only complete log.
//!
//! Each node judges whether it is *fit*, that is healthy and up to date (`consensus::fitness`), and
//! waits longer after each failure (`backoff`). A leader asks the voters for their fitness
//! (`candidates`) and hands over (`cluster::leadership`). This file has the state that they share.

mod backoff;
pub(crate) mod candidates;

pub(crate) use backoff::Backoff;

use ferrolite_transport::net::Fitness;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// The raft thread writes the first two fields, and the thread `priority` the others.
#[derive(Default)]
pub struct Leadership {
    pub(super) fitness: Mutex<Fitness>,
    /// When a chunk of an uploaded database was last committed.
    pub(crate) loaded_at: Mutex<Option<Instant>>,
    pub(crate) is_stopping: AtomicBool,
    /// This leader is handing over to a better voter, which says nothing against its own fitness.
    pub(crate) is_yielding: AtomicBool,
    /// Why this leader has not handed over to a voter of higher priority.
    pub(crate) reason: Mutex<Option<String>>,
    pub(crate) write_gate: Mutex<WriteGate>,
}

impl Leadership {
    pub fn fitness(&self) -> Fitness {
        match self.is_stopping.load(Ordering::Acquire) {
            true => Fitness::Unfit("is stopping".to_owned()),
            false => self.fitness.lock().clone(),
        }
    }
}

/// Lets the writes of clients into a leader's log. It is closed for the last backup of a cluster.
#[derive(Default)]
pub(crate) struct WriteGate {
    pub is_closed: bool,
    /// The entry of the last write that has passed.
    pub last_write: raft::LogId,
}
