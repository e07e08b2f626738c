//! Limits how often a line is logged.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Allows something at most once in a time. Any thread may ask.
#[derive(Debug)]
pub struct Rarely {
    started: Instant,
    /// Seconds after the start; 0 if it is allowed now.
    again_at: AtomicU64,
}

impl Default for Rarely {
    fn default() -> Rarely {
        Rarely { started: Instant::now(), again_at: AtomicU64::new(0) }
    }
}

impl Rarely {
    /// Whether it is allowed now. If so, not again for `seconds`.
    pub fn may(&self, seconds: u64) -> bool {
        let now = self.started.elapsed().as_secs();
        let again_at = self.again_at.load(Ordering::Relaxed);
        // Of two threads, only one may.
        now >= again_at
            && self
                .again_at
                .compare_exchange(again_at, now + seconds, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
    }

    /// It is allowed again at once.
    pub fn reset(&self) {
        self.again_at.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_allowed_once_in_its_time() {
        let rarely = Rarely::default();
        assert!(rarely.may(0) && rarely.may(1000));
        assert!(!rarely.may(1000));
        rarely.reset();
        assert!(rarely.may(1000));
    }
}
