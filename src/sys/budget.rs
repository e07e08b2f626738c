//! The memory budget of the process, divided into shares. Any thread.
//!
//! A share says when work spills to disk or waits. It differs between nodes, so it must never
//! decide the result of a write.

use std::sync::OnceLock;

const MIB: usize = 1024 * 1024;

/// The shares of the memory budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(dead_code)]
pub(crate) struct Shares {
    /// The page cache of the connection that applies the log.
    pub(crate) writer_cache_bytes: usize,
    /// All open transactions together: changed pages, journals and page caches.
    pub(crate) transaction_bytes: usize,
}

static SHARES: OnceLock<Shares> = OnceLock::new();

/// The shares of this process. Those of the smallest budget, unless a server has set another.
#[allow(dead_code)]
pub(crate) fn get() -> Shares {
    let smallest = Shares { writer_cache_bytes: 4 * MIB, transaction_bytes: 16 * MIB };
    SHARES.get().copied().unwrap_or(smallest)
}
