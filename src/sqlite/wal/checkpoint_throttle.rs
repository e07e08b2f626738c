//! Spreads a checkpoint over time, as long as it gains on the writes to the WAL.
//!
//! At full speed a checkpoint fills the disk's queue, and each sync of the Raft log waits behind
//! that. It also occupies a processor for whole time slices. A throttled one has a single portion
//! in the queue, and pauses after it (`writeback`).

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A checkpoint copies at least so many bytes for each that the WAL gains, so passes get shorter.
const SPEED_FACTOR: u64 = 3;

/// One pass of a checkpoint shares it with the applier.
#[derive(Debug, Default)]
pub struct Throttle {
    copied_bytes: AtomicU64,
    /// The checkpoint does not pause before it has copied so much.
    due_bytes: AtomicU64,
}

impl Throttle {
    /// The WAL has grown by so much since the pass began.
    pub fn note_growth(&self, bytes: u64) {
        self.due_bytes.fetch_max(bytes.saturating_mul(SPEED_FACTOR), Relaxed);
    }

    /// Lets the rest of the pass run at full speed.
    pub fn lift(&self) {
        self.due_bytes.store(u64::MAX, Relaxed);
    }

    pub(crate) fn note_copied(&self, bytes: u64) {
        self.copied_bytes.fetch_add(bytes, Relaxed);
    }

    pub fn may_pause(&self) -> bool {
        self.copied_bytes.load(Relaxed) > self.due_bytes.load(Relaxed)
    }
}
