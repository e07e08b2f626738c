//! Decides when a statement has one lock for all its values. `conflicts` owns the state.
//!
//! Values need not name the rows: each shopper reads the same stock through a basket of their own.
//! No two of them ask for the same lock. That shows when one commit defeats several transactions
//! with different values, or else when the shape starves. From then on, the transactions in whose
//! contexts it loses take turns at the shape itself.
//!
//! Waits for that lock do not show that it is still needed. So a trial without it follows each
//! period. A longer period begins as soon as over a fifth of the attempts in one context have lost.
//! Each context counts alone, or the many who fill their baskets would outvote the few who buy.
//!
//! Readers in the same contexts cannot be told from writers, and take their turns too. They suspend
//! the lock only if they are slow, or far outnumber the writers.

use super::conflicts::{Attempt, HOT_MAX, LOSS_SCORE, evict};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const LOCKS_MAX: usize = 64;
const CONTEXTS_MAX: usize = 32;
/// One commit must defeat a shape with so many different values.
const LOSERS_MIN: usize = 3;
const PERIOD_GROWTH: u32 = 4;
/// So many readers may take a turn for each writer, and so many in a row.
const READERS_PER_WRITER: u32 = 8;
const READERS_MAX: u32 = 4 * READERS_PER_WRITER;

#[derive(Default)]
pub(super) struct ShapeLocks {
    /// By the hashes of the shapes.
    locks: BTreeMap<u64, ShapeLock>,
    /// The last commit in each context.
    commits: BTreeMap<u64, Commit>,
}

struct Commit {
    at: Instant,
    previous_at: Option<Instant>,
    /// The shapes and values of the losers that have overlapped no other commit of the context.
    losers: BTreeSet<(u64, u64)>,
    /// The shapes that have got their locks only because of those losers.
    locked: Vec<u64>,
}

pub(super) struct ShapeLock {
    /// The credit of each context in the trial. A commit adds 1, and a loss costs `LOSS_SCORE`.
    contexts: BTreeMap<u64, u32>,
    began: Instant,
    /// The trial takes at most as long again.
    period: Duration,
    /// At 0, the lock is suspended until the next loss.
    readers_left: u32,
    /// The duration of the longest transaction that has lost.
    pub duration: Duration,
}

impl ShapeLock {
    pub fn is_taken(&self, now: Instant) -> bool {
        !self.is_on_trial(now) && self.readers_left > 0
    }

    pub fn trial_ends(&self) -> Instant {
        self.began + 2 * self.period
    }

    fn is_on_trial(&self, now: Instant) -> bool {
        now >= self.began + self.period
    }

    fn fail_trial(&mut self, now: Instant) {
        self.began = now;
        self.period = (self.period * PERIOD_GROWTH).min(HOT_MAX);
        self.contexts.values_mut().for_each(|credit| *credit = 0);
    }

    fn note_writer(&mut self) {
        self.readers_left = (self.readers_left + READERS_PER_WRITER).min(READERS_MAX);
    }
}

impl ShapeLocks {
    fn of(&mut self, shape: u64, now: Instant) -> Option<&mut ShapeLock> {
        self.locks.get_mut(&shape).filter(|lock| now < lock.trial_ends())
    }

    /// The lock that transactions in this context take, or that is on trial for them.
    pub fn get(&mut self, shape: u64, context: u64, now: Instant) -> Option<&mut ShapeLock> {
        self.of(shape, now).filter(|lock| lock.contexts.contains_key(&context))
    }

    pub fn note_commit(&mut self, attempt: &Attempt<'_>) {
        let Attempt { context, asked, duration, now } = *attempt;
        let previous = self.commits.remove(&context);
        // Losers can hear of their conflict before the winners hear of their commits. If this
        // transaction has mostly run beside the previous one, that was not the only winner.
        if let Some(previous) = previous.as_ref().filter(|it| now <= it.at + duration / 2) {
            self.locks.retain(|it, _| !previous.locked.contains(it) || asked.contains_key(it));
        }
        evict(&mut self.commits, &context, CONTEXTS_MAX, |it| it.at);
        let previous_at = previous.map(|it| it.at);
        let commit = Commit { at: now, previous_at, losers: BTreeSet::new(), locked: Vec::new() };
        self.commits.insert(context, commit);
    }

    /// Whether the same commit has defeated this shape with `LOSERS_MIN` different values. If the
    /// values named the rows, each of those losers would need a winner of its own.
    /// The commits of other nodes are not seen, so this can err, until the first trial.
    fn shares_winner(&mut self, shape: u64, values: u64, attempt: &Attempt<'_>) -> bool {
        let overlaps = |at: Instant| attempt.now <= at + attempt.duration;
        let commit = self.commits.get_mut(&attempt.context);
        commit.is_some_and(|it| {
            let is_only_rival = overlaps(it.at) && !it.previous_at.is_some_and(overlaps);
            is_only_rival
                && it.losers.insert((shape, values))
                && it.losers.range((shape, 0)..=(shape, u64::MAX)).count() >= LOSERS_MIN
        })
    }

    /// Records a loss over the shape with these values. Returns the shape's lock, if any.
    pub fn lose(
        &mut self,
        shape: u64,
        values: u64,
        is_starving: bool,
        attempt: &Attempt<'_>,
    ) -> Option<&ShapeLock> {
        let Attempt { context, duration, now, .. } = *attempt;
        let needs_lock = self.shares_winner(shape, values, attempt) || is_starving;
        if needs_lock && self.of(shape, now).is_none() {
            evict(&mut self.locks, &shape, LOCKS_MAX, ShapeLock::trial_ends);
            let lock = ShapeLock {
                contexts: BTreeMap::new(),
                began: now,
                period: attempt.hot_time(),
                readers_left: READERS_MAX,
                duration,
            };
            self.locks.insert(shape, lock);
            if !is_starving && let Some(commit) = self.commits.get_mut(&context) {
                commit.locked.push(shape);
            }
        }
        let lock = self.of(shape, now)?;
        let credit = lock.contexts.get(&context).copied();
        if credit.is_some() || lock.contexts.len() < CONTEXTS_MAX {
            lock.contexts.insert(context, credit.unwrap_or(0).saturating_sub(LOSS_SCORE));
        }
        if !lock.is_on_trial(now) {
            // The first losers may have found their conflict early.
            lock.period = lock.period.max(attempt.hot_time());
        } else if needs_lock || credit.is_some_and(|credit| credit < LOSS_SCORE) {
            lock.fail_trial(now);
        }
        lock.duration = lock.duration.max(duration);
        lock.note_writer();
        Some(lock)
    }

    /// `had_lock`: the transaction has taken the shape's lock, so it is no part of a trial.
    pub fn win(&mut self, shape: u64, context: u64, had_lock: bool, now: Instant) {
        let Some(lock) = self.get(shape, context, now) else { return };
        if had_lock {
            lock.note_writer();
        } else if lock.is_on_trial(now) {
            lock.contexts.entry(context).and_modify(|credit| *credit = credit.saturating_add(1));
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

    fn lose(locks: &mut ShapeLocks, context: u64, now: Instant) {
        let attempt = Attempt { context, asked: &BTreeMap::new(), duration: Duration::ZERO, now };
        let is_starving = locks.locks.is_empty();
        locks.lose(SHAPE, 0, is_starving, &attempt);
    }

    fn begun(now: Instant) -> ShapeLocks {
        let mut locks = ShapeLocks::default();
        lose(&mut locks, 0, now);
        locks
    }

    fn is_taken(locks: &mut ShapeLocks, context: u64, now: Instant) -> bool {
        locks.get(SHAPE, context, now).is_some_and(|lock| lock.is_taken(now))
    }

    #[test]
    fn only_contexts_that_have_lost_take_the_lock() {
        let now = Instant::now();
        let locks = &mut begun(now);
        lose(locks, 1, now);
        assert_eq!([0, 1, 2].map(|context| is_taken(locks, context, now)), [true, true, false]);
    }

    #[test]
    fn a_shape_is_locked_if_one_commit_defeats_different_values() {
        for (commits, values, is_locked) in [
            (1, [1, 2, 3], true),
            (1, [1, 2, 2], false),
            (0, [1, 2, 3], false),
            (3, [1, 2, 3], false),
        ] {
            let (locks, now) = (&mut ShapeLocks::default(), Instant::now());
            let attempt = Attempt { context: 0, asked: &BTreeMap::new(), duration: HOT_MAX, now };
            (0..commits).for_each(|_| locks.note_commit(&attempt));
            for values in values {
                locks.lose(SHAPE, values, false, &attempt);
            }
            assert_eq!(is_taken(locks, 0, now), is_locked, "{commits} commits, {values:?}");
            locks.note_commit(&attempt);
            assert!(!is_taken(locks, 0, now), "there was another winner");
        }
    }

    #[test]
    fn periods_grow_while_trials_fail_in_one_context_and_end_when_one_succeeds() {
        let mut now = Instant::now();
        let locks = &mut begun(now);
        lose(locks, 1, now);
        for seconds in [2, 8, 32, 120, 120] {
            now += Duration::from_secs(seconds - 1);
            assert!(is_taken(locks, 0, now));
            now += Duration::from_secs(1);
            (0..50).for_each(|_| locks.win(SHAPE, 1, false, now));
            assert!(!is_taken(locks, 0, now));
            lose(locks, 0, now);
        }
        now += HOT_MAX;
        for _ in 0..10 {
            (0..4).for_each(|_| locks.win(SHAPE, 0, false, now));
            lose(locks, 0, now);
        }
        assert!(!is_taken(locks, 0, now));
        assert!(locks.get(SHAPE, 0, now + HOT_MAX).is_none());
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
            lose(locks, 0, now);
            assert!(is_taken(locks, 0, now));
        }
    }
}
