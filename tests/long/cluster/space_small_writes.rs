//! Small writes that fill a disk together, and disks that have less room than they say. Prevents: a
//! cluster that stops at a write that it cannot refuse.

use super::space_writes::{
    ROWS, SCHEMA, SMALL, cluster, fill, full_cluster, insert, leave, number, post,
    scattered_delete, write,
};
use crate::support::fault::{Fault, SmallDisk};
use crate::support::group::{Group, LIMIT, applied, local_rows, status};
use crate::support::space::{DISK_BYTES, FLAG, accepts};
use crate::support::tools::{BTRFS, MOUNT};
use crate::support::{Launch, Node, TempDir, needs, poll};
use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const PATIENT: &str = "/db/execute?timeout=80s";

fn assert_goes_on(group: &Group) {
    poll("a delete", LIMIT, || accepts(group.node(0), r#"["DELETE FROM t"]"#).then_some(()));
    poll("an insert", LIMIT, || accepts(group.node(0), SMALL).then_some(()));
    group.assert_equal_copies(&[ROWS]);
}

#[test]
fn a_savepoint_around_many_statements_needs_little_space() {
    needs!(MOUNT);
    let (_disks, group) = cluster("small-journal", &[DISK_BYTES], &[]);
    let node = group.node(0);
    node.execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, kind NOT NULL, body)"]"#);
    write(node, &insert(2));
    // Each copies 1 MB or more, and one page for the first time.
    let update = |n| format!("UPDATE t SET kind = kind + 1 WHERE id <= {}", 512 + 2 * n);
    let updates = (0..200).map(update).collect::<Vec<_>>().join(";");
    let nested = ["SAVEPOINT a", &updates, "SAVEPOINT b", &updates, "ROLLBACK TO b", "RELEASE a"];
    let reply = post(node, "/db/execute?transaction", &nested);
    assert!(reply.status == 200 && !reply.text().contains("error"), "{}", reply.text());
    assert_eq!(node.number("SELECT sum(kind) FROM t"), 512 + 200 * (512 + 199));
    let before = local_rows(node, ROWS);
    let reply = post(node, "/db/execute?transaction", &[&updates, "UPDATE t SET kind = NULL"]);
    assert!(reply.text().contains("NOT NULL"), "{}", reply.text());
    assert_eq!(local_rows(node, ROWS), before);
}

#[test]
fn nested_savepoints_that_fill_the_disks_are_refused() {
    needs!(MOUNT);
    let (_disks, group) = cluster("small-nested", &[DISK_BYTES; 3], &[]);
    let node = group.node(0);
    node.execute(SCHEMA);
    write(node, &insert(2));
    let nested = ["SAVEPOINT a", "UPDATE t SET kind = kind + 1"].repeat(100);
    assert_eq!(post(node, "/db/execute?transaction", &nested).status, 507);
    assert_eq!(number(node, "SELECT max(kind) FROM t"), 1);
    assert_goes_on(&group);
}

#[test]
fn deletes_that_grow_are_refused_and_the_remedy_gets_through_with_a_member_down() {
    needs!(MOUNT);
    let audit = "CREATE TABLE audit(body); CREATE TRIGGER keep AFTER DELETE ON t \
                 BEGIN INSERT INTO audit VALUES(hex(old.body)); END";
    let (_disks, mut group) = full_cluster("small-audit", &[], &[audit]);
    let (leader, down) = (group.leader(), (group.leader() + 1) % 3);
    group.kill(down);
    let node = group.node(leader);
    let is_refused = |part: &u64| post(node, PATIENT, &[&scattered_delete(*part)]).status == 507;
    let refused = (0..77).find(is_refused).expect("a refusal");
    assert_eq!(number(node, "SELECT min(id) / 400 FROM t WHERE kind = 0") as u64, refused);
    write(node, "DROP TRIGGER keep");
    write(node, &scattered_delete(refused));
    write(node, "DROP TABLE audit");
    group.restart(down);
    assert_goes_on(&group);
}

#[test]
fn a_request_of_many_tiny_transactions_ends_when_the_disks_are_full() {
    needs!(MOUNT);
    let (_disks, group) = cluster("small-many", &[80 << 20; 2], &[]);
    let node = group.node(0);
    node.execute(SCHEMA);
    let tiny = "BEGIN; INSERT INTO t(body) VALUES(zeroblob(130000)); COMMIT";
    let reply = post(node, &format!("{PATIENT}&keep_going"), &[tiny; 1000]).json();
    let results = reply["results"].as_array().expect("results");
    let done = results.iter().position(|it| it["error"].is_string()).expect("a refusal");
    assert!(done > 300 && results[done].to_string().contains("no room"), "{}", results[done]);
    assert_eq!(number(node, "SELECT count(*) FROM t") as usize, done);
    assert_goes_on(&group);
}

#[test]
fn concurrent_small_writes_cannot_overrun_disks_that_looked_roomy() {
    needs!(MOUNT);
    let (_disks, group) = cluster("small-crowd", &[180 << 20; 2], &[]);
    let node = group.node(0);
    node.execute(SCHEMA);
    let written = std::thread::scope(|scope| {
        let send = || post(node, PATIENT, &[&insert(3)]).status;
        let clients: Vec<_> = (0..70).map(|_| scope.spawn(send)).collect();
        let statuses = clients.into_iter().map(|client| client.join().expect("an answer"));
        statuses.filter(|status| *status != 507).count()
    });
    assert_eq!(number(node, "SELECT count(*) FROM t") as usize, written * 3 * 512);
    assert_goes_on(&group);
}

#[test]
fn on_a_roomy_disk_small_transactions_need_few_decisions() {
    needs!(MOUNT);
    let (_disks, group) = cluster("small-roomy", &[64 << 30], &[]);
    let node = group.node(0);
    fill(node, 0);
    let before = applied(node);
    (0..50).for_each(|_| assert!(accepts(node, SMALL)));
    write(node, &"BEGIN; INSERT INTO t(body) VALUES(zeroblob(50000)); COMMIT;".repeat(400));
    assert!(applied(node) < before + 70, "{} entries", applied(node) - before);
}

#[test]
fn a_quota_is_a_full_disk_whatever_the_file_system_says() {
    for (path, errno) in
        [("-wal$", libc::EDQUOT), ("-wal$", libc::ENOSPC), ("/raft-wal/", libc::EDQUOT)]
    {
        let dir = TempDir::new("small-quota");
        let fault = Fault { call: "write", path, errno, sticky: true, short: false };
        let (launch, armed) =
            fault.add_to(Launch::new(&dir.path().join("n1"), &[FLAG]), dir.path(), 1, false);
        let mut node = launch.start();
        node.execute(SCHEMA);
        let keyed = |node: &Node| {
            let headers = [("Idempotency-Key", "k"), ("Content-Type", "application/json")];
            let reply = node.client().call("POST", "/db/execute", &headers, SMALL.as_bytes());
            reply.map(|reply| (reply.status, reply.text().to_string())).expect("an answer")
        };
        let first = keyed(&node);
        armed.arm();
        node.execute_in_background(r#"["DELETE FROM t WHERE id = 7"]"#);
        if path == "-wal$" {
            node.wait_for_alarms("nearly full, and nothing is applied");
            assert_eq!(keyed(&node), first, "a committed write keeps its result");
        } else {
            node.wait_for_log("a quota is used up");
        }
        armed.disarm();
        let delete = r#"["DELETE FROM t WHERE id = 8"]"#;
        poll("a write", LIMIT, || accepts(&node, delete).then_some(()));
        assert_eq!(node.number("SELECT count(*) FROM t"), 1);
        assert!(node.try_exit().is_none(), "it is the same process");
    }
}

#[test]
fn a_quota_is_remembered_after_a_restart_until_it_is_lifted() {
    needs!(MOUNT, "btrfs", BTRFS);
    let disk = SmallDisk::btrfs("small-recall", 1 << 30).expect("a disk");
    let mut node = Node::start(disk.path(), &[FLAG]);
    node.execute(SCHEMA);
    disk.set_quota("28M");
    assert_eq!(post(&node, PATIENT, &[&insert(14)]).status, 507);
    let note = disk.path().join("disk-quota");
    poll("a note of the quota", LIMIT, || note.exists().then_some(()));
    node.kill9();
    let node = Node::start(disk.path(), &[FLAG]);
    node.wait_for_alarms("nearly full");
    disk.set_quota("none");
    poll("an insert", LIMIT, || (accepts(&node, SMALL) && !note.exists()).then_some(()));
}

#[test]
fn a_used_up_quota_does_not_kill_a_node_that_changes_its_mapped_file() {
    needs!(MOUNT, "btrfs", BTRFS);
    let disk = SmallDisk::btrfs("small-mapped", 1 << 30).expect("a disk");
    disk.set_quota("40M");
    let node = Node::start(disk.path(), &[FLAG]);
    node.execute(SCHEMA);
    node.execute(SMALL);
    let mut other = File::create(disk.path().join("other")).expect("a file");
    for bytes in [1 << 20, 4096] {
        while other.write_all(&vec![1; bytes]).is_ok() {}
    }
    // The snapshot of a read is noted in the `-shm` file.
    let reply = post(&node, "/db/query?level=none", &["SELECT body FROM t"]);
    assert!(reply.text().contains("small"), "{}", reply.text());
    disk.set_quota("none");
    poll("an insert", LIMIT, || accepts(&node, SMALL).then_some(()));
}

#[test]
fn under_copy_on_write_an_update_needs_room_for_its_checkpoint() {
    needs!(MOUNT, "btrfs", BTRFS);
    let disk = SmallDisk::btrfs("small-cow", 300 << 20).expect("a disk");
    let mut node = Node::start(disk.path(), &[FLAG]);
    fill(&node, 40);
    node.terminate();
    rustix::fs::syncfs(File::open(disk.path()).expect("a directory")).expect("a sync");
    leave(disk.path(), 60 << 20);
    let node = Node::start(disk.path(), &[FLAG]);
    assert_eq!(post(&node, PATIENT, &["UPDATE t SET kind = 1 - kind"]).status, 507);
    poll("an insert", LIMIT, || accepts(&node, SMALL).then_some(()));
}

#[test]
fn the_kept_rows_of_deletes_with_keys_cannot_fill_the_disk() {
    needs!(MOUNT);
    let (disks, group) = cluster("small-kept", &[DISK_BYTES], &[]);
    let node = group.node(0);
    fill(node, 5);
    leave(disks[0].path(), 15 << 20);
    node.wait_for_alarms("nearly full");
    let delete = |id: u64| {
        let key = id.to_string();
        let headers = [("Idempotency-Key", key.as_str()), ("Content-Type", "application/json")];
        let body = format!(r#"["DELETE FROM t WHERE id = {id} RETURNING hex(randomblob(30000))"]"#);
        node.client().call("POST", PATIENT, &headers, body.as_bytes()).expect("an answer")
    };
    let pages = || node.number("PRAGMA page_count");
    let before = pages();
    (1..100).for_each(|id| assert!(delete(id).json()["results"][0]["values"].is_array(), "{id}"));
    assert_eq!(node.number("SELECT min(id) FROM t"), 100);
    assert!(pages() < before + 15, "the rows of one delete would take 15 pages");
    let retry = delete(99).text();
    assert!(retry.contains("applied before"), "{retry}");
}

#[test]
fn a_crowd_enters_the_log_at_once_and_is_refused_where_the_room_ends() {
    needs!(MOUNT);
    let (_disks, group) = cluster("small-burst", &[180 << 20; 2], &[]);
    let node = group.node(0);
    node.execute(SCHEMA);
    let row = "INSERT INTO t(body) VALUES(zeroblob(900000))";
    let written: usize = std::thread::scope(|scope| {
        let send = || (0..4).filter(|_| post(node, PATIENT, &[row]).status != 507).count();
        let clients: Vec<_> = (0..60).map(|_| scope.spawn(send)).collect();
        // At most 6 writes fit without a mark.
        let pending = || status(node, "store.raft.fsm_pending").as_u64();
        poll("many writes in the log", LIMIT, || pending().filter(|count| *count > 12));
        clients.into_iter().map(|client| client.join().expect("answers")).sum()
    });
    assert_eq!(number(node, "SELECT count(*) FROM t") as usize, written);
    group.assert_equal_copies(&[ROWS]);
    assert_goes_on(&group);
}

#[test]
fn a_new_leader_with_a_large_disk_does_not_fill_those_of_the_others() {
    needs!(MOUNT);
    let (_disks, group) = cluster("small-elected", &[90 << 20, 90 << 20, 0], &[]);
    let (node, roomy) = (group.node(0), group.node(2));
    node.execute(SCHEMA);
    // The leader hands over when its disk gets short, or else is asked to.
    let transfer = format!(r#"{{"id": {}}}"#, status(roomy, "store.node_id"));
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                poll("a refusal by the new leader", LIMIT, || {
                    let is_refused = post(roomy, PATIENT, &[&insert(2)]).status == 507;
                    (is_refused && is_done.load(Relaxed)).then_some(())
                })
            });
        }
        poll("a short disk", LIMIT, || (!accepts(node, SMALL)).then_some(()));
        poll("the new leader", LIMIT, || {
            let _ = node.client().post("/leader?wait=true", &transfer);
            (group.leader() == 2).then_some(())
        });
        is_done.store(true, Relaxed);
    });
    assert_goes_on(&group);
}
