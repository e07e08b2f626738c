//! Roles on real nodes whose credentials files differ. `tests/outside/grants` has the matrix of
//! rights, statements and routes.

use crate::support::group::{Group, LIMIT};
use crate::support::{Node, TempDir, poll};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// Gives the flag for a file in which `pump` has these grants.
fn users(dir: &TempDir, name: &str, tables: Value) -> String {
    let users = json!([
        {"role": "sensor", "tables": tables},
        {"username": "*", "perms": ["ready", "status", "join"]},
        {"username": "admin", "password": "p", "perms": ["all"]},
        {"username": "writer", "password": "p", "perms": ["execute"]},
        {"username": "pump", "password": "p", "roles": ["sensor"]},
    ]);
    let path = dir.path().join(name);
    std::fs::write(&path, users.to_string()).expect("the file can be written");
    format!("-auth={}", path.display())
}

fn post(node: &Node, user: &str, path: &str, key: Option<&str>, body: Value) -> String {
    let authorization = format!("Basic {}", STANDARD.encode(format!("{user}:p")));
    let mut headers =
        vec![("Authorization", &*authorization), ("Content-Type", "application/json")];
    headers.extend(key.map(|key| ("Idempotency-Key", key)));
    let reply = node.client().call("POST", path, &headers, body.to_string().as_bytes());
    reply.expect("the node answers").text()
}

/// A leader that grants inserts into `a` and `b`, and a follower that does so for `a` and `c`.
fn pair(dir: &TempDir, name: &str, flags: &[&str]) -> Group {
    let mut group = Group::plan(name);
    for other in ["b", "c"] {
        let auth = users(dir, other, json!({"a": ["insert"], other: ["insert"]}));
        group.add(&[&[auth.as_str()], flags].concat());
    }
    let create = json!(["CREATE TABLE a(v); CREATE TABLE b(v); CREATE TABLE c(v)"]);
    assert!(!post(group.node(0), "admin", "/db/execute", None, create).contains("error"));
    poll("the tables on the follower", LIMIT, || {
        (counts(group.node(1)) == json!([0, 0, 0])).then_some(())
    });
    group
}

fn counts(node: &Node) -> Value {
    let sql = "SELECT (SELECT count(*) FROM a), (SELECT count(*) FROM b), (SELECT count(*) FROM c)";
    let answer = post(node, "admin", "/db/query?level=linearizable", None, json!([sql]));
    serde_json::from_str::<Value>(&answer).unwrap_or_default()["results"][0]["values"][0].clone()
}

/// Inserts in an interactive transaction, and gives the answers up to the first error.
fn transact(node: &Node, user: &str, table: &str) -> String {
    let insert = json!([format!("INSERT INTO {table} VALUES(1)")]);
    let begun = post(node, user, "/db/transactions?mode=concurrent", None, insert);
    let answer: Value = serde_json::from_str(&begun).unwrap_or_default();
    let Some(id) = answer["transaction"].as_str() else { return begun };
    begun.clone() + &post(node, user, &format!("/db/transactions/{id}/commit"), None, json!([]))
}

#[test]
fn a_forwarded_write_needs_the_grants_of_both_nodes() {
    let dir = TempDir::new("roles-files");
    let group = pair(&dir, "roles-both", &[]);
    for (table, is_allowed) in [("a", true), ("b", false), ("c", false)] {
        let insert = || json!([format!("INSERT INTO {table} VALUES(1)")]);
        let answer = post(group.node(1), "pump", "/db/execute", None, insert());
        let refusal = format!("permission denied for table {table}");
        assert_eq!(!answer.contains(&refusal), is_allowed, "{answer}");
        post(group.node(1), "pump", "/db/execute?queue&wait", None, insert());
        let answers = transact(group.node(1), "pump", table);
        assert_eq!(!answers.contains("error"), is_allowed, "{answers}");
    }
    assert_eq!(counts(group.node(1)), json!([3, 0, 0]));
}

#[test]
fn a_user_who_may_only_write_has_concurrent_transactions_on_a_follower() {
    let dir = TempDir::new("roles-files");
    let group = pair(&dir, "roles-writer", &[]);
    let answers = transact(group.node(1), "writer", "b");
    assert!(!answers.contains("error"), "{answers}");
    assert_eq!(counts(group.node(1)), json!([0, 1, 0]));
}

#[test]
fn a_stored_response_goes_only_to_its_user() {
    let dir = TempDir::new("roles-files");
    let group = pair(&dir, "roles-keys", &[]);
    let send = |at, user, sql| {
        post(group.node(at), user, "/v1/execute", Some("order-1"), json!({"stmt": {"sql": sql}}))
    };
    let insert = "INSERT INTO a SELECT 'sec' || 'ret' RETURNING v";
    assert!(send(0, "admin", insert).contains("secret"));
    for (at, sql) in [(0, insert), (1, insert), (0, "COMMIT"), (1, "COMMIT")] {
        let answer = send(at, "writer", sql);
        assert!(answer.contains("by another user") && !answer.contains("secret"), "{answer}");
    }
    assert!(send(1, "admin", insert).contains("secret"));
    assert_eq!(counts(group.node(1)), json!([1, 0, 0]));
}

#[test]
fn below_level_5_grants_allow_no_write() {
    let dir = TempDir::new("roles-files");
    let group = pair(&dir, "roles-level", &["-feature-level-max=4"]);
    for (at, path) in [(0, "/db/execute"), (1, "/db/request"), (0, "/db/execute?queue")] {
        let answer = post(group.node(at), "pump", path, None, json!(["INSERT INTO a VALUES(1)"]));
        assert!(answer.contains("feature level 5"), "{answer}");
    }
    assert!(transact(group.node(0), "pump", "a").contains("feature level 5"));
    assert_eq!(counts(group.node(0)), json!([0, 0, 0]));
}
