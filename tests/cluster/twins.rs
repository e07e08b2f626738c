//! Copies of a data directory that are started with the node ID of the original.

use crate::support::Launch;
use crate::support::group::{Group, STEADY, execute_until_done, status};
use std::path::Path;

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("it can be made");
    for entry in std::fs::read_dir(from).expect("it is there") {
        let entry = entry.expect("it can be read");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("it can be copied");
        }
    }
}

/// How to start node `at` on another directory so that it joins the others.
fn elsewhere(group: &Group, at: usize, dir: &Path) -> Launch {
    let others: Vec<String> =
        (0..3).filter(|other| *other != at).map(|other| group.raft_address(other)).collect();
    let (id, join) = (format!("-node-id=n{}", at + 1), format!("-join={}", others.join(",")));
    Launch::new(dir, &[&[id.as_str(), &join], &STEADY[..]].concat())
}

#[test]
fn a_copy_of_a_running_node_is_refused_and_an_older_copy_cannot_replace_it() {
    let mut group = Group::start("cluster-twins", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    let victim = group.follower();
    group.kill(victim);
    let original = group.data(victim);
    let copied = original.with_file_name("copied");
    copy_dir(&original, &copied);
    group.restart(victim);
    let leader = group.leader();
    for n in 2..30 {
        group.node(leader).execute(&format!("[\"INSERT INTO t VALUES({n})\"]"));
    }
    group.assert_equal_copies(&["t"]);
    let address = |group: &Group| {
        let nodes = status(group.node(leader), "store.nodes");
        let id = format!("n{}", victim + 1);
        nodes
            .as_array()
            .and_then(|nodes| nodes.iter().find(|n| n["id"] == id.as_str()).cloned())
            .map(|n| n["addr"].clone())
    };
    let before = address(&group);

    // The original is running, so the other nodes refuse the copy.
    let launch = elsewhere(&group, victim, &copied);
    let mut copy = launch.spawn();
    let words = "two processes run as node";
    copy.wait_for_log(words);
    group.node(leader).wait_for_log(words);
    group.node(leader).wait_for_alarms(words);
    execute_until_done(
        group.node(leader),
        "INSERT INTO t SELECT 30 WHERE NOT EXISTS (SELECT 1 FROM t WHERE x = 30)",
    );
    group.assert_equal_copies(&["t"]);
    assert_eq!(address(&group), before);
    copy.kill9();

    // The original is stopped. The copy lacks writes that the original had acknowledged.
    group.kill(victim);
    let mut copy = launch.spawn();
    copy.wait_for_log("it is an older clone");
    assert_eq!(address(&group), before);
    copy.kill9();
    // The original can return as usual.
    group.restart(victim);
    group.wait_voters(3);
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_moved_data_directory_keeps_its_membership() {
    let mut group = Group::start("cluster-moves", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    let mover = group.follower();
    group.stop(mover);
    let there = group.data(mover).with_file_name("moved");
    copy_dir(&group.data(mover), &there);
    group.launches[mover] = elsewhere(&group, mover, &there);
    group.restart(mover);
    let leader = group.leader();
    group.node(leader).execute(r#"["INSERT INTO t VALUES(2)"]"#);
    group.assert_equal_copies(&["t"]);
}
