//! Admission of large work. A large request, read or response first reserves the most memory that
//! it can need, from the large share of the memory budget. If that is not free, it waits.
//!
//! Any thread. Limits that must be the same on all nodes are in `db/limits.rs`, those of sockets in
//! `http/engine/config.rs`. This module knows nothing of what it admits: it only counts.

use super::budget;
use super::reservations::{Claim, Ledger, Owner};
use crate::sys::machine::memory;
use parking_lot::{Condvar, Mutex};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A request body of this size or more is large. It is in memory three times: as text, as a log
/// entry and as SQLite's copy.
pub const LARGE_BODY_BYTES: u64 = 1024 * 1024;
/// An answer of this size or more is large.
pub const LARGE_RESULT_BYTES: usize = 1024 * 1024;
/// Large results that are made at the same time, with a small memory budget.
pub const LARGE_RESULTS_MAX: usize = 2;
/// A large result reserves its memory in steps of this size.
pub(crate) const RESULT_STEP_BYTES: usize = 16 * 1024 * 1024;
/// For each multiple of this in the large share, as much large work again runs at the same time.
const SCALE_BYTES: usize = 80 * 1024 * 1024;
const SCALE_MAX: usize = 8;

/// How long a large request or result waits for a permit.
pub const TURN_WAIT_MAX: Duration = Duration::from_secs(15);

/// The error of a statement whose result has found no memory.
pub(crate) const TEXT_RESULTS_BUSY: &str =
    "the node is busy with other large results (-memory-budget): try again, or select less";

/// Held by a large request until it is answered.
pub static LARGE_BODIES: Turnstile = Turnstile { at_once: 2, kind: Kind::Data };
/// Held while a large result is made. What is made and not yet sent goes to a scratch file.
pub static LARGE_RESULTS: Turnstile = Turnstile { at_once: LARGE_RESULTS_MAX, kind: Kind::Data };
/// Held for each further step of a large result.
pub(crate) static RESULT_GROWTH: Turnstile = Turnstile { at_once: usize::MAX, kind: Kind::Data };
/// As [`LARGE_BODIES`], in an open transaction. The others may be waiting for its write lock.
pub(crate) static TRANSACTION_BODIES: Turnstile =
    Turnstile { at_once: usize::MAX, kind: Kind::Urgent };
/// Held by a read for which SQLite needs much memory.
pub static LARGE_READS: Turnstile = Turnstile { at_once: 1, kind: Kind::Read };
/// Held by a backup until it is sent. A backup holds a snapshot, and SQLite cannot reset its WAL
/// before the snapshot ends.
pub static BACKUPS: Turnstile = Turnstile::new(2);
/// Held by a client's load of a database file. The log takes the parts of one file at a time.
pub static LOADS: Turnstile = Turnstile::new(1);
/// Held by an import of a file into a table.
pub(crate) static IMPORTS: Turnstile = Turnstile::new(2);

static OVERLOADS: AtomicU64 = AtomicU64::new(0);
static LEDGER: Mutex<Ledger> = Mutex::new(Ledger::new());
static LEDGER_CHANGED: Condvar = Condvar::new();

thread_local! {
    /// The client for which this thread works.
    static CLIENT: Cell<Option<u64>> = const { Cell::new(None) };
    /// See [`hold_large_rows`].
    static HELD: RefCell<Option<Turn>> = const { RefCell::new(None) };
}

/// This thread starts or stops working for a client.
pub(crate) fn work_for(client: Option<u64>) {
    CLIENT.set(client);
    drop(HELD.take());
}

/// Reserves memory for large rows and their encoding, while this thread works for its client.
/// False: it was not free in time.
pub(crate) fn hold_large_rows() -> bool {
    CLIENT.get().is_none()
        || HELD.with_borrow_mut(|held| {
            if held.is_none() {
                *held = LARGE_RESULTS.reserve(2 * RESULT_STEP_BYTES, TURN_WAIT_MAX);
            }
            held.is_some()
        })
}

/// The part of the large share that is reserved now.
pub(crate) fn reserved_bytes() -> usize {
    LEDGER.lock().reserved_bytes()
}

/// All HTTP workers are blocked, and no further one may be started.
pub(crate) fn note_overload() {
    OVERLOADS.fetch_add(1, Ordering::Relaxed);
}

/// A number that rises while new requests find no worker.
pub(crate) fn overloads() -> u64 {
    // The HTTP engines of other tests are not the simulator's.
    #[cfg(test)]
    if super::clock::simulated::get().is_some() {
        return 0;
    }
    OVERLOADS.load(Ordering::Relaxed)
}

/// Lets in a limited number at a time.
pub struct Turnstile {
    at_once: usize,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The number does not depend on the memory budget.
    Fixed,
    Data,
    Urgent,
    Read,
}

/// The right to be inside. Dropping it lets the next one in.
#[must_use]
pub struct Turn {
    id: u64,
}

impl Turnstile {
    /// A turnstile that lets in `at_once` at a time.
    pub const fn new(at_once: usize) -> Turnstile {
        Turnstile { at_once, kind: Kind::Fixed }
    }

    /// Waits for a permit, for [`TURN_WAIT_MAX`] at most. `None`: too many wait already, or the
    /// time is over.
    pub fn enter(&'static self) -> Option<Turn> {
        self.enter_within(TURN_WAIT_MAX)
    }

    /// As [`Turnstile::enter`], but waits for `wait_max` at most.
    pub fn enter_within(&'static self, wait_max: Duration) -> Option<Turn> {
        self.reserve(0, wait_max)
    }

    /// As [`Turnstile::enter_within`], and also waits until `bytes` of memory are free.
    pub(crate) fn reserve(&'static self, bytes: usize, wait_max: Duration) -> Option<Turn> {
        let deadline = Instant::now() + wait_max;
        let share = budget::get().large_bytes;
        let scale = match self.kind {
            Kind::Fixed => 1,
            Kind::Data | Kind::Urgent | Kind::Read => (share / SCALE_BYTES).clamp(1, SCALE_MAX),
        };
        let thread = || Owner::Thread(std::thread::current().id());
        let claim = Claim {
            gate: std::ptr::from_ref(self).addr(),
            at_once: self.at_once.saturating_mul(scale),
            is_strict: self.kind != Kind::Data,
            is_urgent: self.kind == Kind::Urgent,
            owner: CLIENT.get().map_or_else(thread, Owner::Client),
            bytes,
        };
        let mut ledger = LEDGER.lock();
        let id = ledger.enqueue(claim);
        let mut is_admitted = ledger.admit(id, share);
        if !is_admitted && !ledger.is_crowded(id) {
            // That this owner waits may let another one go on.
            LEDGER_CHANGED.notify_all();
            let mut is_late = false;
            while !is_admitted && !is_late {
                is_late = LEDGER_CHANGED.wait_until(&mut ledger, deadline).timed_out();
                is_admitted = ledger.admit(id, share);
            }
        }
        if !is_admitted {
            ledger.remove(id);
        }
        LEDGER_CHANGED.notify_all();
        is_admitted.then(|| Turn { id })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        memory::release();
        LEDGER.lock().remove(self.id);
        LEDGER_CHANGED.notify_all();
    }
}

/// Counts the bytes of memory that many requests take together.
#[derive(Default)]
pub struct Room {
    taken_bytes: Mutex<usize>,
    freed: Condvar,
}

/// Bytes that are taken from a [`Room`]. Dropping it gives them back.
#[must_use]
pub struct RoomTaken {
    capacity: Arc<Room>,
    bytes: usize,
}

impl Room {
    /// Waits until `bytes` more fit into `bytes_max`. A request that is larger than `bytes_max` is
    /// let in when nothing else is taken. `None`: there was no capacity before the deadline.
    pub fn take(
        self: &Arc<Room>,
        bytes: usize,
        bytes_max: usize,
        deadline: Instant,
    ) -> Option<RoomTaken> {
        let mut taken = self.taken_bytes.lock();
        while *taken > 0 && *taken + bytes > bytes_max {
            if self.freed.wait_until(&mut taken, deadline).timed_out() {
                return None;
            }
        }
        *taken += bytes;
        Some(RoomTaken { capacity: Arc::clone(self), bytes })
    }
}

impl Drop for RoomTaken {
    fn drop(&mut self) {
        *self.capacity.taken_bytes.lock() -= self.bytes;
        self.capacity.freed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn what_is_held_cannot_take_more_memory_than_there_is_room() {
        const MAX: usize = 1000;
        let capacity = Arc::new(Room::default());
        let soon = || Instant::now() + Duration::from_millis(5);
        let large = capacity.take(10 * MAX, MAX, soon()).expect("a large one alone is taken");
        assert!(capacity.take(1, MAX, soon()).is_none());
        drop(large);
        let half = capacity.take(MAX / 2, MAX, soon()).expect("there is room");
        let other = capacity.take(MAX / 2, MAX, soon()).expect("there is room");
        assert!(capacity.take(1, MAX, soon()).is_none());
        let waiter = Arc::clone(&capacity);
        let waiting = std::thread::spawn(move || {
            waiter.take(1, MAX, Instant::now() + Duration::from_secs(20)).is_some()
        });
        drop(half);
        assert!(waiting.join().expect("no panic"));
        drop(other);
        assert_eq!(*capacity.taken_bytes.lock(), 0);
    }

    #[test]
    fn no_more_are_inside_than_may_be_and_all_get_their_turn() {
        static DOOR: Turnstile = Turnstile::new(2);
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
