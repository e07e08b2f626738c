//! A bounded queue with many writers and one reader. Writers never wait. The reader takes all items
//! at once and sleeps while there are none.
//!
//! A channel would pass single items. Here the reader gets everything for one write, is woken only
//! when it sleeps, and the waiting bytes are bounded too.

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

pub struct BatchQueue<T> {
    state: Mutex<State<T>>,
    wakeup: Condvar,
    items_max: usize,
    bytes_max: usize,
}

struct State<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
    is_asleep: bool,
    is_closed: bool,
    dropped: u64,
}

/// There was no capacity. The item was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    Some,
    Timeout,
    Closed,
}

impl<T> BatchQueue<T> {
    /// A queue for `items_max` items with `bytes_max` bytes together. A single item may be larger.
    pub fn new(items_max: usize, bytes_max: usize) -> BatchQueue<T> {
        let state = State {
            items: VecDeque::new(),
            bytes: 0,
            is_asleep: false,
            is_closed: false,
            dropped: 0,
        };
        BatchQueue { state: Mutex::new(state), wakeup: Condvar::new(), items_max, bytes_max }
    }

    /// Adds an item of `bytes` bytes. After `close` the item is dropped without an error.
    ///
    /// # Errors
    /// There is no capacity. The item is dropped and counted.
    pub fn push(&self, item: T, bytes: usize) -> Result<(), Full> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Ok(());
        }
        if self.is_full(&state, bytes) {
            state.dropped += 1;
            return Err(Full);
        }
        self.put(&mut state, item, bytes);
        Ok(())
    }

    /// As `push`, but drops the oldest items if the queue is full.
    pub fn push_over_oldest(&self, item: T, bytes: usize) {
        let mut state = self.state.lock();
        if state.is_closed {
            return;
        }
        while self.is_full(&state, bytes) {
            let (_, bytes) = state.items.pop_front().expect("it is not empty");
            state.bytes -= bytes;
            state.dropped += 1;
        }
        self.put(&mut state, item, bytes);
    }

    fn is_full(&self, state: &State<T>, bytes: usize) -> bool {
        let count = state.items.len();
        count > 0 && (count >= self.items_max || state.bytes + bytes > self.bytes_max)
    }

    fn put(&self, state: &mut State<T>, item: T, bytes: usize) {
        debug_assert!(!state.is_closed, "a closed queue takes nothing");
        debug_assert!(!state.items.is_empty() || state.bytes == 0, "only waiting items count");
        state.items.push_back((item, bytes));
        state.bytes += bytes;
        debug_assert!(
            state.items.len() == 1
                || (state.items.len() <= self.items_max && state.bytes <= self.bytes_max),
            "only a single item may exceed the limits"
        );
        if state.is_asleep {
            state.is_asleep = false;
            self.wakeup.notify_one();
        }
    }

    /// Moves all items to `into`. If there are none, sleeps until one arrives, for at most
    /// `timeout`.
    pub fn take(&self, into: &mut VecDeque<T>, timeout: Duration) -> Taken {
        let deadline = Instant::now() + timeout;
        let mut state = self.state.lock();
        loop {
            if state.is_closed {
                return Taken::Closed;
            }
            if !state.items.is_empty() {
                into.extend(state.items.drain(..).map(|(item, _)| item));
                state.bytes = 0;
                return Taken::Some;
            }
            state.is_asleep = true;
            let late = self.wakeup.wait_until(&mut state, deadline).timed_out();
            state.is_asleep = false;
            if late && state.items.is_empty() && !state.is_closed {
                return Taken::Timeout;
            }
        }
    }

    /// Drops all items, and counts `more` items that the reader has taken and will drop.
    pub fn drop_all(&self, more: usize) {
        let mut state = self.state.lock();
        state.dropped += (state.items.len() + more) as u64;
        state.items.clear();
        state.bytes = 0;
    }

    /// Sleeps for `pause`. New items do not end the sleep. Returns true, perhaps early, if the
    /// queue is closed.
    pub fn pause(&self, pause: Duration) -> bool {
        let deadline = Instant::now() + pause;
        let mut state = self.state.lock();
        while !state.is_closed {
            if self.wakeup.wait_until(&mut state, deadline).timed_out() {
                break;
            }
        }
        state.is_closed
    }

    /// Closes the queue: drops all items, accepts no new ones and wakes the reader.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.items.clear();
        state.bytes = 0;
        self.wakeup.notify_all();
    }

    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Whether there are no items and the reader sleeps. So it has handled everything that it has
    /// taken.
    pub fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.is_asleep && state.items.is_empty() && !state.is_closed
    }

    /// How many items wait.
    pub fn waiting(&self) -> usize {
        self.state.lock().items.len()
    }

    /// How many items were dropped for lack of capacity or given up.
    pub fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    const SOON: Duration = Duration::from_secs(20);

    #[test]
    fn a_full_queue_drops_items_but_accepts_a_single_large_one() {
        let queue = BatchQueue::new(2, 10);
        assert_eq!(queue.push(1, 100), Ok(()));
        assert_eq!(queue.push(2, 1), Err(Full));
        queue.push_over_oldest(3, 5);
        queue.push_over_oldest(4, 5);
        queue.push_over_oldest(5, 5);
        let mut taken = VecDeque::new();
        assert_eq!(queue.take(&mut taken, SOON), Taken::Some);
        assert_eq!(taken, [4, 5]);
        assert_eq!(queue.dropped(), 3);
        assert_eq!(queue.take(&mut taken, Duration::from_millis(2)), Taken::Timeout);
        queue.close();
        assert_eq!(queue.push(6, 1), Ok(()));
        assert_eq!(queue.take(&mut taken, SOON), Taken::Closed);
        assert!(queue.pause(SOON), "a closed queue ends a pause");
    }

    #[test]
    fn no_wakeup_is_lost() {
        let there = Arc::new(BatchQueue::new(10, 10));
        let back = Arc::new(BatchQueue::new(10, 10));
        let (to, from) = (Arc::clone(&there), Arc::clone(&back));
        let echo = std::thread::spawn(move || {
            let mut items = VecDeque::new();
            while to.take(&mut items, SOON) == Taken::Some {
                items
                    .drain(..)
                    .for_each(|item: u32| from.push(item, 1).expect("the queue is not full"));
            }
        });
        let mut items = VecDeque::new();
        for n in 0..5000 {
            there.push(n, 1).expect("the queue is not full");
            assert_eq!(back.take(&mut items, SOON), Taken::Some);
            assert_eq!(items.pop_front(), Some(n));
        }
        there.close();
        echo.join().expect("no panic");
    }
}
