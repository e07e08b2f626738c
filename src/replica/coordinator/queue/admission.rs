//! The way into the queue, for any thread. Requests that find it full wait here, in order. Only
//! a delete passes them, if the queue waits for disk space.
//!
//! They hold no HTTP worker meanwhile. The queue may be waiting for the write lock, whose holder
//! needs a worker to finish. And if a client is about to give up, the holder is asked to yield.

use super::thread::QueueInput;
use super::{QueueDone, Queued};
use crate::coordinator::{Coordinator, Error};
use crossbeam_channel::{Sender, TrySendError};
use ferrolite_base::auth::Credentials;
use ferrolite_base::sys::admission::Capacity;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// How often deadlines are checked while any client waits.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Admission {
    coordinator: Arc<Coordinator>,
    queue_tx: Sender<QueueInput>,
    line: Mutex<WaitQueue>,
    urgencies: Mutex<Urgencies>,
    /// The memory of the requests that are not written yet.
    pub capacity: Arc<Capacity>,
    /// The same for deletes that have found no such memory.
    pub of_deletes: Arc<Capacity>,
    /// Only deletes enter a channel that holds so many requests.
    pub inbox_max: AtomicUsize,
    /// A delete waits for a write that does not fit, so other writes are refused.
    pub is_pinned: AtomicBool,
    /// False: no request waits for a full batch.
    pub collects: AtomicBool,
}

struct WaitQueue {
    /// The last number that a request got. The numbers rise in the order of the queue.
    sequence: u64,
    waiting: VecDeque<Arrival>,
}

/// A request that is not in the queue yet.
pub(super) struct Arrival {
    pub queued: Queued,
    /// Set if its client does not wait for the batch.
    pub done: Option<QueueDone>,
    pub deadline: Instant,
    /// Only once it has had to wait.
    pub urgency: Option<Urgency>,
}

#[derive(Default)]
struct Urgencies {
    /// By the time from which each client cannot wait for the write lock any longer.
    clients: BTreeMap<(Instant, u64), Credentials>,
    number_last: u64,
    is_checked: bool,
}

/// A client waits for the queue until this is dropped.
pub(super) struct Urgency {
    admission: Arc<Admission>,
    key: (Instant, u64),
}

impl Drop for Urgency {
    fn drop(&mut self) {
        self.admission.urgencies.lock().clients.remove(&self.key);
    }
}

impl Arrival {
    fn refuse(self, error: Error) {
        if let Some(waiter) = self.queued.waiter {
            waiter.respond(Err(error));
        } else if let Some(done) = self.done {
            done(Err(error));
        }
    }
}

impl Admission {
    pub fn new(
        coordinator: Arc<Coordinator>,
        queue_tx: Sender<QueueInput>,
        sequence: u64,
    ) -> Arc<Admission> {
        let line = Mutex::new(WaitQueue { sequence, waiting: VecDeque::new() });
        Arc::new(Admission {
            coordinator,
            queue_tx,
            line,
            urgencies: Mutex::default(),
            capacity: Arc::default(),
            of_deletes: Arc::default(),
            inbox_max: AtomicUsize::new(usize::MAX),
            is_pinned: AtomicBool::new(false),
            collects: AtomicBool::new(true),
        })
    }

    /// Whether no request waits or is being written.
    pub fn is_empty(&self) -> bool {
        // A limit of zero admits a request only if no other has taken any bytes.
        [&self.capacity, &self.of_deletes].iter().all(|it| it.take(0, 0, Instant::now()).is_some())
    }

    /// Has the queue thread check whether its batch is due. It does so anyway after each input.
    pub fn wake(&self) {
        if self.queue_tx.is_empty() {
            let _ = self.queue_tx.try_send(QueueInput::Wake);
        }
    }

    /// After `wait_max`, the holder of the write lock yields for this client.
    pub fn urge(self: &Arc<Self>, caller: &Credentials, wait_max: Duration) -> Urgency {
        let mut urgencies = self.urgencies.lock();
        urgencies.number_last += 1;
        let key = (Instant::now() + wait_max, urgencies.number_last);
        urgencies.clients.insert(key, caller.clone());
        if !std::mem::replace(&mut urgencies.is_checked, true) {
            self.check_later();
        }
        Urgency { admission: Arc::clone(self), key }
    }

    /// `lock_wait_max` counts if the queue is full.
    pub fn enter(self: &Arc<Self>, mut arrival: Arrival, lock_wait_max: Duration) {
        let mut line = self.line.lock();
        if !line.waiting.is_empty() || self.queue_tx.is_full() || self.takes_only_deletes() {
            arrival.urgency = Some(self.urge(&arrival.queued.caller, lock_wait_max));
        }
        line.waiting.push_back(arrival);
        drop(line);
        self.admit();
    }

    fn takes_only_deletes(&self) -> bool {
        let most = self.inbox_max.load(Ordering::Relaxed);
        most < usize::MAX && self.queue_tx.len() >= most
    }

    /// Moves requests into the queue while it has capacity. Refuses them if it is closed.
    pub fn admit(&self) {
        loop {
            let mut line = self.line.lock();
            let only_deletes = self.takes_only_deletes();
            let next = line.waiting.iter().position(|it| !only_deletes || it.queued.frees_space);
            let Some(at) = next else { return };
            let mut arrival = line.waiting.remove(at).expect("it is there");
            debug_assert!(
                arrival.done.is_some() != arrival.queued.waiter.is_some(),
                "a request gets exactly one response"
            );
            let sequence = line.sequence + 1;
            match self.queue_tx.try_send(QueueInput::Push(Queued { sequence, ..arrival.queued })) {
                Ok(()) => {
                    line.sequence = sequence;
                    drop(line);
                    if let Some(done) = arrival.done {
                        done(Ok(sequence.into()));
                    }
                }
                Err(TrySendError::Full(QueueInput::Push(queued))) => {
                    arrival.queued = queued;
                    return line.waiting.insert(at, arrival);
                }
                Err(TrySendError::Disconnected(QueueInput::Push(queued))) => {
                    drop(line);
                    Arrival { queued, ..arrival }.refuse(Error::QueueClosed);
                }
                Err(_) => unreachable!("a channel gives back what it was given"),
            }
        }
    }

    fn check_later(self: &Arc<Self>) {
        let admission = Arc::clone(self);
        self.coordinator.timer().after(CHECK_INTERVAL, move || admission.check());
    }

    fn check(self: &Arc<Self>) {
        let now = Instant::now();
        let mut line = self.line.lock();
        let (late, waiting): (VecDeque<_>, _) =
            line.waiting.drain(..).partition(|arrival| now >= arrival.deadline);
        line.waiting = waiting;
        drop(line);
        late.into_iter().for_each(|arrival| arrival.refuse(Error::QueueWaitTimeout));
        let mut urgencies = self.urgencies.lock();
        let first = urgencies.clients.first_key_value();
        let urgent = first.filter(|((at, _), _)| now >= *at).map(|(_, caller)| caller.clone());
        urgencies.is_checked = first.is_some();
        if urgencies.is_checked {
            self.check_later();
        }
        drop(urgencies);
        if let Some(caller) = urgent {
            self.coordinator.release_writes(&caller.into());
        }
    }
}
