//! Decides how long work waits in a queue, without threads and clocks.
//!
//! A refusal must come quickly, but a queue that moves needs none. So there is one decision, after
//! [`REFUSAL_TIME`]: the work stays if, at the pace so far, its turn comes within a minute.

use std::time::Duration;

/// This leaves a second of the 5 s within which a client hears of a refusal.
pub const REFUSAL_TIME: Duration = Duration::from_secs(4);
/// A minute has so many of those.
const PERIODS: u64 = 15;
/// Work that has stayed times out after this, so that no stall lasts for ever.
pub const WAIT_MAX: Duration = Duration::from_secs(120);
/// Work for which others wait stands in one queue only until the decision has been made.
pub const AWAITED_WAIT_MAX: Duration = Duration::from_secs(5);

/// What a request has seen in all the queues in which it has waited.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    waited: Duration,
    /// The part of `waited` that was spent in no such queue.
    elsewhere: Duration,
    served: u64,
    stays: Option<bool>,
}

impl Patience {
    pub const NEW: Patience =
        Patience { waited: Duration::ZERO, elsewhere: Duration::ZERO, served: 0, stays: None };

    /// Notes a further wait of `time`, in which `served` others have had their turn, and after
    /// which `ahead` still come first. Returns when to ask again at the latest. `None`: refuse.
    pub fn wait(&mut self, time: Duration, served: u64, ahead: usize) -> Option<Duration> {
        self.waited += time;
        self.served += served;
        if self.waited < REFUSAL_TIME {
            return Some(REFUSAL_TIME - self.waited);
        }
        let stays = *self.stays.get_or_insert((ahead as u64) < self.served * PERIODS);
        (stays && self.waited < WAIT_MAX).then(|| WAIT_MAX - self.waited)
    }

    /// Notes a wait of `time` for something else, such as a lock. The work stays if that leaves too
    /// little time to see whether its next queue moves.
    #[must_use]
    pub fn after_other_wait(mut self, time: Duration) -> Patience {
        if self.stays.is_none() {
            self.elsewhere += time;
            self.waited = REFUSAL_TIME.min(self.waited + time);
            let is_too_late = self.waited == REFUSAL_TIME || self.elsewhere >= REFUSAL_TIME / 2;
            self.stays = is_too_late.then_some(true);
        }
        Patience { served: if self.stays() { 0 } else { self.served }, ..self }
    }

    /// Whether the work has stayed and comes straight from a queue, which has limited the number of
    /// such work. Any number can come back from another wait at once.
    pub fn keeps_its_place(&self) -> bool {
        self.stays() && self.served > 0
    }

    /// Whether the time for a refusal has passed without one.
    pub fn stays(&self) -> bool {
        self.stays == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn work_is_refused_in_time_if_its_queue_stands_still_or_is_too_long() {
        for (served, ahead) in [(0, 0), (2, 30)] {
            let mut patience = Patience::NEW;
            assert_eq!(patience.wait(SECOND, served, ahead), Some(3 * SECOND));
            assert_eq!(patience.wait(3 * SECOND, 0, ahead), None);
            assert_eq!(patience.wait(Duration::ZERO, 100, 0), None, "it waits in no other queue");
        }
    }

    #[test]
    fn a_wait_for_a_lock_brings_the_decision_nearer_or_lets_the_work_stay() {
        let left = |time| Patience::NEW.after_other_wait(time).wait(Duration::ZERO, 0, 0);
        assert_eq!(left(SECOND), Some(3 * SECOND));
        assert_eq!(left(500 * SECOND), Some(WAIT_MAX - REFUSAL_TIME));
        let mut patience = Patience::NEW.after_other_wait(SECOND).after_other_wait(2 * SECOND);
        assert!(patience.wait(2 * SECOND, 0, 0).is_some(), "one second is too short to judge");
    }

    #[test]
    fn work_that_comes_back_from_another_wait_has_no_place_in_a_full_queue() {
        let mut patience = Patience::NEW;
        assert!(patience.wait(REFUSAL_TIME, 1, 0).is_some() && patience.keeps_its_place());
        for before in [Patience::NEW, patience] {
            let after = before.after_other_wait(REFUSAL_TIME);
            assert!(after.stays() && !after.keeps_its_place());
        }
    }

    #[test]
    fn work_in_a_queue_that_moves_stays_also_for_its_next_queue() {
        let mut patience = Patience::NEW;
        assert!(patience.wait(REFUSAL_TIME, 2, 29).is_some() && patience.stays());
        assert_eq!(patience.wait(56 * SECOND, 0, 1000), Some(60 * SECOND));
        assert_eq!(patience.wait(60 * SECOND, 0, 0), None);
    }
}
