//! The budget of file descriptors. Any thread.
//!
//! A node ends if it cannot open its next log segment. So whatever clients can multiply is counted
//! here before it is opened: connections, read connections and uploads. The rest of the process's
//! limit is a reserve for the log, the database, snapshots, backups, the links between nodes, and
//! the three descriptors that all transactions share. Those are not counted.

use rustix::process::{Resource, getrlimit};
use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

static LIMIT: LazyLock<usize> = LazyLock::new(|| {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(limit).unwrap_or(usize::MAX)
});
static USED: AtomicUsize = AtomicUsize::new(0);

/// The right to keep some descriptors open. Drop it after they are closed.
#[derive(Debug)]
#[must_use]
pub struct Descriptors(usize);

/// Clients have used up their share. The text names the limit and how to raise it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("clients use all of their {} file descriptors (ulimit -n is {})", share(), limit())]
pub struct Exhausted;

/// The limit of the process.
pub fn limit() -> usize {
    *LIMIT
}

/// The part of the limit that clients may use.
pub fn share() -> usize {
    let reserve = (limit() / 8).clamp(128, 1024);
    limit().saturating_sub(reserve).max(limit() / 4)
}

/// How many descriptors clients use now.
pub fn used() -> usize {
    USED.load(Ordering::Relaxed)
}

/// Takes `count` descriptors from the clients' share, without waiting.
pub fn take(count: usize) -> Result<Descriptors, Exhausted> {
    take_up_to(count, share())
}

/// Takes a descriptor from the reserve, for a connection that only gets a short response.
pub fn borrow() -> Result<Descriptors, Exhausted> {
    take_up_to(1, share() + (limit() - share()) / 4)
}

fn take_up_to(count: usize, used_max: usize) -> Result<Descriptors, Exhausted> {
    let fits = |used: usize| Some(used + count).filter(|used| *used <= used_max);
    let taken = USED.try_update(Ordering::Relaxed, Ordering::Relaxed, fits);
    taken.map(|_| Descriptors(count)).map_err(|_| Exhausted)
}

impl Drop for Descriptors {
    fn drop(&mut self) {
        let used = USED.fetch_sub(self.0, Ordering::Relaxed);
        debug_assert!(used >= self.0, "only descriptors that were taken are returned");
    }
}

impl From<Exhausted> for io::Error {
    fn from(error: Exhausted) -> io::Error {
        io::Error::other(error)
    }
}
