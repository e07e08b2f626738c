//! The inbox of the raft, WAL and applier threads: a bounded channel with a cheaper way to wait.
//!
//! Crossbeam's blocking receive yields the processor about ten times before it sleeps, which costs
//! a fifth of a two-core machine. Here the receiver parks its thread, and a sender wakes it.
//! `Polling` decides whether to poll briefly first.

use crossbeam_channel::{
    Receiver, SendError, SendTimeoutError, Sender, TryRecvError, TrySendError, bounded,
};
use ferrolite_base::sys::busy_poll::Polling;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

/// The thread to wake. Set by the receiver when it first waits; before that nobody sleeps.
type Waker = Arc<OnceLock<Thread>>;

/// The sending half; cheap to clone.
pub struct InboxSender<T> {
    /// `None` only during `drop`, which must disconnect before it wakes the receiver.
    tx: Option<Sender<T>>,
    waker: Waker,
}

/// The receiving half. Belongs to one thread, from its first receive on.
pub struct Inbox<T> {
    rx: Receiver<T>,
    waker: Waker,
    polling: Polling,
}

/// Nothing came until the deadline, or no sender is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quiet {
    Timeout,
    Disconnected,
}

/// An inbox that holds `capacity` inputs at most.
pub fn inbox<T>(capacity: usize) -> (InboxSender<T>, Inbox<T>) {
    let (tx, rx) = bounded(capacity);
    let waker = Waker::default();
    (
        InboxSender { tx: Some(tx), waker: Arc::clone(&waker) },
        Inbox { rx, waker, polling: Polling::default() },
    )
}

impl<T> Clone for InboxSender<T> {
    fn clone(&self) -> Self {
        InboxSender { tx: self.tx.clone(), waker: Arc::clone(&self.waker) }
    }
}

/// When the last sender is dropped, it wakes the receiver. Otherwise the receiver would sleep for
/// ever.
impl<T> Drop for InboxSender<T> {
    fn drop(&mut self) {
        self.tx = None;
        self.wake();
    }
}

impl<T> InboxSender<T> {
    fn tx(&self) -> &Sender<T> {
        self.tx.as_ref().expect("it is there until the drop")
    }

    /// Blocks while the inbox is full.
    pub fn send(&self, input: T) -> Result<(), SendError<T>> {
        self.tx().send(input)?;
        self.wake();
        Ok(())
    }

    /// As `send`, but runs `urgent` before it wakes the receiver.
    pub(super) fn send_before(&self, input: T, urgent: impl FnOnce()) -> Result<(), SendError<T>> {
        let sent = self.tx().send(input);
        urgent();
        self.wake();
        sent
    }

    /// Blocks while the inbox is full, for `timeout` at most.
    pub fn send_timeout(&self, input: T, timeout: Duration) -> Result<(), SendTimeoutError<T>> {
        self.tx().send_timeout(input, timeout)?;
        self.wake();
        Ok(())
    }

    /// As `send_timeout`, but does not wake the receiver while `busy` is set. The receiver checks
    /// its inbox after it clears the flag, so the input is not missed.
    pub fn send_timeout_unless(
        &self,
        busy: &AtomicBool,
        input: T,
        timeout: Duration,
    ) -> Result<(), SendTimeoutError<T>> {
        self.tx().send_timeout(input, timeout)?;
        // The fence in `set_busy` is the other half: either this thread sees `busy` as false, or
        // the receiver sees the input.
        fence(Ordering::SeqCst);
        if !busy.load(Ordering::Relaxed) {
            self.wake();
        }
        Ok(())
    }

    /// Never blocks.
    pub fn try_send(&self, input: T) -> Result<(), TrySendError<T>> {
        self.tx().try_send(input)?;
        self.wake();
        Ok(())
    }

    /// If the wake-up comes before the sleep, the sleep ends at once. So no wake-up is lost.
    fn wake(&self) {
        if let Some(thread) = self.waker.get() {
            thread.unpark();
        }
    }
}

/// How long a receiver sleeps at a time when it has no deadline.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

impl<T> Inbox<T> {
    pub fn try_recv(&self) -> Option<T> {
        self.rx.try_recv().ok()
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.rx.is_empty()
    }

    /// Sets whether senders need not wake this thread (see [`InboxSender::send_timeout_unless`]).
    /// The receiver calls it before it waits, because each wait begins with a check of the inbox:
    /// that finds what was sent while the flag was set.
    pub fn set_busy(&self, busy: &AtomicBool, value: bool) {
        busy.store(value, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Waits for the next input.
    pub fn recv_deadline(&self, deadline: Instant) -> Result<T, Quiet> {
        let mine = self.waker.get_or_init(thread::current);
        assert_eq!(mine.id(), thread::current().id(), "an inbox belongs to one thread");
        // The waker is set before each poll, so a later sender wakes this thread.
        let poll = || match self.rx.try_recv() {
            Ok(input) => Some(Ok(input)),
            Err(TryRecvError::Disconnected) => Some(Err(Quiet::Disconnected)),
            Err(TryRecvError::Empty) => (Instant::now() >= deadline).then_some(Err(Quiet::Timeout)),
        };
        let sleep = || loop {
            thread::park_timeout(deadline.saturating_duration_since(Instant::now()).min(SLEEP_MAX));
            if let Some(found) = poll() {
                return found;
            }
        };
        poll().unwrap_or_else(|| self.polling.wait(poll, sleep))
    }

    /// Waits for the next input, however long; `None` when no sender is left.
    pub fn recv(&self) -> Option<T> {
        loop {
            match self.recv_deadline(Instant::now() + SLEEP_MAX) {
                Ok(input) => return Some(input),
                Err(Quiet::Timeout) => {}
                Err(Quiet::Disconnected) => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_wake_up_is_lost_between_two_threads() {
        let (there_tx, there) = inbox::<u64>(1);
        let (back_tx, back) = inbox::<u64>(1);
        let echo = thread::spawn(move || {
            while let Some(n) = there.recv() {
                back_tx.send(n).expect("the other side waits");
            }
        });
        let began = Instant::now();
        for n in 0..20_000 {
            there_tx.send(n).expect("the echo lives");
            assert_eq!(back.recv(), Some(n));
        }
        // One lost wake-up would cost a whole SLEEP_MAX.
        assert!(began.elapsed() < Duration::from_secs(60));
        drop(there_tx);
        echo.join().expect("the echo ends when its senders are gone");
    }

    #[test]
    fn a_deadline_ends_the_wait_and_a_full_inbox_refuses() {
        let (tx, rx) = inbox::<u8>(1);
        assert_eq!(
            rx.recv_deadline(Instant::now() + Duration::from_millis(5)),
            Err(Quiet::Timeout)
        );
        tx.try_send(1).expect("there is capacity");
        assert!(matches!(tx.try_send(2), Err(TrySendError::Full(2))));
        assert_eq!(rx.try_recv(), Some(1));
        drop(tx);
        assert_eq!(rx.recv(), None);
    }
}
