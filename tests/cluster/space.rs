//! Full disks. Prevents: a node that ends, again and again, because its disk is full; a cluster
//! that stops because of one full disk; a lost write.

use crate::support::fault::{Fault, SmallDisk};
use crate::support::group::{Group, LIMIT, status};
use crate::support::ledger::SCHEMA;
use crate::support::space::{
    DELETE, DISK_BYTES, FLAG, INSERT, accepts, free_bytes, take, take_the_rest,
};
use crate::support::tools::MOUNT;
use crate::support::{Launch, Node, TempDir, needs, poll};
use std::time::Duration;

#[test]
fn a_node_that_is_short_of_space_prepares_no_log_segment() {
    needs!(MOUNT);
    let dir = TempDir::new("space-spare");
    let disk = SmallDisk::mount_at(&dir.path().join("n1"), 60 << 20);
    let node = Node::start(disk.path(), &[FLAG]);
    // It fills more than half of the segment. A node with room prepares the next after a second.
    node.execute(&format!(r#"["CREATE TABLE t AS SELECT length('{}') n"]"#, "x".repeat(3 << 20)));
    take_the_rest(disk.path());
    std::thread::sleep(Duration::from_millis(1500));
    disk.resize(1 << 30);
    node.execute(r#"["DELETE FROM t"]"#);
    assert!(!node.log().contains("cannot be written"), "{}", node.log());
}

/// The node may drop a cache between a write that fails and its look at the disk.
#[test]
fn a_little_room_just_after_a_failed_write_does_not_end_the_process() {
    needs!(MOUNT);
    for (path, text) in
        [("/db.sqlite-wal", "nothing is applied"), ("/raft-wal/", "this node restarts by itself")]
    {
        let dir = TempDir::new("space-freed");
        let disk = SmallDisk::mount_at(&dir.path().join("n1"), 1 << 30);
        let fault = Fault { call: "write", path, errno: libc::ENOSPC, sticky: true, short: false };
        let (launch, armed) = fault.add_to(Launch::new(disk.path(), &[FLAG]), dir.path(), 1, false);
        let mut node = launch.start();
        node.execute(SCHEMA);
        node.execute(INSERT);
        disk.resize(32 << 20);
        armed.arm();
        node.execute_in_background(DELETE);
        poll("the node to wait", LIMIT, || {
            assert!(node.try_exit().is_none(), "it has ended after a write to {path}");
            node.log().contains(text).then_some(())
        });
        armed.disarm();
        poll("a delete without more space", LIMIT, || accepts(&node, DELETE).then_some(()));
        disk.resize(1 << 30);
        poll("a write after the start", LIMIT, || accepts(&node, INSERT).then_some(()));
    }
}

#[test]
fn temporary_files_that_fill_a_disk_do_not_end_the_process() {
    needs!(MOUNT);
    let dir = TempDir::new("space-scratch");
    let disk = SmallDisk::mount_at(&dir.path().join("scratch"), 12 << 20);
    // A leader would refuse the write (`space_writes`).
    let group = Group::start("space-scratch-leader", 1, &[]);
    let join = format!("-join={}", group.raft_address(0));
    let launch = group.launch(1, &[&join, "-raft-non-voter"]);
    let mut node = launch.env("SQLITE_TMPDIR", disk.path()).start();
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let rows = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 5000)";
    let sorted = format!(
        "{rows} INSERT INTO t SELECT max(length(y)) FROM (SELECT DISTINCT n || hex(zeroblob(5000)) AS y FROM c)"
    );
    let body = serde_json::json!([sorted]).to_string();
    node.execute_in_background(&body);
    node.wait_for_log("with temporary files");
    let count = |node: &Node| {
        let reply = node.client().post("/db/query?level=none", r#"["SELECT x FROM t"]"#);
        Some(reply.ok()?.json()["results"][0]["values"].clone())
    };
    assert_eq!(count(&node), Some(serde_json::Value::Null), "it still answers reads");
    disk.resize(1 << 30);
    poll("the write", LIMIT, || (count(&node)? == serde_json::json!([[10_004]])).then_some(()));
    assert!(node.try_exit().is_none(), "it is the same process");
}

#[test]
fn a_favourite_that_is_short_of_space_hands_over_to_the_next_best_voter() {
    needs!(MOUNT);
    let mut group = Group::plan("space-priority");
    let disk = SmallDisk::mount_at(&group.data(0), DISK_BYTES);
    for priority in [100, 50, 0] {
        group.add(&[FLAG, &format!("-raft-leader-priority={priority}")]);
    }
    group.wait_voters(3);
    take(disk.path(), free_bytes(disk.path()) - (24 << 20));
    group.node(0).wait_for_log("nearly full: transferring leadership to node n2");
    poll("the new leader to keep the leadership", LIMIT, || {
        let reason = &status(group.node(1), "leadership")["reason"];
        (reason == "node n1 is short of disk space").then_some(())
    });
}
