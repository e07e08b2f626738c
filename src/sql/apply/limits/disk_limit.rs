//! Limits the disk space of a request, in proportion to its budget of VM steps. `step_budget`
//! checks the limit on the applier thread while a statement runs.
//!
//! Steps do not show how much a statement writes: a few rows may be large, and triggers may
//! multiply them until the disk is full.
//!
//! From feature level 4 on, what counts is what a request occupies. The pages that its open
//! transaction has changed must be within the limit, each counted once, and so must its temporary
//! files. Statements that are already committed use up the limit as far as they have enlarged the
//! database. None of this depends on the page cache (`sqlite::page_cache`).
//!
//! Up to level 3, every write to the WAL and to temporary files counts, also that of a page that
//! spills from the cache again and again. So the cache has a fixed size there. It still holds pages
//! of earlier entries, and two nodes may count up to about 4 MB differently.
//!
//! A node that has crashed within the entry counts up to 16 MB too few at those levels.
//!
//! At level 4 nodes may differ by the few pages that a statement is using, and by new pages that a
//! partial rollback has left in the cache. Only a statement that ends by itself in between could
//! have different results.

use crate::fatal::Fatal;
use crate::own_table;
use crate::own_table::record::WRITTEN_UNIT_BYTES;
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::{Connection, bytes_written, page_cache};
use std::cell::RefCell;

pub const TEXT_DISK_LIMIT: &str = "execute timeout: the request needs more than 2 GB of disk space \
    (or a fifth of -write-steps-max in bytes, if that is more)";

/// A request may write one byte for this number of steps of its budget.
const STEPS_PER_BYTE: u64 = 5;
/// A request may write 2 GB in any case.
const BYTES_MAX_LEAST: u64 = if cfg!(test) { 100_000_000 } else { 2_000_000_000 };
/// A request that has passed the limit counts as this far beyond it, which a crash cannot hide.
const BEYOND_BYTES: u64 = 32 * 1024 * 1024;

/// What is counted from level 4 on.
pub(in crate::apply) struct Usage {
    /// What the entry has used up for good.
    used: u64,
    /// The size of the database when its growth was last added to `used`.
    database_bytes: u64,
    was_passed: bool,
}

const UNUSED: Usage = Usage { used: 0, database_bytes: 0, was_passed: false };

thread_local! {
    static USAGE: RefCell<Usage> = const { RefCell::new(UNUSED) };
}

/// Begins the count of an entry.
pub(in crate::apply) fn scoped() -> Scoped<Usage> {
    Scoped::set(&USAGE, UNUSED)
}

/// Whether occupied pages are counted. Only the applier enters a page cache, from level 4 on.
fn counts_occupied() -> bool {
    page_cache::is_entered()
}

/// The running count of used bytes. It never falls within an entry.
fn used() -> u64 {
    if counts_occupied() { USAGE.with_borrow(|it| it.used) } else { bytes_written() }
}

/// The number of bytes that a request with this step budget may use.
pub fn bytes_max(vm_steps_max: u64) -> u64 {
    (vm_steps_max / STEPS_PER_BYTE).max(BYTES_MAX_LEAST)
}

/// The bytes that an entry has used.
#[derive(Clone, Copy)]
pub struct Bytes {
    /// The bytes used before a crash, or before the entry was applied alone.
    before: u64,
    /// [`used`] when the entry began.
    began_at: u64,
    /// The bytes that the entry may use in addition to its limit.
    extra: u64,
}

impl Bytes {
    pub fn begin(before: u64) -> Bytes {
        Bytes { before, began_at: used(), extra: 0 }
    }

    /// Returns this count with a limit that is higher by `extra`.
    pub fn with_extra(self, extra: u64) -> Bytes {
        Bytes { extra, ..self }
    }

    /// Forgets what was used since [`Bytes::written`] gave this number.
    pub fn set_back_to(self, written: u64) -> Bytes {
        Bytes::begin(written).with_extra(self.extra)
    }

    /// The bytes used so far, which must be remembered across a crash.
    pub fn written(self) -> u64 {
        self.before + used() - self.began_at
    }

    /// Whether no further statement may begin.
    pub fn exceed(self, bytes_max: u64) -> bool {
        self.written() > bytes_max.saturating_add(self.extra) || passes(self.used_max(bytes_max))
    }

    /// Whether this limit has ended the request, at a level whose error may say so.
    pub fn are_named(self, bytes_max: u64) -> bool {
        counts_occupied() && self.written() > bytes_max.saturating_add(self.extra)
    }

    /// The limit as [`passes`] takes it.
    pub(in crate::apply) fn used_max(self, bytes_max: u64) -> u64 {
        (bytes_max + self.began_at).saturating_add(self.extra).saturating_sub(self.before)
    }
}

/// Whether the usage exceeds `used_max`, so that the running statement must end.
pub(in crate::apply) fn passes(used_max: u64) -> bool {
    let Some(left) = used_max.checked_sub(used()) else { return true };
    let passes = counts_occupied()
        && (ferrolite_sqlite::occupied().temporary_bytes > left
            || page_cache::changed_pages_exceed(left));
    if passes {
        USAGE.with_borrow_mut(|usage| {
            usage.used = used_max + BEYOND_BYTES;
            usage.was_passed = true;
        });
    }
    passes
}

/// Level 4: whether the transaction has passed the limit of the running entry.
pub fn was_passed() -> bool {
    USAGE.with_borrow(|it| it.was_passed)
}

/// A transaction has begun or ended.
pub fn reset_transaction() {
    ferrolite_sqlite::forget_occupied();
    USAGE.with_borrow_mut(|it| it.was_passed = false);
}

/// An entry begins that commits its statements one by one.
pub fn entry_begins(connection: &Connection) -> Result<(), Fatal> {
    reset_transaction();
    measure_growth(connection).map(drop)
}

/// Charges the growth of the database to the entry. Call it before a statement is committed.
pub fn count_growth(connection: &Connection) -> Result<(), Fatal> {
    let growth = measure_growth(connection)?;
    USAGE.with_borrow_mut(|it| it.used += growth);
    Ok(())
}

fn measure_growth(connection: &Connection) -> Result<u64, Fatal> {
    if !counts_occupied() {
        return Ok(0);
    }
    let pages: u64 = own_table::number(connection, "PRAGMA page_count")?;
    let bytes = pages * own_table::number::<u64>(connection, "PRAGMA page_size")?;
    // In the units that survive a crash, so that a node which goes on after one counts alike.
    let bytes = bytes / WRITTEN_UNIT_BYTES * WRITTEN_UNIT_BYTES;
    let before = USAGE.with_borrow_mut(|it| std::mem::replace(&mut it.database_bytes, bytes));
    Ok(bytes.saturating_sub(before))
}

#[cfg(test)]
mod tests {
    use crate::tests::{Node, request_of, show};
    use ferrolite_base::command::{Action, FeatureLevel, Request, Settings};

    const MIB: usize = 1024 * 1024;

    fn is_refused(result: &str) -> bool {
        result.strip_prefix("error: ") == Some(super::TEXT_DISK_LIMIT)
    }

    fn node(level: FeatureLevel, cache_bytes: usize) -> Node {
        let mut node = Node::new();
        node.one(Action::Configure(Settings::new(level, false)));
        node.writer.applier.resize_cache(cache_bytes).unwrap();
        node.execute(&["CREATE TABLE t(x)", "CREATE TABLE k(x PRIMARY KEY) WITHOUT ROWID"]);
        node
    }

    /// The limit is 100 MB in tests.
    fn limited(sql: &[&str]) -> Action {
        Action::Execute(Request { vm_steps_max: 400_000_000, ..request_of(sql) })
    }

    fn rows(count: u32, value: &str) -> String {
        format!(
            "WITH RECURSIVE n(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n LIMIT {count})
             SELECT {value} AS v FROM n"
        )
    }

    fn megabytes(count: u32) -> String {
        format!("INSERT INTO t {}", rows(count * 10, "zeroblob(100000)"))
    }

    #[test]
    fn a_page_that_spills_again_and_again_counts_once_from_level_4_on() {
        let insert = format!("INSERT INTO k {}", rows(60_000, "randomblob(400)"));
        for (level, expected) in
            [(FeatureLevel::THIRD, "error: execute timeout"), (FeatureLevel::FOURTH, "0/60000")]
        {
            assert_eq!(show(&node(level, 4 * MIB).one(limited(&[&insert]))), [expected]);
        }
    }

    #[test]
    fn neither_the_cache_nor_the_batch_decides_a_write() {
        let (fits, too_large) = (megabytes(97), megabytes(101));
        for cache_bytes in [MIB, 300 * MIB] {
            let mut node = node(FeatureLevel::FOURTH, cache_bytes);
            let entries = [&megabytes(5), &fits, &too_large].map(|sql| limited(&[sql]));
            let shown: Vec<_> = node.apply(entries.into()).iter().flat_map(show).collect();
            assert_eq!(shown[..2], ["50/50", "1020/970"], "{cache_bytes}");
            assert!(is_refused(&shown[2]), "{cache_bytes}: {shown:?}");
        }
    }

    #[test]
    fn a_large_cache_is_used_and_does_not_count_as_memory_of_a_statement() {
        // The budget of a statement is 128 MiB in tests.
        let mut node = node(FeatureLevel::FOURTH, 300 * MIB);
        let written = ferrolite_sqlite::bytes_written();
        let shown = node.execute(&["BEGIN", &megabytes(150), "ROLLBACK"]);
        assert_eq!(shown[1], "1500/1500");
        assert!(ferrolite_sqlite::bytes_written() - written < MIB as u64, "nothing has spilled");
        assert_eq!(node.integer("PRAGMA cache_size"), -4096, "sorts have the same memory");
    }

    #[test]
    fn temporary_files_count_while_they_exist_and_commits_as_the_database_grows() {
        let mut node = node(FeatureLevel::FOURTH, 4 * MIB);
        let sort = |count| {
            let rows = rows(count, "n || zeroblob(100000)");
            format!("INSERT INTO t SELECT count(*) FROM ({rows}) GROUP BY v HAVING count(*) > 1")
        };
        let mut run = |sql: &[&str]| {
            let shown = show(&node.one(limited(sql)));
            shown.iter().map(|result| !is_refused(result)).collect::<Vec<_>>()
        };
        assert_eq!(run(&[sort(400).as_str(); 3]), [true; 3]);
        assert_eq!(run(&[&sort(1100), "INSERT INTO t VALUES(1)"]), [false; 2]);
        assert_eq!(run(&[megabytes(40).as_str(); 4]), [true, true, false, false]);
    }
}
