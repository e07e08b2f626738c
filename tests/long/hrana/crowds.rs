//! Prevents: many clients of one kind take more memory than the budget has, or lose their results.

use super::memory::{bytes_used, pipeline, served};
use crate::support::changes::{Listener, wait_for_list};
use crate::support::group::Group;
use crate::support::hrana::{LIMIT, Socket, Stream, create_table, execute};
use crate::support::{Node, TempDir, poll};
use serde_json::json;

const MB: u64 = 1_000_000;

fn node_with_table(name: &str, flags: &[&str]) -> (TempDir, Node) {
    let dir = TempDir::new(name);
    let node = Node::start(&dir.path().join("data"), flags);
    create_table(&node);
    (dir, node)
}

/// Runs `ask` while a transaction has the write lock, until the node counts `bytes` for it.
fn stays_counted(node: &Node, bytes: u64, ask: impl FnOnce() + Send) {
    let mut holder = Stream::of(node);
    holder.run("BEGIN IMMEDIATE");
    holder.run("INSERT INTO t VALUES(0)");
    std::thread::scope(|scope| {
        scope.spawn(ask);
        poll("the memory is counted", LIMIT, || {
            holder.run("SELECT 1");
            (bytes_used(node, "lasting") > bytes).then_some(())
        });
        holder.run("COMMIT");
    });
    poll("the memory is free", LIMIT, || (bytes_used(node, "lasting") < bytes).then_some(()));
}

#[test]
fn all_writes_of_drivers_get_their_large_rows() {
    let (_dir, node) = node_with_table("crowd-returned", &[]);
    // Together they return 180 MB.
    let write = "INSERT INTO t VALUES(random()) RETURNING hex(zeroblob(3000000))";
    let ask = || {
        let text = pipeline(&node, &[write]);
        assert!(text.len() > 6_000_000, "{text}");
        text
    };
    assert_eq!(served(30, ask), 30);
    assert_eq!(node.number("SELECT count(*) FROM t"), 30);
    assert!(node.usage().peak_rss_bytes < 220 * MB);
}

#[test]
fn all_subscribers_get_a_large_change() {
    let (_dir, node) = node_with_table("crowd-subscribers", &["-changes-size=64MB"]);
    wait_for_list(&node);
    std::thread::scope(|scope| {
        for _ in 0..40 {
            let mut listener = Listener::connect(&node, "/db/changes").expect("a stream");
            listener.wait_for_place();
            scope.spawn(move || {
                let (_, change) = listener.next().expect("an event");
                assert_eq!(change["after"]["a"].as_str().map(str::len), Some(4_000_000));
            });
        }
        node.execute(r#"["INSERT INTO t VALUES(hex(zeroblob(2000000)))"]"#);
    });
    assert!(node.usage().peak_rss_bytes < 200 * MB);
}

#[test]
fn the_long_row_of_an_import_is_counted_until_it_is_stored() {
    let (_dir, node) = node_with_table("crowd-import", &["-write-lock-idle=60s"]);
    let file = format!("id,name\n1,{}\n", "x".repeat(6_000_000));
    stays_counted(&node, 12 * MB, || {
        let reply = node.client().with_timeout(LIMIT).post("/db/import?table=names", &file);
        assert_eq!(reply.expect("an answer").status, 200);
    });
    assert_eq!(node.number("SELECT length(name) FROM names"), 6_000_000);
}

#[test]
fn a_forwarded_request_is_counted_by_the_node_of_its_transaction() {
    let group = Group::start("crowd-forwarded", 2, &["-write-lock-idle=60s"]);
    let (holder, other) = (group.node(group.leader()), group.node(1 - group.leader()));
    create_table(holder);
    stays_counted(holder, 12 * MB, || {
        let mut stream = Stream::over(&[holder.port(), other.port()]);
        stream.run("BEGIN");
        stream.run(&format!("INSERT INTO t VALUES(length('{}'))", "x".repeat(5_000_000)));
        stream.run("COMMIT");
    });
    assert_eq!(holder.number("SELECT max(a) FROM t"), 5_000_000);
}

#[test]
fn reads_share_few_connections_if_the_schema_is_large() {
    let (_dir, node) = node_with_table("crowd-readers", &["-memory-budget=64MB"]);
    let columns = Vec::from_iter((0..200).map(|n| format!("c{n} TEXT DEFAULT ''"))).join(",");
    let tables = Vec::from_iter((0..40).map(|n| format!("CREATE TABLE t{n}({columns})")));
    node.execute(&json!(tables).to_string());
    let slow = "WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 100000) \
                SELECT count(*) FROM s LEFT JOIN t1";
    let ask = || {
        let text = pipeline(&node, &[slow]);
        // Read connections may have 7 MB, and each takes about one.
        assert!((MB / 2..12 * MB).contains(&bytes_used(&node, "lasting")));
        text
    };
    assert_eq!(served(40, ask), 40);
}

#[test]
fn a_websocket_that_does_not_read_holds_up_its_own_requests() {
    let (_dir, node) = node_with_table("crowd-unread", &[]);
    let mut socket = Socket::open(node.port());
    // Together the responses have 200 MB.
    (0..50).for_each(|id| socket.request(id, 0, execute("SELECT hex(zeroblob(2000000))")));
    socket.request(50, 0, execute("INSERT INTO t VALUES(1)"));
    for id in 0..=50 {
        let response = socket.next();
        assert!(response["type"] == "response_ok" && response["request_id"] == id);
        assert!(id > 30 || node.number("SELECT count(*) FROM t") == 0);
    }
    assert_eq!(node.number("SELECT count(*) FROM t"), 1);
    assert!(node.usage().peak_rss_bytes < 150 * MB);
}

#[cfg(not(feature = "tiny-http"))]
#[test]
fn long_heads_of_requests_in_progress_are_limited_and_usual_ones_pass() {
    use std::io::Write;
    let (_dir, node) = node_with_table("crowd-heads", &[]);
    let filler = "x".repeat(60_000);
    let head =
        format!("POST /db/query HTTP/1.1\r\nHost: x\r\nA: {filler}\r\nContent-Length: 9\r\n\r\n");
    let unfinished = Vec::from_iter((0..250).map(|_| {
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", node.port())).expect("a port");
        stream.write_all(head.as_bytes()).expect("it is read");
        stream
    }));
    let ask = || {
        let reply = node.client().call("POST", "/db/query", &[("A", &filler)], b"[\"SELECT 1\"]");
        reply.expect("an answer")
    };
    let refusal = poll("a refusal", LIMIT, || Some(ask()).filter(|it| it.status == 503));
    assert!(refusal.text().contains("(-memory-budget)"), "{}", refusal.text());
    assert_eq!(node.number("SELECT 1"), 1);
    drop(unfinished);
    poll("the memory is free", LIMIT, || (ask().status == 200).then_some(()));
}

#[test]
fn a_read_above_the_usual_limit_gives_its_memory_to_a_large_write() {
    let (_dir, node) = node_with_table("crowd-yield", &["-memory-budget=200MB"]);
    let endless = |values: usize| {
        let values = vec!["randomblob(15000000)"; values].join(",");
        format!(
            "WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT n FROM s \
             WHERE max({values}) IS NULL"
        )
    };
    // Long SQL raises the limit of a read.
    let read = json!([format!("{} /* {} */", endless(7), "x".repeat(3_000_000))]).to_string();
    std::thread::scope(|scope| {
        let ask = || node.client().with_timeout(LIMIT).post("/db/query?level=none", &read);
        let reader = scope.spawn(ask);
        poll("the read runs", LIMIT, || (bytes_used(&node, "large") > 150 * MB).then_some(()));
        node.execute_in_background(&json!([format!("INSERT INTO t {}", endless(3))]).to_string());
        let text = reader.join().expect("no panic").expect("an answer").text();
        assert!(text.contains("busy with other large reads"), "{text:.300}");
    });
}
