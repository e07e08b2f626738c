//! Nothing temporary ends in silence while a later statement may rely on it.

use crate::support::hrana::{Server, Stream, await_level_4, integer};
use serde_json::json;

const COPY: &str = "CREATE TEMP TABLE t AS SELECT * FROM main.t";

#[test]
fn a_temporary_table_that_hides_another_cannot_outlast_its_request() {
    let server = Server::start(&[]);
    await_level_4(&server.node);
    let names_the_cause = |text: &serde_json::Value| {
        assert!(text.as_str().is_some_and(|text| text.contains("table t hides main.t")), "{text}");
    };
    let mut stream = Stream::of(&server.node);
    stream.run("INSERT INTO t VALUES (1), (2)");
    names_the_cause(&stream.error(COPY)["message"]);

    stream.run("BEGIN");
    stream.run(COPY);
    assert_eq!(stream.run("DELETE FROM t")["result"]["affected_row_count"], 2);
    names_the_cause(&stream.error("COMMIT")["message"]);
    stream.run("DROP TABLE t");
    stream.run("COMMIT");

    let post = |path: &str, body: &[&str]| {
        server.node.client().post(path, &json!(body).to_string()).unwrap().json()
    };
    names_the_cause(&post("/db/execute", &[COPY, "DELETE FROM t"])["results"][1]["error"]);
    names_the_cause(&post("/db/execute?transaction", &[COPY, "DELETE FROM t"])["error"]);
    let dropped = post("/db/execute", &[COPY, "DELETE FROM t", "DROP TABLE t"]);
    assert_eq!(dropped["results"][1]["rows_affected"], 2, "{dropped}");
    assert_eq!(server.count(), 2);
}

#[test]
fn temporary_rows_and_triggers_must_be_dropped() {
    for (create, cause, drop) in [
        ("CREATE TEMP TABLE s AS SELECT * FROM t", "table s has rows", "DELETE FROM s"),
        ("CREATE TEMP TRIGGER g DELETE ON t BEGIN SELECT 1; END", "trigger g", "DROP TRIGGER g"),
    ] {
        let server = Server::start(&[]);
        let post = |server: &Server, path: &str, body: &[&str]| {
            server.node.client().post(path, &json!(body).to_string()).unwrap().text()
        };
        let mut stream = Stream::of(&server.node);
        stream.run("INSERT INTO t VALUES (1)");
        for (path, body) in [
            ("/db/execute?exact", &[create, "DELETE FROM t"][..]),
            ("/db/request?exact&transaction", &[create, "DELETE FROM t"]),
            ("/db/execute?exact&keep_going", &["BEGIN", create, "DELETE FROM t", "COMMIT"]),
            ("/db/transactions", &[create, "DELETE FROM t", "COMMIT"]),
        ] {
            let text = post(&server, path, body);
            assert!(text.contains(cause) && text.contains(r#""code":"REFUSED""#), "{path}: {text}");
            assert_eq!(server.count(), 1, "{path}");
        }
        for sql in ["BEGIN", create, "DELETE FROM t"] {
            stream.run(sql);
        }
        assert!(stream.error("COMMIT").to_string().contains(cause));
        stream.run(drop);
        stream.run("COMMIT");
        assert_eq!(server.count(), 0);
    }
}

#[test]
fn a_transaction_that_writes_only_temporary_tables_takes_no_lock_and_cannot_conflict() {
    let server = Server::start(&["-write-lock-wait=300s", "-write-lock-idle=300s"]);
    let (mut stream, mut writer) = (Stream::of(&server.node), Stream::of(&server.node));
    for begin in ["BEGIN", "BEGIN CONCURRENT"] {
        writer.run("BEGIN IMMEDIATE");
        writer.run("INSERT INTO t VALUES (NULL)");
        let before = server.count();
        for sql in [
            begin,
            "CREATE TEMP TABLE s AS SELECT * FROM t",
            "CREATE INDEX by_a ON s(a)",
            "WITH n(a) AS (VALUES (7)) INSERT INTO s SELECT a FROM n",
            "ALTER TABLE s RENAME TO r",
            "SELECT name FROM main.sqlite_schema",
            "UPDATE r SET a = 8",
        ] {
            stream.run(sql);
        }
        writer.run("COMMIT");
        assert_eq!(integer(&stream.run("SELECT count(*) FROM r")), before + 1);
        stream.run("DROP TABLE r");
        stream.run("COMMIT");
    }

    // A name means the permanent table again once the temporary one is gone.
    for begin in ["BEGIN", "BEGIN CONCURRENT"] {
        let before = server.count();
        for sql in [begin, "SAVEPOINT a", COPY, "DELETE FROM t", "ROLLBACK TO a"] {
            stream.run(sql);
        }
        stream.run("INSERT INTO t VALUES (NULL)");
        stream.run("COMMIT");
        assert_eq!(server.count(), before + 1);
    }
}
