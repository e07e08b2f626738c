//! `POST /db/load` and `POST /boot`: how the type of a body is recognised and how the outcome is
//! reported.

use super::fake::Node;
use super::{JSON, assert_text};
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

const DATABASE: &str = "SQLite format 3\0 and so on, for more than thirty-two bytes";
const BAD: &str = "SQLite format 3\0 and so on, for more than thirty-two bytes: bad";

#[test]
fn a_load_of_sql_ignores_the_content_type() {
    let node = Node::start(&[]);
    let sql = "PRAGMA foreign_keys=OFF;\nBEGIN;\nCOMMIT;\n";
    for content_type in ["text/plain", "application/json", "application/octet-stream"] {
        let answer =
            node.call_with("POST", "/db/load", &[("Content-Type", content_type)], sql.as_bytes());
        assert_eq!(node.backend.calls(), ["load_text"]);
        let request = node.backend.last_request();
        assert_eq!(request.statements.iter().map(|s| s.sql.as_str()).collect::<Vec<_>>(), [sql]);
        assert!(!request.transaction);
        assert_eq!(answer.body, r#"{"results":[{"last_insert_id":7,"rows_affected":1}]}"#);
        assert_eq!(
            (answer.header("Content-Type"), answer.header("X-Rqlite-Served-By")),
            (JSON, Some("localhost:4001"))
        );
    }
    for empty in ["", " ;\n-- nothing\n"] {
        let answer = node.call("POST", "/db/load", empty);
        assert!(answer.status == 400 && answer.body.contains("nothing was loaded"), "{empty}");
    }
    let answer = node.call_with("POST", "/db/load", &[], &[0x1f, 0x8b, 0xff, 0xfe]);
    assert!(node.backend.calls().is_empty());
    assert!(
        answer.status == 400
            && answer.body.starts_with(r#"{"results":[{"error":"the body is neither"#)
    );
}

#[test]
fn sql_errors_of_a_load_are_results_and_a_redirect_has_no_content_type() {
    let node = Node::start(&[]);
    assert_text(&node.call("POST", "/db/load", "error leader"), 503, "leader not found");
    let answer = node.call("POST", "/db/load", "error stale");
    assert_eq!(
        (answer.status, answer.body.as_str()),
        (500, r#"{"results":[{"error":"stale read"}],"error":"stale read"}"#)
    );
    let moved = node.call("POST", "/db/load?redirect", "error redirect");
    assert_eq!((moved.status, moved.body.as_str(), moved.header("Content-Type")), (301, "", None));
    assert_eq!(moved.header("Location"), Some("https://other:4001/db/load?redirect"));
    let key = "k".repeat(201);
    let answer = node.call_with("POST", "/db/load", &[("Idempotency-Key", &key)], b"SELECT 1");
    assert_eq!(answer.status, 400);
    node.call_with("POST", "/db/load?db_timeout=2s", &[("Idempotency-Key", "k")], b"SELECT 1");
    assert_eq!(node.backend.last_options().idempotency_key.as_deref(), Some(b"k".as_slice()));
}

#[test]
fn a_database_file_is_recognised_by_its_header_and_returns_no_results() {
    let node = Node::start(&[]);
    let answer = node.call("POST", "/db/load", DATABASE);
    assert_eq!(node.backend.calls(), ["load_file"]);
    assert_eq!((answer.status, answer.body.as_str()), (200, r#"{"results":[]}"#));
    assert_eq!(
        (answer.header("Content-Type"), answer.header("X-Rqlite-Served-By")),
        (JSON, Some("leader:4002"))
    );
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(DATABASE.as_bytes()).expect("memory");
    let packed = packed.finish().expect("memory");
    let answer = node.call_with("POST", "/db/load", &[], &packed);
    assert_eq!((node.backend.calls(), answer.status), (vec!["load_file"], 200), "compressed");
    assert_eq!(node.call_with("POST", "/boot", &[], &packed).status, 200, "compressed");
    let answer = node.call("POST", "/db/load?timings&raft_index", DATABASE);
    assert!(
        answer.body.ends_with(r#","raft_index":42}"#) && answer.body.contains(r#"[],"time":0."#),
        "{}",
        answer.body
    );
    assert_text(&node.call("POST", "/db/load", BAD), 500, "error swapping databases: no room");
    let moved = node.call("POST", "/db/load?redirect", DATABASE);
    assert_eq!((moved.status, moved.body.as_str(), moved.header("Content-Type")), (301, "", None));
    node.backend.lose_leader();
    assert_text(&node.call("POST", "/db/load", DATABASE), 503, "leader not found");
}

#[test]
fn boot_checks_the_body_first_and_returns_an_empty_response() {
    let node = Node::start(&[]);
    let answer = node.call("POST", "/boot", DATABASE);
    assert_eq!((answer.status, answer.body.as_str()), (200, ""));
    assert_eq!((answer.header("Content-Type"), answer.header("X-Rqlite-Served-By")), (None, None));
    node.backend.lose_leader();
    for body in ["", "SQLite format 3\0", &"x".repeat(100)] {
        assert_text(&node.call("POST", "/boot", body), 400, "invalid SQLite data");
        assert!(node.backend.calls().is_empty());
    }
    assert_text(&node.call("POST", "/boot", DATABASE), 503, "not leader");
    assert_text(
        &Node::start(&[]).call("POST", "/boot", BAD),
        503,
        "error swapping database file: no room",
    );
}

#[test]
fn a_file_with_newlines_removed_by_curl_is_refused_with_a_hint() {
    let node = Node::start(&[]);
    let database = b"SQLite format 3\x10@  and so on, for more than thirty-two bytes";
    let text = b"-- a dumpCREATE TABLE t(x);INSERT INTO t VALUES(1);";
    for (path, body) in [("/db/load", text.as_slice()), ("/boot", database)] {
        let answer = node.call_with("POST", path, &[], body);
        assert_eq!(answer.status, 400, "{path}");
        assert!(answer.body.contains("--data-binary @FILE"), "{path}: {}", answer.body);
        assert!(node.backend.calls().is_empty(), "{path}");
    }
}
