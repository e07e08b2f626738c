//! The time and the random seed that a leader writes into each entry.
//!
//! The time follows the leader's clock when that jumps forward, or back by more than 5 s. After a
//! smaller step back, or with a date before 2025, it stays at the time of the last write.

use ferrolite_base::command::time;

/// Belongs to the consensus machine.
pub struct EntryClock {
    last_us: i64,
    /// State of a SplitMix64 generator (Steele, Lea, Flood: Fast splittable pseudorandom number
    /// generators, 2014).
    seed: u64,
}

impl EntryClock {
    /// `last_us` is the time of the newest entry known; `seed` comes from the operating system.
    pub fn new(last_us: i64, seed: u64) -> Self {
        EntryClock { last_us, seed }
    }

    /// The stamp of the next entry, if the wall clock shows `now_us`. Small steps back of the clock
    /// are smoothed.
    pub(crate) fn next_time(&mut self, now_us: i64) -> i64 {
        if now_us < time::PLAUSIBLE_FROM_US {
            // The replicas then keep the time of the entry before, which may be another leader's.
            return now_us;
        }
        self.last_us = time::after(self.last_us, now_us);
        self.last_us
    }

    pub fn next_seed(&mut self) -> u64 {
        self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.seed;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::threads::applier_thread::now_us;

    #[test]
    fn a_corrected_clock_gives_the_right_time_again() {
        let future_us = now_us() + 3_600_000_000;
        let mut clock = EntryClock::new(future_us, 1);
        assert!(clock.next_time(now_us()) <= now_us());
        let mut clock = EntryClock::new(0, 1);
        let first_us = clock.next_time(now_us());
        assert!(first_us > 0 && clock.next_time(now_us()) >= first_us);
    }

    #[test]
    fn seeds_differ() {
        let mut clock = EntryClock::new(0, 7);
        let (a, b) = (clock.next_seed(), clock.next_seed());
        assert_ne!(a, b);
    }
}
