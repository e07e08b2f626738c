//! A budget of bytes that many requests share, and wait for.

use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::time::Instant;

/// Counts the bytes of memory that many requests take together.
#[derive(Default)]
pub struct Capacity {
    taken_bytes: Mutex<usize>,
    freed: Condvar,
}

/// Bytes that are taken from a [`Capacity`]. Dropping it gives them back.
#[must_use]
pub struct Reserved {
    capacity: Arc<Capacity>,
    bytes: usize,
}

impl Capacity {
    /// Waits until `bytes` more fit into `bytes_max`. A request that is larger than `bytes_max` is
    /// let in when nothing else is taken. `None`: there was no capacity before the deadline.
    pub fn take(
        self: &Arc<Capacity>,
        bytes: usize,
        bytes_max: usize,
        deadline: Instant,
    ) -> Option<Reserved> {
        let mut taken = self.taken_bytes.lock();
        while *taken > 0 && *taken + bytes > bytes_max {
            if self.freed.wait_until(&mut taken, deadline).timed_out() {
                return None;
            }
        }
        *taken += bytes;
        Some(Reserved { capacity: Arc::clone(self), bytes })
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        *self.capacity.taken_bytes.lock() -= self.bytes;
        self.capacity.freed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn what_is_held_cannot_take_more_memory_than_there_is_capacity() {
        const MAX: usize = 1000;
        let capacity = Arc::new(Capacity::default());
        let soon = || Instant::now() + Duration::from_millis(5);
        let large = capacity.take(10 * MAX, MAX, soon()).expect("a large one alone is taken");
        assert!(capacity.take(1, MAX, soon()).is_none());
        drop(large);
        let half = capacity.take(MAX / 2, MAX, soon()).expect("there is capacity");
        let other = capacity.take(MAX / 2, MAX, soon()).expect("there is capacity");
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
}
