//! Every thread-local variable of `src/sql` and `src/sqlite`, by its owner. What one entry leaves
//! in such a variable for the next makes replicas differ, so no further one may appear unnoticed.

use super::sources;
use std::collections::BTreeSet;

/// Each line names a file and its variables.
const VARIABLES: &[&str] = &[
    // `EntryGuard` sets and restores these.
    "sql/apply/limits/disk_limit USAGE",
    "sql/apply/limits/large SPLITS",
    "sql/policy/authorizer AUTHORIZER",
    "sql/policy/change_counts CORRECTIONS",
    "sql/policy/clock NOW_US",
    "sql/policy/grants IN_FORCE",
    "sql/policy/random GENERATOR",
    // `StatementGuard` sets and restores these.
    "sql/apply/legacy/rowids DIGEST",
    "sql/apply/limits/step_budget METER",
    "sql/apply/limits/supervision WATCH",
    "sql/policy/captured_rows CAPTURED",
    "sql/policy/work METER",
    // These belong to a connection, and `Applier::in_context` lends them to the thread.
    "sql/apply/legacy/rowids FULL_TABLES",
    "sql/policy/shadow NAMES",
    "sqlite/page_cache ENTERED",
    // A caller lends these for one call, to follow the work or to receive its output.
    "sql/apply/rowids/assigned_rowids IN_ORDER",
    "sql/apply/changes/row_journal RECORD",
    "sql/apply/rowids/sequences LARGEST",
    "sql/apply/limits/supervision APPLYING",
    "sql/session/spool TAKER",
    // The allocator, the VFS and the page cache count and configure the work of the machine.
    "sql/apply/checkpoints/wal_frames FRAMES",
    "sqlite/checksums/cached_reads IS_BYPASSED",
    "sqlite/checksums/mod KEEPS_DAMAGED_FRAMES LAST_DAMAGED",
    "sqlite/files/descriptors IS_SHARING",
    "sqlite/files/disk_space METER SHORTFALL",
    "sqlite/memory ACCOUNT IS_EXCEEDED IS_LARGE IS_REFUSED WRITE_BYTES_MAX",
    "sqlite/overlay/vfs OWNER",
    "sqlite/page_cache RESIZED SCAN",
    "sqlite/files/vfs BYTES_WRITTEN DISK_FAILED LOCK_REFUSED OCCUPIED TEMPORARY_FULL",
    "sqlite/files/writeback LAST_PORTION PACED",
    // These carry nothing from one use to the next.
    "sql/apply/limits/step_budget DEPTHS",
    "sql/policy/geopoly ORIGINALS",
    "sqlite/hooks WATCHED",
    "sqlite/additions/transactions FLAG",
    // Reads, checks and the log of slow SQL use these, and no result of an entry does.
    "sql/backup/view_dependencies READ",
    "sql/integrity/structure MAY_GO_ON",
    "sql/load/upload CHECK_ENDS",
    "sql/monitor/slow IS_MUTED",
    "sql/read/policy DEPENDENCIES FACTS IS_OURS RANDOM REFUSAL",
    "sql/read/reader DEADLINE HOLDS_TRANSACTIONS",
    "sql/snapshot LOAN",
    "sqlite/files/read_files IS_REFUSED LACK_OF_SPACE OPEN",
];

#[test]
fn every_thread_local_variable_of_the_state_machine_has_an_owner() {
    let mut listed = BTreeSet::new();
    for (file, names) in VARIABLES.iter().map(|line| line.split_once(' ').unwrap()) {
        listed.extend(names.split(' ').map(|name| format!("src/{file}.rs {name}")));
    }
    let mut found = BTreeSet::new();
    for source in sources(&["src/sql", "src/sqlite"]) {
        let mut depth = 0;
        for (_, line) in source.code() {
            if depth == 0 && !line.contains("thread_local!") {
                continue;
            }
            depth = depth + line.matches(['{', '(']).count() - line.matches(['}', ')']).count();
            let declared = line.split_once("static ").and_then(|(_, rest)| rest.split_once(':'));
            found.extend(declared.map(|(name, _)| format!("{} {name}", source.path)));
        }
    }
    let new = Vec::from_iter(found.difference(&listed));
    assert!(new.is_empty(), "pass a value, or add a field to the state that a guard owns: {new:?}");
    let gone = Vec::from_iter(listed.difference(&found));
    assert!(gone.is_empty(), "remove these from the list: {gone:?}");
}
