//! Semaphores for large work, whose permits also reserve memory. `reservations` decides who gets
//! one; this file has the threads wait.

use super::budget;
use super::machine::memory;
use super::reservations::{Claim, Ledger, Owner};
use parking_lot::{Condvar, Mutex};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// For each multiple of this in the large share, as much large work again runs at the same time.
const SCALE_BYTES: usize = 80 * 1024 * 1024;
const SCALE_MAX: usize = 8;

/// How long a client's work waits for memory in all, so that a refusal comes within 5 s.
pub const PERMIT_WAIT_MAX: Duration = Duration::from_secs(4);
/// Nothing signals that common or lasting memory is free.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

static LEDGER: Mutex<Ledger> = Mutex::new(Ledger::new());
static LEDGER_CHANGED: Condvar = Condvar::new();
static WAITERS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The client for which this thread works.
    pub(super) static CLIENT: Cell<Option<u64>> = const { Cell::new(None) };
    /// How long that work has waited.
    pub(super) static WAITED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The part of the large share that is reserved now.
pub fn reserved_bytes() -> usize {
    budget::LARGE_USED.load(Relaxed)
}

/// Whether large work waits, perhaps for lasting memory that is only kept for reuse.
pub fn is_lasting_wanted() -> bool {
    WAITERS.load(Relaxed) > 0 && !budget::is_lasting_little()
}

fn announce(ledger: &Ledger) {
    budget::LARGE_USED.store(ledger.reserved_bytes(), Relaxed);
    LEDGER_CHANGED.notify_all();
}

/// Lets in a limited number at a time.
pub struct Semaphore {
    at_once: usize,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The number does not depend on the memory budget.
    Fixed,
    Data,
    Urgent,
    Read,
    /// For work that cannot be refused any more.
    Due,
}

/// The right to be inside. Dropping it lets the next one in.
#[must_use]
pub struct Permit {
    id: u64,
}

impl Semaphore {
    /// A semaphore that lets in `at_once` at a time.
    pub const fn new(at_once: usize) -> Semaphore {
        Semaphore::of(Kind::Fixed, at_once)
    }

    pub(super) const fn of(kind: Kind, at_once: usize) -> Semaphore {
        Semaphore { at_once, kind }
    }

    /// Waits for a permit, for `PERMIT_WAIT_MAX` at most. `None`: too many wait already, or the
    /// time is over.
    pub fn enter(&'static self) -> Option<Permit> {
        self.enter_within(PERMIT_WAIT_MAX)
    }

    /// As [`Self::enter`], but waits for `wait_max` at most.
    pub fn enter_within(&'static self, wait_max: Duration) -> Option<Permit> {
        self.reserve(0, wait_max)
    }

    /// As [`Semaphore::enter_within`], and also waits until `bytes` of memory are free.
    pub fn reserve(&'static self, bytes: usize, wait_max: Duration) -> Option<Permit> {
        self.reserve_beside(0, bytes, wait_max)
    }

    /// As [`Semaphore::reserve`], for work that has `own` bytes of lasting memory.
    pub(super) fn reserve_beside(
        &'static self,
        own: usize,
        bytes: usize,
        wait_max: Duration,
    ) -> Option<Permit> {
        let began = Instant::now();
        let is_refusable = bytes > 0 && self.kind != Kind::Due && CLIENT.get().is_some();
        let left = PERMIT_WAIT_MAX.saturating_sub(WAITED.get());
        let deadline = began + if is_refusable { wait_max.min(left) } else { wait_max };
        let share = budget::get().large_bytes;
        let scale = match self.kind {
            Kind::Fixed | Kind::Due => 1,
            Kind::Data | Kind::Urgent | Kind::Read => (share / SCALE_BYTES).clamp(1, SCALE_MAX),
        };
        let thread = || Owner::Thread(std::thread::current().id());
        let claim = Claim {
            gate: std::ptr::from_ref(self).addr(),
            at_once: self.at_once.saturating_mul(scale),
            is_strict: self.kind != Kind::Data,
            is_urgent: matches!(self.kind, Kind::Urgent | Kind::Due),
            is_due: self.kind == Kind::Due,
            owner: CLIENT.get().map_or_else(thread, Owner::Client),
            bytes,
        };
        let mut ledger = LEDGER.lock();
        let id = ledger.enqueue(claim);
        let mut is_admitted = ledger.admit(id, budget::room(own));
        if !is_admitted && !ledger.is_queue_full(id) {
            // That this owner waits may let another one go on.
            LEDGER_CHANGED.notify_all();
            WAITERS.fetch_add(1, Relaxed);
            let mut is_late = false;
            while !is_admitted && !is_late {
                let until = deadline.min(Instant::now() + POLL_INTERVAL);
                LEDGER_CHANGED.wait_until(&mut ledger, until);
                is_late = Instant::now() >= deadline;
                is_admitted = ledger.admit(id, budget::room(own));
            }
            WAITERS.fetch_sub(1, Relaxed);
            WAITED.set(WAITED.get() + began.elapsed());
        }
        if !is_admitted {
            ledger.remove(id);
        }
        announce(&ledger);
        is_admitted.then(|| Permit { id })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        memory::release();
        let mut ledger = LEDGER.lock();
        ledger.remove(self.id);
        announce(&ledger);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::Ordering;

    #[test]
    fn no_more_are_inside_than_may_be_and_all_get_a_permit() {
        static DOOR: Semaphore = Semaphore::new(2);
        static INSIDE: AtomicUsize = AtomicUsize::new(0);
        let threads: Vec<_> = (0..12)
            .map(|_| {
                std::thread::spawn(|| {
                    for _ in 0..200 {
                        let permit = DOOR.enter().expect("12 threads are few enough");
                        assert!(INSIDE.fetch_add(1, Ordering::SeqCst) < 2);
                        INSIDE.fetch_sub(1, Ordering::SeqCst);
                        drop(permit);
                    }
                })
            })
            .collect();
        for thread in threads {
            thread.join().expect("no panic");
        }
    }
}
