//! Keeps long writes from adding up in the memory of a node. Any thread.
//!
//! The applier never waits, but counts the long entry that it has. A write that arrives from
//! another node, or is read back from disk to be sent again, enters only if it fits beside that.
//! A forwarded write waits on its sender's disk meanwhile, and a follower delays the next entry.

use super::budget;
use super::byte_budget::{ByteBudget, Charge};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// A write of more bytes is *long*.
pub const LONG_BYTES: usize = 4 << 20;
/// SQLite holds a long literal twice more while it compiles it.
const APPLIED_COPIES: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

static IN_MEMORY: LazyLock<Arc<ByteBudget>> = LazyLock::new(|| {
    ByteBudget::new(match budget::get() {
        // This is no node, so nothing is known of its memory.
        shares if shares.source == "default" => u64::MAX,
        shares => budget::entry_bytes_max(shares.write_bytes_max(), false) as u64,
    })
});

/// `None`: other long writes have not ended in time. One alone may have any length.
pub fn admit(bytes: usize, wait_max: Duration) -> Option<Charge> {
    let deadline = Instant::now() + wait_max;
    loop {
        let charge = IN_MEMORY.admit(bytes);
        if charge.is_some() || Instant::now() >= deadline {
            return charge;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Counts a long entry that is about to be applied.
pub fn count_applied(bytes: usize) -> Charge {
    let mut charge = Charge::none(&IN_MEMORY);
    charge.record(bytes.saturating_mul(APPLIED_COPIES));
    charge
}
