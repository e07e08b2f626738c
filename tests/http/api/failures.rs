//! The responses of a node that has no leader, lags behind, or has not opened its store yet.

use super::nodes::{Calls, lose_leader, pair};
use super::{TEXT, assert_text};
use crate::support::fault::hold_writes;
use crate::support::group::{LIMIT, status};
use crate::support::{Launch, Node, TempDir, poll};
use serde_json::json;

fn await_unready(node: &Node, target: &str, is_expected: impl Fn(&str) -> bool) {
    poll(target, LIMIT, || {
        let answer = node.call("GET", target, "");
        assert_eq!(answer.header("Content-Type"), TEXT);
        (answer.status == 503 && is_expected(&answer.body)).then_some(())
    });
}

#[test]
fn without_a_leader_only_what_needs_none_is_served() {
    let mut group = pair(&[]);
    let database = group.node(0).call("GET", "/db/backup", "").reply.body;
    group.node(0).signal(libc::SIGSTOP);
    await_unready(group.node(1), "/readyz?timeout=20ms", |body| {
        body.strip_prefix("[+]node ok\n[+]leader not contactable: ")
            .is_some_and(|why| !why.is_empty())
    });
    let node = lose_leader(&mut group);
    let (read, write) = (br#"["SELECT 1"]"#.as_slice(), br#"["CREATE TABLE t(x)"]"#.as_slice());
    for (method, target, body) in [
        ("POST", "/db/execute", write),
        ("POST", "/db/query", read),
        ("POST", "/db/request", read),
        ("POST", "/db/execute?queue", write),
        ("POST", "/db/load", b"CREATE TABLE t(x)"),
        ("POST", "/db/load", &database),
        ("GET", "/db/backup", b""),
        ("GET", "/leader", b""),
    ] {
        assert_text(&node.call_with(method, target, &[], body), 503, "leader not found");
    }
    assert_eq!(node.call_with("POST", "/db/execute?queue&noleader", &[], write).status, 200);
    assert_eq!(node.call("GET", "/db/backup?noleader", "").status, 200);
    // The body is checked first.
    for body in ["", "SQLite format 3\0", &"x".repeat(100)] {
        assert_text(&node.call("POST", "/boot", body), 400, "invalid SQLite data");
    }
    assert_text(&node.call_with("POST", "/boot", &[], &database), 503, "not leader");

    await_unready(node, "/readyz", |body| body == "[+]node ok\n[+]leader does not exist");
    assert_eq!(node.call("GET", "/readyz?noleader", "").body, "[+]node ok");
    let statuses = |target| ["GET", "HEAD", "OPTIONS"].map(|it| node.call(it, target, "").status);
    assert_eq!(statuses("/readyz"), [503; 3]);
    assert_eq!(statuses("/readyz?noleader"), [200; 3]);
    assert_eq!(statuses("/readyz?timeout=bad"), [400, 400, 200]);
    let preflight = [("Origin", "https://a.example"), ("Access-Control-Request-Method", "GET")];
    assert_eq!(node.call_with("OPTIONS", "/readyz", &preflight, b"").status, 200);
}

#[test]
fn readyz_of_a_lagging_node_lists_its_checks_up_to_the_first_failure() {
    let scratch = TempDir::new("api-hold");
    let (mut group, hold) = (pair(&[]), scratch.path().join("hold"));
    group.launches[1] = hold_writes(group.launches[1].clone(), "raft-wal", &hold).0;
    group.kill(1);
    group.restart(1);
    std::fs::write(&hold, "").expect("writable");
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    await_unready(group.node(1), "/readyz?sync&timeout=200ms", |body| {
        body == "[+]node ok\n[+]leader ok\n[+]store ok\n[+]sync timeout waiting for commit index"
    });
    await_unready(group.node(1), "/readyz?timeout=500ms", |body| {
        body == "[+]node ok\n[+]leader ok\n[+]store not ready"
    });
}

#[test]
fn a_node_answers_before_its_store_is_open() {
    let dir = TempDir::new("api-closed");
    let (launch, hold) = (Launch::new(&dir.path().join("n1"), &[]), dir.path().join("hold"));
    let start_hanging = |file| {
        std::fs::write(&hold, "").expect("writable");
        let (launch, fault) = hold_writes(launch.clone(), file, &hold);
        let node = launch.spawn();
        poll("the store to hang", LIMIT, || fault.fired().and(node.client().get("/status").ok()));
        node
    };
    // A new node counts as one that looks for its cluster.
    let mut node = start_hanging("db.sqlite");
    assert_eq!(status(&node, "store.leader_appended_at_time"), "0001-01-01T00:00:00Z");
    std::fs::remove_file(&hold).expect("it is there");
    node.wait_ready();
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    node.kill9();

    let node = start_hanging("db.sqlite-shm");
    assert_text(&node.call("GET", "/nodes", ""), 503, "store nodes: store not open");
    assert_text(&node.call("GET", "/leader", ""), 503, "leader not found");
    assert_text(&node.call("GET", "/db/backup", ""), 500, "store not open");
    let load = node.call("POST", "/db/load", "CREATE TABLE t(x)");
    let expected = r#"{"results":[{"error":"store not open"}],"error":"store not open"}"#;
    assert_eq!((load.status, load.body.as_str()), (500, expected));
    let status = node.call("GET", "/status", "").reply.json();
    assert_eq!(status["store"], json!({"open": false}));
    assert!(status.get("cluster").is_none() && status.get("network").is_none());
}
