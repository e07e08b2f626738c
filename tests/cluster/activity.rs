//! `/db/activity` on real nodes, and reads during a long write.
//!
//! Prevents: a statement that stops a cluster unseen, and a cancellation that hits another one.

use crate::support::fault::hold_writes;
use crate::support::group::{Group, LIMIT, PATIENT, applied, query};
use crate::support::{Node, Reply, TempDir, poll};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::thread::JoinHandle;

const ENDLESS: &str = "WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n FROM g) SELECT count(*) FROM g WHERE n != ?";
const PARAMETER: &str = "a-secret-value";

/// Sends a request from another thread. `key` may be empty.
fn start(node: &Node, user: &str, key: &str, target: &str, body: Value) -> JoinHandle<Reply> {
    let (method, path) = target.split_once(' ').expect("a method and a path");
    let [method, path, key] = [method, path, key].map(str::to_owned);
    let authorization = format!("Basic {}", STANDARD.encode(format!("{user}:p")));
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let mut client = node.client().with_timeout(LIMIT);
    std::thread::spawn(move || {
        let mut headers = vec![("Authorization", &*authorization), ("Idempotency-Key", &key)];
        headers.retain(|(_, value)| !value.is_empty());
        client.call(&method, &path, &headers, body.as_bytes()).expect("the node answers")
    })
}

fn end(request: JoinHandle<Reply>) -> Reply {
    request.join().expect("the node answers")
}

fn call(node: &Node, user: &str, target: &str, body: Value) -> Reply {
    end(start(node, user, "", target, body))
}

fn list(node: &Node) -> Value {
    let reply = call(node, "admin", "GET /db/activity?timeout=60s", Value::Null);
    assert!(reply.status == 200 && !reply.text().contains(PARAMETER), "{}", reply.text());
    reply.json()
}

fn find(node: &Node, user: &str, state: &str) -> Value {
    poll(&format!("{user} to be {state}"), LIMIT, || {
        let is_it = |row: &&Value| row["user"] == user && row["state"] == state;
        list(node)["activity"].as_array()?.iter().find(is_it).cloned()
    })
}

fn cancel(node: &Node, user: &str, row: &Value) -> u16 {
    let target = format!("DELETE /db/activity/{}", row["id"].as_str().expect("it has an id"));
    call(node, user, &target, Value::Null).status
}

fn cancel_own(node: &Node, user: &str, key: &str) -> u16 {
    end(start(node, user, key, "DELETE /db/activity", Value::Null)).status
}

/// Three nodes with a table `t`. Only `admin` has the permission `activity`.
fn cluster(name: &str, dir: &TempDir) -> Group {
    let user = |name, perms: &[&str]| json!({"username": name, "password": "p", "perms": perms});
    let users = json!([
        {"username": "*", "perms": ["ready", "status", "join", "query"]},
        user("admin", &["activity"]),
        user("ann", &["execute"]),
        user("bob", &["execute"]),
    ]);
    let path = dir.path().join("users.json");
    std::fs::write(&path, users.to_string()).expect("writable");
    let auth = format!("-auth={}", path.display());
    let flags = [&[auth.as_str(), "-write-steps-max=0", "-write-lock-idle=10s"], &PATIENT[..]];
    let group = Group::start(name, 3, &flags.concat());
    call(group.node(0), "ann", "POST /db/execute", json!(["CREATE TABLE t(x)"]));
    group
}

#[test]
fn any_node_lists_and_cancels_reads_and_transactions() {
    let dir = TempDir::new("activity-users");
    let mut group = cluster("activity-reads", &dir);
    let (here, there) = (group.node(1), group.node(2));
    poll("all replicas to be idle", LIMIT, || {
        (list(here) == json!({"activity": []})).then_some(())
    });
    assert_eq!(call(here, "ann", "GET /db/activity", Value::Null).status, 401);

    let read = |user, key| start(there, user, key, "POST /db/query", json!([[ENDLESS, PARAMETER]]));
    let (of_ann, of_bob) = (read("ann", ""), read("bob", "k"));
    let row = find(here, "ann", "reading");
    assert_eq!((&row["node"], &row["sql"]), (&json!("n3"), &json!(ENDLESS)));
    assert_eq!((cancel(here, "bob", &row), cancel(here, "admin", &row)), (401, 200));
    assert_eq!(end(of_ann).json()["results"][0]["error"], "the query was cancelled");
    find(here, "bob", "reading");
    assert_eq!((cancel(here, "admin", &row), cancel_own(here, "ann", "k")), (404, 404));
    assert_eq!(cancel_own(here, "bob", "k"), 200);
    assert_eq!(end(of_bob).json()["results"][0]["error"], "the query was cancelled");

    let begun = call(there, "ann", "POST /db/transactions", json!(["INSERT INTO t VALUES(1)"]));
    let id = begun.json()["transaction"].as_str().expect("it is open").to_owned();
    let endless = json!([[ENDLESS, PARAMETER]]);
    let running = start(there, "ann", "", &format!("POST /db/transactions/{id}"), endless);
    let holder = poll("the statement of the transaction", LIMIT, || {
        Some(find(here, "ann", "holding write lock")).filter(|row| row["sql"] == ENDLESS)
    });
    let write = start(here, "bob", "", "POST /db/execute", json!(["INSERT INTO t VALUES(2)"]));
    find(there, "bob", "waiting");
    assert_eq!(cancel(here, "admin", &holder), 200);
    let error = "the transaction is rolled back: it was cancelled";
    assert_eq!(end(running).json()["results"][0]["error"], error);
    let commit = call(there, "ann", &format!("POST /db/transactions/{id}/commit"), Value::Null);
    assert_ne!(commit.status, 200, "{}", commit.text());
    assert_eq!(end(write).json()["results"][0]["rows_affected"], 1);
    assert_eq!(query(there, "", "SELECT x FROM t")["results"][0]["values"], json!([[2]]));

    group.kill(2);
    assert_eq!(list(group.node(1))["missing"][0]["node"], "n3");
}

#[test]
fn a_long_write_is_seen_with_its_user_and_cancelled_from_any_node() {
    let dir = TempDir::new("activity-users");
    let group = cluster("activity-writes", &dir);
    let (leader, follower) = (group.node(group.leader()), group.node(group.follower()));
    let endless = || json!([[format!("INSERT INTO t {ENDLESS}"), PARAMETER]]);
    // The first has no request id. The second is equal, and waits.
    let of_ann = start(leader, "ann", "", "POST /db/execute", endless());
    let row = find(follower, "ann", "applying");
    let of_bob = start(follower, "bob", "k", "POST /db/execute?timeout=90s", endless());
    find(leader, "bob", "waiting");
    assert_eq!(cancel_own(follower, "bob", "k"), 409);
    for node in (0..3).map(|at| group.node(at)) {
        node.wait_for_alarms("holds up all others");
        assert_eq!(query(node, "", "SELECT count(*) FROM t")["results"][0]["values"], json!([[0]]));
    }
    assert_eq!(cancel(follower, "admin", &row), 200);
    assert!(end(of_ann).text().contains("cancelled"));
    poll("the next write to be long", LIMIT, || {
        (find(leader, "bob", "applying")["cancellable"] == true).then_some(())
    });
    assert_eq!((cancel(leader, "admin", &row), cancel_own(leader, "ann", "k")), (404, 404));
    assert_eq!(cancel_own(follower, "bob", "k"), 200);
    assert!(end(of_bob).text().contains("cancelled"));
    call(follower, "ann", "POST /db/execute", json!(["INSERT INTO t VALUES(7)"]));
    group.assert_equal_copies(&["t"]);
    assert_eq!(leader.number("SELECT sum(x) FROM t"), 7);
    (0..3).for_each(|at| group.node(at).wait_for_alarms("no alarms"));
}

#[test]
fn a_write_that_waits_for_the_lock_is_cancelled_unless_it_repeats_an_applied_one() {
    let dir = TempDir::new("activity-users");
    let group = cluster("activity-lock", &dir);
    let (leader, follower) = (group.node(group.leader()), group.node(group.follower()));
    let insert = |node, user, key, x: i64| {
        start(node, user, key, "POST /db/execute", json!([["INSERT INTO t VALUES(?)", x]]))
    };
    end(insert(leader, "bob", "applied", 0));
    for (node, key) in
        [(leader, ""), (leader, "a"), (follower, ""), (follower, "b"), (follower, "applied")]
    {
        let held = call(leader, "ann", "POST /db/transactions", json!(["INSERT INTO t VALUES(1)"]));
        let (other, write) = (insert(node, "ann", "", 1), insert(node, "bob", key, 0));
        let [_, row] = ["ann", "bob"].map(|user| find(node, user, "waiting"));
        let status = if key.is_empty() {
            cancel(follower, "admin", &row)
        } else {
            cancel_own(node, "bob", key)
        };
        let expected = if key == "applied" { (404, false) } else { (200, true) };
        assert_eq!((status, end(write).text().contains("was cancelled")), expected, "{key}");
        let id = held.json()["transaction"].as_str().expect("an id").to_owned();
        call(leader, "ann", &format!("POST /db/transactions/{id}/commit"), Value::Null);
        end(other);
    }
    let counts = query(leader, "", "SELECT count(*) FROM t GROUP BY x");
    assert_eq!(counts["results"][0]["values"], json!([[1], [10]]));
}

#[test]
fn the_leader_runs_the_reads_of_a_follower_that_is_still_applying() {
    let mut group = Group::start("activity-behind", 3, &PATIENT);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    let (at, scratch) = (group.follower(), TempDir::new("activity-hold"));
    let hold = scratch.path().join("hold");
    let (launch, fault) = hold_writes(group.launches[at].clone(), "db.sqlite-wal", &hold);
    group.launches[at] = launch;
    group.stop(at);
    group.restart(at);
    group.assert_equal_copies(&["t"]);
    let (leader, follower) = (group.node(group.leader()), group.node(at));
    std::fs::write(&hold, "").expect("writable");
    fault.arm();
    leader.execute(r#"["INSERT INTO t VALUES(x'00ff')"]"#);
    let (sql, patient) = ("SELECT x FROM t", "linearizable_timeout=60s");
    let (least, exact) = (format!("min_index={}", applied(leader)), "exact");
    for more in ["", "associative", exact, &least] {
        let parameters = format!("{patient}&{more}");
        assert_eq!(query(follower, &parameters, sql), query(leader, &parameters, sql), "{more}");
    }
    let error = query(follower, patient, "SELECT y FROM t");
    assert_eq!(error["results"][0]["error"], "no such column: y");
    let step = json!({"stmt": {"sql": "SELECT hex(x) FROM t"}}).to_string();
    let reply =
        follower.client().post(&format!("/v1/execute?{patient}"), &step).expect("an answer");
    assert_eq!(reply.json()["result"]["rows"][0][0]["value"], "00FF", "{}", reply.text());
    // A result that is too large to travel is not read from the old replica either.
    let large = query(follower, "linearizable_timeout=1s", "SELECT zeroblob(9000000) FROM t");
    assert!(large["error"].as_str().is_some_and(|it| it.ends_with("waiting for fsm")), "{large}");
    assert!(applied(follower) < applied(leader));
    std::fs::remove_file(&hold).expect("it is there");
}
