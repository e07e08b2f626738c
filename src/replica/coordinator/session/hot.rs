//! The locks that a concurrent transaction takes for its hot statements: those that recently caused
//! conflicts (`contention::conflicts`). A concurrent transaction normally runs without the
//! cluster's write lock. Each `Transaction` owns a [`HotLocks`], and asks it before a statement.
//!
//! A transaction takes statement locks before the write lock, and none after it. So the holder of
//! the write lock waits for nobody, and no deadlock involves it.
//!
//! A statement's lock ends with its transaction, after `-write-lock-idle` without a request, 3 s
//! after its node has died, or when the leader changes. A transaction goes on without the lock if
//! it would deadlock, if it has waited for `-write-lock-wait` or most of its `timeout`, or if it
//! has 64 locks. So does one that has only read, if a checkpoint waits for its snapshot.

use super::claim::{Claim, Locks};
use crate::coordinator::Coordinator;
use crate::coordinator::contention::conflicts::{Attempt, ConflictStats, Keys};
use crate::coordinator::contention::texts::transaction_name;
use crate::coordinator::machine::lock_table::Pass;
use crate::coordinator::timer::{TimerHandle, TimerKey};
use ferrolite_base::auth::Callers;
use ferrolite_base::command::Statement;
use ferrolite_base::sys::clock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// After each lock, the transaction may have to run all its earlier steps again.
const LOCKS_MAX: usize = 64;
const WATCHED_MAX: usize = 4 * LOCKS_MAX;

/// The lock that a statement needs first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WantedLock {
    StatementLock { key: u64 },
    WriteLock,
}

pub struct HotLocks {
    pub claim: Option<Claim>,
    /// The locks that the transaction has asked for, and whether another transaction held each.
    asked: BTreeMap<u64, bool>,
    /// The transaction's statements that have had recent conflicts, by the keys of their locks.
    watched: BTreeMap<u64, Keys>,
    /// A hash of the name that BEGIN has given the transaction.
    name: u64,
    /// A hash of that name and the transaction's first statement, from `Conflicts::context`.
    context: u64,
    /// When the transaction began, plus the time that it has waited for locks.
    began: Instant,
    waits_since: Option<Instant>,
    /// How long the transaction may keep its locks without writing, counted from `locked_at`.
    grace: Duration,
    /// The time from `began` to the first lock.
    locked_at: Option<Duration>,
    /// The timer job that takes the locks away when `grace` is over.
    reader_limit: Option<TimerGuard>,
    /// Set from the transaction's first lock to its first write.
    reader: Option<Reader>,
    /// See [`HotLocks::yield_callback`].
    has_yielded: Arc<AtomicBool>,
}

/// The locked statements of a transaction that has only read. If it never writes, they are
/// suspended: no transaction locks them until their next conflict.
struct Reader {
    coordinator: Arc<Coordinator>,
    statements: Vec<Keys>,
}

impl Drop for HotLocks {
    /// The locks are released after this, so their next holders see the suspension.
    fn drop(&mut self) {
        if let Some(Reader { coordinator, statements }) = &self.reader {
            coordinator.contention.conflicts.suspend(statements, false, clock::now());
        }
    }
}

/// Cancels a timer job when it is dropped.
struct TimerGuard(TimerHandle, TimerKey);

impl Drop for TimerGuard {
    fn drop(&mut self) {
        self.0.cancel(self.1);
    }
}

impl HotLocks {
    pub fn new(opener: &Statement) -> HotLocks {
        HotLocks {
            claim: None,
            asked: BTreeMap::new(),
            watched: BTreeMap::new(),
            name: transaction_name(&opener.sql),
            context: 0,
            began: clock::now(),
            waits_since: None,
            grace: Duration::ZERO,
            locked_at: None,
            reader_limit: None,
            reader: None,
            has_yielded: Arc::default(),
        }
    }

    pub fn begin_with(&mut self, coordinator: &Coordinator, first: &Statement) {
        self.context = coordinator.contention.conflicts.context(self.name, first);
    }

    /// The next lock that `statement` needs, if any. It is the write lock if the statement keeps
    /// conflicting in spite of its own lock.
    pub fn wanted(
        &mut self,
        coordinator: &Coordinator,
        statement: &Statement,
    ) -> Option<WantedLock> {
        let ConflictStats { keys, grace, is_starving } =
            coordinator.contention.conflicts.heat(statement, self.context, clock::now())?;
        let key = keys.lock;
        if self.watched.len() < WATCHED_MAX {
            self.watched.insert(key, keys);
        }
        // A statement without a grace period is not hot.
        let grace = grace?;
        self.grace = self.grace.max(grace);
        if self.asked.len() < LOCKS_MAX && !self.asked.contains_key(&key) {
            return Some(WantedLock::StatementLock { key });
        }
        is_starving.then_some(WantedLock::WriteLock)
    }

    /// The claim under which the transaction `id` asks for the locks of statements.
    pub fn claim(&mut self, coordinator: &Arc<Coordinator>, id: u64, callers: &Callers) -> &Claim {
        let new = || Claim::new(Locks::Statements, Arc::clone(coordinator), id, callers.clone());
        self.claim.get_or_insert_with(new)
    }

    /// The transaction waits for a lock of either kind.
    pub fn begin_wait(&mut self) {
        self.reader_limit = None;
        self.waits_since.get_or_insert_with(clock::now);
    }

    /// Returns how long the transaction has waited.
    pub fn end_wait(&mut self) -> Duration {
        let waited = self.waits_since.take().map(clock::since).unwrap_or_default();
        self.began += waited;
        waited
    }

    pub fn note_pass(&mut self, key: u64, pass: Pass) {
        self.asked.insert(key, pass.was_contended);
    }

    /// Nobody can know whether a transaction that has only read will write. It loses its locks if
    /// it takes much longer to do so than those that made its statements hot, or if another has
    /// just turned out to be a reader. So a queue of readers holds a writer up only once.
    pub fn limit_reader(&mut self, coordinator: &Coordinator, write_lock: Option<&Claim>) {
        let now = clock::now();
        let coordinator = coordinator.shared_self();
        let locked = self.watched.iter().filter(|(key, _)| self.asked.contains_key(key));
        let statements: Vec<Keys> = locked.map(|(_, keys)| keys.clone()).collect();
        let claims = self.claim.iter().chain(write_lock);
        if self.grace.is_zero() {
            return;
        }
        let conflicts = &coordinator.contention.conflicts;
        if statements.iter().any(|keys| conflicts.is_suspended(keys, now)) {
            self.reader = None;
            return claims.for_each(Claim::give_back);
        }
        let releasers: Vec<_> = claims.map(Claim::releaser).collect();
        let locked_at = *self.locked_at.get_or_insert(now - self.began);
        let ends_at = self.began + locked_at + self.grace;
        let timer = coordinator.timer().clone();
        let weak = Arc::downgrade(&coordinator);
        let read = statements.clone();
        let key = timer.at(ends_at, move || {
            if let Some(coordinator) = weak.upgrade() {
                coordinator.contention.conflicts.suspend(&read, true, clock::now());
            }
            releasers.into_iter().for_each(|release| release());
        });
        self.reader_limit = Some(TimerGuard(timer, key));
        self.reader = Some(Reader { coordinator, statements });
    }

    /// A callback that gives up the locks and the wait for one, for when this transaction's
    /// snapshot blocks a checkpoint. The applier waits for that, so the holder could not commit.
    pub fn yield_callback(&self) -> Option<Box<dyn FnOnce() + Send>> {
        let release = self.claim.as_ref()?.releaser();
        let flag = Arc::clone(&self.has_yielded);
        Some(Box::new(move || {
            flag.store(true, Ordering::Release);
            release();
        }))
    }

    pub fn has_yielded(&self) -> bool {
        self.has_yielded.load(Ordering::Acquire)
    }

    pub fn note_write(&mut self) {
        self.reader_limit = None;
        self.reader = None;
    }

    pub fn note_commit(&self, coordinator: &Coordinator) {
        coordinator.contention.conflicts.win(self.watched.values(), &self.attempt());
    }

    /// What `conflicts` must know of the transaction after its commit or conflict.
    pub fn attempt(&self) -> Attempt<'_> {
        let now = clock::now();
        // A conflict after yielding the locks does not show that they are useless.
        static NONE: BTreeMap<u64, bool> = BTreeMap::new();
        let asked = if self.has_yielded() { &NONE } else { &self.asked };
        Attempt { context: self.context, asked, duration: now - self.began, now }
    }
}
