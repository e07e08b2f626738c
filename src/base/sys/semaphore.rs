//! Semaphores for large work, whose permits also reserve memory. `reservations` decides who gets
//! one; this file has the threads wait.

use super::budget;
use super::machine::memory;
use super::patience::{self, Patience};
use super::reservations::{Claim, Ledger, Owner};
use parking_lot::{Condvar, Mutex};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// For each multiple of this in the large share, as much large work again runs at the same time.
const SCALE_BYTES: usize = 80 * 1024 * 1024;
const SCALE_MAX: usize = 8;

/// Nothing signals that common or lasting memory is free.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

static LEDGER: Mutex<Ledger> = Mutex::new(Ledger::new());
static LEDGER_CHANGED: Condvar = Condvar::new();
static WAITERS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The client for which this thread works.
    pub(super) static CLIENT: Cell<Option<u64>> = const { Cell::new(None) };
    /// How that work has waited so far.
    pub(super) static PATIENCE: Cell<Patience> = const { Cell::new(Patience::NEW) };
    /// Whether others wait for a lock of that work.
    pub(super) static IS_URGENT: Cell<bool> = const { Cell::new(false) };
}

/// The work of this thread's client has waited like this already.
pub fn set_patience(patience: Patience) {
    if CLIENT.get().is_some() {
        PATIENCE.set(patience);
    }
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
    /// How many permits were granted, and how many of them have ended.
    granted: AtomicU64,
    served: AtomicU64,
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
    gate: &'static Semaphore,
}

impl Semaphore {
    /// A semaphore that lets in `at_once` at a time.
    pub const fn new(at_once: usize) -> Semaphore {
        Semaphore::of(Kind::Fixed, at_once)
    }

    pub(super) const fn of(kind: Kind, at_once: usize) -> Semaphore {
        Semaphore { at_once, kind, granted: AtomicU64::new(0), served: AtomicU64::new(0) }
    }

    pub fn is_in_use(&self) -> bool {
        self.served.load(Relaxed) < self.granted.load(Relaxed)
    }

    /// Waits for a permit. `None`: too many wait already, or `patience` says to refuse the work.
    pub fn enter(&'static self) -> Option<Permit> {
        self.reserve(0, patience::WAIT_MAX)
    }

    /// Waits for a permit for `wait_max`, even if the queue stands still.
    pub fn enter_within(&'static self, wait_max: Duration) -> Option<Permit> {
        self.acquire(0, 0, wait_max, None)
    }

    /// As [`Semaphore::enter`], and also waits until `bytes` of memory are free. It never waits
    /// longer than `wait_max`.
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
        let mut patience = PATIENCE.get();
        let is_refusable = self.kind != Kind::Due;
        let wait_max =
            if IS_URGENT.get() { wait_max.min(patience::AWAITED_WAIT_MAX) } else { wait_max };
        let permit = self.acquire(own, bytes, wait_max, is_refusable.then_some(&mut patience));
        set_patience(patience);
        permit
    }

    fn acquire(
        &'static self,
        own: usize,
        bytes: usize,
        wait_max: Duration,
        mut patience: Option<&mut Patience>,
    ) -> Option<Permit> {
        let deadline = Instant::now() + wait_max;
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
        let mut is_admitted = ledger.admit(id, budget::room_for_claim(own));
        let has_place = |it: &Patience| it.keeps_its_place() || it.stays() && IS_URGENT.get();
        let must_stay = claim.is_due || patience.as_deref().is_some_and(has_place);
        if !is_admitted && (must_stay || !ledger.is_queue_full(id)) {
            // That this owner waits may let another one go on.
            LEDGER_CHANGED.notify_all();
            WAITERS.fetch_add(1, Relaxed);
            let mut seen = (Instant::now(), self.served.load(Relaxed));
            let mut is_late = false;
            while !is_admitted && !is_late {
                LEDGER_CHANGED.wait_until(&mut ledger, deadline.min(seen.0 + POLL_INTERVAL));
                let (now, served) = (Instant::now(), self.served.load(Relaxed));
                let room = budget::room_for_claim(own);
                is_late = now >= deadline;
                if let Some(patience) = &mut patience {
                    let ahead = ledger.ahead(id, room);
                    is_late |= patience.wait(now - seen.0, served - seen.1, ahead).is_none();
                }
                seen = (now, served);
                is_admitted = ledger.admit(id, room);
            }
            WAITERS.fetch_sub(1, Relaxed);
        }
        if is_admitted {
            self.granted.fetch_add(1, Relaxed);
        } else {
            ledger.remove(id);
        }
        announce(&ledger);
        is_admitted.then(|| Permit { id, gate: self })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        memory::release();
        let mut ledger = LEDGER.lock();
        ledger.remove(self.id);
        self.gate.served.fetch_add(1, Relaxed);
        announce(&ledger);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::Ordering;

    #[test]
    fn a_queue_that_stands_still_refuses_in_time_and_one_that_moves_does_not() {
        static STILL: Semaphore = Semaphore::new(1);
        static MOVING: Semaphore = Semaphore::new(1);
        let _holder = STILL.enter();
        // The last one waits for 5 s.
        let serve = || MOVING.enter().map(|_permit| std::thread::sleep(Duration::from_secs(1)));
        let threads = [(); 6].map(|()| std::thread::spawn(serve));
        let began = Instant::now();
        assert!(STILL.enter().is_none());
        assert!((patience::REFUSAL_TIME..patience::WAIT_MAX / 4).contains(&began.elapsed()));
        assert!(threads.into_iter().all(|thread| thread.join().expect("no panic").is_some()));
        assert!(STILL.is_in_use() && !MOVING.is_in_use());
    }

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
