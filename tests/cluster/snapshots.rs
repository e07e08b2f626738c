//! Snapshots of the database for nodes that are far behind or whose copy has diverged.

use crate::support::fault::{Armed, Fault};
use crate::support::group::{Group, LIMIT, status};
use crate::support::poll;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Flags that make a node truncate its log early.
const SHORT_LOG: [&str; 4] = [
    "-raft-snap=20",
    "-raft-snap-int=100ms",
    "-raft-snap-wal-size=0",
    "-raft-wal-segment-size=65536",
];

fn write_rows(group: &Group, at: usize, count: usize) {
    for _ in 0..count {
        group.node(at).execute(r#"["INSERT INTO t(x) VALUES(hex(randomblob(2000)))"]"#);
    }
}

#[test]
fn a_node_too_far_behind_for_the_log_gets_a_snapshot() {
    let mut group = Group::start("cluster-copy", 3, &SHORT_LOG);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    let leader = group.leader();
    let behind = group.follower();
    group.kill(behind);
    write_rows(&group, leader, 400);
    let lost = poll("the log to be truncated", LIMIT, || {
        let first = status(group.node(leader), "store.raft.last_snapshot_index").as_u64()?;
        (first > 300).then_some(first)
    });
    println!("the log is gone up to {lost}");
    group.restart(behind);
    group.assert_equal_copies(&["t"]);
    write_rows(&group, leader, 5);
    group.assert_equal_copies(&["t"]);
    // The node also works after a restart.
    group.kill(behind);
    group.restart(behind);
    group.assert_equal_copies(&["t"]);
}

pub(super) fn verify(group: &Group, at: usize) -> Value {
    // The leader of two voters steps down if the other one is slow to restart.
    let reply = poll("a check without an election", LIMIT, || {
        let reply = group.node(at).client().post("/verify", "").expect("an answer");
        let errors = ["leadership lost", "leader not found", "not leader"];
        (!errors.iter().any(|error| reply.text().contains(error))).then_some(reply)
    });
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}

/// From its next start on, the victim has this fault. The call hangs while `hold` exists in the
/// directory that is returned.
pub(super) fn plan_fault(group: &mut Group, victim: usize, fault: Fault) -> (Armed, PathBuf) {
    let scratch = group.data(victim).with_extension("fault");
    std::fs::create_dir_all(&scratch).expect("it can be made");
    let (faulty, armed) = fault.add_to(group.launches[victim].clone(), &scratch, 1, true);
    group.launches[victim] = faulty.env("IOFAULT_HOLD", scratch.join("hold"));
    (armed, scratch)
}

/// Stops a node and changes a row directly in its database file.
pub(super) fn falsify(group: &mut Group, victim: usize) {
    group.assert_equal_copies(&["t"]);
    group.stop(victim);
    falsify_directory(&group.data(victim));
    group.restart(victim);
}

pub(super) fn falsify_directory(dir: &std::path::Path) {
    // A clean stop has moved all changes from the WAL into the database file.
    let _ = std::fs::remove_file(dir.join("db.sqlite-wal"));
    let file = dir.join("db.sqlite");
    let mut bytes = std::fs::read(&file).expect("the database is there");
    let needle = b"value-number-0007";
    let at = bytes
        .windows(needle.len())
        .position(|window| window == needle)
        .expect("a checkpoint wrote it");
    bytes[at..at + 5].copy_from_slice(b"WRONG");
    std::fs::write(&file, bytes).expect("no other thread uses it");
}

#[test]
fn a_diverged_copy_is_detected_and_replaced() {
    let mut group = Group::start("cluster-diverged", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    for n in 0..20 {
        group.node(0).execute(&format!("[\"INSERT INTO t(x) VALUES('value-number-{n:04}')\"]"));
    }
    let report = verify(&group, 1);
    assert_eq!((&report["equal"], &report["diverged"]), (&json!(true), &json!([])), "{report}");
    assert_eq!(report["nodes"].as_object().map(|nodes| nodes.len()), Some(3));

    let victim = group.follower();
    falsify(&mut group, victim);

    let report = verify(&group, victim);
    assert_eq!(
        (&report["equal"], &report["diverged"]),
        (&json!(false), &json!([format!("n{}", victim + 1)])),
        "{report}"
    );
    poll("the copy to be replaced", LIMIT, || {
        let rows = crate::support::group::local_rows(group.node(victim), "t");
        // The node serves no reads until then.
        let row = rows.as_array().and_then(|rows| rows.get(7));
        row.is_some_and(|row| row[1] == "value-number-0007").then_some(())
    });
    poll("the node to serve again", LIMIT, || {
        let reply = group.node(victim).client().get("/readyz").ok()?;
        (reply.status == 200).then_some(())
    });
    let report = verify(&group, 0);
    assert_eq!(report["equal"], json!(true), "{report}");
    group.assert_equal_copies(&["t"]);
}

/// The disk refuses to store the marker when the node learns that its copy has diverged.
#[test]
fn a_diverged_copy_is_never_served_even_if_the_marker_cannot_be_written() {
    let mut group = Group::start("cluster-unmarked", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    for n in 0..20 {
        group.node(0).execute(&format!("[\"INSERT INTO t(x) VALUES('value-number-{n:04}')\"]"));
    }
    let victim = group.follower();
    let launch = group.launches[victim].clone();
    let scratch = group.data(victim).with_extension("fault");
    std::fs::create_dir_all(&scratch).expect("it can be made");
    let fault =
        Fault { call: "write", path: "/quarantine", errno: libc::EIO, sticky: true, short: false };
    let (faulty, armed) = fault.add_to(launch.clone(), &scratch, 1, true);
    group.launches[victim] = faulty;
    falsify(&mut group, victim);
    let report = verify(&group, (victim + 1) % 3);
    assert_eq!(report["diverged"], json!([format!("n{}", victim + 1)]), "{report}");
    let exit = group.nodes[victim].take().expect("it runs").wait_exit();
    assert!(exit.code == Some(1) && exit.log.contains("cannot be written"), "{exit:?}");
    assert!(armed.fired().is_some());
    // The node reads the result of the check again. It still knows the hash of its copy.
    group.launches[victim] = launch;
    group.restart(victim);
    let rows = crate::support::group::local_rows(group.node(victim), "t");
    assert_eq!(rows[7][1], "value-number-0007", "{}", group.node(victim).log());
    group.assert_equal_copies(&["t"]);
}

#[test]
fn status_shows_the_quarantine_until_the_copy_is_replaced() {
    let mut group = Group::start("cluster-quarantine", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    let victim = group.follower();
    (0..3).for_each(|at| group.kill(at));
    let mark = "the database differs from the majority's at index 7";
    std::fs::write(group.data(victim).join("quarantine"), mark).expect("the directory is there");
    group.spawn(victim);
    poll("the alarm", LIMIT, || {
        let reply = group.node(victim).client().get("/status?key=store.quarantine").ok()?;
        (reply.json() == mark).then_some(())
    });
    group.node(victim).wait_raised("quarantine");
    for path in ["/readyz", "/db/changes?since=1"] {
        let reply = group.node(victim).client().get(path).expect("an answer");
        assert_eq!(reply.status, 503, "{path}");
    }
    (0..3).filter(|at| *at != victim).for_each(|at| group.spawn(at));
    group.node(victim).wait_cleared("quarantine");
    poll("another copy", LIMIT, || {
        (status(group.node(victim), "store.quarantine") == json!({})).then_some(())
    });
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_leader_with_a_diverged_copy_acknowledges_nothing_and_transfers_leadership() {
    let mut group = Group::start("cluster-diverged-leader", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    for n in 0..20 {
        group.node(0).execute(&format!("[\"INSERT INTO t(x) VALUES('value-number-{n:04}')\"]"));
    }
    let victim = group.follower();
    falsify(&mut group, victim);
    let to_victim = json!({ "id": format!("n{}", victim + 1) }).to_string();
    poll("the victim to lead", LIMIT, || {
        let _ = group.node(victim).client().post("/leader?wait", &to_victim).ok()?;
        // The third node learns of it a little later, and is asked next.
        (group.leader() == victim).then_some(())
    });
    let report = verify(&group, (victim + 1) % 3);
    assert_eq!(report["diverged"], json!([format!("n{}", victim + 1)]), "{report}");
    // Whichever node leads now, all acknowledged writes are there.
    for n in 0..20 {
        let insert = format!("INSERT OR REPLACE INTO t VALUES({}, 'late')", 100 + n);
        crate::support::group::execute_until_done(group.node(n % 3), &insert);
    }
    poll("another leader", LIMIT, || (group.leader() != victim).then_some(()));
    poll("the victim to serve again", LIMIT, || {
        let reply = group.node(victim).client().get("/readyz").ok()?;
        (reply.status == 200).then_some(())
    });
    group.assert_equal_copies(&["t"]);
    let rows = crate::support::group::local_rows(group.node(victim), "t");
    assert_eq!(
        (rows[7][1].as_str(), rows.as_array().map(Vec::len)),
        (Some("value-number-0007"), Some(40))
    );
}

#[test]
fn a_check_whose_leader_steps_down_is_repeated_and_calls_nobody_missing() {
    let mut group = Group::start("cluster-verify-deposed", 3, &[]);
    // This node does not get its hash to the disk, so the check waits for it.
    let slow = group.follower();
    let path = "/database-hash";
    let fault = Fault { call: "write", path, errno: libc::EIO, sticky: false, short: false };
    let (armed, scratch) = plan_fault(&mut group, slow, fault);
    let hold = scratch.join("hold");
    std::fs::write(&hold, "").expect("it can be written");
    group.stop(slow);
    group.restart(slow);
    let leader = group.leader();
    let successor = (0..3).find(|at| ![leader, slow].contains(at)).expect("there are three");

    let mut client = group.node(leader).client().with_timeout(2 * LIMIT);
    let check = std::thread::spawn(move || client.post("/verify?timeout=60s", ""));
    poll("the slow node to hash", LIMIT, || armed.fired());
    // The leader has applied the entry of the check, so only the wait for hashes can fail.
    group.node(leader).wait_for_log("database hash at index");
    let to_successor = json!({ "id": format!("n{}", successor + 1) }).to_string();
    poll("another leader", LIMIT, || {
        let _ = group.node(leader).client().post("/leader?wait", &to_successor).ok()?;
        (group.leader() == successor).then_some(())
    });
    std::fs::remove_file(&hold).expect("it was made above");
    let reply = check.join().expect("it does not panic").expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    let report = reply.json();
    assert_eq!((&report["equal"], &report["missing"]), (&json!(true), &json!([])), "{report}");
}
