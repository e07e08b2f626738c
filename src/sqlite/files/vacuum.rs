//! Estimates what a VACUUM saves by packing pages that are partly empty.
//!
//! A VACUUM cannot be refused once it has begun, so the result must not be larger than estimated.

use crate::{Access, Connection, checking_vfs};
use ferrolite_base::sys::thread::{OnPanic, Thread};
use std::path::Path;
use std::thread::scope;

/// Overflow pages are copied as they are. Any other page is filled until the next cell does not
/// fit, which wastes less than the largest cell of its tree, and at most half on average. 32 bytes
/// cover the headers of a cell and a longer rowid, and 2 pages the end of the tree.
const SAVINGS: &str =
    "SELECT sum(max(0, bytes - 2 * page - used * page / max(page / 2, page - cell)))
    FROM (SELECT sum(pgsize) AS bytes, sum(pgsize - unused) AS used, max(pgsize) AS page,
        max(mx_payload) + 32 AS cell
    FROM dbstat WHERE pagetype <> 'overflow' GROUP BY name)";

/// In bytes, apart from free pages; 0 if it is unknown. It reads the whole database, on a
/// thread and a connection of its own, so that it counts against no budget of a write.
pub fn savings(database: &Path) -> u64 {
    let ask = || {
        Connection::open(database, Access::ReadOnly, Some(checking_vfs()))
            .ok()?
            .query_integer(SAVINGS)
            .ok()?
    };
    let thread = Thread::new("savings", OnPanic::Alarm);
    let saved = scope(|scope| thread.spawn_scoped(scope, ask).ok()?.join().ok()?);
    saved.map_or(0, |bytes| bytes as u64)
}
