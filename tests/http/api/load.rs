//! `POST /db/load` and `POST /boot`: how the type of a body is recognised and how the outcome is
//! reported.

use super::nodes::{Calls, Single, address, pair, plain, raft_address};
use super::{JSON, assert_text};
use crate::support::Node;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

const BAD: &str = "SQLite format 3\0 and so on, for more than thirty-two bytes: bad";
const WHY_BAD: &str = "file is not a database: it is too short";

#[test]
fn a_load_of_sql_ignores_the_content_type() {
    let node = plain();
    node.execute(r#"["CREATE TABLE loaded(id INTEGER PRIMARY KEY)"]"#);
    let sql = "PRAGMA foreign_keys=OFF;\nBEGIN;\nCOMMIT;\nINSERT INTO loaded VALUES(7);\n";
    for content_type in ["text/plain", "application/json", "application/octet-stream"] {
        node.execute(r#"["DELETE FROM loaded"]"#);
        let answer =
            node.call_with("POST", "/db/load", &[("Content-Type", content_type)], sql.as_bytes());
        assert_eq!(node.number("SELECT id FROM loaded"), 7);
        assert_eq!(answer.body, r#"{"results":[{"last_insert_id":7,"rows_affected":1}]}"#);
        assert_eq!(
            (answer.header("Content-Type"), answer.header("X-Rqlite-Served-By")),
            (JSON, Some(&*address(&node)))
        );
    }
    for empty in ["", " ;\n-- nothing\n"] {
        let answer = node.call("POST", "/db/load", empty);
        assert!(answer.status == 400 && answer.body.contains("nothing was loaded"), "{empty}");
    }
    let answer = node.call_with("POST", "/db/load", &[], &[0x1f, 0x8b, 0xff, 0xfe]);
    assert!(
        answer.status == 400
            && answer.body.starts_with(r#"{"results":[{"error":"the body is neither"#)
    );
}

#[test]
fn sql_errors_of_a_load_are_results_and_a_redirect_has_no_content_type() {
    let group = pair(&[]);
    let node = group.node(1);
    let answer = node.call("POST", "/db/load", "DELETE FROM t");
    assert_eq!((answer.status, answer.header("Content-Type")), (400, JSON));
    assert!(
        answer.body.starts_with(r#"{"results":[{"error":"no such table: t"#),
        "{}",
        answer.body
    );
    let moved = node.call("POST", "/db/load?redirect", "CREATE TABLE t(x)");
    assert_eq!((moved.status, moved.body.as_str(), moved.header("Content-Type")), (301, "", None));
    let location = format!("http://{}/db/load?redirect", address(group.node(0)));
    assert_eq!(moved.header("Location"), Some(&*location));
    let key = "k".repeat(201);
    let answer = node.call_with("POST", "/db/load", &[("Idempotency-Key", &key)], b"SELECT 1");
    assert_eq!(answer.status, 400);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    for _ in 0..2 {
        let (key, sql) = ([("Idempotency-Key", "k")], b"INSERT INTO t VALUES(1)");
        assert_eq!(node.call_with("POST", "/db/load?db_timeout=60s", &key, sql).status, 200);
    }
    assert_eq!(node.number("SELECT count(*) FROM t"), 1);
}

/// Returns a backup with the table `t`, plain and compressed. The node no longer has that table.
fn backups(node: &Node) -> [Vec<u8>; 2] {
    node.execute(r#"["CREATE TABLE t AS SELECT 7"]"#);
    let database = node.call("GET", "/db/backup", "").reply.body;
    node.execute(r#"["DROP TABLE t"]"#);
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(&database).expect("memory");
    [database, packed.finish().expect("memory")]
}

#[test]
fn a_database_file_is_recognised_by_its_header_and_returns_no_results() {
    let group = pair(&[]);
    let node = group.node(1);
    let load = |target, body: &[u8]| node.call_with("POST", target, &[], body);
    let files = backups(node);
    for file in &files {
        let answer = load("/db/load", file);
        assert_eq!((answer.status, answer.body.as_str()), (200, r#"{"results":[]}"#));
        assert_eq!(
            (answer.header("Content-Type"), answer.header("X-Rqlite-Served-By")),
            (JSON, Some(&*raft_address(group.node(0))))
        );
        assert_eq!(node.number("SELECT * FROM t"), 7);
        node.execute(r#"["DROP TABLE t"]"#);
    }
    let answer = load("/db/load?timings&raft_index", &files[0]);
    let index = answer.reply.json()["raft_index"].as_u64().expect("a number");
    assert!(
        answer.body.ends_with(&format!(r#","raft_index":{index}}}"#))
            && answer.body.contains(r#"[],"time":"#),
        "{}",
        answer.body
    );
    assert_text(
        &load("/db/load", BAD.as_bytes()),
        500,
        &format!("error swapping databases: {WHY_BAD}"),
    );
    let moved = load("/db/load?redirect", &files[0]);
    assert_eq!((moved.status, moved.body.as_str(), moved.header("Content-Type")), (301, "", None));
}

#[test]
fn boot_returns_an_empty_response() {
    let node = Single::start(&[]);
    for file in backups(&node) {
        let answer = node.call_with("POST", "/boot", &[], &file);
        assert_eq!((answer.status, answer.body.as_str()), (200, ""));
        assert_eq!(
            (answer.header("Content-Type"), answer.header("X-Rqlite-Served-By")),
            (None, None)
        );
        assert_eq!(node.number("SELECT * FROM t"), 7);
        node.execute(r#"["DROP TABLE t"]"#);
    }
    assert_text(
        &node.call("POST", "/boot", BAD),
        503,
        &format!("error swapping database file: {WHY_BAD}"),
    );
}

#[test]
fn a_file_with_newlines_removed_by_curl_is_refused_with_a_hint() {
    let node = plain();
    let database = b"SQLite format 3\x10@  and so on, for more than thirty-two bytes";
    let text = b"-- a dumpCREATE TABLE joined(x);INSERT INTO joined VALUES(1);";
    for (path, body) in [("/db/load", text.as_slice()), ("/boot", database)] {
        let answer = node.call_with("POST", path, &[], body);
        assert_eq!(answer.status, 400, "{path}");
        assert!(answer.body.contains("--data-binary @FILE"), "{path}: {}", answer.body);
        assert_eq!(node.number("SELECT count(*) FROM sqlite_schema WHERE name = 'joined'"), 0);
    }
}
