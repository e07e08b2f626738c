//! Decides when a statement has one lock for all its values. `conflicts` owns the state.
//!
//! Values need not name the rows: each shopper reads the same stock through a basket of their own.
//! No two of them ask for the same lock, so the shape starves. From then on, the transactions in
//! whose contexts it loses take turns at the shape itself.
//!
//! Waits for that lock do not show that it is still needed. So a trial without it follows each
//! period, and the next period is longer if the statement loses again.
//!
//! Readers in the same contexts cannot be told from writers, and take their turns too. They suspend
//! the lock only if they are slow, or far outnumber the writers.

use super::conflicts::{HOT_MAX, LOSS_SCORE, evict};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const LOCKS_MAX: usize = 64;
const CONTEXTS_MAX: usize = 32;
/// A trial ends when its score has risen or fallen by this much.
const VERDICT: i32 = 3 * LOSS_SCORE as i32;
const PERIOD_GROWTH: u32 = 4;
/// So many readers may take a turn for each writer, and so many in a row.
const READERS_PER_WRITER: u32 = 8;
const READERS_MAX: u32 = 4 * READERS_PER_WRITER;

/// By the hashes of the shapes.
#[derive(Default)]
pub(super) struct ShapeLocks(BTreeMap<u64, ShapeLock>);

pub(super) struct ShapeLock {
    contexts: BTreeSet<u64>,
    /// The end of the period. The trial takes at most as long again.
    until: Instant,
    period: Duration,
    trial_score: i32,
    /// At 0, the lock is suspended until the next loss.
    readers_left: u32,
    /// The duration of the longest transaction that has lost.
    pub duration: Duration,
}

impl ShapeLock {
    pub fn is_taken(&self, now: Instant) -> bool {
        now < self.until && self.readers_left > 0
    }

    pub fn trial_ends(&self) -> Instant {
        self.until + self.period
    }

    fn note_writer(&mut self) {
        self.readers_left = (self.readers_left + READERS_PER_WRITER).min(READERS_MAX);
    }
}

impl ShapeLocks {
    fn of(&mut self, shape: u64, now: Instant) -> Option<&mut ShapeLock> {
        self.0.get_mut(&shape).filter(|lock| now < lock.trial_ends())
    }

    /// The lock that transactions in this context take, or that is on trial for them.
    pub fn get(&mut self, shape: u64, context: u64, now: Instant) -> Option<&mut ShapeLock> {
        self.of(shape, now).filter(|lock| lock.contexts.contains(&context))
    }

    /// Gives a starving shape its lock, unless it has one.
    pub fn begin(&mut self, shape: u64, period: Duration, now: Instant) {
        if self.of(shape, now).is_none() {
            evict(&mut self.0, &shape, LOCKS_MAX, ShapeLock::trial_ends);
            let lock = ShapeLock {
                contexts: BTreeSet::new(),
                until: now + period,
                period,
                trial_score: 0,
                readers_left: READERS_MAX,
                duration: Duration::ZERO,
            };
            self.0.insert(shape, lock);
        }
    }

    /// Records the loss of a transaction that has run for `duration`. Returns the shape's lock.
    pub fn lose(
        &mut self,
        shape: u64,
        context: u64,
        duration: Duration,
        now: Instant,
    ) -> Option<&ShapeLock> {
        let lock = self.of(shape, now)?;
        if lock.contexts.len() < CONTEXTS_MAX {
            lock.contexts.insert(context);
        }
        lock.duration = lock.duration.max(duration);
        lock.note_writer();
        if now >= lock.until {
            lock.trial_score += LOSS_SCORE as i32;
        }
        if lock.trial_score >= VERDICT {
            lock.trial_score = 0;
            lock.period = (lock.period * PERIOD_GROWTH).min(HOT_MAX);
            lock.until = now + lock.period;
        }
        Some(lock)
    }

    /// `had_lock`: the transaction has taken the shape's lock, so it is no part of a trial.
    pub fn win(&mut self, shape: u64, context: u64, had_lock: bool, now: Instant) {
        let Some(lock) = self.get(shape, context, now) else { return };
        if had_lock {
            lock.note_writer();
        } else if now >= lock.until {
            lock.trial_score -= 1;
            if lock.trial_score <= -VERDICT {
                self.0.remove(&shape);
            }
        }
    }

    /// A transaction has taken the lock and has only read.
    pub fn note_reader(&mut self, shape: u64, is_slow: bool, now: Instant) {
        if let Some(lock) = self.of(shape, now) {
            lock.readers_left = if is_slow { 0 } else { lock.readers_left.saturating_sub(1) };
        }
    }

    pub fn is_suspended(&mut self, shape: u64, now: Instant) -> bool {
        self.of(shape, now).is_some_and(|lock| lock.readers_left == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHAPE: u64 = 7;
    const PERIOD: Duration = Duration::from_secs(2);

    fn begun(now: Instant) -> ShapeLocks {
        let mut locks = ShapeLocks::default();
        locks.begin(SHAPE, PERIOD, now);
        locks.lose(SHAPE, 0, Duration::ZERO, now);
        locks
    }

    fn is_taken(locks: &mut ShapeLocks, context: u64, now: Instant) -> bool {
        locks.get(SHAPE, context, now).is_some_and(|lock| lock.is_taken(now))
    }

    #[test]
    fn only_contexts_that_have_lost_take_the_lock() {
        let now = Instant::now();
        let locks = &mut begun(now);
        locks.lose(SHAPE, 1, Duration::ZERO, now);
        assert_eq!([0, 1, 2].map(|context| is_taken(locks, context, now)), [true, true, false]);
    }

    #[test]
    fn periods_grow_while_trials_fail_and_end_when_one_succeeds() {
        let mut now = Instant::now();
        let locks = &mut begun(now);
        for seconds in [2, 8, 32, 120, 120] {
            now += Duration::from_secs(seconds - 1);
            assert!(is_taken(locks, 0, now));
            now += Duration::from_secs(1);
            for _ in 0..3 {
                assert!(!is_taken(locks, 0, now));
                locks.lose(SHAPE, 0, Duration::ZERO, now);
            }
        }
        now += HOT_MAX;
        locks.lose(SHAPE, 0, Duration::ZERO, now);
        (0..16).for_each(|_| locks.win(SHAPE, 0, false, now));
        assert!(locks.0.is_empty());
    }

    #[test]
    fn readers_suspend_the_lock_only_if_they_are_slow_or_far_outnumber_the_writers() {
        for (readers, is_slow, is_kept) in [(8, false, true), (40, false, false), (1, true, false)]
        {
            let now = Instant::now();
            let locks = &mut begun(now);
            for _ in 0..10 {
                locks.win(SHAPE, 0, true, now);
                (0..readers).for_each(|_| locks.note_reader(SHAPE, is_slow, now));
                assert_eq!(is_taken(locks, 0, now), is_kept);
            }
            locks.lose(SHAPE, 0, Duration::ZERO, now);
            assert!(is_taken(locks, 0, now));
        }
    }
}
