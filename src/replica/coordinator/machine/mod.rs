//! The decisions about a request, as state machines without clock, thread or socket: where it goes,
//! what it waits for, and when it is tried again. Each takes the time and an event, and returns its
//! next step. `coordinator::{write::submit, read, session}` carry the steps out.
//!
//! `write` and `read` follow one request. `lease` decides how long a transaction keeps a lock, and
//! `lock_table` queues transactions for statement locks. This file has the shared retry timing.

pub mod lease;
pub mod lock_table;
pub mod read;
pub mod write;

use std::time::{Duration, Instant};

/// The pause between two attempts. An election takes about a second, but an outdated leader address
/// is corrected much sooner.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Who leads, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    Here,
    Leader,
}

/// How long a request that has lost its leader waits for the next one.
#[derive(Clone, Copy)]
pub struct ElectionWait {
    time_max: Duration,
    /// Since when no leader is known.
    lost_at: Option<Instant>,
    /// Whether the request also waits if no leader was known at its first attempt.
    pub waits_from_start: bool,
}

impl ElectionWait {
    pub fn new(time_max: Duration) -> ElectionWait {
        ElectionWait { time_max, lost_at: None, waits_from_start: false }
    }

    /// Notes that no leader is known. Returns whether the request should keep waiting.
    pub fn goes_on(&mut self, now: Instant) -> bool {
        now - *self.lost_at.get_or_insert(now) < self.time_max
    }

    /// Notes that a leader is known, which resets the wait.
    pub fn end(&mut self) {
        self.lost_at = None;
    }
}

/// When to try again; `None`: no time is left.
fn retry_at(now: Instant, deadline: Instant) -> Option<Instant> {
    Some(now + RETRY_INTERVAL).filter(|at| *at < deadline)
}
