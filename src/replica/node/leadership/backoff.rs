//! How long a voter waits before it gets the leadership. The wait doubles when failures recur.

use ferrolite_base::sys::backoff::doubled;
use std::time::{Duration, Instant};

/// Each handover interrupts requests, so a voter that comes and goes must not cause one each time.
const WAIT_MIN: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// A failure is forgotten this long after its wait has ended.
const MEMORY: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Backoff {
    until: Option<Instant>,
    /// The time of the last failure, and the wait that it has caused.
    failure: Option<(Instant, Duration)>,
}

impl Backoff {
    /// Begins the wait anew, without making it longer.
    pub fn restart(&mut self, now: Instant) {
        self.until = Some(now + self.recent_wait(now).unwrap_or(WAIT_MIN));
    }

    pub fn fail(&mut self, now: Instant) {
        let wait = self.recent_wait(now).map_or(WAIT_MIN, |wait| doubled(wait, 1, WAIT_MAX));
        self.failure = Some((now, wait));
        self.restart(now);
    }

    pub fn left(&self, now: Instant) -> Duration {
        self.until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }

    fn recent_wait(&self, now: Instant) -> Option<Duration> {
        let (at, wait) = self.failure?;
        (now < at + wait + MEMORY).then_some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_an_hour_and_is_short_again_after_a_calm_time() {
        let mut backoff = Backoff::default();
        let mut now = Instant::now();
        for seconds in [30, 60, 120, 240, 480, 960, 1920, 3600, 3600] {
            backoff.fail(now);
            assert_eq!(backoff.left(now).as_secs(), seconds);
            now += backoff.left(now);
        }
        backoff.fail(now + MEMORY);
        assert_eq!(backoff.left(now + MEMORY), WAIT_MIN);
    }
}
