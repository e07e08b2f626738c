//! The limits, the configuration and the counters of the engine.

use super::Encrypt;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Most bytes of a request's head: request line, header lines and the empty line. A longer one gets
/// status 431.
pub const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Most header lines of a request. With more it gets status 431.
pub const HEADERS_MAX: usize = 128;
/// Most bytes of all trailer lines after a chunked body. With more the request gets status 431.
pub const TRAILER_BYTES_MAX: usize = 8 * 1024;
/// Most bytes of all chunk extensions of a body. With more the request gets status 400.
pub const CHUNK_EXTENSION_BYTES_MAX: usize = 4 * 1024;
/// A chunk with a larger size is a mistake and not a large body: the status is 400 instead of 413.
pub const CHUNK_BYTES_MAX: u64 = 1 << 40;
/// A body of up to this many bytes stays in memory. A larger one is written to a scratch file.
pub const BODY_MEMORY_BYTES_MAX: usize = 256 * 1024;
/// Most bytes of memory that all connections together use for heads and bodies that are still
/// arriving, and for responses that are still being sent. When this memory is used up, bodies and
/// responses go to scratch files, and a connection that needs space for its head gets status 503.
/// This is the value for a memory budget of 192 MiB, and it scales with the budget.
pub const BUFFERS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Most bytes of all scratch files together. When they are used up, a body gets status 503 and a
/// response is cut off. A body counts only until it has arrived completely.
pub const SCRATCH_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// A body or a response of this size is never refused for the disk, so that deletes and reads work.
pub(crate) const DISK_CHECK_BYTES: u64 = 8 * 1024 * 1024;
/// Most workers that write to scratch files at the same time, so that a very slow disk does not
/// block all workers. A body then waits and is not read meanwhile. A response that finds no memory
/// either is cut off.
pub const DISK_WRITERS_MAX: usize = 3;
/// Most bytes that are read and dropped after a request was refused. If the connection were closed
/// at once, the client could get a reset instead of the response.
pub const LINGER_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Most requests of one connection that are served before other connections are served.
pub(crate) const SLICE_REQUESTS_MAX: u32 = 32;
/// Most reads from one connection before other connections are served.
pub(crate) const SLICE_READS_MAX: u32 = 32;
/// Most TLS handshakes that have begun and wait for their clients. For a further one, the oldest is
/// ended. Each needs some ten kilobytes.
pub const HANDSHAKES_MAX: usize = 512;
/// The memory of an encrypted connection. A plain one takes less than a kilobyte.
pub(crate) const ENCRYPTED_CONNECTION_BYTES: usize = 20 * 1024;
/// Connections above `connections_max` that get a probe's response or status 503.
/// Further ones are closed without a response.
pub const REFUSALS_MAX: usize = 32;
/// A response of up to this many bytes is copied behind its head, so that one call writes both.
pub const ANSWER_COPY_BYTES_MAX: usize = 16 * 1024;
/// Bytes of a worker's stack. SQLite and the JSON code run on it.
pub const WORKER_STACK_BYTES: usize = ferrolite_sql::limits::WORKER_STACK_BYTES;

const _: () = assert!(BODY_MEMORY_BYTES_MAX <= BUFFERS_BYTES_MAX);
const _: () = assert!(HEAD_BYTES_MAX <= BUFFERS_BYTES_MAX);
const _: () = assert!(ANSWER_COPY_BYTES_MAX <= HEAD_BYTES_MAX);

/// How the engine runs. The defaults are for production; tests use shorter deadlines.
#[derive(Clone)]
pub struct EngineConfig {
    /// Encrypts all connections. `None`: they are plain.
    pub encryption: Option<Arc<dyn Encrypt>>,
    /// Number of workers that must not be blocked in a handler. While handlers block, more workers
    /// are started.
    pub workers_base: usize,
    /// Most workers, including blocked ones.
    pub workers_max: usize,
    /// Workers that are not needed end after this time in milliseconds.
    pub workers_surplus_ms: u64,
    /// Most connections. For a further one, the connection that was idle longest is closed; if none
    /// is idle, the new one gets status 503.
    pub connections_max: usize,
    /// Most bytes of a request's body. A larger one gets status 413.
    pub body_bytes_max: u64,
    /// Directory of the scratch files, for bodies and responses that do not fit into memory.
    pub scratch_dir: PathBuf,
    pub deadlines: Deadlines,
}

impl Default for EngineConfig {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        EngineConfig {
            encryption: None,
            workers_base: cores.clamp(2, 16),
            workers_max: (cores * 8).clamp(64, 256),
            workers_surplus_ms: 5_000,
            connections_max: 10_000,
            body_bytes_max: 256 * 1024 * 1024,
            scratch_dir: std::env::temp_dir(),
            deadlines: Deadlines::default(),
        }
    }
}

impl fmt::Debug for EngineConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineConfig")
            .field("is_encrypted", &self.encryption.is_some())
            .field("connections_max", &self.connections_max)
            .finish_non_exhaustive()
    }
}

/// How long a client may take, in milliseconds. Deadlines are checked every `SWEEP_MS`, so that
/// they end up to that much later.
#[derive(Clone, Copy, Debug)]
pub struct Deadlines {
    /// From the start of an encrypted connection to the end of its handshake.
    pub handshake_ms: u64,
    /// From the first byte of a head to its end.
    pub head_ms: u64,
    /// Between two requests, and before the first.
    pub idle_ms: u64,
    /// While a body arrives or a response is sent, [`Deadlines::window_bytes`] must be transferred
    /// in each period of this length. A WebSocket that is silent for as long gets a ping.
    pub window_ms: u64,
    /// See [`Deadlines::window_ms`].
    pub window_bytes: u64,
    /// From the first to the last byte of a response that is in memory or in a scratch file.
    pub answer_ms: u64,
    /// The same for a streamed response.
    pub stream_ms: u64,
    /// How long input is read and dropped after a request was refused.
    pub linger_ms: u64,
}

impl Default for Deadlines {
    fn default() -> Self {
        Deadlines {
            handshake_ms: 15_000,
            head_ms: 15_000,
            idle_ms: 120_000,
            window_ms: 20_000,
            window_bytes: 16 * 1024,
            answer_ms: 300_000,
            stream_ms: 3_600_000,
            linger_ms: 3_000,
        }
    }
}

/// Counts events since the start. [`Counters::snapshot`] reads them.
#[derive(Default, Debug)]
pub struct Counters {
    pub(super) accepted: AtomicU64,
    pub(super) accept_errors: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) evicted: AtomicU64,
    pub(super) handshakes: AtomicU64,
    pub(super) handshakes_failed: AtomicU64,
    pub(super) requests: AtomicU64,
    pub(super) bad_requests: AtomicU64,
    pub(super) deadlines_missed: AtomicU64,
    pub(super) handler_panics: AtomicU64,
    pub(super) unanswered: AtomicU64,
    pub(super) spooled: AtomicU64,
    pub(super) cut: AtomicU64,
    pub(super) workers_started: AtomicU64,
    pub(super) wakes: AtomicU64,
}

/// The values of `Counters` at some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterValues {
    /// Connections accepted.
    pub accepted: u64,
    /// Failed accepts, e.g. at the descriptor limit.
    pub accept_errors: u64,
    /// Connections that got status 503 or were closed, because there were too many.
    pub refused: u64,
    /// Idle connections closed to free a slot.
    pub evicted: u64,
    /// TLS handshakes that are complete.
    pub handshakes: u64,
    /// TLS handshakes that failed. Clients that were only too slow count in `deadlines_missed`.
    pub handshakes_failed: u64,
    /// Requests handed to the handler.
    pub requests: u64,
    /// Requests that the engine itself refused.
    pub bad_requests: u64,
    /// Connections closed because the client was too slow.
    pub deadlines_missed: u64,
    /// Panics in handlers and in functions that make responses.
    pub handler_panics: u64,
    /// Responders dropped without a response.
    pub unanswered: u64,
    /// Bodies and responses written to a scratch file.
    pub spooled: u64,
    /// Responses that were not sent completely.
    pub cut: u64,
    /// Worker threads that were started.
    pub workers_started: u64,
    /// How often a worker was woken for the queue of jobs.
    pub wakes: u64,
}

impl Counters {
    /// Reads all counters, one after the other.
    pub fn snapshot(&self) -> CounterValues {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        CounterValues {
            accepted: get(&self.accepted),
            accept_errors: get(&self.accept_errors),
            refused: get(&self.refused),
            evicted: get(&self.evicted),
            handshakes: get(&self.handshakes),
            handshakes_failed: get(&self.handshakes_failed),
            requests: get(&self.requests),
            bad_requests: get(&self.bad_requests),
            deadlines_missed: get(&self.deadlines_missed),
            handler_panics: get(&self.handler_panics),
            unanswered: get(&self.unanswered),
            spooled: get(&self.spooled),
            cut: get(&self.cut),
            workers_started: get(&self.workers_started),
            wakes: get(&self.wakes),
        }
    }
}

/// Counts one event.
pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
