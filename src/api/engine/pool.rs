//! Decides how many workers there are. A handler may block, for example in a slow read or while it
//! streams to a slow client. So the pool keeps `workers_base` workers that are *not* blocked, up to
//! `workers_max` in total. Workers that are no longer needed end.
//!
//! Only time shows whether a handler blocks. So the accept thread checks the workers: rarely while
//! one of them is free, and every `POLL_FAST_MS` while all are in handlers. A worker is blocked if
//! it sleeps and has been in the same handler for `BLOCKED_POLLS` checks. A worker that runs, or
//! waits for a processor, is not blocked yet: on a busy machine even short handlers take
//! milliseconds, and more threads would make that worse. After `LONG_POLLS` checks it counts as
//! blocked too, because other requests must not wait for a long computation.

use super::config::EngineConfig;
use super::poller::Waker;
use parking_lot::Mutex;
use rustix::thread::gettid;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering};

/// How often the accept thread checks the workers while all of them are in handlers.
pub const POLL_FAST_MS: u64 = 2;
/// After this number of checks, a worker that sleeps in the same handler is blocked.
const BLOCKED_POLLS: u64 = 2;
/// After this number of checks, a worker in the same handler is blocked, even if it does not sleep.
const LONG_POLLS: u64 = 10;
/// After this number of checks with a free worker, the checks become rare again.
const IDLE_POLLS_MAX: u32 = 100;

/// What the pool knows of a worker.
#[derive(Default)]
pub struct WorkerStat {
    /// The number of the check at which it entered its handler; 0 if it is in none.
    busy_since: AtomicU64,
    /// The kernel's id of the thread; 0 if it does not run yet.
    thread: AtomicI32,
}

impl WorkerStat {
    /// Stores the id of the current thread. The worker's own thread must call it.
    pub fn set_thread(&self) {
        self.thread.store(gettid().as_raw_nonzero().get(), Ordering::Relaxed);
    }

    fn is_blocked(&self, poll: u64) -> bool {
        let since = self.busy_since.load(Ordering::Relaxed);
        let polls = poll.saturating_sub(since);
        since != 0
            && polls >= BLOCKED_POLLS
            && (polls >= LONG_POLLS || !is_runnable(self.thread.load(Ordering::Relaxed)))
    }
}

/// Whether a thread of this process runs or waits for a processor. `false` if the system does not
/// tell.
fn is_runnable(thread: i32) -> bool {
    let Ok(stat) = std::fs::read_to_string(format!("/proc/self/task/{thread}/stat")) else {
        return false;
    };
    // The state follows the name, and the name may contain any characters.
    stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('R'))
}

pub struct WorkerPool {
    base: usize,
    max: usize,
    surplus_ms: u64,
    workers: Mutex<Vec<Arc<WorkerStat>>>,
    alive: AtomicUsize,
    in_handlers: AtomicUsize,
    /// Number of the current check.
    poll: AtomicU64,
    polls_fast: AtomicBool,
    /// Number of workers that should end.
    surplus: AtomicUsize,
    /// Wakes the accept thread.
    pub watcher: Waker,
}

impl WorkerPool {
    /// # Errors
    /// There are no more file descriptors.
    pub fn new(config: &EngineConfig) -> io::Result<WorkerPool> {
        let base = config.workers_base.max(1);
        Ok(WorkerPool {
            base,
            max: config.workers_max.max(base),
            surplus_ms: config.workers_surplus_ms,
            workers: Mutex::new(Vec::new()),
            alive: AtomicUsize::new(0),
            in_handlers: AtomicUsize::new(0),
            poll: AtomicU64::new(1),
            polls_fast: AtomicBool::new(false),
            surplus: AtomicUsize::new(0),
            watcher: Waker::new()?,
        })
    }

    pub fn alive(&self) -> usize {
        self.alive.load(Ordering::Acquire)
    }

    /// Whether all workers are in handlers, and no more may be started.
    pub(super) fn is_exhausted(&self) -> bool {
        self.in_handlers.load(Ordering::Acquire) >= self.max.max(self.alive())
    }

    /// Adds a worker. To be called before its thread starts.
    pub fn started(&self) -> Arc<WorkerStat> {
        let stat = Arc::<WorkerStat>::default();
        self.workers.lock().push(Arc::clone(&stat));
        self.alive.fetch_add(1, Ordering::AcqRel);
        stat
    }

    pub fn ended(&self, stat: &Arc<WorkerStat>) {
        self.workers.lock().retain(|other| !Arc::ptr_eq(other, stat));
        self.alive.fetch_sub(1, Ordering::AcqRel);
    }

    /// A worker calls this before it does something that may block.
    pub fn enter(&self, stat: &WorkerStat) {
        stat.busy_since.store(self.poll.load(Ordering::Relaxed), Ordering::Relaxed);
        let busy = self.in_handlers.fetch_add(1, Ordering::AcqRel) + 1;
        if busy >= self.alive() && !self.polls_fast.load(Ordering::Relaxed) {
            self.polls_fast.store(true, Ordering::Release);
            self.watcher.wake();
        }
    }

    pub fn leave(&self, stat: &WorkerStat) {
        stat.busy_since.store(0, Ordering::Relaxed);
        let busy = self.in_handlers.fetch_sub(1, Ordering::AcqRel);
        debug_assert!(busy > 0, "a worker leaves only a handler that it has entered");
    }

    /// Whether the calling worker should end.
    pub fn may_retire(&self) -> bool {
        if self.surplus.load(Ordering::Relaxed) == 0 {
            return false;
        }
        self.surplus
            .try_update(Ordering::AcqRel, Ordering::Acquire, |surplus| surplus.checked_sub(1))
            .is_ok()
    }
}

/// What the accept thread remembers between two checks.
pub struct PoolWatch {
    without_reason: u32,
    surplus_since_ms: Option<u64>,
}

/// The result of a check.
#[derive(Debug, PartialEq, Eq)]
pub enum Advice {
    Nothing,
    /// Start this number of workers.
    Start(usize),
    /// This number of workers should end.
    End(usize),
}

impl PoolWatch {
    pub fn new() -> PoolWatch {
        PoolWatch { without_reason: 0, surplus_since_ms: None }
    }

    /// Whether the next check should follow after `POLL_FAST_MS`.
    pub fn is_fast(pool: &WorkerPool) -> bool {
        pool.polls_fast.load(Ordering::Acquire)
    }

    /// Checks the workers.
    pub fn poll(&mut self, pool: &WorkerPool, now_ms: u64) -> Advice {
        let poll = pool.poll.fetch_add(1, Ordering::Relaxed) + 1;
        let alive = pool.alive();
        let all_busy = pool.in_handlers.load(Ordering::Acquire) >= alive;
        if all_busy {
            self.without_reason = 0;
        } else {
            self.without_reason += 1;
            if self.without_reason > IDLE_POLLS_MAX {
                pool.polls_fast.store(false, Ordering::Release);
            }
        }
        let blocked = pool.workers.lock().iter().filter(|stat| stat.is_blocked(poll)).count();
        let free = alive.saturating_sub(blocked);
        if blocked >= pool.max {
            ferrolite_base::sys::admission::note_overload();
        }
        if free > pool.base {
            let since = *self.surplus_since_ms.get_or_insert(now_ms);
            if now_ms - since >= pool.surplus_ms {
                self.surplus_since_ms = None;
                return self.end(pool, free - pool.base);
            }
        } else {
            self.surplus_since_ms = None;
        }
        let wanted = pool.base.saturating_sub(free).min(pool.max.saturating_sub(alive));
        if wanted > 0 { Advice::Start(wanted) } else { Advice::Nothing }
    }

    fn end(&mut self, pool: &WorkerPool, count: usize) -> Advice {
        pool.surplus.store(count, Ordering::Release);
        Advice::End(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_are_started_only_for_blocked_ones_and_end_again_later() {
        let config = EngineConfig { workers_base: 2, workers_max: 3, ..EngineConfig::default() };
        let pool = WorkerPool::new(&config).expect("a pool");
        let mut watch = PoolWatch::new();
        let stats: Vec<_> = (0..2).map(|_| pool.started()).collect();
        assert_eq!(watch.poll(&pool, 0), Advice::Nothing);
        pool.enter(&stats[0]);
        pool.enter(&stats[1]);
        assert!(PoolWatch::is_fast(&pool));
        assert_eq!(watch.poll(&pool, 2), Advice::Nothing, "not known to block yet");
        assert_eq!(watch.poll(&pool, 4), Advice::Start(1), "two are missing, one is allowed");
        let third = pool.started();
        assert_eq!(watch.poll(&pool, 6), Advice::Nothing, "no more are allowed");
        pool.leave(&stats[0]);
        pool.leave(&stats[1]);
        assert_eq!(watch.poll(&pool, 8), Advice::Nothing);
        assert_eq!(watch.poll(&pool, 8 + 5_000), Advice::End(1));
        assert!(pool.may_retire());
        assert!(!pool.may_retire());
        pool.ended(&third);
        assert_eq!(pool.alive(), 2);
    }

    #[test]
    fn a_running_worker_counts_as_blocked_only_after_a_long_time() {
        let config = EngineConfig { workers_base: 1, workers_max: 3, ..EngineConfig::default() };
        let pool = WorkerPool::new(&config).expect("a pool");
        let mut watch = PoolWatch::new();
        let stat = pool.started();
        stat.set_thread();
        pool.enter(&stat);
        // The worker's thread is this one, so that it runs during every check.
        for poll in 1..LONG_POLLS {
            assert_eq!(watch.poll(&pool, 2 * poll), Advice::Nothing);
        }
        assert_eq!(
            watch.poll(&pool, 2 * LONG_POLLS),
            Advice::Start(1),
            "others must not wait for what it computes"
        );
    }
}
