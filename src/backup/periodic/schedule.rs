//! When the next periodic backup is due. Restarts, new leaders and wrong clocks may bring it
//! forward, but never put it off.

use super::survey::Single;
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

/// What is left of the interval after this backup, by the less patient of its times.
pub fn rest_after(backup: &Single, interval: Duration, now_us: i64) -> Duration {
    let rest = |since_us| rest_of(interval, since_us, now_us);
    rest(backup.stored_us()).min(backup.stamp_us.map_or(interval, rest))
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
}
