//! Who makes the next backup of either kind, and when. Restarts, new leaders and wrong clocks may
//! bring it forward, but never put it off.

use ferrolite_base::sys::backoff::doubled;
use ferrolite_replica::node::NodeHandle;
use raft::Term;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

/// A clock that shows a time before 2025 is not set.
pub const CLOCK_SET_US: i64 = 1_735_689_600 * 1_000_000;
/// The clock of a destination may be so far ahead.
const SKEW_US: i64 = 2 * 1_000_000;

/// A wait that ends by either clock: the wall clock can be set back, and the monotonic one stands
/// still while a machine is suspended.
#[derive(Clone, Copy)]
pub struct Wait {
    since: (Instant, SystemTime),
    length: Duration,
}

impl Wait {
    pub fn new(length: Duration) -> Wait {
        Wait { since: (Instant::now(), SystemTime::now()), length }
    }

    pub fn with_length(self, length: Duration) -> Wait {
        Wait { length, ..self }
    }

    pub fn left(&self) -> Duration {
        let passed = self.since.0.elapsed().max(self.since.1.elapsed().unwrap_or_default());
        self.length.saturating_sub(passed)
    }
}

/// What is left of the interval that began at `since_us`. Nothing, if the clocks cannot tell.
pub fn rest_of(interval: Duration, since_us: i64, now_us: i64) -> Duration {
    if now_us < CLOCK_SET_US || since_us > now_us + SKEW_US {
        return Duration::ZERO;
    }
    interval.saturating_sub(Duration::from_micros((now_us - since_us).max(0).unsigned_abs()))
}

/// The pause after so many failures in a row: `min` after the first, and then twice as long.
pub fn backoff(failures: u32, min: Duration, max: Duration) -> Duration {
    doubled(min, failures.saturating_sub(1), max)
}

/// Calls up to `attempts_max` times. After an error, `may_retry` decides, and may pause.
pub fn retry<T, E>(
    attempts_max: u32,
    mut call: impl FnMut() -> Result<T, E>,
    may_retry: impl Fn(&E) -> bool,
) -> Result<T, E> {
    for _ in 1..attempts_max {
        match call() {
            Err(error) if may_retry(&error) => {}
            result => return result,
        }
    }
    call()
}

/// The term in which this node leads, once it has applied the first entry of that term. Before
/// that, a leader does not know all that is committed.
pub fn leading_term(node: &NodeHandle) -> Option<Term> {
    let applied_term = Term(node.shared().applier.applied_term.load(Ordering::Acquire));
    (node.is_leader() && node.term() == applied_term).then_some(applied_term)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_of_unknown_age_is_overdue() {
        let rest = |since_s: i64, now_s: i64| {
            rest_of(Duration::from_secs(60), since_s * 1_000_000, now_s * 1_000_000).as_secs()
        };
        let now_s = 1_800_000_000;
        assert_eq!([-61, -20, 1, 3600].map(|it| rest(now_s + it, now_s)), [0, 40, 60, 0]);
        assert_eq!(rest(10, 11), 0, "every boot begins in 1970");
    }

    #[test]
    fn retries_end_with_a_success_a_final_error_or_the_last_attempt() {
        let outcome = |results: [Result<u8, u8>; 4]| {
            let mut results = results.into_iter();
            retry(3, || results.next().unwrap(), |error| *error != 0)
        };
        assert_eq!(outcome([Err(1), Ok(2), Ok(3), Ok(4)]), Ok(2));
        assert_eq!(outcome([Err(1), Err(0), Ok(3), Ok(4)]), Err(0));
        assert_eq!(outcome([Err(1), Err(2), Err(3), Ok(4)]), Err(3));
    }
}
