//! Admission of large work. A large request, read or response first reserves the most memory that
//! it can need, from the large share of the memory budget. If that is not free, it waits.
//!
//! Any thread. Limits that must be the same on all nodes are in `src/sql/limits.rs`, those of
//! sockets in `src/api/engine/config.rs`. This module knows nothing of what it admits: it only
//! counts.
//!
//! Two large requests, two large responses and one large read may run at once; with a large
//! budget up to 16, 16 and 8. Others wait as long as `patience` says. Requests of open
//! transactions skip the queues, because the writes in those may be waiting for their write lock.

use super::budget;
use super::semaphore::{CLIENT, IS_URGENT, Kind, PATIENCE};
use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use super::capacity::{Capacity, Reserved};
pub use super::patience::WAIT_MAX as PERMIT_WAIT_MAX;
pub(crate) use super::semaphore::Semaphore;
pub use super::semaphore::{Permit, is_lasting_wanted, reserved_bytes, set_patience};

/// A request body of this size or more is large. It is in memory three times: as text, as a log
/// entry and as SQLite's copy.
pub const LARGE_BODY_BYTES: u64 = 1024 * 1024;
/// A response of this size or more is large.
pub const LARGE_RESULT_BYTES: usize = 1024 * 1024;
/// Large results that are made at the same time, with a small memory budget.
pub const LARGE_RESULTS_MAX: usize = 2;
/// The error of a request that has found no memory.
pub const TEXT_REQUESTS_BUSY: &str =
    "busy with other large requests (-memory-budget): try again, or send smaller ones";
/// The error of a statement whose result has found no memory.
pub const TEXT_RESULTS_BUSY: &str =
    "the node is busy with other large results (-memory-budget): try again, or select less";

/// Held by a large request until it has its response.
pub static LARGE_BODIES: Semaphore = Semaphore::of(Kind::Data, 2);
/// As [`LARGE_BODIES`], in an open transaction. The others may be waiting for its write lock.
pub static TRANSACTION_BODIES: Semaphore = Semaphore::of(Kind::Urgent, usize::MAX);
/// Held by a read for which SQLite needs much memory.
pub static LARGE_READS: Semaphore = Semaphore::of(Kind::Read, 1);
/// Held by a statement of the log or of a transaction for which SQLite needs much memory.
static LARGE_WRITES: Semaphore = Semaphore::of(Kind::Urgent, 1);
/// Counts the memory of one that could not wait for it, so that no further work is admitted.
static OVERDRAWN_WRITES: Semaphore = Semaphore::of(Kind::Due, usize::MAX);
const LARGE_WRITE_WAIT_MAX: Duration = Duration::from_secs(3);
/// Held while a transaction opens its connection. It may have the write lock already.
pub static NEW_OVERLAYS: Semaphore = Semaphore::of(Kind::Urgent, usize::MAX);
/// Held by a backup until it is sent. A backup holds a snapshot, and SQLite cannot reset its WAL
/// before the snapshot ends.
pub static BACKUPS: Semaphore = Semaphore::new(2);
/// Held by a backup while it has further copies of a large schema.
pub static SCHEMA_COPIES: Semaphore = Semaphore::of(Kind::Read, 1);
/// Held by a client that waits for an automatic backup, which takes a thread.
pub static BACKUP_DEMANDS: Semaphore = Semaphore::new(32);
/// Held by a client's load of a database file. The log takes the parts of one file at a time.
pub static LOADS: Semaphore = Semaphore::new(1);
/// Held by an import of a file into a table.
pub static IMPORTS: Semaphore = Semaphore::new(2);

static OVERLOADS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// See [`begin_large_write`].
    static WRITING: RefCell<Vec<Permit>> = const { RefCell::new(Vec::new()) };
}

/// Reserves `bytes` for this thread's statement, until [`end_large_write`]. False: other large
/// writes have not ended in time.
///
/// The memory may be held by the request that waits for this very statement. So a statement goes on
/// without it. One of the log (`is_logged`) waits only for other large writes, and so does one that
/// holds a lock and has waited long already. A client waits for those as in any other queue.
pub fn begin_large_write(bytes: usize, is_logged: bool) -> bool {
    let is_hurried = is_logged || IS_URGENT.get() && PATIENCE.get().stays();
    let for_memory = if is_hurried { Duration::ZERO } else { LARGE_WRITE_WAIT_MAX };
    let wait_for_turn = || match CLIENT.get() {
        Some(_) if !is_logged => LARGE_WRITES.enter(),
        _ => LARGE_WRITES.enter_within(LARGE_WRITE_WAIT_MAX - for_memory),
    };
    WRITING.with_borrow_mut(|permits| {
        if permits.is_empty() {
            permits.extend(LARGE_WRITES.reserve(bytes, for_memory));
        }
        if permits.is_empty()
            && let Some(turn) = wait_for_turn()
        {
            permits.push(turn);
            permits.extend(OVERDRAWN_WRITES.reserve(bytes, Duration::ZERO));
        }
        !permits.is_empty()
    })
}

/// Whether others may be waiting for this thread: for its lock, or for its turn as a large write.
pub(super) fn is_awaited() -> bool {
    IS_URGENT.get() || WRITING.with_borrow(|permits| !permits.is_empty())
}

pub fn end_large_write() {
    drop(WRITING.take());
}

/// The memory that is left for a large read beside a write that could not wait for its own.
pub fn read_bytes_beside_write() -> Option<usize> {
    OVERDRAWN_WRITES.is_in_use().then(|| {
        let shares = budget::get();
        shares.work_bytes().saturating_sub(shares.write_bytes_max() + budget::lasting_bytes())
    })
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

#[cfg(test)]
mod tests {
    use super::super::held::Work;
    use super::super::patience::{Patience, REFUSAL_TIME};
    use super::*;

    #[test]
    fn a_statement_that_has_stayed_in_one_queue_is_not_refused_at_the_next() {
        let turns =
            Vec::from_iter(std::iter::from_fn(|| LARGE_WRITES.enter_within(Duration::ZERO)));
        let client = std::thread::spawn(|| {
            let _work = Work::begin_unnamed();
            let mut patience = Patience::NEW;
            assert!(patience.wait(REFUSAL_TIME, 1, 0).is_some());
            set_patience(patience);
            let has_begun = begin_large_write(0, false);
            end_large_write();
            has_begun
        });
        std::thread::sleep(LARGE_WRITE_WAIT_MAX + Duration::from_millis(500));
        drop(turns);
        assert!(client.join().expect("no panic"));
    }
}
