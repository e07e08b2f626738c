//! Idempotency keys over Hrana: the outcome of a lost COMMIT, and short-lived keys.

use crate::support::group::{Group, status};
use crate::support::hrana::{LIMIT, Server, Stream, create_table, execute, open_transactions};
use crate::support::{Node, Reply, poll};
use serde_json::{Value, json};

const SHORT: (&str, &str) = ("Idempotency-Key-Lifetime", "short");

fn send(node: &Node, baton: &Value, sql: &str, headers: &[(&str, &str)]) -> Reply {
    let body = json!({"baton": baton, "requests": [execute(sql)]}).to_string();
    let mut client = node.client().with_timeout(LIMIT);
    client.call("POST", "/v3/pipeline", headers, body.as_bytes()).expect("the node answers")
}

/// "ok" or the code of the error, once the outcome is known.
fn commit(node: &Node, baton: &Value, headers: &[(&str, &str)]) -> String {
    poll("an outcome", LIMIT, || {
        let reply = send(node, baton, "COMMIT", headers);
        assert_eq!(reply.status, 200, "{}", reply.text());
        let code = reply.json()["results"][0]["error"]["code"].as_str().unwrap_or("ok").to_owned();
        (code != "OUTCOME_UNKNOWN").then_some(code)
    })
}

/// The baton of an open transaction that has inserted a row.
fn open(node: &Node, begin: &str) -> Value {
    let mut stream = Stream::of(node);
    stream.run(begin);
    stream.run("SELECT count(*) FROM t");
    stream.run("INSERT INTO t SELECT count(*) FROM t");
    stream.baton
}

#[test]
fn a_repeated_commit_gets_its_outcome_on_any_node() {
    let mut group = Group::start("hrana-commits", 3, &[]);
    create_table(group.node(0));
    let holder = group.leader();
    let (one, other) = ((holder + 1) % 3, (holder + 2) % 3);
    let (daily, short) = ([("Idempotency-Key", "a")], [("Idempotency-Key", "b"), SHORT]);
    let conflicted = open(group.node(holder), "BEGIN CONCURRENT");
    let committed = [&daily[..], &short].map(|headers| {
        let baton = open(group.node(holder), "BEGIN IMMEDIATE");
        for at in [one, other, holder] {
            assert_eq!(commit(group.node(at), &baton, headers), "ok");
        }
        (baton, headers)
    });
    assert_eq!(commit(group.node(one), &conflicted, &short), "SQLITE_BUSY");
    assert_eq!(status(group.node(holder), "idempotency.keys"), 2, "those of the first commit");
    let lost = open(group.node(holder), "BEGIN IMMEDIATE");
    group.kill(holder);
    for at in [one, other] {
        for (baton, headers) in &committed {
            assert_eq!(commit(group.node(at), baton, headers), "ok");
            // That the key has committed another transaction does not count.
            assert_eq!(commit(group.node(at), &lost, headers), "SQLITE_ERROR");
            assert_eq!(commit(group.node(at), &conflicted, headers), "SQLITE_ERROR");
        }
    }
    assert_eq!(group.node(one).number("SELECT count(*) FROM t"), 2);
}

#[test]
fn a_commit_that_was_said_to_have_failed_is_never_applied() {
    let group = Group::start("hrana-verdict", 3, &[]);
    create_table(group.node(0));
    let (holder, other) = (group.node(group.follower()), group.node(group.leader()));
    let (baton, key) = (open(holder, "BEGIN CONCURRENT"), [("Idempotency-Key", "k"), SHORT]);
    holder.signal(libc::SIGSTOP);
    let body = json!({"baton": baton, "requests": [execute("COMMIT")]}).to_string();
    let verdict = poll("an outcome", LIMIT, || {
        let mut client = other.client().with_timeout(LIMIT);
        let reply = client.call("POST", "/v3/pipeline?timeout=1s", &key, body.as_bytes());
        let code = reply.expect("an answer").json()["results"][0]["error"]["code"].take();
        (code != "OUTCOME_UNKNOWN").then_some(code)
    });
    assert_eq!(verdict, "SQLITE_ERROR");
    // The forwarded COMMIT arrives only now.
    holder.signal(libc::SIGCONT);
    poll("the end of the transaction", LIMIT, || {
        assert_ne!(commit(holder, &baton, &key), "ok");
        (open_transactions(holder) == 0).then_some(())
    });
    assert_eq!(other.number("SELECT count(*) FROM t"), 0);
}

#[test]
fn a_repeated_commit_ends_a_transaction_that_the_first_has_left_open() {
    let server = Server::start(&[]);
    server
        .node
        .execute(r#"["CREATE TABLE child(a REFERENCES t(a) DEFERRABLE INITIALLY DEFERRED)"]"#);
    let (mut stream, key) = (Stream::of(&server.node), [("Idempotency-Key", "k")]);
    stream.run("BEGIN");
    stream.run("INSERT INTO child VALUES(1)");
    assert_eq!(commit(&server.node, &stream.baton, &key), "SQLITE_CONSTRAINT");
    let repeated = send(&server.node, &stream.baton, "COMMIT", &key).json();
    assert_eq!(repeated["results"][0]["error"]["code"], "SQLITE_ERROR");
    assert_eq!(open_transactions(&server.node), 0);
    stream.baton = repeated["baton"].clone();
    stream.run("ROLLBACK");
}

#[test]
fn a_short_lived_key_writes_once_and_is_outside_the_budget() {
    let server = Server::start(&[]);
    let (key, insert) = ("k".repeat(200), "INSERT INTO t VALUES(NULL)");
    let (key, late) = (("Idempotency-Key", &*key), ("Idempotency-Key-Age", "86400.5"));
    for headers in [&[key, SHORT][..], &[key, SHORT], &[key], &[key, SHORT, late]] {
        let result = send(&server.node, &Value::Null, insert, headers).json()["results"].take();
        assert_eq!(result[0]["response"]["result"]["last_insert_rowid"], "1", "{result}");
    }
    let execute = |headers: &[_]| {
        let body = json!([insert]).to_string();
        server.node.client().call("POST", "/db/execute", headers, body.as_bytes()).unwrap()
    };
    let key = ("Idempotency-Key", "plain");
    assert_eq!([(); 2].map(|()| execute(&[key, SHORT]).status), [200; 2]);
    for wrong in [[("Idempotency-Key-Lifetime", "long"), late], [SHORT, (late.0, "-1")]] {
        assert_eq!(execute(&[key, wrong[0], wrong[1]]).status, 400);
    }
    assert_eq!(server.count(), 2);
    assert_eq!(status(&server.node, "idempotency.keys"), 0);
}
