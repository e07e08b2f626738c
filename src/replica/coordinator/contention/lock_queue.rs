//! Raises an alarm if this node's transactions keep queueing for the cluster's write lock, which
//! lets one of them run at a time. Sessions report each wait, on any thread.

use ferrolite_base::sys::clock;
use ferrolite_base::telemetry::alarms::{Alarm, AlarmRegistry};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// There is a queue if so many transactions wait on average, in two periods in a row. One long
/// holder, such as a migration, ends all its waits in a single period.
const WAITING_MIN: u32 = 2;
const PERIOD: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(3600);

const TEXT: &str = "transactions queue for the write lock, and run one at a time. If your program \
    retries after SQLITE_BUSY, -transaction-mode concurrent lets them overlap. Otherwise \
    -transaction-mode exclusive keeps the queue without this message";

#[derive(Default)]
pub(in crate::coordinator) struct LockQueue(Mutex<State>);

#[derive(Default)]
struct State {
    period_began: Option<Instant>,
    /// The sum of the waits that have ended in this period.
    waited: Duration,
    /// Whether the previous period reached `WAITING_MIN`.
    was_long: bool,
    logged_at: Option<Instant>,
}

impl State {
    /// Counts a wait. Returns true if it ends the second period in a row with a queue.
    fn note(&mut self, wait: Duration, now: Instant) -> bool {
        let period = now.saturating_duration_since(*self.period_began.get_or_insert(now));
        if period < PERIOD {
            self.waited += wait;
            return false;
        }
        let is_long = self.waited >= period * WAITING_MIN;
        let has_queue = self.was_long && is_long;
        self.period_began = Some(now);
        self.waited = wait;
        self.was_long = is_long;
        has_queue
    }
}

impl LockQueue {
    /// Records how long a transaction in the default mode has waited for the write lock.
    pub(in crate::coordinator) fn note_wait(&self, wait: Duration, alarm_registry: &AlarmRegistry) {
        let mut state = self.0.lock();
        let now = clock::now();
        if !state.note(wait, now) {
            return;
        }
        alarm_registry.raise(Alarm::WriteLockQueue, "", TEXT);
        if state.logged_at.is_none_or(|at| now - at >= LOG_INTERVAL) {
            state.logged_at = Some(now);
            log::warn!(target: "store", "{TEXT}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a queue shows in a minute in which `wait` ends every 10 ms.
    fn has_queue(wait: impl Fn(u32) -> Duration) -> bool {
        let (mut state, start) = (State::default(), Instant::now());
        (0..6000).any(|n| state.note(wait(n), start + Duration::from_millis(10) * n))
    }

    #[test]
    fn a_lasting_queue_shows_and_a_single_client_or_one_long_holder_does_not() {
        assert!(has_queue(|_| Duration::from_millis(30)));
        assert!(!has_queue(|_| Duration::from_millis(10)));
        assert!(!has_queue(|n| Duration::from_secs(if (2010..2060).contains(&n) {
            20
        } else {
            0
        })));
    }
}
