//! The queue of callers whose passwords wait to be checked against a slow hash.
//!
//! Only one slow hash is computed for clients at a time, and one for other nodes. So they need
//! little memory, and no flood of passwords takes all processors.

use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Most clients whose passwords wait to be checked against a slow hash. Each blocks a worker of the
/// HTTP engine, which has 64 unless `-http-workers` says otherwise.
pub const WAITING_MAX: usize = 48;
/// An edge replica joins that queue only while it is shorter than this. A whole fleet returns at
/// once, and asks again by itself.
pub const WAITING_MAX_FOR_EDGES: usize = 6;
/// When a client should retry if the queue is full.
pub const BUSY_WAIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct HashQueue {
    client_lock: Mutex<()>,
    node_lock: Mutex<()>,
    /// The callers that wait or compute.
    waiting: AtomicUsize,
}

/// The right to compute a slow hash, until it is dropped.
pub struct Permit<'a> {
    _lock: MutexGuard<'a, ()>,
    _slot: WaitingSlot<'a>,
}

struct WaitingSlot<'a>(&'a AtomicUsize);

impl Drop for WaitingSlot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl HashQueue {
    /// Waits for the caller's turn. Other nodes always get one: they have one connection each.
    ///
    /// # Errors
    /// A client finds `waiting_max` others in the queue. It should retry after this time.
    pub fn acquire(&self, is_client: bool, waiting_max: usize) -> Result<Permit<'_>, Duration> {
        let ahead = self.waiting.fetch_add(1, Ordering::Relaxed);
        let slot = WaitingSlot(&self.waiting);
        if is_client && ahead >= waiting_max {
            return Err(BUSY_WAIT);
        }
        let lock = if is_client { &self.client_lock } else { &self.node_lock };
        Ok(Permit { _lock: lock.lock(), _slot: slot })
    }

    #[cfg(test)]
    pub fn waiting(&self) -> &AtomicUsize {
        &self.waiting
    }
}
