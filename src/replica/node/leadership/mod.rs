//! Which voter should lead (`-raft-leader-priority`). Elections know nothing of this, because the
//! least wanted voter may have the only complete log.
//!
//! Each node judges whether it is *fit*, that is healthy and up to date (`consensus::fitness`), and
//! waits longer after each failure (`backoff`). A leader asks the voters for their fitness
//! (`candidates`) and hands over (`cluster::leadership`). This file has the state that they share.

mod backoff;
pub(crate) mod candidates;

pub(crate) use backoff::Backoff;

use super::state::shared::SharedState;
use ferrolite_base::sys::clock;
use ferrolite_transport::net::Fitness;
use parking_lot::{Mutex, RwLock};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// After a sign of a transfer, requests expect it for an election timeout, and at least this long.
const TRANSFER_TIME_MIN: Duration = Duration::from_secs(1);

/// The raft thread writes the first two fields, and `cluster::leadership` most of the others.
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
    /// Until when a transfer is expected, as `SharedState::boot_ms`; 0: none is.
    transfer_until_ms: AtomicU64,
    /// A write without a request id cannot follow the leadership. It holds a read lock from its
    /// check for a transfer until the raft thread has it, so that a handover can queue behind it.
    pub(crate) unrepeatable_writes: RwLock<()>,
}

impl SharedState {
    /// Notes a sign that the leadership is being transferred, by this node or by another.
    pub(crate) fn expect_transfer(&self) {
        let until = clock::boot_now() + self.election_timeout.max(TRANSFER_TIME_MIN);
        self.leadership.transfer_until_ms.store(self.boot_ms(until), Ordering::Release);
    }

    pub(crate) fn expect_no_transfer(&self) {
        self.leadership.transfer_until_ms.store(0, Ordering::Release);
    }

    /// Whether a transfer is about to begin, is under way, or has only just ended.
    pub(crate) fn expects_transfer(&self) -> bool {
        let until_ms = self.leadership.transfer_until_ms.load(Ordering::Acquire);
        until_ms != 0 && self.age_of(until_ms).is_zero()
    }
}

impl Leadership {
    pub fn fitness(&self) -> Fitness {
        match self.is_stopping.load(Ordering::Acquire) {
            true => Fitness::Unfit(candidates::TEXT_STOPPING.to_owned()),
            false => self.fitness.lock().clone(),
        }
    }
}

/// Lets the writes of clients into a leader's log. It is closed for the last backup of a cluster.
#[derive(Default)]
pub(crate) struct WriteGate {
    pub state: Gate,
    /// The entry of the last write that has passed.
    pub last_write: raft::LogId,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gate {
    #[default]
    Open,
    /// The members are writing their queues, for which even a migration gives up the write lock.
    Closing,
    Closed,
}
