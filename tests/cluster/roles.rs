//! Roles on real nodes whose credentials files differ. `tests/outside/grants` has the matrix of
//! rights, statements and routes.

use crate::support::changes::Listener;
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
        {"username": "clerk", "password": "p", "perms": ["execute", "changes"], "roles": ["sensor"]},
        {"username": "watcher", "password": "p", "perms": ["changes"]},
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
fn returning_shows_a_user_with_execute_only_what_that_user_may_read() {
    let dir = TempDir::new("roles-returning");
    let group = Group::start("returning", 2, &[&users(&dir, "users", json!({"a": ["read"]}))]);
    let create = "CREATE TABLE a(v); CREATE TABLE b(v); INSERT INTO a VALUES('open'); \
                  INSERT INTO b VALUES('s3cret')";
    assert!(!post(group.node(0), "admin", "/db/execute", None, json!([create])).contains("error"));
    for (user, sql, expected) in [
        ("writer", "UPDATE b SET v = v RETURNING v", "permission denied for table b"),
        ("writer", "UPDATE b SET v = v WHERE v <> 'returning'", ""),
        ("clerk", "DELETE FROM b returning *", "permission denied for table b"),
        (
            "clerk",
            "UPDATE a SET v = (SELECT v FROM b) RETURNING v",
            "permission denied for table b",
        ),
        ("clerk", "UPDATE a SET v = v RETURNING v", "open"),
        ("admin", "UPDATE b SET v = v RETURNING v", "s3cret"),
    ] {
        let execute = json!({"type": "execute", "stmt": {"sql": sql}});
        let begin = json!({"type": "execute", "stmt": {"sql": "BEGIN"}});
        let close = json!({"type": "close"});
        let mut routes = vec![
            ("/db/execute", json!([sql])),
            ("/db/execute?transaction", json!(["CREATE TABLE IF NOT EXISTS c(v)", sql])),
            ("/v2/pipeline", json!({"requests": [execute, close]})),
            ("/v2/pipeline", json!({"requests": [begin, execute, close]})),
        ];
        routes.extend((user != "writer").then(|| ("/db/request", json!([sql]))));
        for (path, body) in routes {
            for node in [group.node(0), group.node(1)] {
                let answer = post(node, user, path, None, body.clone());
                let is_right = match expected {
                    "" => !answer.contains("error") && answer.contains("affected"),
                    _ => answer.contains(expected),
                };
                assert!(is_right, "{user}, {path}, {body}: {answer}");
                assert_eq!(answer.contains("s3cret"), user == "admin", "{user}, {path}: {answer}");
            }
        }
    }
}

#[test]
fn a_subscriber_who_may_read_none_of_its_tables_is_refused() {
    let dir = TempDir::new("roles-changes");
    let auth = users(&dir, "users", json!({"a": ["read"], "b": ["insert"]}));
    let node = Node::start(&dir.path().join("data"), &[&auth, "-changes-size=32MB"]);
    post(&node, "admin", "/db/execute", None, json!(["CREATE TABLE a(v); CREATE TABLE b(v)"]));
    let open = |user: &str, target: &str| {
        let header = format!("Authorization: Basic {}\r\n", STANDARD.encode(format!("{user}:p")));
        Listener::open(node.port(), target, &header).expect("the node answers")
    };
    for (user, target, is_refused) in [
        ("watcher", "/db/changes", true),
        ("clerk", "/db/changes?tables=b", true),
        ("clerk", "/db/changes?tables=a,b", false),
        ("admin", "/db/changes?tables=b", false),
    ] {
        let status = open(user, target).err().map(|refusal| refusal.0);
        assert_eq!(status, is_refused.then_some(401), "{user}, {target}");
    }
    let mut stream = open("clerk", "/db/changes").expect("it may read a");
    users(&dir, "users", json!({"b": ["insert"]}));
    poll("the end of the stream", LIMIT, || {
        post(&node, "admin", "/db/execute", None, json!(["INSERT INTO a VALUES(1)"]));
        stream.next().is_none().then_some(())
    });
}
