//! Queued writes: the statements of many clients go into the log as one request. The HTTP API calls
//! [`QueueHandle::enqueue`]. `admission` holds requests while the queue is full, `thread` writes
//! the batches, and `waiter` stands for a client that waits for its batch.
//!
//! The queue thread writes one batch at a time, retries after temporary failures, and responds to
//! the waiting clients. It never blocks on the log: the response comes through a channel.
//!
//! If another node leads, it is asked in the name of all clients in the batch. If the leader does
//! not permit the batch to all of them, each client gets a batch of its own. So a client without
//! the permission does not harm the writes of others. The same happens if their grants differ.
//!
//! Strict requests (`-strict-requests`) are written as one transaction. If one of them fails, the
//! others are written again without it.

mod admission;
mod thread;
mod waiter;

use crate::coordinator::machine::write::lock_wait_max;
use crate::coordinator::{Coordinator, Done, Error};
use crate::node::CROWDED_WAIT_MAX;
use crate::node::threads::spawn::spawn_critical;
use admission::{Admission, Arrival};
use crossbeam_channel::{Sender, bounded};
use ferrolite_base::auth::{Credentials, Operation};
use ferrolite_base::command::{Parameter, Statement, StatementResult, Value, strict};
use ferrolite_base::sys::admission::Reserved;
use ferrolite_base::sys::budget;
use ferrolite_base::sys::long_writes::LONG_BYTES;
use ferrolite_base::telemetry::vars;
use ferrolite_sql::language::split;
use ferrolite_sql::language::tokens::{Leading, leading};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use thread::{QueueInput, QueueThread};
use waiter::Waiter;

/// The memory for deletes that find the queue full. They may be what it is waiting for.
const DELETES_BYTES_MAX: usize = 256 << 10;

const TEXT_PINNED: &str = "the queue takes no writes: the disk has no room for a queued write, \
                           and a queued delete must wait for it";

/// The response to a queued request.
pub struct Receipt {
    pub sequence: u64,
    /// One for each statement, if the client has waited and a statement has failed.
    pub results: Vec<StatementResult>,
}

impl From<u64> for Receipt {
    fn from(sequence: u64) -> Receipt {
        Receipt { sequence, results: Vec::new() }
    }
}

pub type QueueDone = Done<Receipt>;

/// How requests are collected into batches (`-write-queue-*`).
#[derive(Clone, Debug)]
pub struct QueueOptions {
    /// Requests that may wait in the queue. When it is full, further ones wait in `admission`.
    pub capacity: usize,
    /// Requests in one batch, at most.
    pub batch_size: usize,
    /// How long the first request of a batch waits for others; zero: until the batch is full.
    pub timeout: Duration,
    /// One transaction around each batch.
    pub transaction: bool,
}

/// A request in the queue.
struct Queued {
    sequence: u64,
    /// The user to whom the leader must permit the statements, if they are forwarded.
    caller: Credentials,
    statements: Vec<Statement>,
    company: Company,
    /// It only deletes.
    frees_space: bool,
    /// It has run, and the disks had no room for it.
    is_too_large: bool,
    /// The results of its statements, if one has failed.
    failure: Vec<StatementResult>,
    waiter: Option<Waiter>,
    /// The request's share of the queue's memory, which is freed when the request is dropped.
    _capacity: Reserved,
}

/// With which neighbours a request may share a log entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Company {
    /// With others that are not strict.
    Lenient,
    /// With other strict ones that only read and write rows, in one transaction.
    Strict,
    /// It is strict, and could change or be refused because of its neighbours.
    Alone,
}

impl Company {
    /// Takes the header off a strict request.
    fn take(statements: &mut Vec<Statement>) -> Company {
        if !strict::has_header(statements) {
            return Company::Lenient;
        }
        statements.remove(0);
        let mut each = statements.iter().flat_map(|string| split::each(&string.sql));
        let is_plain = |sql| matches!(leading(sql), Leading::Dml | Leading::With | Leading::Select);
        if each.all(is_plain) { Company::Strict } else { Company::Alone }
    }
}

/// An upper bound for the bytes that the statements take in a log entry.
fn bytes_of(statements: &[Statement]) -> usize {
    let of_value = |value: &Value| match value {
        Value::Text(bytes) | Value::Blob(bytes) => bytes.len(),
        _ => 0,
    };
    let of_parameter = |p: &Parameter| {
        size_of::<Parameter>() + p.name.as_ref().map_or(0, String::len) + of_value(&p.value)
    };
    let of_statement = |s: &Statement| {
        size_of::<Statement>() + s.sql.len() + s.parameters.iter().map(of_parameter).sum::<usize>()
    };
    statements.iter().map(of_statement).sum()
}

/// Puts requests into the queue. Cheap to clone.
#[derive(Clone)]
pub struct QueueHandle {
    coordinator: Arc<Coordinator>,
    queue_tx: Sender<QueueInput>,
    admission: Arc<Admission>,
    written: Arc<AtomicU64>,
    stop_by: Arc<OnceLock<Instant>>,
}

impl QueueHandle {
    /// `/db/execute?queue`: takes statements for a later batch, in order. They wait while the queue
    /// is full, for `timeout` at most. The caller blocks only while the queue's memory is used up.
    ///
    /// `done` runs exactly once. Without `wait` it runs as soon as the statements are in the queue.
    /// With `wait` it runs when their batch is written, or when `timeout` is over. An empty list
    /// with `wait` waits for everything before it. If the leader is asked, it must permit the
    /// statements to `caller`. A node that is stopping treats every request as one with `wait`.
    pub fn enqueue(
        &self,
        caller: Credentials,
        mut statements: Vec<Statement>,
        wait: bool,
        timeout: Duration,
        done: QueueDone,
    ) {
        let company = Company::take(&mut statements);
        let grants = || {
            self.coordinator.permissions.grants_to_log(&caller.clone().into(), Operation::Execute)
        };
        if let Err(error) = self.coordinator.check_queued(&statements).and_then(|()| grants()) {
            return done(Err(error));
        }
        if let Err(error) = self.check_memory(&statements) {
            return done(Err(error));
        }
        // A stopping node cannot promise to write later. This client has not asked to wait, so its
        // timeout may be too short for that.
        let stopping = &self.coordinator.restart.stopping;
        let (wait, timeout) = match !wait && stopping.has_begun() {
            true => (true, timeout.max(QueueHandle::STOP_TIMEOUT)),
            false => (wait, timeout),
        };
        let deadline = Instant::now() + timeout;
        let bytes = caller.heap_bytes() + bytes_of(&statements);
        let lock_wait_max = lock_wait_max(timeout);
        // Requests count until they are written. One above the budget is admitted only to an empty
        // queue, so each batch fits into a log entry, unless a single request does not.
        let take =
            |deadline| self.admission.capacity.take(bytes, budget::get().queue_bytes, deadline);
        let frees_space = ferrolite_sql::frees_space(&statements);
        let is_pinned = self.admission.is_pinned.load(Ordering::Relaxed);
        if is_pinned && !wait && !frees_space && !statements.is_empty() {
            return done(Err(Error::NoSpace(TEXT_PINNED.to_owned())));
        }
        let of_deletes = || {
            let may = frees_space && bytes <= DELETES_BYTES_MAX;
            may.then(|| self.admission.of_deletes.take(bytes, DELETES_BYTES_MAX, Instant::now()))?
        };
        let capacity = take(Instant::now()).or_else(of_deletes).or_else(|| {
            // The queue may be stuck behind the write lock, whose holder is urged to yield.
            let _urgency = self.admission.urge(&caller, lock_wait_max.min(CROWDED_WAIT_MAX));
            take(deadline)
        });
        let Some(capacity) = capacity else { return done(Err(Error::QueueWaitTimeout)) };
        // This check follows the reservation, so that a freeze misses no request.
        if stopping.is_frozen() {
            return done(Err(Error::LeaderNotFound));
        }
        vars::queue::OBJECTS_RX.add(1);
        let (waiter, done) = match wait {
            true => {
                let urgency = self.admission.urge(&caller, lock_wait_max);
                (Some(Waiter::new(done, urgency, self.coordinator.timer().clone(), deadline)), None)
            }
            false => (None, Some(done)),
        };
        let queued = Queued {
            sequence: 0,
            caller,
            statements,
            company,
            frees_space,
            is_too_large: false,
            failure: Vec::new(),
            waiter,
            _capacity: capacity,
        };
        self.admission.enter(Arrival { queued, done, deadline, urgency: None }, lock_wait_max);
    }

    /// Refuses what is too large for the smallest member, while its client can still be told.
    fn check_memory(&self, statements: &[Statement]) -> Result<(), Error> {
        let bytes = bytes_of(statements);
        let node = self.coordinator.replica.opened().filter(|_| bytes > LONG_BYTES);
        let Some(node) = node else { return Ok(()) };
        node.check_length(bytes).map_err(Error::NoSpace)?;
        node.check_texts(statements).map_err(Error::Request)
    }

    /// The last sequence number whose batch is written; 0 at first.
    pub fn written_sequence(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }
}

impl QueueHandle {
    /// How long a stop tries to write a request if its caller sets no longer limit.
    const STOP_TIMEOUT: Duration = Duration::from_secs(19);

    /// Starts the queue thread.
    pub fn start(
        coordinator: Arc<Coordinator>,
        options: QueueOptions,
    ) -> io::Result<(QueueHandle, JoinHandle<()>)> {
        let (queue_tx, inbox) = bounded(options.capacity.max(1));
        let written = Arc::new(AtomicU64::new(0));
        let start = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_nanos() as u64);
        let admission = Admission::new(Arc::clone(&coordinator), queue_tx.clone(), start);
        let mut thread =
            QueueThread::new(Arc::clone(&coordinator), options, inbox, Arc::clone(&written));
        thread.admission = Arc::downgrade(&admission);
        let stop_by = Arc::clone(&thread.stop_by);
        let join = spawn_critical("queue", move || thread.run())?;
        let queue = Arc::downgrade(&admission);
        let flush = move || queue.upgrade().inspect(|it| it.wake()).is_none_or(|it| it.is_empty());
        let _ = coordinator.restart.stopping.flush_queue.set(Box::new(flush));
        let handle = QueueHandle { coordinator, queue_tx, admission, written, stop_by };
        Ok((handle, join))
    }

    /// From now on requests are written at once, without waiting for a full batch. For a node that
    /// stops: clients may be waiting for the batch.
    pub fn stop_collecting(&self) {
        self.admission.collects.store(false, Ordering::Release);
        self.admission.wake();
    }

    /// Whether no request waits or is being written.
    pub fn is_empty(&self) -> bool {
        self.admission.is_empty()
    }

    /// Writes what is in the queue, then ends the thread. Later requests are refused.
    pub fn stop(&self) {
        self.stop_by(Instant::now() + QueueHandle::STOP_TIMEOUT);
    }

    /// As [`QueueHandle::stop`]. A batch that is stuck at `deadline` is given up with all others.
    pub fn stop_by(&self, deadline: Instant) {
        self.stop_by.get_or_init(|| deadline);
        let _ = self.queue_tx.send(QueueInput::Stop);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::command::{Action, Command, Request};

    /// Otherwise requests could make a batch that no log entry can hold, and all would fail.
    #[test]
    fn the_capacity_of_the_queue_counts_all_bytes_of_the_log_entry() {
        let long = "x".repeat(100_000);
        let with = |sql: &str, name: Option<&String>, value: Value| {
            let parameters = vec![Parameter { name: name.cloned(), value }; 3];
            vec![Statement { sql: sql.to_owned(), parameters }]
        };
        let text = || Value::Text(long.as_bytes().to_vec());
        for statements in [
            with(&long, None, Value::Null),
            with("", None, text()),
            with("", Some(&long), Value::Integer(1)),
            with("", Some(&String::new()), Value::Real(0.5)),
            with("", Some(&String::new()), Value::Blob(Vec::new())),
        ] {
            let entry = |requests: usize| {
                let statements = Request::join(std::iter::repeat_n(&statements, requests));
                let request = Request { statements, queued: true, ..Request::default() };
                Command::encode_unstamped(&Action::Execute(request), None).len()
            };
            let more = entry(11) - entry(1);
            assert!(more <= 10 * bytes_of(&statements), "{more} bytes");
        }
    }
}
