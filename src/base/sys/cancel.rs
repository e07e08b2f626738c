//! Ends waiting: when a signal arrives while the cluster is being formed, or when the process
//! stops. Ends long work when its client has gone. Any thread may use it.

use super::clock;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Nothing is ever sent. The channel closes when it is cancelled.
type Nothing = std::convert::Infallible;

/// Clones share one state. It can be cancelled only once.
#[derive(Clone, Debug)]
pub struct Cancel {
    open: Arc<Mutex<Option<Sender<Nothing>>>>,
    closed: Receiver<Nothing>,
    silence_max: Arc<OnceLock<Duration>>,
}

impl Default for Cancel {
    fn default() -> Cancel {
        let (open, closed) = bounded(0);
        Cancel { open: Arc::new(Mutex::new(Some(open))), closed, silence_max: Arc::default() }
    }
}

impl Cancel {
    pub fn cancel(&self) {
        *self.open.lock() = None;
    }

    /// From now on it is also cancelled when a peer has been silent for this long.
    pub fn cancel_on_silence(&self, silence_max: Duration) {
        self.silence_max.get_or_init(|| silence_max);
    }

    /// A thread that waits for a peer reports how long it has heard nothing.
    pub fn note_silence(&self, silence: Duration) {
        if self.silence_max.get().is_some_and(|max| silence >= *max) {
            self.cancel();
        }
    }

    pub fn is_cancelled(&self) -> bool {
        self.closed.try_recv() == Err(TryRecvError::Disconnected)
    }

    /// Sleeps. Returns true, and returns early, if it is cancelled.
    pub fn sleep(&self, time: Duration) -> bool {
        self.closed.recv_timeout(time) == Err(RecvTimeoutError::Disconnected)
    }

    /// Closes when it is cancelled, for a `select!`.
    pub fn closed(&self) -> &Receiver<Nothing> {
        &self.closed
    }
}

thread_local! {
    /// See [`let_work_end`].
    static IS_UNWANTED: Cell<Option<fn() -> bool>> = const { Cell::new(None) };
    /// See [`watch`].
    static WATCHED: RefCell<Option<Arc<AtomicBool>>> = const { RefCell::new(None) };
    /// See [`Watching::until`].
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// See [`watch`].
#[must_use]
pub struct Watching(());

/// Until the result is dropped, setting `is_cancelled` ends long work on this thread.
pub fn watch(is_cancelled: Arc<AtomicBool>) -> Watching {
    WATCHED.set(Some(is_cancelled));
    Watching(())
}

impl Watching {
    /// The work also ends at this time.
    pub fn until(self, deadline: Option<Instant>) -> Watching {
        DEADLINE.set(deadline);
        self
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        WATCHED.set(None);
        DEADLINE.set(None);
    }
}

/// Whether the deadline of the work that this thread watches has passed.
pub fn is_late() -> bool {
    DEADLINE.get().is_some_and(|deadline| clock::now() >= deadline)
}

/// Whether the flag that this thread watches is set.
pub fn is_cancelled() -> bool {
    WATCHED.with_borrow(|flag| flag.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed)))
}

/// From now on, long work on this thread asks this function whether it should end, because nobody
/// waits for its result any more.
pub fn let_work_end(is_unwanted: fn() -> bool) {
    IS_UNWANTED.set(Some(is_unwanted));
}

/// Whether nobody waits for the result of what this thread does. To be asked now and then.
pub fn is_work_unwanted() -> bool {
    is_cancelled() || is_late() || IS_UNWANTED.get().is_some_and(|is_unwanted| is_unwanted())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelling_ends_every_wait_also_a_later_one() {
        let cancel = Cancel::default();
        assert!(!cancel.is_cancelled() && !cancel.sleep(Duration::from_millis(1)));
        let other = cancel.clone();
        let sleeper = std::thread::spawn(move || other.sleep(Duration::from_secs(3600)));
        cancel.cancel();
        cancel.cancel();
        assert!(sleeper.join().expect("it does not panic"));
        assert!(cancel.closed().recv().is_err());
        assert!(cancel.is_cancelled() && cancel.clone().sleep(Duration::from_secs(3600)));
    }
}
