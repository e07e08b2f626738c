//! Exponential backoff, for all code that retries. Callers add their own jitter.

use std::time::Duration;

/// Returns `pause` doubled `times` times, but at most `max`. It never overflows.
pub fn doubled(pause: Duration, times: u32, max: Duration) -> Duration {
    pause.saturating_mul(2_u32.saturating_pow(times)).min(max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_doubles_up_to_its_maximum() {
        let pause = |times| doubled(Duration::from_secs(3), times, Duration::from_secs(20));
        let seconds = [0, 1, 2, 3, 32, u32::MAX].map(|times| pause(times).as_secs());
        assert_eq!(seconds, [3, 6, 12, 20, 20, 20]);
        assert_eq!(doubled(Duration::MAX, 1, Duration::MAX), Duration::MAX);
    }
}
