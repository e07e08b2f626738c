//! The memory that a thread holds for its client: rows, responses, and whatever else has a size
//! that shows only during the work. Code that is about to need more calls [`reserve`] with the
//! total. It is given back when the [`Work`] ends, or stays counted while the request is
//! [`Parked`].
//!
//! A small amount costs nothing. A medium one comes from the common share without a lock. If that
//! is used up, and for a large amount, the thread waits at a gate of `admission`. Until it has
//! passed, it holds nothing of the large share, so those inside always find room to finish. A
//! thread without a client, such as the applier, is never refused.

use super::admission::{self, LARGE_RESULTS_MAX, PERMIT_WAIT_MAX};
use super::budget::{self, Lasting};
use super::byte_budget::{ByteBudget, Charge};
use super::machine::headroom;
use super::patience::{AWAITED_WAIT_MAX, Patience};
use super::semaphore::{CLIENT, IS_URGENT, Kind, PATIENCE, Permit, Semaphore, set_patience};
use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// So much is a part of what every request in progress counts.
pub const FREE_BYTES: usize = 2 * 1024;
/// Amounts are rounded up to this, so that most rows need no further look.
const GRAIN_BYTES: usize = 4 * 1024;
/// The number of workers bounds smaller amounts, until they are parked.
const SMALL_BYTES: usize = 64 * 1024;
/// Larger amounts get only half of the common memory, because they may go on to wait at a gate.
const MODEST_BYTES: usize = 256 * 1024;
const MEDIUM_BYTES: usize = 2 * 1024 * 1024;
/// A large amount is reserved in steps of this size.
const STEP_BYTES: usize = 16 * 1024 * 1024;

static MEDIUM: LazyLock<Arc<ByteBudget>> =
    LazyLock::new(|| ByteBudget::common(budget::get().common_bytes / 2));
/// The parked amounts that may have passed no gate. While it is full, all amounts must pass one.
static PARKED: LazyLock<Arc<ByteBudget>> =
    LazyLock::new(|| ByteBudget::new(budget::get().common_bytes as u64 / 2));
static FIRST_STEP: Semaphore = Semaphore::of(Kind::Data, LARGE_RESULTS_MAX);
static URGENT_STEP: Semaphore = Semaphore::of(Kind::Urgent, usize::MAX);
static FURTHER_STEPS: Semaphore = Semaphore::of(Kind::Data, usize::MAX);
static DUE_STEPS: Semaphore = Semaphore::of(Kind::Due, usize::MAX);
static OVERDRAWN_STEPS: Semaphore = Semaphore::of(Kind::Due, usize::MAX);

#[derive(Default)]
struct Held {
    /// The most that the reservations below allow.
    covered_bytes: usize,
    common: Option<Charge>,
    permits: Vec<Permit>,
    /// What the request has brought along from before a wait.
    lasting: Lasting,
    was_refused: bool,
}

thread_local! {
    static HELD: RefCell<Option<Held>> = const { RefCell::new(None) };
    /// Whether `HELD` has a value. Small requests look only here.
    static HOLDS: Cell<bool> = const { Cell::new(false) };
    /// The most that was granted.
    static GRANTED_BYTES: Cell<usize> = const { Cell::new(FREE_BYTES) };
}

/// This thread works for a client until the value is dropped.
#[must_use]
pub struct Work(());

impl Work {
    /// `client` names a connection.
    #[inline]
    pub fn begin(client: u64) -> Work {
        CLIENT.set(Some(client));
        Work(())
    }

    /// For a client that has no connection to this node.
    pub fn begin_unnamed() -> Work {
        static NEXT: AtomicU64 = AtomicU64::new(u64::MAX);
        Work::begin(NEXT.fetch_sub(1, Relaxed))
    }
}

impl Drop for Work {
    #[inline]
    fn drop(&mut self) {
        CLIENT.set(None);
        release();
    }
}

/// Whether this thread works for a client.
pub fn has_client() -> bool {
    CLIENT.get().is_some()
}

/// Whether this thread's work passes the queue for memory, because others wait for its lock.
#[inline]
pub fn set_urgent(is_urgent: bool) {
    IS_URGENT.set(is_urgent);
}

/// Gives back all that this thread holds, between two requests of its client.
#[inline]
pub fn release() {
    PATIENCE.set(Patience::NEW);
    IS_URGENT.set(false);
    give_back();
}

#[inline]
fn give_back() {
    if HOLDS.replace(false) {
        GRANTED_BYTES.set(FREE_BYTES);
        drop(HELD.take());
    }
}

fn with_held<T>(work: impl FnOnce(&mut Held) -> T) -> T {
    HOLDS.set(true);
    HELD.with_borrow_mut(|held| work(held.get_or_insert_default()))
}

/// Makes sure that this thread holds `bytes` in all. False: they were not free in time.
#[inline]
#[must_use]
pub fn reserve(bytes: usize) -> bool {
    bytes <= GRANTED_BYTES.get() || grow(bytes, false)
}

/// As [`reserve`], for work that must not be refused, such as the response to a committed write.
/// It waits only for other such work.
#[inline]
pub fn reserve_due(bytes: usize) {
    if bytes > GRANTED_BYTES.get() {
        grow(bytes, true);
    }
}

/// As [`reserve`], for work that may take hours, and so must not keep its place at a gate. Only a
/// few may do such work at once, so medium amounts are not counted.
#[inline]
#[must_use]
pub fn reserve_lasting(bytes: usize) -> bool {
    bytes <= MEDIUM_BYTES || {
        let is_held = reserve(bytes.next_multiple_of(MEDIUM_BYTES));
        if is_held && with_held(|held| !held.permits.is_empty()) {
            park().hand_over();
        }
        is_held
    }
}

/// Whether [`reserve`] has failed during this work.
pub fn was_refused() -> bool {
    HOLDS.get() && with_held(|held| held.was_refused)
}

fn grow(bytes: usize, is_due: bool) -> bool {
    !has_client()
        || with_held(|held| {
            let bytes = bytes.next_multiple_of(GRAIN_BYTES);
            while held.covered_bytes < bytes {
                if held.take_common(bytes) {
                    break;
                }
                // A medium amount is not worth the delay of a write.
                if is_due && bytes <= MEDIUM_BYTES {
                    break;
                }
                let has_grown = match is_due {
                    true => held.take_step(&DUE_STEPS, PERMIT_WAIT_MAX),
                    false if admission::is_awaited() => held.take_awaited_step(bytes),
                    false => held.take_step(held.gate(), PERMIT_WAIT_MAX),
                };
                if has_grown {
                    continue;
                }
                if is_due {
                    held.covered_bytes = usize::MAX;
                } else {
                    held.was_refused = true;
                    return false;
                }
            }
            GRANTED_BYTES.set(bytes);
            true
        })
}

impl Held {
    fn take_common(&mut self, bytes: usize) -> bool {
        if bytes > MEDIUM_BYTES || PARKED.is_full() || bytes > MODEST_BYTES && MEDIUM.is_half_full()
        {
            return false;
        }
        let bytes = bytes.next_power_of_two().max(SMALL_BYTES);
        let fits = bytes == SMALL_BYTES
            || self.common.get_or_insert_with(|| Charge::none(&MEDIUM)).set(bytes as u64);
        self.covered_bytes = if fits { bytes } else { self.covered_bytes };
        fits
    }

    fn gate(&self) -> &'static Semaphore {
        match self.permits.is_empty() {
            true if IS_URGENT.get() => &URGENT_STEP,
            true => &FIRST_STEP,
            false => &FURTHER_STEPS,
        }
    }

    /// Those who wait for this work may hold the memory that it needs. So once it is too late for a
    /// refusal, the work exceeds the share, if the machine has room for it to hold `bytes`.
    fn take_awaited_step(&mut self, bytes: usize) -> bool {
        let missing = STEP_BYTES.max(bytes - self.covered_bytes);
        let stays = || PATIENCE.get().stays();
        self.take_step(self.gate(), if stays() { Duration::ZERO } else { AWAITED_WAIT_MAX })
            || stays()
                && headroom::wait_for(missing as u64)
                && self.take_step(&OVERDRAWN_STEPS, AWAITED_WAIT_MAX)
    }

    fn take_step(&mut self, gate: &'static Semaphore, wait_max: Duration) -> bool {
        let own = self.lasting.bytes();
        let Some(permit) = gate.reserve_beside(own, STEP_BYTES, wait_max) else {
            return false;
        };
        self.permits.push(permit);
        self.covered_bytes += STEP_BYTES;
        true
    }
}

/// The memory of a request that waits without a thread. It is lasting memory, and takes no place
/// at a gate, because the request may be waiting for a lock whose holder needs that place.
#[must_use]
pub struct Parked {
    memory: Lasting,
    _medium: Option<Charge>,
    /// All waits of the request count towards its refusal, however often it is parked.
    patience: Patience,
    since: Instant,
}

/// Takes over what this thread holds.
#[inline]
pub fn park() -> Parked {
    let bytes = GRANTED_BYTES.get();
    let mut parked = Parked {
        memory: Lasting::default(),
        _medium: None,
        patience: PATIENCE.get(),
        since: Instant::now(),
    };
    if bytes > FREE_BYTES {
        parked._medium = (bytes <= MEDIUM_BYTES).then(|| {
            let mut charge = Charge::none(&PARKED);
            charge.record(bytes);
            charge
        });
        parked.memory = Lasting::of(bytes);
    }
    give_back();
    parked
}

impl Parked {
    /// Hands the memory and the time waited to the thread that goes on with the request.
    #[inline]
    pub fn resume(self) {
        set_patience(self.patience.after_other_wait(self.since.elapsed()));
        self.hand_over();
    }

    #[inline]
    fn hand_over(self) {
        let bytes = self.memory.bytes();
        if bytes > 0 && has_client() {
            GRANTED_BYTES.set(GRANTED_BYTES.get().max(bytes));
            with_held(|held| {
                held.covered_bytes = held.covered_bytes.max(bytes);
                held.lasting = self.memory;
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::patience::REFUSAL_TIME;
    use super::*;

    fn steps() -> usize {
        with_held(|held| held.permits.len())
    }

    #[test]
    fn a_parked_request_leaves_its_gate_and_keeps_its_bytes() {
        const BYTES: usize = 3 * MEDIUM_BYTES;
        assert!(reserve(usize::MAX) && !HOLDS.get(), "only clients are counted");
        let work = Work::begin_unnamed();
        assert!(reserve(FREE_BYTES) && !HOLDS.get());
        assert!(reserve(BYTES) && steps() == 1);
        let parked = park();
        drop(work);
        assert!(!HOLDS.get() && budget::lasting_bytes() >= BYTES);
        let _work = Work::begin_unnamed();
        parked.resume();
        assert!(reserve(BYTES) && steps() == 0);
        assert_eq!(park().memory.bytes(), BYTES);
    }

    #[test]
    fn a_parked_request_remembers_how_long_it_has_waited() {
        let work = Work::begin_unnamed();
        let mut patience = Patience::NEW;
        patience.wait(REFUSAL_TIME / 4, 0, 0);
        set_patience(patience);
        let parked = park();
        drop(work);
        let _work = Work::begin_unnamed();
        let time_left = || PATIENCE.get().wait(Duration::ZERO, 0, 0);
        assert_eq!(time_left(), Some(REFUSAL_TIME));
        parked.resume();
        let left = time_left().expect("it is not refused");
        assert!(left <= REFUSAL_TIME * 3 / 4 || PATIENCE.get().stays());
    }

    #[test]
    fn work_that_has_stayed_keeps_its_place_when_its_memory_becomes_lasting() {
        let _work = Work::begin_unnamed();
        let mut patience = Patience::NEW;
        patience.wait(REFUSAL_TIME, 1, 0);
        set_patience(patience);
        assert!(reserve_lasting(MEDIUM_BYTES + 1) && steps() == 0);
        assert!(PATIENCE.get().keeps_its_place());
    }

    #[test]
    fn the_holder_of_a_lock_that_has_stayed_gets_memory_that_those_behind_it_hold() {
        static BEHIND: Semaphore = Semaphore::of(Kind::Due, 1);
        let _all = BEHIND.reserve(budget::get().total_bytes, Duration::ZERO).expect("it is due");
        let _work = Work::begin_unnamed();
        set_patience(Patience::NEW.after_other_wait(REFUSAL_TIME));
        set_urgent(true);
        assert!(reserve(2 * STEP_BYTES) && steps() == 2);
    }

    #[test]
    fn small_amounts_pass_a_gate_once_too_many_are_parked() {
        let _work = Work::begin_unnamed();
        let mut parked = Vec::new();
        while !PARKED.is_full() {
            assert!(reserve(SMALL_BYTES) && steps() == 0);
            parked.push(park());
        }
        assert!(reserve(SMALL_BYTES) && steps() == 1);
        release();
        drop(parked);
        assert!(reserve(MEDIUM_BYTES) && steps() == 0);
    }
}
