//! Estimates what a VACUUM saves by packing pages that are partly empty.
//!
//! A VACUUM cannot be refused once it has begun, so the result must not be larger than estimated.

use crate::sqlite::{Access, Connection, checking_vfs};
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
pub(crate) fn savings(database: &Path) -> u64 {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Node;

    #[test]
    fn the_estimate_is_never_below_the_result_and_at_most_about_twice_that() {
        for shape in ["(id INTEGER PRIMARY KEY, x)", "(id PRIMARY KEY, x) WITHOUT ROWID", "(id, x)"]
        {
            for length in ["0", "300", "1010", "1370", "2050", "4070", "id % 2 * 4050", "id * 7"] {
                let mut node = Node::new();
                node.execute(&[
                    &format!("CREATE TABLE t{shape}"),
                    "INSERT INTO t WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s \
                     LIMIT 500) SELECT i, zeroblob(4000) FROM s",
                    &format!("UPDATE t SET x = zeroblob({length})"),
                ]);
                let used =
                    node.integer("PRAGMA page_count") - node.integer("PRAGMA freelist_count");
                let estimate = used - (savings(node.writer.path()) / 4096) as i64;
                node.execute(&["VACUUM"]);
                let result = node.integer("PRAGMA page_count");
                let is_near = (result..2 * result + 8).contains(&estimate);
                assert!(is_near, "{shape}, {length}: {estimate} for {result} pages");
            }
        }
    }
}
