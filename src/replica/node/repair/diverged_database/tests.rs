//! A database in quarantine is replaced: with a crash at every step, and on a disk without space.

use super::*;
use crate::node::database::Database;
use crate::node::repair::quarantine::Quarantine;
use ferrolite_base::sys::testing::Scratch;
use ferrolite_sql::testing::{Node, open_with};
use ferrolite_sql::transfer::testing::{copied, left_at_steps};
use ferrolite_sql::{Incoming, WriterOptions};
use ferrolite_sqlite::{Access, Connection};
use raft::ClusterId;

const WHY: &str = "it differs at index 7";

/// A database whose only row is still in its WAL.
fn holding(row: &str) -> Node {
    let mut node = Node::new();
    node.execute(&["CREATE TABLE t(x)", &format!("INSERT INTO t VALUES('{row}')")]);
    node
}

fn quarantined(row: &str) -> Scratch {
    let Node { writer, scratch, .. } = holding(row);
    drop(writer);
    Quarantine::open(scratch.dir()).unwrap().begin(WHY);
    scratch
}

fn replace(scratch: &Scratch, incoming: Incoming, disk_free_min: u64) {
    let options = WriterOptions { foreign_keys: false, cluster: ClusterId(1) };
    let mut database = Database::new(open_with(&scratch.file(), false), options)
        .on_disk(Disk::new(scratch.dir(), disk_free_min));
    database.replace_with(incoming).unwrap();
    assert_eq!(database.connection().query_texts("SELECT x FROM t").unwrap(), ["good"]);
}

fn repair(scratch: &Scratch, disk_free_min: u64) {
    replace(scratch, copied(&holding("good"), scratch.dir()), disk_free_min);
}

/// The row of each kept database.
fn kept_rows(scratch: &Scratch) -> Vec<String> {
    let row = |(_, dir): (u64, PathBuf)| {
        let file = dir.join(DATABASE_FILE);
        let connection = Connection::open(&file, Access::ReadWrite, None).unwrap();
        connection.query_texts("SELECT x FROM t").unwrap().concat()
    };
    repairs(scratch.dir()).into_iter().map(row).collect()
}

#[test]
fn after_a_crash_at_any_step_the_diverged_database_is_kept_exactly_once() {
    assert_kept_once(&quarantined("only here"));
}

#[test]
fn a_row_that_an_outside_reader_holds_back_in_the_wal_is_kept_too() {
    let mut node = holding("stale");
    let outside = Connection::open(&node.scratch.file(), Access::ReadOnly, None).unwrap();
    outside.execute("BEGIN").unwrap();
    assert_eq!(outside.query_texts("SELECT x FROM t").unwrap(), ["stale"]);
    node.execute(&["UPDATE t SET x = 'only here'"]);
    let Node { writer, scratch, .. } = node;
    drop(writer);
    Quarantine::open(scratch.dir()).unwrap().begin(WHY);
    assert_kept_once(&scratch);
}

fn assert_kept_once(scratch: &Scratch) {
    let incoming = copied(&holding("good"), scratch.dir());
    let crashes = left_at_steps(|| replace(scratch, incoming, 0));
    let (mut undone, mut done) = (0, 0);
    for (step, left) in crashes.iter().enumerate() {
        let before = repairs(left.dir()).len();
        drop(crate::node::Node::lock(left.dir()).unwrap());
        let after = repairs(left.dir()).len();
        undone += before - after;
        done += after;
        // The marker is still there, so the node gets another snapshot.
        repair(left, 0);
        assert_eq!(kept_rows(left), ["only here"], "after step {step}");
        assert!(!left.dir().join(UNFINISHED_DIR).exists(), "after step {step}");
    }
    assert!(undone > 0 && done > 0, "{undone} and {done} of {} steps", crashes.len());
}

#[test]
fn a_database_that_is_only_behind_is_not_kept() {
    let scratch = quarantined("old");
    Quarantine::open(scratch.dir()).unwrap().end();
    repair(&scratch, 0);
    assert_eq!(alarms(scratch.dir()), [""; 0]);
}

#[test]
fn an_empty_database_is_not_kept() {
    let scratch = Scratch::new();
    Quarantine::open(scratch.dir()).unwrap().begin(WHY);
    repair(&scratch, 0);
    assert_eq!(alarms(scratch.dir()), [""; 0]);
}

#[test]
fn a_later_repair_has_a_later_name_whatever_the_clock_says() {
    let (first, scratch) = (quarantined("first"), quarantined("second"));
    repair(&first, 0);
    let ahead = scratch.dir().join(format!("{PREFIX}{}", u64::MAX / 2));
    fs::rename(&repairs(first.dir())[0].1, ahead).unwrap();
    repair(&scratch, 0);
    assert_eq!(kept_rows(&scratch), ["first", "second"]);
}

#[test]
fn nothing_is_kept_if_the_node_would_be_short_of_space() {
    let scratch = quarantined("lost");
    repair(&scratch, u64::MAX);
    let [alarm] = &alarms(scratch.dir())[..] else { panic!("one alarm is expected") };
    assert!(alarm.contains(WHY) && alarm.contains("was not kept (the disk has"), "{alarm}");
    assert!(!repairs(scratch.dir())[0].1.join(DATABASE_FILE).exists());
}
