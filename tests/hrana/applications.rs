//! What applications send that were written for a local SQLite file, or for libSQL.

use crate::support::hrana::{LIMIT, Server, Socket, Stream, execute};
use crate::support::poll;
use serde_json::json;

#[test]
fn the_pragmas_that_open_sqlite_are_accepted_without_effect_but_not_by_the_own_api() {
    let server = Server::start(&[]);
    let mut stream = Stream::of(&server.node);
    let sql = "PRAGMA journal_mode = WAL; PRAGMA synchronous = 1; PRAGMA query_only = false;
        PRAGMA wal_autocheckpoint = 100; INSERT INTO t VALUES(1); pragma main.SYNCHRONOUS('normal')";
    assert_eq!(stream.send(json!([{"type": "sequence", "sql": sql}]))[0]["type"], "ok");
    assert_eq!(server.count(), 1);
    for sql in ["PRAGMA journal_mode=WAL;", "PRAGMA journal_mode(delete)", "PRAGMA journal_mode"] {
        assert_eq!(stream.send(json!([{"type": "describe", "sql": sql}]))[0]["type"], "ok");
        for response in [stream.run(sql), Socket::open(server.node.port()).ask(0, execute(sql))] {
            assert_eq!(response["result"]["cols"][0]["name"], "journal_mode");
            assert_eq!(response["result"]["rows"][0][0]["value"], "wal");
        }
    }
    assert_eq!(stream.run("PRAGMA synchronous = NORMAL")["result"]["cols"], json!([]));
    stream.run("PRAGMA wal_autocheckpoint = 0");
    for sql in ["PRAGMA query_only = 0; DELETE FROM t", "PRAGMA synchronous = 1; DELETE FROM t"] {
        stream.error(sql);
    }
    for path in ["/db/execute", "/db/transactions"] {
        let reply = server.node.client().post(path, r#"["PRAGMA journal_mode = WAL"]"#).unwrap();
        assert!(reply.text().contains("disallowed pragma"), "{path}: {}", reply.text());
    }
}

const TABLES: &str = r#"["CREATE TABLE old(a)", "INSERT INTO old VALUES(1)",
    "CREATE TABLE new(a, b, c AS (1))"]"#;

#[test]
fn a_copy_stores_names_as_sqlite_does_and_only_committed_ones_raise_the_alarm() {
    let server = Server::start(&[]);
    server.node.execute(TABLES);
    let (mut stream, copy) =
        (Stream::of(&server.node), r#"INSERT INTO new SELECT "a", "b" FROM old"#);
    let harmless = format!(
        r#"{copy} WHERE 0; BEGIN; {copy}; ROLLBACK; SAVEPOINT s; {copy}; ROLLBACK TO s;
           INSERT INTO new SELECT "a", "text" FROM old; RELEASE s"#
    );
    server.node.execute(&json!([harmless]).to_string());
    harmless.split(';').for_each(|sql| drop(stream.run(sql)));
    server.node.wait_for_alarms("no alarms");

    server.node.execute(&json!([copy, "CREATE TABLE wide(a, x, y)"]).to_string());
    for sql in ["BEGIN", r#"INSERT INTO wide SELECT "a", "x", "y" FROM old"#, "COMMIT"] {
        stream.run(sql);
    }
    assert_eq!(server.node.number("SELECT count(*) FROM new, wide WHERE b || x || y = 'bxy'"), 1);
    for (table, column) in [("new", "b"), ("wide", "x"), ("wide", "y")] {
        let text = format!("column {column:?} of table {table:?}");
        server.node.wait_for_alarms(&text);
        poll("the log line", LIMIT, || server.node.log().contains(&text).then_some(()));
    }
    assert!(!server.node.log().contains(r#"column "a""#));
}
