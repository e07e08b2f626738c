//! `dry_run` on routes that have none. Prevents: a trial that really writes.

use crate::support::{Node, TempDir, procfs};

#[test]
fn a_write_refuses_a_dry_run_and_a_read_ignores_it() {
    let dir = TempDir::new("dry-run");
    let node = Node::start(&dir.path().join("n1"), &[]);
    node.execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    let hrana =
        |sql| format!(r#"{{"requests": [{{"type": "execute", "stmt": {{"sql": "{sql}"}}}}]}}"#);
    let (read, write) =
        (r#"["SELECT * FROM t"]"#, r#"["SELECT 1", ["DELETE FROM t WHERE x = ?", 1]]"#);
    for (path, body, status) in [
        ("/db/execute?dry_run", write, 400),
        ("/db/execute?queue&dry_run=true", write, 400),
        ("/db/request?dry_run=1", write, 400),
        ("/db/transactions?dry_run", write, 400),
        ("/db/load?dry_run", "DELETE FROM t", 400),
        ("/boot?dry_run", "DELETE FROM t", 400),
        ("/?dry_run", r#"{"statements": [{"q": "DELETE FROM t"}]}"#, 400),
        ("/db/execute?dry%5Frun", write, 400),
        ("/snapshot?dry_run", "", 400),
        ("/v2/pipeline?dry_run", &hrana("DELETE FROM t"), 400),
        ("/v2/pipeline?dry_run", &hrana("SELECT 1"), 200),
        ("/db/query?dry_run", read, 200),
        ("/db/request?dry_run&level=strong", read, 200),
        ("/db/transactions?dry_run", read, 200),
        ("/db/execute?dry_run=false", r#"["INSERT INTO t VALUES(2)"]"#, 200),
        ("/db/execute?dry_run=no", r#"["INSERT INTO t VALUES(4)"]"#, 200),
        ("/db/request?dry_run=OFF", r#"["INSERT INTO t VALUES(8)"]"#, 200),
        ("/db/execute?dry_run=yes", write, 400),
        ("/db/execute?dry_run=no&dry_run=", write, 400),
        ("/v1/execute?dry_run", r#"{"stmt": {"sql": "DELETE FROM t"}}"#, 400),
        ("/v1/execute?dry_run", r#"{"stmt": {"sql": "SELECT 1"}}"#, 200),
        ("/?dry_run", r#"{"statements": ["SELECT 1"]}"#, 200),
    ] {
        let reply = node.client().post(path, body).expect("an answer");
        assert_eq!(
            (reply.status, reply.text().contains("no dry run")),
            (status, status == 400),
            "{path}"
        );
    }
    assert_eq!(node.client().get("/status?dry_run").expect("an answer").status, 200);
    assert_eq!(node.number("SELECT sum(x) FROM t"), 15);
}

#[test]
fn an_oversized_dry_run_is_refused_in_little_memory() {
    let dir = TempDir::new("dry-run-memory");
    let node = Node::start(&dir.path().join("n1"), &[]);
    let before = procfs::usage(node.pid()).peak_rss_bytes;
    // As a tree of JSON values, this takes over 300 MB.
    let body = format!("[{}0]", r#"{"a":0},"#.repeat(1_000_000));
    for path in ["/db/request?dry_run", "/db/transactions?dry_run", "/v2/pipeline?dry_run"] {
        assert_eq!(node.client().post(path, &body).expect("an answer").status, 400, "{path}");
    }
    assert!(procfs::usage(node.pid()).peak_rss_bytes < before + (100 << 20));
}
