//! Busy polling: a thread whose last waits were all short polls for work for a moment before it
//! sleeps. Waking a sleeping core takes as long as serving a small request, above all in a VM.
//!
//! A thread that waits longer now and then never polls, so an idle or lightly loaded node does not
//! either. Between two polls, any other thread can have the core.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A thread polls after this many short waits. A long one cancels half as many.
const SHORT_WAITS_MIN: u32 = 8;

static TIME_NS: AtomicU64 = AtomicU64::new(0);

/// Sets how long a short wait is at most, for the whole process. Zero, as at first: nobody polls.
pub fn allow(time: Duration) {
    // With one core, the work cannot arrive while this thread runs.
    let has_cores = std::thread::available_parallelism().is_ok_and(|cores| cores.get() > 1);
    let ns = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    TIME_NS.store(if has_cores { ns } else { 0 }, Ordering::Relaxed);
}

/// What one thread knows of its waits at one call site.
#[derive(Debug, Default)]
pub struct Polling {
    short_waits: AtomicU32,
}

impl Polling {
    /// Waits for something. `poll` must not block; `sleep` blocks until it is there.
    pub fn wait<T>(&self, poll: impl FnMut() -> Option<T>, sleep: impl FnOnce() -> T) -> T {
        self.wait_for(Duration::from_nanos(TIME_NS.load(Ordering::Relaxed)), poll, sleep)
    }

    fn wait_for<T>(
        &self,
        short: Duration,
        mut poll: impl FnMut() -> Option<T>,
        sleep: impl FnOnce() -> T,
    ) -> T {
        if short.is_zero() {
            return sleep();
        }
        let began = Instant::now();
        let short_waits = self.short_waits.load(Ordering::Relaxed);
        let mut found = None;
        while short_waits >= SHORT_WAITS_MIN && began.elapsed() < short {
            found = poll();
            if found.is_some() {
                break;
            }
            std::thread::yield_now();
        }
        let found = found.unwrap_or_else(sleep);
        let short_waits = match began.elapsed() < short {
            true => (short_waits + 1).min(2 * SHORT_WAITS_MIN),
            false => short_waits.saturating_sub(SHORT_WAITS_MIN / 2),
        };
        self.short_waits.store(short_waits, Ordering::Relaxed);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALWAYS_SHORT: Duration = Duration::from_secs(3600);

    fn polls(polling: &Polling, short: Duration) -> bool {
        polling.wait_for(short, || Some(true), || false)
    }

    fn wait_long(polling: &Polling) {
        let short = Duration::from_micros(1);
        polling.wait_for(short, || None, || std::thread::sleep(2 * short));
    }

    #[test]
    fn only_a_series_of_short_waits_makes_a_thread_poll() {
        let polling = Polling::default();
        assert!((0..SHORT_WAITS_MIN).all(|_| !polls(&polling, ALWAYS_SHORT)));
        assert!((0..100).all(|_| polls(&polling, ALWAYS_SHORT)));
        assert!(!polls(&polling, Duration::ZERO));
        (0..3).for_each(|_| wait_long(&polling));
        for _ in 0..10 {
            assert!((0..4).all(|_| !polls(&polling, ALWAYS_SHORT)), "a light load");
            wait_long(&polling);
        }
    }
}
