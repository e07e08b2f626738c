//! Sends the raft thread's messages to the Raft log's WAL thread and the applier. If an inbox is
//! full, they queue here in order. The raft thread must not block, because both threads may wait
//! for it.

use super::applier_thread::ApplierInput;
use super::inbox::InboxSender;
use super::wal_thread::WalInput;
use crossbeam_channel::TrySendError;
use std::collections::VecDeque;

/// The queues need no limit, because the Raft core bounds the uncommitted and unapplied entries.
pub struct Backlog {
    wal: Lane<WalInput>,
    applier: Lane<ApplierInput>,
}

struct Lane<T> {
    tx: InboxSender<T>,
    waiting: VecDeque<T>,
}

impl Backlog {
    pub fn new(wal_tx: InboxSender<WalInput>, applier_tx: InboxSender<ApplierInput>) -> Self {
        Backlog { wal: Lane::new(wal_tx), applier: Lane::new(applier_tx) }
    }

    pub fn send_wal(&mut self, input: WalInput) {
        self.wal.send(input);
    }

    pub fn send_applier(&mut self, input: ApplierInput) {
        self.applier.send(input);
    }

    pub fn is_empty(&self) -> bool {
        self.wal.waiting.is_empty() && self.applier.waiting.is_empty()
    }

    /// Retries the messages that found an inbox full.
    pub fn flush(&mut self) {
        self.wal.flush();
        self.applier.flush();
    }

    /// Hands over everything that is left, waiting for capacity, and tells both threads to end. The
    /// last act of the raft thread: the only time it may block, since nobody waits for it any more.
    pub fn close(self) {
        self.wal.close(WalInput::Stop);
        self.applier.close(ApplierInput::Stop);
    }
}

impl<T> Lane<T> {
    fn new(tx: InboxSender<T>) -> Self {
        Lane { tx, waiting: VecDeque::new() }
    }

    fn send(&mut self, input: T) {
        self.waiting.push_back(input);
        self.flush();
    }

    fn flush(&mut self) {
        while let Some(input) = self.waiting.pop_front() {
            match self.tx.try_send(input) {
                Ok(()) => {}
                Err(TrySendError::Full(input)) => return self.waiting.push_front(input),
                // The thread ended by itself: it is stopping the process already.
                Err(TrySendError::Disconnected(_)) => return,
            }
        }
    }

    fn close(self, last: T) {
        for input in self.waiting.into_iter().chain([last]) {
            if self.tx.send(input).is_err() {
                return;
            }
        }
    }
}
