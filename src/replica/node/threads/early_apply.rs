//! Lets SQLite execute entries while the log syncs them, on a leader that is the only voter.
//!
//! There an entry is committed the moment it is durable, and no other leader can replace it. So the
//! raft thread hands it to the applier together with the append. The applier executes it, and waits
//! before SQLite's COMMIT until the Raft log's WAL thread itself tells it of the sync. Until then
//! nobody sees the entry or gets a response, and a crash leaves nothing of it in the database.

use ferrolite_base::sys::busy_poll::Polling;
use ferrolite_base::sys::clock;
use parking_lot::{Condvar, Mutex};
use std::time::Instant;

/// Where the applier waits for the log. The raft thread closes it, and the WAL thread opens it.
#[derive(Default)]
pub struct Gate {
    state: Mutex<GateState>,
    opened: Condvar,
    polling: Polling,
}

#[derive(Default)]
struct GateState {
    /// The sequence number of the append that must be durable first.
    awaited: Option<u64>,
    opened_at: Option<Instant>,
}

impl Gate {
    pub(super) fn close_until(&self, append: u64) {
        let earlier = self.state.lock().awaited.replace(append);
        debug_assert!(earlier.is_none(), "one append at a time is applied early");
    }

    /// Reports that all appends up to this one are durable, which opens a gate that awaits one.
    pub(super) fn synced(&self, append: u64) {
        let mut state = self.state.lock();
        if state.awaited.take_if(|awaited| *awaited <= append).is_some() {
            state.opened_at = Some(clock::now());
            drop(state);
            self.opened.notify_one();
        }
    }

    pub fn is_open(&self) -> bool {
        self.state.lock().awaited.is_none()
    }

    /// Blocks until the gate is open, so that all entries that the applier has are durable.
    pub(in crate::node) fn pass(&self) {
        let poll = || self.is_open().then_some(());
        let sleep = || self.opened.wait_while(&mut self.state.lock(), |it| it.awaited.is_some());
        poll().unwrap_or_else(|| self.polling.wait(poll, sleep));
    }

    pub(super) fn opened_at(&self) -> Option<Instant> {
        self.state.lock().opened_at
    }
}
