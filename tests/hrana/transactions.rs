//! `/db/transactions` on one node.

use crate::support::hrana::{Server, execute, open_transactions};
use crate::support::{Node, Reply};
use ferrolite_sqlite::{Access, Connection};
use serde_json::json;

pub fn post(node: &Node, path: &str, body: &str) -> Reply {
    node.client().post(path, body).expect("the node answers")
}

/// Returns the path of the transaction.
pub fn begin(node: &Node, query: &str, body: &str) -> String {
    let answer = post(node, &format!("/db/transactions{query}"), body).json();
    let id = answer["transaction"].as_str().unwrap_or_else(|| panic!("no id: {answer}"));
    format!("/db/transactions/{id}")
}

#[test]
fn a_transaction_sees_its_own_writes_and_others_see_them_after_the_commit() {
    let server = Server::start(&[]);
    let node = &server.node;
    for (end, count) in [("rollback", 0), ("commit", 2)] {
        let path = begin(node, "", r#"[["INSERT INTO t VALUES(?)", 1]]"#);
        let body = r#"["INSERT INTO t VALUES(1)", "INSERT INTO t VALUES(2)", "SELECT sum(a) AS n FROM t"]"#;
        let results = json!([
            {"error": "UNIQUE constraint failed: t.a"},
            {"last_insert_id": 2, "rows_affected": 1},
            {"columns": ["n"], "types": ["integer"], "values": [[3]]},
        ]);
        assert_eq!(post(node, &format!("{path}?keep_going"), body).json()["results"], results);
        assert_eq!(server.count(), 0);
        assert_eq!(post(node, &format!("{path}/{end}"), "").json(), json!({"results": []}));
        assert_eq!((server.count(), open_transactions(node)), (count, 0));
        assert_eq!(post(node, &path, r#"["DELETE FROM t"]"#).status, 404);
        // Asking again tells the truth, and does nothing.
        assert_eq!(
            post(node, &format!("{path}/commit"), "").status,
            if count > 0 { 200 } else { 409 }
        );
        assert_eq!(post(node, &format!("{path}/rollback"), "").status, 404);
        assert_eq!(server.count(), count);
    }
}

#[test]
fn nothing_runs_after_a_statement_that_ends_the_transaction() {
    let server = Server::start(&[]);
    let path = begin(&server.node, "", "") + "?keep_going";
    let script =
        b"INSERT INTO t VALUES(1); INSERT OR ROLLBACK INTO t VALUES(1); INSERT INTO t VALUES(2)";
    let reply = server.node.client().call("POST", &path, &[("Content-Type", "text/plain")], script);
    let answer = reply.expect("the node answers").json();
    assert_eq!(answer["results"][2]["error"], "not run: the transaction has ended");
    assert_eq!((answer.get("transaction"), server.count()), (None, 0));
}

#[test]
fn a_commit_fails_if_what_the_transaction_has_read_has_changed() {
    let server = Server::start(&[]);
    let node = &server.node;
    let path = begin(node, "?mode=deferred", r#"["SELECT count(*) FROM t"]"#);
    node.execute(r#"["INSERT INTO t VALUES(1)"]"#);
    post(node, &path, r#"["INSERT INTO t VALUES(2)"]"#);
    let reply = post(node, &format!("{path}/commit"), "");
    assert_eq!(
        (reply.status, &reply.json()["code"]),
        (409, &json!("SQLITE_BUSY")),
        "{}",
        reply.text()
    );
    assert_eq!((server.count(), open_transactions(node)), (1, 0));
}

#[test]
fn a_bad_request_is_refused_and_leaves_the_transaction_open() {
    let server = Server::start(&[]);
    let node = &server.node;
    let path = begin(node, "", r#"["INSERT INTO t VALUES(1)"]"#);
    for (path, body, status) in [
        ("/db/transactions?mode=soon".to_owned(), "", 400),
        ("/db/transactions/none".to_owned(), "", 404),
        (format!("{path}x/commit"), "", 404),
        (format!("{path}/dance"), "", 404),
        (path.clone(), "[", 400),
        (format!("{path}/commit"), r#"["DELETE FROM t"]"#, 400),
        (format!("{path}/commit"), "[]", 200),
    ] {
        assert_eq!(post(node, &path, body).status, status, "{path} {body}");
    }
    assert_eq!(server.count(), 1);
}

#[test]
fn parameters_are_bound_as_by_a_request() {
    let server = Server::start(&[]);
    let node = &server.node;
    let body = json!([
        ["SELECT ?", 1, 2],
        ["SELECT 1", 2],
        ["SELECT :a, :b", {"a": 1, "b": 2, "c": 3}],
        ["SELECT :a, :b", {"a": 1, "c": 3}],
        ["SELECT ?, ?", 1],
        ["SELECT :a", {":a": 1}],
        ["INSERT INTO t VALUES(?) RETURNING a", null, 2],
    ])
    .to_string();
    let mut expected = post(node, "/db/request?keep_going", &body).json()["results"].take();
    let results = expected.as_array().expect("a list");
    let is_bound = Vec::from_iter(results.iter().map(|it| it.get("error").is_none()));
    assert_eq!(is_bound, [false, false, true, false, false, false, false], "{expected}");
    // SQLite binds NULL there, and a transaction marks what only a node refuses.
    expected[4]["code"] = json!("REFUSED");
    let path = begin(node, "", "");
    assert_eq!(post(node, &format!("{path}?keep_going"), &body).json()["results"], expected);
    assert_eq!(post(node, &format!("{path}/commit"), "").status, 200);
    let temporary = r#"["CREATE TEMP TABLE s(a)", ["INSERT INTO s VALUES(?)", 1, 2]]"#;
    let answer = post(node, "/db/request", temporary).json();
    assert_eq!(answer["results"][1]["error"], expected[0]["error"]);
    assert_eq!(server.count(), 0);
}

#[test]
fn a_commit_whose_key_has_expired_is_called_unknown() {
    let mut server = Server::start(&[]);
    let old = begin(&server.node, "", r#"["INSERT INTO t VALUES(1)"]"#);
    let committed = post(&server.node, &format!("{old}/commit?raft_index"), "").json();
    let index = committed["raft_index"].as_u64().expect("an index");
    server.node.terminate();
    // What time does to short-lived keys: their rows go, and row 15 tells up to which index.
    let path = server.dir.path().join("data/db.sqlite");
    let database = Connection::open(&path, Access::ReadWrite, None).expect("a database");
    let expire = format!(
        "DELETE FROM sqlite_ferrolite WHERE id BETWEEN 1 << 60 AND (1 << 60) + (1 << 33);
         UPDATE sqlite_ferrolite SET value = x'01{0:064x}{1:016x}{0:064x}' WHERE id = 15",
        0,
        index.swap_bytes()
    );
    database.execute(&expire).expect("the table of the node is there");
    drop(database);
    server.node = Node::launch(&server.node).clone().start();
    let node = &server.node;
    // A key that only the retry has does not make the verdict one that lasts a day.
    for headers in [&[("Idempotency-Key", "late")][..], &[]] {
        let reply = node.client().call("POST", &format!("{old}/commit"), headers, b"");
        let reply = reply.expect("an answer");
        assert_eq!((reply.status, &reply.json()["code"]), (410, &json!("OUTCOME_UNKNOWN")));
    }
    let new = begin(node, "", r#"["INSERT INTO t VALUES(2)"]"#);
    post(node, &format!("{new}/rollback"), "");
    assert_eq!((post(node, &format!("{new}/commit"), "").status, server.count()), (409, 1));
}

#[test]
fn a_concurrent_request_wastes_no_more_rowids_than_it_uses() {
    let server = Server::start(&[]);
    let small = ["INSERT INTO t VALUES(NULL)"; 200];
    let large = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 10000) \
                 INSERT INTO t SELECT NULL FROM c";
    let body = json!([&small[..], &[large], &small].concat()).to_string();
    let path = begin(&server.node, "?mode=concurrent", &body);
    let committed = post(&server.node, &format!("{path}/commit?raft_index"), "").json();
    assert!(committed["raft_index"].as_u64().is_some_and(|entries| entries < 40), "{committed}");
    server.node.execute(&json!([small[0]]).to_string());
    assert_eq!(server.count(), 10_401);
    assert!(server.node.number("SELECT max(rowid) FROM t") <= 2 * 10_401);
}

/// The status of a commit. `key` may be empty.
fn commit(node: &Node, path: &str, key: &str) -> u16 {
    let headers = Vec::from_iter((!key.is_empty()).then_some(("Idempotency-Key", key)));
    node.client().call("POST", &format!("{path}/commit"), &headers, b"").expect("an answer").status
}

#[test]
fn a_commit_keeps_its_verdict_whatever_else_uses_its_key() {
    let mut server = Server::start(&[]);
    let (node, key) = (&server.node, &*"k".repeat(200));
    let open = || {
        begin(
            node,
            "?mode=concurrent",
            r#"["SELECT count(*) FROM t", "INSERT INTO t VALUES(NULL)"]"#,
        )
    };
    let conflicted = open();
    node.execute(r#"["INSERT INTO t VALUES(1)"]"#);
    assert_eq!([(); 2].map(|()| commit(node, &conflicted, key)), [409; 2]);
    let duplicate = begin(node, "?mode=concurrent", r#"["INSERT INTO t VALUES(2)"]"#);
    let retry = open();
    assert_eq!([&retry, &duplicate].map(|path| commit(node, path, key)), [200, 409]);
    let without_key = open();
    assert_eq!(commit(node, &without_key, ""), 200);
    let undone = open();
    post(node, &format!("{undone}/rollback"), "");

    server.node.terminate();
    server.node = Node::launch(&server.node).clone().start();
    let node = &server.node;
    for key in [key, "", "another"] {
        let all = [&retry, &without_key, &conflicted, &duplicate, &undone];
        assert_eq!(all.map(|path| commit(node, path, key)), [200, 200, 409, 409, 409], "{key}");
    }
    assert_eq!(server.count(), 3);
    // Without a baton, nothing says which transaction a repeated COMMIT means.
    let body = json!({"requests": [execute("COMMIT")]}).to_string();
    let reply =
        node.client().call("POST", "/v3/pipeline", &[("Idempotency-Key", key)], body.as_bytes());
    assert_eq!(reply.expect("an answer").json()["results"][0]["error"]["code"], "OUTCOME_UNKNOWN");
}
