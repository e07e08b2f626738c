//! Delays slow reads so that the WAL can restart. A restart needs a moment without old snapshots,
//! which overlapping slow reads would never leave. The applier calls `defer` and `admit` around it,
//! and the pool calls `enter` before each read, on any thread.
//!
//! A read is identified by its *shape*, a hash of its SQL without literals, and is slow if its last
//! run was. It waits at most a few times as long as that run took. Fast reads take no lock here.

use ferrolite_base::sys::clock::{self, thread_cpu_time};
use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Reads up to this duration are short enough for writes to wait for them.
pub const SHORT_READ_TIME: Duration = Duration::from_millis(10);
/// A long read that used less CPU time than this was slow only because the machine was busy.
const SLOW_CPU_TIME: Duration = Duration::from_millis(5);
/// A slow read waits at most so many times its own duration.
const PATIENCE: u32 = 4;
/// A deferral expires after this time, because the applier cannot end it if no more writes come.
const DEFERRAL_TIME: Duration = Duration::from_millis(100);
const SHAPES: usize = 128;
/// How much SQL is hashed. It is large because an ORM's queries differ only after their columns.
const SHAPE_BYTES: usize = 64 * 1024;

pub struct SlowReads {
    /// A hash table in which collisions overwrite. A slot holds a shape in its upper 32 bits, and
    /// the last duration in milliseconds below. 0 ms: one run was long, but its CPU time is
    /// unknown.
    durations: [AtomicU64; SHAPES],
    running: AtomicUsize,
    deferred_until: Mutex<Option<Instant>>,
    admitted: Condvar,
}

impl Default for SlowReads {
    fn default() -> SlowReads {
        SlowReads {
            durations: [const { AtomicU64::new(0) }; SHAPES],
            running: AtomicUsize::new(0),
            deferred_until: Mutex::new(None),
            admitted: Condvar::new(),
        }
    }
}

impl SlowReads {
    /// Makes slow reads wait until [`SlowReads::admit`], or for `DEFERRAL_TIME` after the last
    /// call.
    pub fn defer(&self) {
        *self.deferred_until.lock() = Some(Instant::now() + DEFERRAL_TIME);
    }

    pub fn admit(&self) {
        *self.deferred_until.lock() = None;
        self.admitted.notify_all();
    }

    pub fn is_any_running(&self) -> bool {
        self.running.load(Relaxed) > 0
    }

    /// Waits if this SQL is slow and slow reads are deferred. `oldest` gives the oldest read's age.
    pub fn enter<'a>(
        &self,
        texts: impl Iterator<Item = &'a str>,
        deadline: Instant,
        oldest: impl Fn() -> Option<Duration>,
    ) -> ReadPermit<'_> {
        let shape = shape_of(texts);
        let slot = self.durations[shape as usize % SHAPES].load(Relaxed);
        let usual = (slot >> 32 == u64::from(shape)).then_some(slot as u32);
        let is_slow = usual.is_some_and(|ms| ms > 0);
        if is_slow {
            let now = Instant::now();
            let patience = PATIENCE * Duration::from_millis(usual.unwrap_or(0).into());
            // Waiting is useless while a much longer read holds the WAL anyway.
            let waits = !clock::is_simulated() && oldest().is_none_or(|age| age < patience);
            let latest = now + patience.min(deadline.saturating_duration_since(now) / 4);
            let mut deferred = self.deferred_until.lock();
            while let Some(until) = deferred.map(|until| until.min(latest))
                && waits
                && Instant::now() < until
            {
                self.admitted.wait_until(&mut deferred, until);
            }
            // Counted under the lock, so that a caller of `defer` sees every read admitted before.
            self.running.fetch_add(1, Relaxed);
        }
        ReadPermit {
            of: self,
            shape,
            is_slow,
            began: Instant::now(),
            cpu: usual.map(|_| thread_cpu_time()),
        }
    }
}

/// Measures a running read. Drop it when the read ends, on the same thread.
#[must_use]
pub struct ReadPermit<'a> {
    of: &'a SlowReads,
    shape: u32,
    is_slow: bool,
    began: Instant,
    /// The thread's CPU time at the start. Only known shapes pay for this system call.
    cpu: Option<Duration>,
}

impl Drop for ReadPermit<'_> {
    fn drop(&mut self) {
        let took = self.began.elapsed();
        let slot = &self.of.durations[self.shape as usize % SHAPES];
        let note = |ms: u32| slot.store(u64::from(self.shape) << 32 | u64::from(ms), Relaxed);
        match self.cpu {
            None if took > SHORT_READ_TIME => note(0),
            None => {}
            Some(before)
                if took > SHORT_READ_TIME && thread_cpu_time() - before > SLOW_CPU_TIME =>
            {
                note(took.as_millis().try_into().unwrap_or(u32::MAX));
            }
            Some(_) => slot.store(0, Relaxed),
        }
        if self.is_slow {
            self.of.running.fetch_sub(1, Relaxed);
        }
    }
}

/// A hash (FNV-1a) without digits and string literals, since not all clients use parameters.
fn shape_of<'a>(texts: impl Iterator<Item = &'a str>) -> u32 {
    let mut hash = 0x811c_9dc5_u32;
    let mut is_quoted = false;
    for byte in texts.flat_map(str::bytes).take(SHAPE_BYTES) {
        is_quoted ^= byte == b'\'';
        if !is_quoted && !byte.is_ascii_digit() {
            hash = (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        }
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_with_the_same_long_list_of_columns_differ() {
        let shape = |rest| shape_of(["SELECT ", &"column, ".repeat(500), rest].into_iter());
        assert_ne!(shape("id FROM t"), shape("id FROM t WHERE id = ?"));
    }

    #[test]
    fn only_slow_reads_wait_and_only_for_their_like() {
        let (reads, hour) = (SlowReads::default(), Duration::from_secs(3600));
        let shape = shape_of(["report"].into_iter());
        reads.durations[shape as usize % SHAPES].store(u64::from(shape) << 32 | 600_000, Relaxed);
        *reads.deferred_until.lock() = Some(Instant::now() + hour);
        let enter = |sql, age| reads.enter([sql].into_iter(), Instant::now() + hour, move || age);
        let beside_a_longer_one = enter("report", Some(hour));
        std::thread::scope(|scope| {
            let report = scope.spawn(|| drop(enter("report", None)));
            drop(enter("by key", None));
            std::thread::sleep(SHORT_READ_TIME);
            assert!(!report.is_finished());
            reads.admit();
        });
        drop(beside_a_longer_one);
        assert!(!reads.is_any_running());
    }

    #[test]
    fn a_read_is_slow_by_its_shape_and_its_own_work() {
        let reads = SlowReads::default();
        let is_slow = |sql: &str, work: fn()| {
            let turn = reads.enter([sql].into_iter(), Instant::now(), || None);
            assert_eq!(reads.is_any_running(), turn.is_slow);
            work();
            turn.is_slow
        };
        let computes = || {
            let end = thread_cpu_time() + 2 * SHORT_READ_TIME;
            while thread_cpu_time() < end {}
        };
        assert!(!is_slow("SELECT f(1, 'a')", computes));
        assert!(!is_slow("SELECT f(22, 'b')", computes));
        assert!(is_slow("SELECT f(333, 'other')", || {}));
        assert!(!is_slow("SELECT f(1, 'a')", || {}), "its last run was short");
        for _ in 0..3 {
            assert!(!is_slow("SELECT 1", || std::thread::sleep(2 * SHORT_READ_TIME)));
        }
    }
}
