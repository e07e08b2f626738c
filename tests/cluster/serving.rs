//! Every node serves requests, and the guarantees hold when the leader fails.

use crate::support::group::{Group, LIMIT, applied, execute_until_done, local_rows, query, status};
use crate::support::{Node, poll};
use serde_json::json;
use std::time::Duration;

#[test]
fn every_node_serves_reads_and_writes_and_all_copies_are_equal() {
    let group = Group::start("cluster-serving", 3, &[]);
    group
        .node(1)
        .execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, r DEFAULT (random()), at DEFAULT CURRENT_TIMESTAMP)"]"#);
    for n in 0..30 {
        let results = group.node(n % 3).execute(r#"["INSERT INTO t DEFAULT VALUES"]"#);
        assert_eq!(results[0]["last_insert_id"], n + 1);
    }
    for level in ["weak", "linearizable", "strong", "auto"] {
        for at in 0..3 {
            let answer = query(group.node(at), &format!("level={level}"), "SELECT count(*) FROM t");
            assert_eq!(answer["results"][0]["values"], json!([[30]]), "{level} on n{}", at + 1);
        }
    }
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_read_with_min_index_sees_the_write_on_another_node() {
    let group = Group::start("cluster-min-index", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    for n in 1..=50 {
        let body = format!("[\"INSERT INTO t VALUES({n})\"]");
        let reply =
            group.node(n % 3).client().post("/db/execute?raft_index", &body).expect("an answer");
        let index = reply.json()["raft_index"].as_u64().expect("the place in the log");
        let answer = query(
            group.node((n + 1) % 3),
            &format!("level=none&min_index={index}"),
            "SELECT max(x) FROM t",
        );
        assert_eq!(answer["results"][0]["values"], json!([[n]]));
    }
    // The client would give up before the default timeout of 30 s.
    let mut client = group.node(1).client().with_timeout(Duration::from_secs(25));
    let reply = client.get("/db/query?level=none&timeout=50ms&min_index=1000000000&q=SELECT+1");
    let answer = reply.expect("an answer").json();
    assert_eq!(answer["error"], "index 1000000000: timeout waiting for fsm");
}

fn execute_as(node: &Node, key: &str, statement: &str) -> serde_json::Value {
    let body = json!([statement]).to_string();
    let headers = [("Content-Type", "application/json"), ("Idempotency-Key", key)];
    let reply = node
        .client()
        .call("POST", "/db/execute?raft_index", &headers, body.as_bytes())
        .expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}

#[test]
fn a_request_with_an_idempotency_key_runs_once_on_any_node() {
    let mut group = Group::start("cluster-keys", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    let insert = "INSERT INTO t(x) VALUES(7)";
    let first = execute_as(group.node(1), "order-1", insert);
    assert_eq!(first["results"][0]["last_insert_id"], 1);
    for at in 0..3 {
        assert_eq!(execute_as(group.node(at), "order-1", insert), first, "n{}", at + 1);
    }
    let other = execute_as(group.node(2), "order-1", "DELETE FROM t");
    assert!(other["error"].as_str().is_some_and(|e| !e.is_empty()), "{other}");
    // The next leader knows the key as well.
    let leader = group.leader();
    group.kill(leader);
    let survivor = group.follower();
    assert_eq!(execute_as(group.node(survivor), "order-1", insert), first);
    assert_eq!(
        execute_as(group.node(survivor), "order-2", insert)["results"][0]["last_insert_id"],
        2
    );
}

#[test]
fn the_cluster_survives_the_loss_of_its_leader_and_readmits_it() {
    let mut group = Group::start("cluster-failover", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    // A request waits only if it arrives before its node has noticed the loss.
    let (leader, reply) = poll("a request that waits for the next leader", LIMIT, || {
        let leader = group.leader();
        let mut client = group.node((leader + 1) % 3).client();
        group.kill(leader);
        let reply = client.post("/db/execute", r#"["INSERT INTO t VALUES(2)"]"#);
        let reply = reply.expect("an answer");
        group.restart(leader);
        (reply.text() != "leader not found\n").then_some((leader, reply))
    });
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(reply.json()["results"][0]["rows_affected"], 1, "{}", reply.text());
    group.assert_equal_copies(&["t"]);
    assert_eq!(local_rows(group.node(leader), "t"), json!([[1], [2]]));
}

#[test]
fn without_a_quorum_writes_fail_and_only_reads_of_level_none_succeed() {
    let mut group = Group::for_failover("cluster-no-quorum", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    let left = group.leader();
    for at in 0..3 {
        if at != left {
            group.kill(at);
        }
    }
    let node = group.node(left);
    poll("the leader to give up", LIMIT, || {
        let reply = node
            .client()
            .post("/db/query?level=linearizable&timeout=1s", r#"["SELECT 1"]"#)
            .ok()?;
        (reply.status == 503).then_some(())
    });
    let reply = node
        .client()
        .post("/db/execute?timeout=1s", r#"["INSERT INTO t VALUES(2)"]"#)
        .expect("an answer");
    assert_eq!((reply.status, reply.text().as_str()), (503, "leader not found\n"));
    assert_eq!(local_rows(node, "t"), json!([[1]]));
}

#[test]
fn leadership_is_transferred_on_request_and_at_a_clean_stop() {
    let mut group = Group::start("cluster-transfer", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    let reply = group.node(1).client().post("/leader?wait", r#"{"id":"n3"}"#).expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(group.leader(), 2);
    let before = applied(group.node(0));
    group.stop(2);
    execute_until_done(group.node(0), "INSERT INTO t VALUES(1)");
    // The new leader may acknowledge the write before this node has applied it.
    poll("the write", LIMIT, || (applied(group.node(0)) > before).then_some(()));
    group.restart(2);
    group.assert_equal_copies(&["t"]);
}

const ENDLESS_WRITE: &str = "INSERT INTO t WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n FROM g) SELECT count(*) FROM g";

#[test]
fn a_linearizable_read_waits_no_longer_for_the_database_than_the_client_wants() {
    let group = Group::start("cluster-impatient", 1, &["-write-steps-max=0"]);
    let node = group.node(0);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let index = status(node, "store.raft.commit_index").as_u64().expect("a number") + 1;
    node.execute_in_background(&json!([ENDLESS_WRITE]).to_string());
    poll("a write that is never applied", LIMIT, || {
        (status(node, "store.raft.commit_index") == index).then_some(())
    });
    let answer = query(node, "level=linearizable&linearizable_timeout=10ms", "SELECT 1");
    assert_eq!(answer["error"], format!("index {index}: timeout waiting for fsm"));
}

#[test]
fn a_queued_write_times_out_behind_a_batch_that_cannot_be_written() {
    let mut group = Group::start("cluster-queue-timeout", 2, &[]);
    let (leader, follower) = (group.leader(), group.follower());
    group.kill(leader);
    let node = group.node(follower);
    let queue = |params: &str| {
        let path = format!("/db/execute?queue&noleader{params}");
        node.client().with_timeout(LIMIT).post(&path, r#"["CREATE TABLE t(a)"]"#).unwrap().status
    };
    assert_eq!(queue(""), 200);
    poll("a failed batch", LIMIT, || node.log().contains("queued writes: ").then_some(()));
    assert_eq!(queue("&wait&timeout=100ms"), 408);
}
