//! Concurrent transactions: rowids from a sequence, early conflicts, and starvation.

use super::kit::{cluster, is_conflict};
use crate::coordinator::Consistency;
use crate::sim::client::{Stream, integers, options};
use crate::sim::secs;
use crate::sim::world::{Setup, World};
use ferrolite_base::command::FeatureLevel;

const BEGIN: &str = "BEGIN CONCURRENT";
const INSERT: &str = "INSERT INTO t VALUES(0)";

impl World {
    /// Opens a concurrent transaction with one insert, and gives its last rowid.
    fn begin_with(&mut self, at: usize, insert: &str) -> (Stream, i64) {
        let stream = self.open_stream(at);
        self.run_all(stream, &[BEGIN]);
        (stream, self.run(stream, insert).unwrap().last_insert_rowid.unwrap())
    }

    fn insert(&mut self, at: usize, sql: &str) -> i64 {
        let reply = self.execute(at, &[sql], options(Consistency::Weak));
        self.rowid(reply)
    }
}

#[test]
fn inserts_into_every_kind_of_table_commit_in_any_order_with_their_rowids() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    for sql in [
        "CREATE TABLE auto(id INTEGER PRIMARY KEY AUTOINCREMENT, n)",
        "CREATE TABLE keyed(key TEXT PRIMARY KEY DEFAULT (hex(randomblob(8))), n)",
        "CREATE VIRTUAL TABLE five USING fts5(n)",
        "CREATE VIRTUAL TABLE bare USING fts5(n, content='')",
        "CREATE VIRTUAL TABLE four USING fts4(n)",
        "CREATE VIRTUAL TABLE tree USING rtree(id, n, m)",
        "CREATE TABLE parent(id INTEGER PRIMARY KEY, n)",
        "CREATE TRIGGER audit AFTER INSERT ON parent BEGIN INSERT INTO auto(n) VALUES(new.id); \
         INSERT INTO five(n) VALUES(new.id); END",
    ] {
        world.write(leader, sql);
    }
    for table in ["t", "auto", "keyed", "five", "bare", "four", "tree", "parent"] {
        let insert = format!("INSERT INTO {table}(n) VALUES(0), (0)");
        let (first, second) =
            (world.begin_with(leader, &insert), world.begin_with(follower, &insert));
        assert_eq!((first.1, second.1, world.insert(leader, &insert)), (2, 4, 6), "{table}");
        world.run_all(second.0, &["COMMIT"]);
        world.run_all(first.0, &["COMMIT"]);
        let rowids = format!("SELECT rowid FROM {table} ORDER BY 1");
        assert_eq!(
            world.read(follower, Consistency::Strong, &rowids),
            [1, 2, 3, 4, 5, 6],
            "{table}"
        );
    }
    let sequence = "SELECT seq - (SELECT max(id) FROM auto) FROM sqlite_sequence";
    assert_eq!(world.read(leader, Consistency::Strong, sequence), [0]);
    let sound = "SELECT integrity_check = 'ok' FROM pragma_integrity_check";
    assert_eq!(world.read(leader, Consistency::Strong, sound), [1]);
    world.assert_equal_replicas();
}

#[test]
fn a_statement_that_runs_again_for_its_rowids_has_its_effects_once() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    world.write(node, "CREATE TABLE counter AS SELECT 0 AS n");
    world
        .write(node, "CREATE TRIGGER c BEFORE INSERT ON t BEGIN UPDATE counter SET n = n + 1; END");
    let many = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 500) \
                INSERT INTO t SELECT n FROM c";
    let before = world.last_log_index(node);
    let (stream, last) = world.begin_with(node, many);
    assert_eq!((last, world.last_log_index(node)), (500, before + 1));
    // One request reserves for its further inserts.
    let reply = world.pipeline(stream, &[INSERT; 100], options(Consistency::Weak));
    assert_eq!(world.wait(reply).pop().unwrap().unwrap().last_insert_rowid, Some(600));
    assert_eq!(world.last_log_index(node), before + 8);
    let total = world.run(stream, "SELECT total_changes()").unwrap().rows;
    assert_eq!(integers(&total, 0), [1200]);
    world.run_all(stream, &["COMMIT"]);
    assert_eq!(world.read(node, Consistency::Strong, "SELECT n FROM counter"), [600]);
}

#[test]
fn an_explicit_rowid_is_never_given_out_and_makes_its_reservation_conflict() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    let (stream, _) = world.begin_with(node, "INSERT INTO t(rowid) VALUES(100)");
    assert_eq!(world.run(stream, INSERT).unwrap().last_insert_rowid, Some(101));
    world.write(node, "INSERT INTO t(rowid, n) VALUES(101, 7)");
    assert!(is_conflict(&world.run(stream, "COMMIT").unwrap_err()));
    assert_eq!(world.read(node, Consistency::Strong, "SELECT n FROM t"), [7]);
    // So large a rowid leaves no mark that would fill the table.
    let (stream, _) = world.begin_with(node, "INSERT INTO t(rowid) VALUES(9223372036854775805)");
    world.run_all(stream, &[INSERT, "ROLLBACK"]);
    assert_eq!(world.insert(node, INSERT), 102);
}

#[test]
fn marks_survive_failover_and_a_rename_and_end_with_their_table() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let (open, id) = world.begin_with(follower, INSERT);
    world.stop(leader);
    let next = world.await_leader();
    assert_eq!((id, world.insert(next, INSERT)), (1, 2));
    world.run_all(open, &[INSERT, "COMMIT"]);
    world.start(leader);
    let (unused, id) = world.begin_with(next, INSERT);
    world.run_all(unused, &["ROLLBACK"]);
    world.run_all(unused, &["BEGIN", "DROP TABLE t", "ROLLBACK"]);
    world.write(next, "ALTER TABLE t RENAME TO u; CREATE TABLE t(n)");
    assert_eq!((id, world.insert(next, "INSERT INTO u VALUES(0)")), (4, 5));
    assert_eq!(world.insert(next, INSERT), 1);
    world.write(next, "DROP TABLE u; CREATE TABLE u(n)");
    assert_eq!(world.insert(next, "INSERT INTO u VALUES(0)"), 1);
    world.assert_equal_replicas();
}

#[test]
fn a_rowid_that_was_reserved_on_a_wrong_guess_does_no_harm() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    world.write(node, "CREATE TABLE source AS SELECT 0 AS n");
    let copy = "INSERT INTO t SELECT n + 1 FROM source";
    let stream = world.open_stream(node);
    // A plain write keeps the leader from reserving ahead, so only guesses leave gaps.
    let last_after = |world: &mut World, before: &str| {
        world.write(node, "DELETE FROM t WHERE 0");
        world.run_all(stream, &[BEGIN, before]);
        let last = world.run(stream, copy).unwrap().last_insert_rowid.unwrap();
        world.run_all(stream, &["COMMIT"]);
        last
    };
    assert!((1..=20).all(|id| last_after(&mut world, "SELECT 1") == id));
    assert_eq!(last_after(&mut world, "INSERT INTO t(rowid) VALUES(21), (50)"), 51);
    assert_eq!(last_after(&mut world, "INSERT INTO source VALUES(0), (0)"), 55);
    assert_eq!(last_after(&mut world, "DELETE FROM source WHERE rowid > 1"), 56);
    let rowids = world.read(node, Consistency::Strong, "SELECT rowid FROM t WHERE rowid > 19");
    assert_eq!(rowids, [20, 21, 50, 51, 53, 54, 55, 56]);
    assert!((57..=76).all(|id| last_after(&mut world, "SELECT 1") == id));
    world.write(node, "DROP TABLE t; CREATE TABLE t(n PRIMARY KEY) WITHOUT ROWID");
    world.run_all(stream, &[BEGIN, copy]);
    let began = world.now;
    world.write(node, "CREATE TABLE waits_for_no_lock(n)");
    assert!(world.now - began < secs(1));
    world.run_all(stream, &["COMMIT"]);
}

#[test]
fn a_busy_table_needs_few_entries_for_its_rowids_which_rise_nevertheless() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let streams = [leader, follower].map(|at| world.begin_with(at, INSERT).0);
    let insert = |world: &mut World, n: usize| {
        world.run(streams[n % 2], INSERT).unwrap().last_insert_rowid.unwrap()
    };
    let before = world.last_log_index(leader);
    assert!((3..=200).all(|n| insert(&mut world, n) == n as i64));
    assert!(world.last_log_index(leader) < before + 20);
    let plain = world.insert(follower, INSERT);
    assert!((201..=400).contains(&plain), "{plain}");
    assert!((1..=40).all(|n| insert(&mut world, n) == plain + n as i64));

    // A leader that was replaced without knowing it gives out nothing of what it has left.
    world.pause(leader, secs(5));
    world.run_for(secs(3));
    let above = insert(&mut world, 1);
    assert!(above > plain + 41 && insert(&mut world, 0) == above + 1, "{above}");
    streams.into_iter().for_each(|stream| world.run_all(stream, &["COMMIT"]));
    assert_eq!(world.read(follower, Consistency::Strong, "SELECT count(*) FROM t"), [243]);
    world.assert_equal_replicas();
}

#[test]
fn a_reservation_waits_for_the_write_lock_and_a_change_of_the_schema_takes_it() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let (holder, waiting) = (world.open_stream(leader), world.open_stream(follower));
    world.run_all(holder, &[BEGIN, INSERT, "CREATE INDEX i ON t(n)"]);
    world.run_all(waiting, &[BEGIN]);
    let insert = world.pipeline(waiting, &[INSERT], options(Consistency::Weak));
    // That is longer than a transaction may be idle.
    for _ in 0..4 {
        world.run_for(secs(3));
        world.run_all(holder, &[INSERT]);
    }
    assert!(!insert.has_response());
    world.run_all(holder, &["COMMIT"]);
    assert_eq!(world.wait(insert).remove(0).unwrap().last_insert_rowid, Some(6));
    world.run_all(waiting, &["COMMIT"]);
}

#[test]
fn a_transaction_that_has_lost_the_lock_does_not_commit_a_rowid_that_was_reserved_since() {
    // From level 6 on, it has reserved its own rowid first.
    for (level, expected) in
        [(FeatureLevel::FIFTH, (1, Some(true))), (FeatureLevel::SIXTH, (2, None))]
    {
        let (mut world, leader, follower) = cluster(Setup { level, ..Setup::voters(3) });
        let silent = world.open_stream(leader);
        world.run_all(silent, &["BEGIN IMMEDIATE", INSERT]);
        let (concurrent, id) = world.begin_with(follower, INSERT);
        let conflicts = world.run(silent, "COMMIT").map_err(|error| is_conflict(&error)).err();
        assert_eq!((id, conflicts), expected);
        world.run_all(concurrent, &["COMMIT"]);
    }
}

#[test]
fn a_conflict_shows_at_the_first_write_if_it_is_known_by_then() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    let stream = world.open_stream(node);
    world.run_all(stream, &[BEGIN, "SELECT count(*) FROM t"]);
    world.write(node, INSERT);
    assert!(is_conflict(&world.run(stream, INSERT).unwrap_err()));
}

#[test]
fn a_count_of_a_table_that_plain_writes_keep_changing_commits_at_the_fifth_attempt() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let stream = world.open_stream(follower);
    let commits = [(); 5].map(|()| {
        world.run_all(stream, &[BEGIN, "SELECT count(*) FROM t", "DELETE FROM t WHERE n = 1"]);
        let write = world.execute(leader, &[INSERT], options(Consistency::Weak));
        world.run_for(secs(1));
        let commit = world.run(stream, "COMMIT");
        world.rowid(write);
        commit.is_ok()
    });
    assert_eq!(commits, [false, false, false, false, true]);
}

#[test]
fn a_transaction_that_has_written_lets_the_wal_restart_and_one_that_reads_keeps_its_snapshot() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    world.write(node, "CREATE TABLE big(b)");
    let wal = world.hosts[node].dir.join("db.sqlite-wal");
    let write_megabytes = |world: &mut World, times| {
        for _ in 0..times {
            world.write(node, "INSERT INTO big VALUES(zeroblob(10000000))");
        }
        std::fs::metadata(&wal).unwrap().len() / 1_000_000
    };
    let (stream, id) = world.begin_with(node, INSERT);
    assert!(write_megabytes(&mut world, 6) < 50);
    let own = world.run(stream, "SELECT rowid FROM t").unwrap().rows;
    assert_eq!(integers(&own, 0), [id]);
    world.run_all(stream, &["COMMIT", BEGIN, "SELECT count(*) FROM big"]);
    write_megabytes(&mut world, 4);
    assert_eq!(integers(&world.run(stream, "SELECT count(*) FROM big").unwrap().rows, 0), [6]);
    world.run_all(stream, &["COMMIT"]);
}

#[test]
fn an_insert_on_an_old_snapshot_gets_a_rowid_above_one_that_another_client_has_chosen() {
    for distance in [1, 5000] {
        let (mut world, node, _) = cluster(Setup::voters(1));
        let mut last = 0;
        for _ in 0..110 {
            let stream;
            (stream, last) = world.begin_with(node, INSERT);
            world.run_all(stream, &["COMMIT"]);
        }
        let old = world.open_stream(node);
        world.run_all(old, &["BEGIN CONCURRENT", "SELECT 1"]);
        let explicit = format!("INSERT INTO t(rowid) VALUES({})", last + distance);
        let (stream, chosen) = world.begin_with(node, &explicit);
        world.run_all(stream, &["COMMIT"]);
        assert!(world.run(old, INSERT).unwrap().last_insert_rowid > Some(chosen));
        world.run_all(old, &["COMMIT"]);
    }
}
