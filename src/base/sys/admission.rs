//! Admission of large work. A large request, read or response first reserves the most memory that
//! it can need, from the large share of the memory budget. If that is not free, it waits.
//!
//! Any thread. Limits that must be the same on all nodes are in `src/sql/limits.rs`, those of
//! sockets in `src/api/engine/config.rs`. This module knows nothing of what it admits: it only
//! counts.
//!
//! Two requests and two responses over 1 MiB, and one large read, may run at once; with a large
//! budget up to 16, 16 and 8. Others wait up to 15 s. Requests of open transactions skip the
//! queues, because the writes in those may be waiting for the transaction's write lock.

use super::semaphore::{CLIENT, Kind};
use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use super::capacity::{Capacity, Reserved};
pub(crate) use super::semaphore::Semaphore;
pub use super::semaphore::{PERMIT_WAIT_MAX, Permit, reserved_bytes};

/// A request body of this size or more is large. It is in memory three times: as text, as a log
/// entry and as SQLite's copy.
pub const LARGE_BODY_BYTES: u64 = 1024 * 1024;
/// A response of this size or more is large.
pub const LARGE_RESULT_BYTES: usize = 1024 * 1024;
/// Large results that are made at the same time, with a small memory budget.
pub const LARGE_RESULTS_MAX: usize = 2;
/// A large result reserves its memory in steps of this size.
pub const RESULT_STEP_BYTES: usize = 16 * 1024 * 1024;
/// The error of a statement whose result has found no memory.
pub const TEXT_RESULTS_BUSY: &str =
    "the node is busy with other large results (-memory-budget): try again, or select less";

/// Held by a large request until it has its response.
pub static LARGE_BODIES: Semaphore = Semaphore::of(Kind::Data, 2);
/// Held while a large result is made. What is made and not yet sent goes to a scratch file.
pub static LARGE_RESULTS: Semaphore = Semaphore::of(Kind::Data, LARGE_RESULTS_MAX);
/// Held for each further step of a large result.
pub static RESULT_GROWTH: Semaphore = Semaphore::of(Kind::Data, usize::MAX);
/// As [`LARGE_BODIES`], in an open transaction. The others may be waiting for its write lock.
pub static TRANSACTION_BODIES: Semaphore = Semaphore::of(Kind::Urgent, usize::MAX);
/// Held by a read for which SQLite needs much memory.
pub static LARGE_READS: Semaphore = Semaphore::of(Kind::Read, 1);
/// Held by a statement of the log or of a transaction for which SQLite needs much memory.
static LARGE_WRITES: Semaphore = Semaphore::of(Kind::Urgent, 1);
const LARGE_WRITE_WAIT_MAX: Duration = Duration::from_secs(3);
/// Held by a backup until it is sent. A backup holds a snapshot, and SQLite cannot reset its WAL
/// before the snapshot ends.
pub static BACKUPS: Semaphore = Semaphore::new(2);
/// Held by a client that waits for an automatic backup, which takes a thread.
pub static BACKUP_DEMANDS: Semaphore = Semaphore::new(32);
/// Held by a client's load of a database file. The log takes the parts of one file at a time.
pub static LOADS: Semaphore = Semaphore::new(1);
/// Held by an import of a file into a table.
pub static IMPORTS: Semaphore = Semaphore::new(2);

static OVERLOADS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// See [`hold_large_rows`].
    static HELD: RefCell<Vec<Permit>> = const { RefCell::new(Vec::new()) };
    /// See [`begin_large_write`].
    static WRITING: RefCell<Option<Permit>> = const { RefCell::new(None) };
}

/// This thread starts or stops working for a client.
pub fn work_for(client: Option<u64>) {
    CLIENT.set(client);
    drop(HELD.take());
}

/// Reserves memory for `bytes` of rows and their encoding, while this thread works for a client.
/// False: it was not free in time.
pub fn hold_large_rows(bytes: usize) -> bool {
    CLIENT.get().is_none()
        || HELD.with_borrow_mut(|held| {
            (held.len()..bytes.div_ceil(RESULT_STEP_BYTES)).all(|step| {
                let gate = if step == 0 { &LARGE_RESULTS } else { &RESULT_GROWTH };
                held.extend(gate.reserve(2 * RESULT_STEP_BYTES, PERMIT_WAIT_MAX));
                held.len() > step
            })
        })
}

/// Reserves `bytes` for this thread's statement, until [`end_large_write`]. False: other large
/// writes have not ended in time.
///
/// The memory may be held by the request that waits for this very statement. So a statement goes on
/// without it, and one of the log (`is_logged`) waits only for other large writes.
pub fn begin_large_write(bytes: usize, is_logged: bool) -> bool {
    let waits = [LARGE_WRITE_WAIT_MAX, Duration::ZERO];
    let (for_memory, for_turn) = (waits[usize::from(is_logged)], waits[usize::from(!is_logged)]);
    WRITING.with_borrow_mut(|permit| {
        if permit.is_none() {
            *permit = LARGE_WRITES
                .reserve(bytes, for_memory)
                .or_else(|| LARGE_WRITES.enter_within(for_turn));
        }
        permit.is_some()
    })
}

pub fn end_large_write() {
    drop(WRITING.take());
}

/// All HTTP workers are blocked, and no further one may be started.
pub fn note_overload() {
    OVERLOADS.fetch_add(1, Ordering::Relaxed);
}

/// A number that rises while new requests find no worker.
pub fn overloads() -> u64 {
    // The HTTP engines of other tests are not the simulator's.
    #[cfg(any(test, feature = "testing"))]
    if super::clock::simulated::get().is_some() {
        return 0;
    }
    OVERLOADS.load(Ordering::Relaxed)
}
