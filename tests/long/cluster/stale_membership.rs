//! A node that catches up reads old log entries about members, addresses and removals. It must not
//! take them for the current state.

use crate::support::group::{Group, LIMIT, execute_until_done, status};
use crate::support::{Launch, poll};
use serde_json::json;

/// Makes node `at` the leader, whichever node leads now.
fn lead(group: &Group, at: usize) {
    let id = json!({"id": format!("n{}", at + 1)}).to_string();
    poll("the leadership transfer", LIMIT, || {
        if group.leader() == at {
            return Some(());
        }
        let _ = group.node(at).client().post("/leader?wait", &id);
        None
    });
}

fn free_port(group: &Group, at: usize) -> u16 {
    Launch::new(&group.data(at), &[]).raft_port
}

/// Restarts a stopped node at another address. `join` holds its join flags.
fn move_to_another_port(group: &mut Group, at: usize, join: &[&str]) {
    group.launches[at].raft_port = free_port(group, at);
    group.replan(at, join);
    group.spawn(at);
}

fn assert_all_there(group: &mut Group, voters: usize) {
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
    }
    group.wait_voters(voters);
    let leader = group.leader();
    execute_until_done(group.node(leader), "INSERT INTO t SELECT coalesce(max(x), 0) + 1 FROM t");
    group.assert_equal_copies(&["t"]);
}

#[test]
fn every_leader_can_send_the_whole_log_to_a_joining_node() {
    let mut group = Group::start("cluster-join-any-leader", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    lead(&group, 1);
    let join = format!("-join={}", group.raft_address(1));
    group.add(&[&join]);
    group.add(&[&join, "-raft-non-voter"]);
    assert_all_there(&mut group, 4);
    // The first node then has a new incarnation, although the log begins with its old one.
    group.kill(0);
    std::fs::remove_dir_all(group.data(0)).expect("the directory is there");
    group.replan(0, &[&join]);
    group.restart(0);
    assert_all_there(&mut group, 4);
}

#[test]
fn a_node_that_joins_again_ignores_its_earlier_removal() {
    let mut group = Group::start("cluster-remove-shutdown", 3, &["-raft-remove-shutdown"]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "CREATE TABLE u(y)"]"#);
    let remove = |group: &Group| {
        let reply = group
            .node(0)
            .client()
            .call("DELETE", "/remove", &[], br#"{"id":"n3"}"#)
            .expect("an answer");
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    // The node was down when it was removed. It reads of the removal only after it has joined
    // again.
    group.kill(2);
    remove(&group);
    // The entries between its removal and its return fill several messages.
    let filler = "x".repeat(700_000);
    for _ in 0..4 {
        group.node(0).execute(&format!("[\"INSERT INTO u VALUES('{filler}')\"]"));
    }
    group.restart(2);
    assert_all_there(&mut group, 3);
    // This time the node is running when it is removed. It is restarted at once.
    remove(&group);
    poll("the node to notice it", LIMIT, || {
        (status(group.node(2), "store.raft.state") == json!("Shutdown")).then_some(())
    });
    group.kill(2);
    group.restart(2);
    assert_all_there(&mut group, 3);
    assert_eq!(status(group.node(2), "store.raft.state"), json!("Follower"));
}

#[test]
fn followers_that_missed_an_address_change_still_follow_the_leader() {
    let mut group = Group::for_failover("cluster-leader-moved", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    lead(&group, 1);
    group.kill(2);
    group.kill(0);
    // No node is told the new address. The others learn it from the messages of the leader.
    move_to_another_port(&mut group, 0, &[]);
    lead(&group, 0);
    group.restart(2);
    let join = format!("-join={}", group.raft_address(1));
    group.add(&[&join]);
    assert_all_there(&mut group, 4);
}

#[test]
fn two_nodes_elect_a_leader_after_one_changes_its_address() {
    let mut group = Group::for_failover("cluster-two-one-moves", 2, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    for mover in [0, 1, 1] {
        group.kill(mover);
        move_to_another_port(&mut group, mover, &[]);
        assert_all_there(&mut group, 2);
    }
    group.kill(0);
    group.kill(1);
    group.spawn(0);
    group.spawn(1);
    assert_all_there(&mut group, 2);
}

#[test]
fn a_cluster_whose_addresses_all_change_reconnects_through_join_flags() {
    let mut group = Group::for_failover("cluster-all-move", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    for at in 0..3 {
        group.kill(at);
        group.launches[at].raft_port = free_port(&group, at);
    }
    for at in 0..3 {
        let others: Vec<_> =
            (0..3).filter(|other| *other != at).map(|other| group.raft_address(other)).collect();
        let join = format!("-join={}", others.join(","));
        group.replan(at, &[&join]);
        group.spawn(at);
    }
    assert_all_there(&mut group, 3);
}

#[test]
fn a_single_node_with_a_new_address_accepts_new_members() {
    let mut group = Group::plan("cluster-trial");
    group.add(&[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    group.stop(0);
    move_to_another_port(&mut group, 0, &[]);
    group.add(&[]);
    assert_all_there(&mut group, 2);
}
