//! Finds memory for further copies of the schema. Each connection parses the whole schema, which
//! may take tens of megabytes. Any thread.
//!
//! Read connections and open transactions have accounts of their own.

use ferrolite_base::sys::admission::{self, Permit};
use ferrolite_base::sys::budget::WRITE_BYTES_MIN;
use ferrolite_base::sys::machine::headroom;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Copies up to this size fit outside the budget, because few backups run at once.
const LITTLE_BYTES: usize = 4 << 20;

pub const TEXT_NO_MEMORY: &str = "the node has no memory for another copy of the schema \
    (-memory-budget): try again, or give it more memory";

/// The size of one copy of the node's schema, when it was last measured.
static COPY_BYTES: AtomicUsize = AtomicUsize::new(0);

/// What a copy takes if SQLite reports `schema_bytes`: the allocator adds to its small blocks.
pub(crate) fn copy_bytes(schema_bytes: usize) -> usize {
    schema_bytes / 3 * 4
}

/// A connection to the node's database reports this size.
pub fn note(schema_bytes: usize) {
    COPY_BYTES.store(copy_bytes(schema_bytes), Ordering::Relaxed);
}

fn large_bytes(copies: usize) -> Option<usize> {
    Some(COPY_BYTES.load(Ordering::Relaxed).saturating_mul(copies)).filter(|it| *it > LITTLE_BYTES)
}

/// Whether the machine has room for one more copy, now or in a moment.
pub fn has_room() -> bool {
    large_bytes(1).is_none_or(|bytes| headroom::wait_for(bytes as u64))
}

/// Whether large copies should go, because a write may take more than is free without asking.
pub fn crowd_out_writes() -> bool {
    large_bytes(1).is_some() && headroom::bytes() < WRITE_BYTES_MIN as u64
}

/// Waits in turn for the memory of so many copies. If it is not free, `make_room` is called first.
/// Little memory needs no permit.
///
/// # Errors
/// [`TEXT_NO_MEMORY`].
pub fn reserve(copies: usize, make_room: impl Fn()) -> Result<Option<Permit>, &'static str> {
    let Some(bytes) = large_bytes(copies) else { return Ok(None) };
    let within = |wait_max: Duration| {
        // Work that runs alone may exceed the budget, but not the machine.
        let permit = admission::SCHEMA_COPIES.reserve(bytes, wait_max)?;
        if headroom::bytes() < bytes as u64 {
            make_room();
        }
        headroom::wait_for(bytes as u64).then_some(permit)
    };
    let permit = within(Duration::ZERO).or_else(|| {
        make_room();
        within(admission::PERMIT_WAIT_MAX)
    });
    permit.map(Some).ok_or(TEXT_NO_MEMORY)
}

/// A VACUUM of the log builds a second schema. It cannot be refused, so it counts as a large write.
pub fn reserve_for_vacuum() {
    if let Some(bytes) = large_bytes(1) {
        admission::begin_large_write(bytes, true);
        headroom::wait_for(bytes as u64);
    }
}
