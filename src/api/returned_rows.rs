//! Keeps the rows that writes return from piling up before workers encode them.
//!
//! Their size is known only on the applier or a network thread, which must not wait. So writes that
//! may return rows wait before they are proposed, for a slot in a window. As in TCP's slow start,
//! each small result widens the window, and a large one resets it.

use ferrolite_base::sys::admission::LARGE_RESULT_BYTES;
use parking_lot::{Condvar, Mutex};
use std::time::{Duration, Instant};

const WINDOW_MIN: usize = 2;
/// If no result comes for this long, writes wait for something else, and the window doubles.
const STALL: Duration = Duration::from_secs(2);
/// A write that has waited so long may use one more slot, so that newer ones cannot starve it. It
/// stops waiting only if no result has come for as long.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) static RETURNED_ROWS: ReturnedRows = ReturnedRows::new(WAIT_MAX);

pub(crate) struct ReturnedRows {
    state: Mutex<State>,
    changed: Condvar,
    wait_max: Duration,
}

struct State {
    window: usize,
    in_progress: usize,
    waiting: usize,
    /// The size of the large results that are not encoded yet.
    bytes: usize,
    /// When a slot was last freed while writes were waiting.
    freed_at: Option<Instant>,
}

/// A write that may return rows. Drop it when its response is made.
pub(crate) struct Slot {
    rows: &'static ReturnedRows,
    is_large: bool,
    bytes: usize,
}

impl ReturnedRows {
    const fn new(wait_max: Duration) -> ReturnedRows {
        let state =
            State { window: WINDOW_MIN, in_progress: 0, waiting: 0, bytes: 0, freed_at: None };
        ReturnedRows { state: Mutex::new(state), changed: Condvar::new(), wait_max }
    }

    /// Waits for a slot. `None` comes at once: too many wait, and over `bytes_high` are pending.
    pub fn enter(&'static self, waiters_max: usize, bytes_high: usize) -> Option<Slot> {
        let mut state = self.state.lock();
        let mut since = None;
        while state.in_progress >= state.window {
            let now = Instant::now();
            let is_overdue = now >= *since.get_or_insert(now) + self.wait_max;
            let is_stuck = is_overdue && state.freed_at.is_none_or(|at| now >= at + self.wait_max);
            if is_overdue && state.in_progress == state.window && state.bytes <= bytes_high {
                break;
            }
            if state.waiting >= waiters_max && state.bytes > bytes_high {
                return None;
            }
            // Rows that find no memory will go to the disk.
            if state.waiting >= waiters_max || is_stuck {
                break;
            }
            let window = state.window;
            state.waiting += 1;
            let is_stalled = self.changed.wait_for(&mut state, STALL).timed_out();
            state.waiting -= 1;
            if is_stalled && state.bytes == 0 && state.window == window {
                state.window = window.saturating_mul(2);
                self.changed.notify_all();
            }
        }
        state.in_progress += 1;
        Some(Slot { rows: self, is_large: false, bytes: 0 })
    }
}

impl Slot {
    /// Counts the rows of the write, without waiting.
    pub fn count(&mut self, bytes: usize) {
        self.is_large = bytes > LARGE_RESULT_BYTES;
        if self.is_large {
            let mut state = self.rows.state.lock();
            state.window = WINDOW_MIN;
            state.bytes += bytes;
            self.bytes = bytes;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.rows.state.lock();
        state.in_progress -= 1;
        state.freed_at = (state.waiting > 0).then(Instant::now);
        state.bytes -= self.bytes;
        if !self.is_large && state.bytes == 0 {
            state.window = state.window.saturating_add(1);
        }
        self.rows.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_rows_are_counted_at_once_and_hold_up_only_new_writes() {
        static ROWS: ReturnedRows = ReturnedRows::new(WAIT_MAX);
        const LARGE: usize = 2 * LARGE_RESULT_BYTES;
        drop(ROWS.enter(0, 0));
        let mut slots: Vec<_> = (0..3).map(|_| ROWS.enter(1, 0).expect("a slot")).collect();
        slots.iter_mut().for_each(|slot| slot.count(LARGE));
        slots.pop();
        assert!(ROWS.enter(0, LARGE).is_none());
        let waiter = std::thread::spawn(|| ROWS.enter(1, 0).is_some());
        slots.pop();
        assert!(waiter.join().expect("no panic"));
        drop(slots);
        assert_eq!(ROWS.state.lock().bytes, 0);
    }

    #[test]
    fn a_write_that_has_waited_is_not_refused() {
        static ROWS: ReturnedRows = ReturnedRows::new(Duration::ZERO);
        let mut slots = [(); WINDOW_MIN].map(|()| ROWS.enter(1, 0).expect("a slot"));
        slots[0].count(2 * LARGE_RESULT_BYTES);
        assert!(ROWS.enter(1, 0).is_some());
    }

    #[test]
    fn overdue_writes_enter_one_by_one_while_results_come() {
        static ROWS: ReturnedRows = ReturnedRows::new(Duration::ZERO);
        let mut slots: Vec<_> =
            (0..=WINDOW_MIN).map(|_| ROWS.enter(1, 0).expect("a slot")).collect();
        slots[0].count(2 * LARGE_RESULT_BYTES);
        ROWS.state.lock().freed_at = Some(Instant::now() + Duration::from_secs(3600));
        let waiter = std::thread::spawn(|| ROWS.enter(1, usize::MAX).is_some());
        while ROWS.state.lock().waiting == 0 {
            assert!(!waiter.is_finished(), "it has entered beside the other overdue write");
            std::thread::yield_now();
        }
        slots.pop();
        assert!(waiter.join().expect("no panic"));
    }
}
