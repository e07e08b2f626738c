//! The memory that a thread holds for its client: rows, responses, and whatever else has a size
//! that shows only during the work. Code that is about to need more calls [`reserve`] with the
//! total. It is given back when the [`Work`] ends, or stays counted while the request is
//! [`Parked`].
//!
//! A small amount costs nothing. A medium one comes from the common share without a lock. If that
//! is used up, and for a large amount, the thread waits at a gate of `admission`. A thread without
//! a client, such as the applier, is never refused.

use super::admission::{Capacity, LARGE_RESULTS_MAX, Reserved};
use super::budget::{self, Lasting};
use super::byte_budget::{ByteBudget, Charge};
use super::semaphore::{CLIENT, Kind, PERMIT_WAIT_MAX, Permit, Semaphore, WAITED};
use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// The number of workers bounds smaller amounts.
const SMALL_BYTES: usize = 64 * 1024;
const MEDIUM_BYTES: usize = 2 * 1024 * 1024;
/// A large amount is reserved in steps of this size.
const STEP_BYTES: usize = 16 * 1024 * 1024;
/// How long work waits that cannot be refused.
const DUE_WAIT_MAX: Duration = Duration::from_secs(15);
/// How long the applier, or a thread of the network, waits for workers to take returned rows.
const RETURN_WAIT_MAX: Duration = Duration::from_millis(500);

static MEDIUM: LazyLock<Arc<ByteBudget>> =
    LazyLock::new(|| ByteBudget::common(budget::get().common_bytes / 2));
static MEDIUM_GATE: Semaphore = Semaphore::of(Kind::Data, usize::MAX);
static FIRST_STEP: Semaphore = Semaphore::of(Kind::Data, LARGE_RESULTS_MAX);
static FURTHER_STEPS: Semaphore = Semaphore::of(Kind::Data, usize::MAX);
static DUE_STEPS: Semaphore = Semaphore::of(Kind::Due, usize::MAX);

#[derive(Default)]
struct Held {
    /// The most that was granted, and the most that the reservations below allow.
    granted_bytes: usize,
    covered_bytes: usize,
    common: Option<Charge>,
    permits: Vec<Permit>,
    has_step: bool,
    /// What the request has brought along from before a wait.
    lasting: Lasting,
    was_refused: bool,
}

thread_local! {
    static HELD: RefCell<Option<Held>> = const { RefCell::new(None) };
    /// Whether `HELD` has a value. Small requests look only here.
    static HOLDS: Cell<bool> = const { Cell::new(false) };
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

/// Gives back all that this thread holds, between two requests of its client.
#[inline]
pub fn release() {
    WAITED.set(Duration::ZERO);
    drop(take());
}

#[inline]
fn take() -> Option<Held> {
    if HOLDS.replace(false) { HELD.take() } else { None }
}

fn with_held<T>(work: impl FnOnce(&mut Held) -> T) -> T {
    HOLDS.set(true);
    HELD.with_borrow_mut(|held| work(held.get_or_insert_default()))
}

/// Makes sure that this thread holds `bytes` in all. False: they were not free in time.
#[inline]
#[must_use]
pub fn reserve(bytes: usize) -> bool {
    bytes <= SMALL_BYTES || grow(bytes, false)
}

/// As [`reserve`], for work that must not be refused, such as the response to a committed write.
/// It waits longer, and only for other such work. False: the caller should do without if it can.
#[inline]
pub fn reserve_due(bytes: usize) -> bool {
    bytes <= SMALL_BYTES || grow(bytes, true)
}

/// As [`reserve`], for work that may take hours, and so must not keep its place at a gate. Only a
/// few may do such work at once, so medium amounts are not counted.
#[inline]
#[must_use]
pub fn reserve_lasting(bytes: usize) -> bool {
    bytes <= MEDIUM_BYTES || {
        let is_held = reserve(bytes.next_multiple_of(MEDIUM_BYTES));
        if with_held(|held| !held.permits.is_empty()) {
            park().resume();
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
            while held.covered_bytes < bytes {
                if !held.take_common(bytes) && !held.take_permit(bytes, is_due) {
                    held.was_refused = true;
                    return false;
                }
            }
            held.granted_bytes = held.granted_bytes.max(bytes);
            true
        })
}

impl Held {
    fn take_common(&mut self, bytes: usize) -> bool {
        // Parked requests leave the common share, so it alone would not bound them.
        if bytes > MEDIUM_BYTES || budget::lasting_bytes() > budget::get().large_bytes {
            return false;
        }
        let bytes = bytes.next_power_of_two();
        let fits = self.common.get_or_insert_with(|| Charge::none(&MEDIUM)).set(bytes as u64);
        self.covered_bytes = if fits { bytes } else { self.covered_bytes };
        fits
    }

    fn take_permit(&mut self, bytes: usize, is_due: bool) -> bool {
        let (gate, more) = match (bytes <= MEDIUM_BYTES, is_due) {
            // So little is not worth the delay of a write.
            (true, true) => {
                self.covered_bytes = MEDIUM_BYTES;
                return true;
            }
            (true, false) => (&MEDIUM_GATE, MEDIUM_BYTES - self.covered_bytes),
            (false, true) => (&DUE_STEPS, STEP_BYTES),
            (false, false) if self.has_step => (&FURTHER_STEPS, STEP_BYTES),
            (false, false) => (&FIRST_STEP, STEP_BYTES),
        };
        let wait_max = match is_due {
            true => DUE_WAIT_MAX.saturating_sub(WAITED.get()),
            false => PERMIT_WAIT_MAX,
        };
        let Some(permit) = gate.reserve_beside(self.lasting.bytes(), more, wait_max) else {
            return false;
        };
        self.permits.push(permit);
        self.has_step |= more == STEP_BYTES;
        self.covered_bytes += more;
        true
    }
}

/// The memory of a request that waits without a thread. It is lasting memory, and takes no place
/// at a gate, because the request may be waiting for a lock whose holder needs that place.
#[must_use]
pub struct Parked(Lasting);

/// Takes over what this thread holds.
#[inline]
pub fn park() -> Parked {
    Parked(take().map(|held| Lasting::of(held.granted_bytes)).unwrap_or_default())
}

impl Parked {
    /// Hands the memory to the thread that goes on with the request.
    #[inline]
    pub fn resume(self) {
        let bytes = self.0.bytes();
        if bytes > 0 && has_client() {
            with_held(|held| {
                held.granted_bytes = held.granted_bytes.max(bytes);
                held.covered_bytes = held.covered_bytes.max(bytes);
                held.lasting = self.0;
            });
        }
    }
}

/// The rows that a write has returned, until a worker encodes them.
#[derive(Default)]
pub struct Returned {
    _place: Option<Reserved>,
    _memory: Lasting,
}

impl Returned {
    /// Counts rows that exist already. While too many wait, this holds up their source for a
    /// moment. `None`: that has not helped, and the rows must be dropped.
    pub fn admit(bytes: usize) -> Option<Returned> {
        static PLACES: LazyLock<Arc<Capacity>> = LazyLock::new(Arc::default);
        if bytes <= SMALL_BYTES {
            return Some(Returned::default());
        }
        let deadline = Instant::now() + RETURN_WAIT_MAX;
        let place = PLACES.take(bytes, budget::get().large_bytes, deadline)?;
        Some(Returned { _place: Some(place), _memory: Lasting::of(bytes) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parked_request_leaves_its_gate_and_keeps_its_bytes() {
        const BYTES: usize = 3 * MEDIUM_BYTES;
        assert!(reserve(usize::MAX) && !HOLDS.get(), "only clients are counted");
        let work = Work::begin_unnamed();
        assert!(reserve(SMALL_BYTES) && !HOLDS.get());
        assert!(reserve(MEDIUM_BYTES) && with_held(|held| !held.has_step));
        assert!(reserve(BYTES) && with_held(|held| held.has_step));
        let parked = park();
        drop(work);
        assert!(!HOLDS.get() && budget::lasting_bytes() >= BYTES);
        let _work = Work::begin_unnamed();
        parked.resume();
        assert!(reserve(BYTES) && with_held(|held| held.permits.is_empty()));
        assert_eq!(park().0.bytes(), BYTES);
    }

    #[test]
    fn returned_rows_beyond_the_large_share_are_dropped_unless_they_are_few() {
        let all = Returned::admit(budget::get().large_bytes).expect("it is alone");
        assert!(Returned::admit(SMALL_BYTES + 1).is_none());
        assert!(Returned::admit(SMALL_BYTES).is_some());
        drop(all);
        assert!(Returned::admit(SMALL_BYTES + 1).is_some());
    }
}
