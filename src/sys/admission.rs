//! Bounds the memory of a node, whatever clients send: only a few large requests and large results
//! are in work at the same time, and the others wait for their turn.
//!
//! Any thread. Limits that must be the same on all nodes are in `db/limits.rs`, those of sockets in
//! `http/engine/config.rs`. This module knows nothing of what it admits: it counts turns and bytes.

use crate::sys::machine::memory;
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A request body of this size or more is large. It is in memory three times: as text, as a log
/// entry and as SQLite's copy.
pub const LARGE_BODY_BYTES: u64 = 1024 * 1024;
/// An answer of this size or more is large.
pub const LARGE_RESULT_BYTES: usize = 1024 * 1024;
/// Large results that are made at the same time.
pub const LARGE_RESULTS_MAX: usize = 2;

/// How long a large request or result waits for its turn.
pub const TURN_WAIT_MAX: Duration = Duration::from_secs(15);
/// Workers that may wait for a turn at the same time. The other workers serve small requests.
const TURN_WAITERS_MAX: usize = 32;

/// Held by a large request until it is answered.
pub static LARGE_BODIES: Turnstile = Turnstile::new(2);
/// Held while a large result is made. What is made and not yet sent goes to a scratch file.
pub static LARGE_RESULTS: Turnstile = Turnstile::new(LARGE_RESULTS_MAX);
/// Held by a read for which SQLite needs much memory.
pub static LARGE_READS: Turnstile = Turnstile::new(1);
/// Held by a backup until it is sent. A backup holds a snapshot, and SQLite cannot reset its WAL
/// before the snapshot ends.
pub static BACKUPS: Turnstile = Turnstile::new(2);
/// Held by a client's load of a database file. The log takes the parts of one file at a time.
pub static LOADS: Turnstile = Turnstile::new(1);
/// Held by an import of a file into a table.
pub(crate) static IMPORTS: Turnstile = Turnstile::new(2);

static OVERLOADS: AtomicU64 = AtomicU64::new(0);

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

/// Lets in a fixed number at a time.
pub struct Turnstile {
    state: Mutex<State>,
    freed: Condvar,
}

struct State {
    free: usize,
    waiting: usize,
}

/// The right to be inside. Dropping it lets the next one in.
#[must_use]
pub struct Turn {
    turnstile: &'static Turnstile,
}

impl Turnstile {
    /// A turnstile that lets in `at_once` at a time.
    pub const fn new(at_once: usize) -> Turnstile {
        Turnstile { state: Mutex::new(State { free: at_once, waiting: 0 }), freed: Condvar::new() }
    }

    /// Waits for a turn, for [`TURN_WAIT_MAX`] at most. `None`: too many wait already, or the time
    /// is over.
    pub fn enter(&'static self) -> Option<Turn> {
        self.enter_within(TURN_WAIT_MAX)
    }

    /// As [`Turnstile::enter`], but waits for `wait_max` at most.
    pub fn enter_within(&'static self, wait_max: Duration) -> Option<Turn> {
        let deadline = Instant::now() + wait_max;
        let mut state = self.state.lock();
        if state.free == 0 && state.waiting >= TURN_WAITERS_MAX {
            return None;
        }
        state.waiting += 1;
        while state.free == 0 && !self.freed.wait_until(&mut state, deadline).timed_out() {}
        state.waiting -= 1;
        if state.free == 0 {
            return None;
        }
        state.free -= 1;
        Some(Turn { turnstile: self })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        memory::release();
        self.turnstile.state.lock().free += 1;
        self.turnstile.freed.notify_one();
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
    room: Arc<Room>,
    bytes: usize,
}

impl Room {
    /// Waits until `bytes` more fit into `bytes_max`. A request that is larger than `bytes_max` is
    /// let in when nothing else is taken. `None`: there was no room before the deadline.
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
        Some(RoomTaken { room: Arc::clone(self), bytes })
    }
}

impl Drop for RoomTaken {
    fn drop(&mut self) {
        *self.room.taken_bytes.lock() -= self.bytes;
        self.room.freed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn what_is_held_cannot_take_more_memory_than_there_is_room() {
        const MAX: usize = 1000;
        let room = Arc::new(Room::default());
        let soon = || Instant::now() + Duration::from_millis(5);
        let large = room.take(10 * MAX, MAX, soon()).expect("a large one alone is taken");
        assert!(room.take(1, MAX, soon()).is_none());
        drop(large);
        let half = room.take(MAX / 2, MAX, soon()).expect("there is room");
        let other = room.take(MAX / 2, MAX, soon()).expect("there is room");
        assert!(room.take(1, MAX, soon()).is_none());
        let waiter = Arc::clone(&room);
        let waiting = std::thread::spawn(move || {
            waiter.take(1, MAX, Instant::now() + Duration::from_secs(20)).is_some()
        });
        drop(half);
        assert!(waiting.join().expect("no panic"));
        drop(other);
        assert_eq!(*room.taken_bytes.lock(), 0);
    }

    #[test]
    fn no_more_are_inside_than_may_be_and_all_get_their_turn() {
        static DOOR: Turnstile = Turnstile::new(2);
        static INSIDE: AtomicUsize = AtomicUsize::new(0);
        let threads: Vec<_> = (0..12)
            .map(|_| {
                std::thread::spawn(|| {
                    for _ in 0..200 {
                        let turn = DOOR.enter().expect("12 threads are few enough");
                        assert!(INSIDE.fetch_add(1, Ordering::SeqCst) < 2);
                        INSIDE.fetch_sub(1, Ordering::SeqCst);
                        drop(turn);
                    }
                })
            })
            .collect();
        for thread in threads {
            thread.join().expect("no panic");
        }
    }
}
