//! What a session does below the protocols: turns, its own state, and how transactions end.

use crate::support::Node;
use crate::support::hrana::{LIMIT, Server, Stream, integer};
use serde_json::{Value, json};

fn sequence(stream: &mut Stream, sql: &str) -> Value {
    stream.send(json!([{"type": "sequence", "sql": sql}]))[0].take()
}

fn is_autocommit(stream: &mut Stream) -> bool {
    stream.send(json!([{"type": "get_autocommit"}]))[0]["response"]["is_autocommit"] == true
}

fn ended(node: &Node, outcome: &str) -> String {
    let metrics = node.client().get("/metrics").unwrap().text();
    let name = format!("ferrolite_transactions_total{{outcome=\"{outcome}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap().to_owned()
}

#[test]
fn a_silent_client_loses_its_turn_and_is_judged_by_what_it_was_told() {
    let server = Server::start(&["-write-lock-idle=1s"]);
    let mut stream = Stream::of(&server.node);
    stream.run("BEGIN IMMEDIATE");
    stream.run("INSERT INTO t VALUES(1)");
    // It waits for the end of the turn, and names the same rowid.
    server.node.execute(r#"["INSERT INTO t(rowid, a) VALUES(1, 2)"]"#);
    assert_eq!(stream.error("COMMIT")["code"], "SQLITE_BUSY");
    stream.run("ROLLBACK");
    stream.run("BEGIN CONCURRENT");
    stream.run("UPDATE t SET a = a + 10 WHERE rowid = 1");
    server.node.execute(r#"["INSERT INTO t VALUES(3)"]"#);
    stream.run("COMMIT");
    assert_eq!(server.node.number("SELECT sum(a) FROM t"), 12 + 3);
    assert_eq!([ended(&server.node, "conflict"), ended(&server.node, "committed")], ["1", "1"]);
}

#[test]
fn a_load_ends_open_transactions_and_nothing_of_them_runs_afterwards() {
    let server = Server::start(&[]);
    let file = server.node.client().get("/db/backup").unwrap().body;
    let mut stream = Stream::of(&server.node);
    stream.run("BEGIN CONCURRENT");
    stream.run("INSERT INTO t VALUES(1)");
    assert_eq!(server.node.client().call("POST", "/db/load", &[], &file).unwrap().status, 200);
    for sql in ["INSERT INTO t VALUES(2)", "SELECT 1", "COMMIT"] {
        assert!(!is_autocommit(&mut stream));
        assert_eq!(stream.error(sql)["code"], "SQLITE_BUSY");
    }
    assert_eq!(sequence(&mut stream, "BEGIN; INSERT INTO t VALUES(3)")["type"], "ok");
    stream.run("COMMIT");
    assert_eq!(server.node.number("SELECT sum(a) FROM t"), 3);
}

#[test]
fn a_script_that_fails_leaves_its_transaction_open() {
    let server = Server::start(&[]);
    let mut stream = Stream::of(&server.node);
    let script =
        "INSERT INTO t VALUES(1); BEGIN; INSERT INTO t VALUES(2); INSERT INTO t VALUES(1); COMMIT";
    assert_eq!(sequence(&mut stream, script)["error"]["code"], "SQLITE_CONSTRAINT");
    assert!(!is_autocommit(&mut stream));
    assert_eq!(integer(&stream.run("SELECT sum(a) FROM t")), 1 + 2);
    stream.run("ROLLBACK");
    let script = "INSERT INTO t VALUES(4); VACUUM; SAVEPOINT s; INSERT INTO t VALUES(8); RELEASE s;
        BEGIN; INSERT INTO t VALUES(16); INSERT OR ROLLBACK INTO t VALUES(1); COMMIT";
    assert_eq!(sequence(&mut stream, script)["error"]["code"], "SQLITE_CONSTRAINT");
    assert!(is_autocommit(&mut stream));
    assert_eq!(server.node.number("SELECT sum(a) FROM t"), 1 + 4 + 8);
}

/// The first value or the error of each step.
fn batch(stream: &mut Stream, steps: &[&str]) -> Vec<String> {
    let steps: Vec<_> = steps.iter().map(|sql| json!({"stmt": {"sql": sql}})).collect();
    let answer = stream.send(json!([{"type": "batch", "batch": {"steps": steps}}]));
    let result = &answer[0]["response"]["result"];
    let text = |at: usize| {
        let value = result["step_results"][at]["rows"][0][0]["value"].as_str();
        value.or(result["step_errors"][at]["message"].as_str()).unwrap_or("").to_owned()
    };
    (0..steps.len()).map(text).collect()
}

#[test]
fn temporary_tables_and_counters_outlast_a_rollback_in_their_batch() {
    let server = Server::start(&[]);
    let mut stream = Stream::of(&server.node);
    let (scratch, fails) =
        ("CREATE TEMP TABLE s AS SELECT 1 a", "INSERT OR ROLLBACK INTO t SELECT a FROM s");
    let results = batch(
        &mut stream,
        &[
            scratch,
            fails,
            fails,
            "BEGIN",
            "INSERT INTO t VALUES(2)",
            fails,
            "COMMIT",
            "INSERT INTO t SELECT a + 3 FROM s",
            "SELECT total_changes()",
            "DROP TABLE s",
        ],
    );
    assert!(results[2].contains("UNIQUE") && results[5].contains("UNIQUE"), "{results:?}");
    assert_eq!(results[7..], ["", "3", ""]);
    assert_eq!(server.node.number("SELECT sum(a) FROM t"), 1 + 4);

    let scratch = "CREATE TEMP VIEW s AS SELECT 1 a";
    let results = batch(&mut stream, &[&[scratch][..], &[fails; 10]].concat());
    assert!(results[1..9].iter().all(|it| it.contains("UNIQUE")), "{results:?}");
    assert!(results[9..].iter().all(|it| it.contains("too many errors")), "{results:?}");

    let pair = ["INSERT INTO t SELECT max(a) + 1 FROM t", "INSERT OR ROLLBACK INTO t VALUES(1)"];
    let results = batch(&mut stream, &pair.repeat(20));
    assert!(
        results.chunks(2).all(|it| it[0].is_empty() && it[1].contains("UNIQUE")),
        "{results:?}"
    );
    assert_eq!(server.node.number("SELECT count(*) FROM t"), 2 + 20);
}

#[test]
fn a_script_with_a_temporary_table_reports_the_error_that_leaves_its_transaction_open() {
    let server = Server::start(&[]);
    let mut stream = Stream::of(&server.node);
    stream.run("CREATE TABLE child(a REFERENCES t(a) DEFERRABLE INITIALLY DEFERRED)");
    let script = "CREATE TEMP VIEW s AS SELECT 7 a; INSERT INTO t VALUES(1);
        BEGIN; INSERT INTO child SELECT a FROM s; COMMIT";
    // This one would lose rows, so none of it is kept.
    let error = sequence(&mut stream, &script.replace("VIEW", "TABLE"))["error"].to_string();
    assert!(error.contains("s has rows") && error.contains("FOREIGN KEY"), "{error}");
    assert!(is_autocommit(&mut stream) && server.count() == 0);
    assert!(sequence(&mut stream, script)["error"].to_string().contains("FOREIGN KEY"));
    assert!(!is_autocommit(&mut stream));
    assert!(stream.error("INSERT INTO t VALUES(7)").to_string().contains("temporary tables"));
    stream.run("ROLLBACK");
    assert_eq!(server.node.number("SELECT sum(a) FROM t"), 1);
    assert_eq!(server.node.number("SELECT count(*) FROM child"), 0);
}

#[test]
fn pragmas_and_counters_last_from_request_to_request() {
    let server = Server::start(&[]);
    let (mut stream, mut other) = (Stream::of(&server.node), Stream::of(&server.node));
    stream.run("CREATE TABLE child(a REFERENCES t(a))");
    stream.run("PRAGMA foreign_keys = OFF");
    stream.run("INSERT INTO child(rowid, a) VALUES(7, 1), (8, 1)");
    assert_eq!(other.error("INSERT INTO child VALUES(1)")["code"], "SQLITE_CONSTRAINT");
    for (sql, ours, theirs) in [
        ("PRAGMA foreign_keys", 0, 1),
        ("SELECT last_insert_rowid()", 8, 0),
        ("SELECT changes()", 2, 0),
    ] {
        assert_eq!((integer(&stream.run(sql)), integer(&other.run(sql))), (ours, theirs), "{sql}");
    }
}

#[test]
fn triggers_nest_as_deep_in_a_transaction_as_in_the_log() {
    const DEPTH: usize = 990;
    let server = Server::start(&[]);
    // The schema takes seconds of CPU time in one thread, which other tests can starve.
    let mut stream = Stream::of(&server.node).with_timeout(5 * LIMIT);
    let link = |n| {
        let insert = format!(
            "INSERT INTO t{} VALUES({}new.a)",
            n + 1,
            "- ".repeat(if n == DEPTH - 1 { 900 } else { 0 })
        );
        format!(
            "CREATE TABLE t{n}(a); CREATE TRIGGER g{n} AFTER INSERT ON t{n} BEGIN {insert}; END;"
        )
    };
    let chain: String = (0..DEPTH).map(link).collect();
    assert_eq!(sequence(&mut stream, &format!("{chain} CREATE TABLE t{DEPTH}(a)"))["type"], "ok");
    for sql in ["BEGIN", "INSERT INTO t0 VALUES(5)", "COMMIT"] {
        stream.run(sql);
    }
    assert_eq!(server.node.number(&format!("SELECT a FROM t{DEPTH}")), 5);
}

#[test]
fn a_request_can_use_temporary_tables() {
    let server = Server::start(&[]);
    let post = |path: &str, body: Value| {
        server.node.client().post(path, &body.to_string()).unwrap().json()["results"].take()
    };
    let create = "CREATE TEMP TABLE s(a INT); INSERT INTO s VALUES(1)";
    let body = json!([
        create,
        ["INSERT INTO s VALUES(?)", 2],
        "INSERT INTO t SELECT a FROM s",
        "SELECT a FROM s",
        "DROP TABLE s"
    ]);
    let results = post("/db/request", body.clone());
    assert_eq!(results[2], json!({"last_insert_id": 2, "rows_affected": 2}));
    assert_eq!(results[3], json!({"columns": ["a"], "types": ["int"], "values": [[1], [2]]}));
    server.node.execute(r#"["DELETE FROM t WHERE a = 1"]"#);
    let results = post("/db/execute?transaction", body);
    assert_eq!(
        results.as_array().unwrap()[2..],
        [json!({"error": "UNIQUE constraint failed: t.a"})]
    );
    assert_eq!(post("/db/request", json!(["SELECT a FROM s"]))[0]["error"], "no such table: s");
    assert_eq!(server.count(), 1);
}
