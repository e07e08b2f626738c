//! Log entries that crash every process that applies them. Here a preloaded shim causes the crash;
//! the program contains no code for it.
//!
//! Prevents: a cluster that stays down until an operator finds `-skip-entry`, and an entry that is
//! skipped although other nodes have applied it.

use crate::support::fault::make_deadly;
use crate::support::group::{Group, LIMIT, execute_until_done, local_rows, status};
use crate::support::{Client, Node, poll};
use serde_json::json;
use std::time::Duration;

const DEADLY: &str = "a text that no process survives";

/// Nodes that crash when they apply an entry that contains [`DEADLY`].
fn group(name: &str, count: usize, deadly_from: usize) -> Group {
    let mut group = Group::for_failover(name, count, &[]);
    execute_until_done(group.node(0), "CREATE TABLE IF NOT EXISTS honest(x INTEGER PRIMARY KEY)");
    execute_until_done(group.node(0), "CREATE TABLE IF NOT EXISTS victim(x)");
    for at in deadly_from..count {
        group.stop(at);
        group.launches[at] = make_deadly(group.launches[at].clone(), DEADLY);
        group.restart(at);
    }
    group.leader();
    group
}

/// Sends the entry from a client that does not wait for the answer, which may never come.
fn send_deadly(group: &Group) {
    let body = json!([format!("INSERT INTO victim VALUES('{DEADLY}')")]).to_string();
    group.node(group.leader()).execute_in_background(&body);
}

/// Restarts the processes that have ended, as a supervisor does, and counts the restarts. True when
/// all nodes are ready.
fn tend(group: &mut Group, ends: &mut [usize]) -> bool {
    for (at, ends) in ends.iter_mut().enumerate() {
        if group.nodes[at].as_mut().is_some_and(|node| node.try_exit().is_some()) {
            *ends += 1;
            group.spawn(at);
        }
    }
    group
        .nodes
        .iter()
        .flatten()
        .all(|node| client(node).get("/readyz").is_ok_and(|reply| reply.status == 200))
}

fn client(node: &Node) -> Client {
    node.client().with_timeout(Duration::from_secs(2))
}

/// Restarts the nodes until they skip the entry and a later write succeeds. Returns how often each
/// node has ended.
fn until_the_entry_is_past(group: &mut Group, limit: Duration) -> Vec<usize> {
    let mut ends = vec![0; group.nodes.len()];
    poll("the first process to end", LIMIT, || {
        tend(group, &mut ends);
        ends.iter().any(|ends| *ends > 0).then_some(())
    });
    poll("a write after the entry", limit, || {
        let all = tend(group, &mut ends);
        let reply = client(group.node(0))
            .post("/db/execute", r#"["INSERT OR IGNORE INTO honest VALUES(1)"]"#)
            .ok()?;
        (all && reply.status == 200 && !reply.text().contains("\"error\"")).then_some(())
    });
    ends
}

/// Checks that every node skipped the entry and that the cluster works.
fn assert_serves_without_it(group: &Group) {
    execute_until_done(group.node(0), "INSERT OR IGNORE INTO honest VALUES(2)");
    group.assert_equal_copies(&["honest", "victim"]);
    assert_eq!(local_rows(group.node(0), "honest"), json!([[1], [2]]));
    assert_eq!(local_rows(group.node(0), "victim"), json!(null));
}

#[test]
fn a_node_restarts_despite_a_log_entry_that_crashes_it() {
    let mut group = group("deadly-one", 1, 0);
    // A single voter applies an entry while its log is written, so one crash may come first.
    let ends = poll("the entry to reach the log", LIMIT, || {
        send_deadly(&group);
        Some(until_the_entry_is_past(&mut group, LIMIT)).filter(|ends| ends[0] > 1)
    });
    assert!(ends[0] <= 3, "{ends:?}");
    group.node(0).wait_raised("entry_skipped");
    assert_serves_without_it(&group);
}

#[test]
fn a_cluster_restarts_despite_a_log_entry_that_crashes_its_nodes() {
    let mut group = group("deadly-three", 3, 0);
    send_deadly(&group);
    let ends = until_the_entry_is_past(&mut group, 3 * LIMIT);
    assert!(ends.iter().all(|ends| *ends <= 3), "{ends:?}");
    assert_serves_without_it(&group);
}

#[test]
fn a_node_that_joins_later_skips_the_crashing_entry_in_time() {
    let mut group = group("deadly-late", 3, 0);
    group.stop(2);
    group.leader();
    send_deadly(&group);
    until_the_entry_is_past(&mut group, 3 * LIMIT);
    group.restart(2);
    assert_serves_without_it(&group);
    assert!(
        group.nodes[2].as_mut().expect("it runs").try_exit().is_none(),
        "the node never applied the entry"
    );
}

#[test]
fn one_faulty_machine_cannot_skip_an_entry_that_others_applied() {
    let mut group = group("deadly-bad", 3, 2);
    send_deadly(&group);
    let mut ends = vec![0; 3];
    poll("a new copy for the faulty machine", 2 * LIMIT, || {
        let ready = tend(&mut group, &mut ends);
        (ready && ends[2] >= 3 && status(group.node(2), "store.quarantine") == json!({}))
            .then_some(())
    });
    assert_eq!(ends[..2], [0, 0]);
    group.assert_equal_copies(&["honest", "victim"]);
    assert_eq!(local_rows(group.node(0), "victim"), json!([[DEADLY]]));
}

#[test]
fn an_entry_is_withheld_with_an_alarm_until_the_other_nodes_are_back() {
    let mut group = group("deadly-withheld", 1, 1);
    group.add(&["-raft-non-voter"]);
    group.stop(1);
    let sound = group.launches[1].clone();
    group.launches[1] = make_deadly(sound.clone(), DEADLY);
    group.restart(1);
    send_deadly(&group);
    group.nodes[1].as_mut().expect("it was started").wait_exit();
    for _ in 0..2 {
        group.launches[1].spawn().wait_exit();
    }
    group.stop(0);
    // The next attempt succeeds.
    group.launches[1] = sound;
    group.spawn(1);
    group.node(1).wait_raised("entry_withheld");
    group.restart(0);
    group.node(1).wait_cleared("entry_withheld");
}
