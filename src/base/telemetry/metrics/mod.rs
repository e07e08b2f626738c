//! What `/metrics` shows beside the counters of `vars`: how long things take, and how large batches
//! are. `text` writes the format that Prometheus reads.
//!
//! Any thread may record a value. It costs two additions to atomic numbers, and never waits. Like
//! `vars`, this is for people and their charts: the server must never read it to decide something.

pub mod text;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the buckets of a histogram of times, in microseconds.
const TIMES_US: [u64; BOUNDS] = [
    100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];
/// Upper bounds of the buckets of a histogram of counts.
const COUNTS: [u64; BOUNDS] = [1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 64, 128, 256, 512, 1024, 2048];
const BOUNDS: usize = 16;

/// What the values of a histogram are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    /// Times are recorded in microseconds and shown in seconds.
    Time,
    Count,
}

/// Counts values by their size.
pub struct Histogram {
    unit: Unit,
    /// The count of each bucket, not cumulative. The last bucket has no upper bound.
    parts: [AtomicU64; BOUNDS + 1],
    sum: AtomicU64,
}

impl Histogram {
    pub const fn of_times() -> Histogram {
        Histogram::new(Unit::Time)
    }

    pub const fn of_counts() -> Histogram {
        Histogram::new(Unit::Count)
    }

    const fn new(unit: Unit) -> Histogram {
        Histogram { unit, parts: [const { AtomicU64::new(0) }; BOUNDS + 1], sum: AtomicU64::new(0) }
    }

    /// Records a time.
    pub fn took(&self, time: Duration) {
        self.record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    /// Records a value: microseconds, or a number of things.
    pub fn record(&self, value: u64) {
        let part = self.limits().partition_point(|limit| *limit < value);
        self.parts[part].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(value, Ordering::Relaxed);
    }

    fn limits(&self) -> &'static [u64; BOUNDS] {
        match self.unit {
            Unit::Time => &TIMES_US,
            Unit::Count => &COUNTS,
        }
    }

    /// A recorded value as it is shown.
    fn shown(&self, value: u64) -> f64 {
        match self.unit {
            Unit::Time => value as f64 / 1e6,
            Unit::Count => value as f64,
        }
    }
}

/// The time from a write's arrival at the raft thread until it has a log index.
pub static WRITE_WAIT: Histogram = Histogram::of_times();
/// The time from getting a log index until a quorum has the write on disk.
pub static WRITE_LOG: Histogram = Histogram::of_times();
/// The time from reaching a quorum until this node has applied the write.
pub static WRITE_APPLY: Histogram = Histogram::of_times();
/// The time to write and sync one batch of log entries.
pub static LOG_SYNC: Histogram = Histogram::of_times();
/// Entries in one sync of the log.
pub static LOG_ENTRIES: Histogram = Histogram::of_counts();
/// Entries in one transaction of the database.
pub static APPLY_ENTRIES: Histogram = Histogram::of_counts();

/// When the last automatic backup succeeded, in seconds since the Unix epoch; 0: never.
pub static BACKUP_TIME: AtomicU64 = AtomicU64::new(0);
/// When the continuous backup last held every applied entry, in the same unit.
pub static ARCHIVE_TIME: AtomicU64 = AtomicU64::new(0);
/// How often the database was found damaged.
pub static DAMAGE_FOUND: AtomicU64 = AtomicU64::new(0);

static TRANSACTIONS_OPEN: AtomicU64 = AtomicU64::new(0);
static TRANSACTIONS_ENDED: [AtomicU64; 5] = [const { AtomicU64::new(0) }; 5];

/// Counts as an open interactive transaction until it is dropped.
pub struct OpenTransaction(());

impl OpenTransaction {
    pub fn begin() -> OpenTransaction {
        TRANSACTIONS_OPEN.fetch_add(1, Ordering::Relaxed);
        OpenTransaction(())
    }

    pub fn count() -> u64 {
        TRANSACTIONS_OPEN.load(Ordering::Relaxed)
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        TRANSACTIONS_OPEN.fetch_sub(1, Ordering::Relaxed);
    }
}

/// How an interactive transaction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Committed,
    Conflict,
    /// The client has rolled it back.
    RolledBack,
    /// The node has rolled it back.
    Aborted,
    Unknown,
}

pub fn count_transaction(ending: Ending) {
    TRANSACTIONS_ENDED[ending as usize].fetch_add(1, Ordering::Relaxed);
}

/// The names of the endings, and how many transactions had each.
pub fn ended_transactions() -> impl Iterator<Item = (&'static str, u64)> {
    let counts = TRANSACTIONS_ENDED.iter().map(|count| count.load(Ordering::Relaxed));
    ["committed", "conflict", "rolled_back", "aborted", "unknown"].into_iter().zip(counts)
}

/// The requests to an endpoint, or to several.
pub struct Endpoint {
    pub name: &'static str,
    pub duration: Histogram,
    /// Responses with status 1xx, 2xx and so on.
    responses: [AtomicU64; 5],
}

impl Endpoint {
    pub const fn new(name: &'static str) -> Endpoint {
        let responses = [const { AtomicU64::new(0) }; 5];
        Endpoint { name, duration: Histogram::of_times(), responses }
    }

    /// Records a response. `after` is the time since its request arrived.
    pub fn answered(&self, status: u16, after: Duration) {
        let class = usize::from(status / 100).clamp(1, 5);
        self.responses[class - 1].fetch_add(1, Ordering::Relaxed);
        self.duration.took(after);
    }

    /// The classes of status codes, and how many responses each has.
    pub fn answers(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        let counts = self.responses.iter().map(|count| count.load(Ordering::Relaxed));
        ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_counts_in_the_first_part_that_can_hold_it() {
        let histogram = Histogram::of_times();
        for us in [0, 100, 101, 10_000_000, 10_000_001] {
            histogram.took(Duration::from_micros(us));
        }
        let parts: Vec<u64> =
            histogram.parts.iter().map(|part| part.load(Ordering::Relaxed)).collect();
        assert_eq!((parts[0], parts[1], parts[15], parts[16]), (2, 1, 1, 1));
        assert_eq!(histogram.sum.load(Ordering::Relaxed), 20_000_202);
    }
}
