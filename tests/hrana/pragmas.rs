//! Through a driver, a PRAGMA takes effect, is harmless, or is an error that says why.

use crate::support::group::Group;
use crate::support::hrana::{Server, Socket, Stream, create_table, execute, integer};
use serde_json::{Value, json};

fn script(stream: &mut Stream, sql: &str) -> Value {
    stream.send(json!([{"type": "sequence", "sql": sql}]))[0].take()
}

/// The columns and values, as `a=1 b=2`.
fn shown(response: &Value) -> String {
    let result = &response["result"];
    let rows = result["rows"].as_array().unwrap().iter().flat_map(|it| it.as_array().unwrap());
    let pairs = result["cols"].as_array().unwrap().iter().zip(rows);
    let pair = |(name, value): (&Value, &Value)| format!("{}={}", name["name"], value["value"]);
    Vec::from_iter(pairs.map(pair)).join(" ").replace('"', "")
}

#[test]
fn housekeeping_succeeds_with_the_rows_of_sqlite() {
    let server = Server::start(&[]);
    let mut stream = Stream::of(&server.node);
    let cases = [
        ("wal_checkpoint", "busy=0 log=0 checkpointed=0"),
        ("main.wal_checkpoint(TRUNCATE)", "busy=0 log=0 checkpointed=0"),
        ("journal_mode", "journal_mode=wal"),
        ("busy_timeout = 100", "timeout=5000"),
        ("mmap_size = 268435456", "mmap_size=0"),
        ("journal_size_limit = -1", "journal_size_limit=-1"),
        ("locking_mode = NORMAL", "locking_mode=normal"),
        ("synchronous", "synchronous=2"),
        ("auto_vacuum = FULL", ""),
        ("auto_vacuum", "auto_vacuum=0"),
        ("incremental_vacuum(10)", ""),
        ("optimize", ""),
        ("shrink_memory", ""),
        ("temp.cache_size = -2000", ""),
        ("temp_store = MEMORY", ""),
        ("query_only", "query_only=0"),
    ];
    for begin in ["SELECT 1", "BEGIN"] {
        stream.run(begin);
        for (pragma, expected) in cases {
            let sql = format!("PRAGMA {pragma}");
            assert_eq!(stream.send(json!([{"type": "describe", "sql": sql}]))[0]["type"], "ok");
            assert_eq!(shown(&stream.run(&sql)), expected, "{begin}; {sql}");
        }
        for pragma in ["key = 'a'", "locking_mode = EXCLUSIVE", "case_sensitive_like = 1"] {
            let error = stream.error(&format!("PRAGMA {pragma}")).to_string();
            assert!(error.contains("disallowed pragma: "), "{error}");
        }
    }
    stream.run("COMMIT");
    let all = String::from_iter(cases.map(|(pragma, _)| format!("PRAGMA {pragma};")));
    let sql = format!("{all} INSERT INTO t VALUES(1); {all}");
    assert_eq!(script(&mut stream, &sql)["type"], "ok");
    assert_eq!(server.count(), 1);
    let reply = server.node.client().post("/db/execute", r#"["PRAGMA wal_checkpoint"]"#).unwrap();
    assert!(reply.text().contains("disallowed pragma"), "{}", reply.text());
}

#[test]
fn query_only_refuses_every_write_of_its_stream_on_every_node() {
    let group = Group::start("query-only", 3, &[]);
    create_table(group.node(0));
    let mut stream = Stream::over(&[0, 1, 2].map(|it| group.node(it).port()));
    let is_refused = |error: &Value| assert_eq!(error["code"], "SQLITE_READONLY", "{error}");
    let sql = "INSERT INTO t VALUES(1); PRAGMA query_only = ON; INSERT INTO t VALUES(2)";
    is_refused(&script(&mut stream, sql)["error"]);
    for begin in ["SELECT 1", "BEGIN IMMEDIATE"] {
        stream.run(begin);
        for sql in [
            "DELETE FROM t",
            "WITH n(a) AS (SELECT 2) INSERT INTO t SELECT a FROM n",
            "CREATE TEMP TABLE s(a)",
            "DROP TABLE t",
            "PRAGMA user_version = 1",
            "VACUUM",
        ] {
            is_refused(&stream.error(sql));
            is_refused(&script(&mut stream, &format!("SELECT 1; {sql}; SELECT 1"))["error"]);
        }
        stream.run("PRAGMA optimize");
        assert_eq!(integer(&stream.run("PRAGMA query_only")), 1);
    }
    stream.run("COMMIT");
    is_refused(&script(&mut stream, "BEGIN; DELETE FROM t; COMMIT")["error"]);
    stream.run("ROLLBACK");

    // The stream that replaces one whose response was lost has the guard too.
    let used = stream.baton.clone();
    stream.run("SELECT 1");
    stream = Stream::over(&[0, 1, 2].map(|it| group.node(it).port()));
    stream.baton = used;
    stream.send(json!([{"type": "describe", "sql": "PRAGMA query_only = 0"}]));
    is_refused(&stream.error("DELETE FROM t"));

    // As in SQLite, a transaction can commit what it has written before.
    let sql = "PRAGMA query_only(0); BEGIN; INSERT INTO t VALUES(3); PRAGMA query_only = 1; COMMIT";
    assert_eq!(script(&mut stream, sql)["type"], "ok");
    is_refused(&stream.error("DELETE FROM t"));
    assert_eq!(integer(&stream.run("SELECT sum(a) FROM t")), 4);

    let mut socket = Socket::open(group.node(0).port());
    socket.ask(0, execute("PRAGMA query_only = yes"));
    socket.request(8, 0, execute("DELETE FROM t"));
    is_refused(&socket.next()["error"]);
}

#[test]
fn data_version_changes_with_each_commit_that_the_stream_can_see() {
    let server = Server::start(&[]);
    let (mut stream, mut other) = (Stream::of(&server.node), Stream::of(&server.node));
    let version = |stream: &mut Stream| integer(&stream.run("PRAGMA data_version"));
    let first = version(&mut stream);
    other.run("INSERT INTO t VALUES(1)");
    stream.run("BEGIN");
    stream.run("SELECT * FROM t");
    let second = version(&mut stream);
    other.run("INSERT INTO t VALUES(2)");
    assert_eq!(version(&mut stream), second);
    stream.run("COMMIT");
    assert!(first < second && second < version(&mut stream));
}
