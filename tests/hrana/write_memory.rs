//! Prevents: a write takes more memory than the smallest member has, or replicas disagree on that.

use crate::support::group::{Group, local_rows, status, verify_equal_among};
use crate::support::hrana::{LIMIT, Stream};
use crate::support::{Launch, Node, poll};
use serde_json::{Value, json};

const SMALL: &str = "-memory-budget=64MB";
const LARGE: &str = "-memory-budget=1GiB";
const TABLE: &str = r#"["CREATE TABLE t(a, b)", "INSERT INTO t VALUES(0, 0)"]"#;

/// Holds about twice so many megabytes while it runs.
fn wide(megabytes: usize) -> String {
    let values = vec!["zeroblob(1000000) || a"; megabytes].join(", ");
    format!("INSERT INTO t SELECT random(), length(max({values})) FROM t LIMIT 1")
}

/// Takes more than 36 MiB while it is compiled.
fn key_list() -> String {
    let keys: Vec<_> = (0..60_000).map(|key| format!("({key},0)")).collect();
    format!("DELETE FROM t WHERE (a, b) IN ({})", keys.join(","))
}

fn send(node: &Node, path: &str, sql: &[&str]) -> Value {
    node.client().post(path, &json!(sql).to_string()).expect("an answer").json()["results"].take()
}

fn await_limit(node: &Node, mib: u64, member: &str) {
    let limit = json!({"bytes": mib << 20, "set_by": member});
    poll("the limit", LIMIT, || (status(node, "write_memory") == limit).then_some(()));
}

fn is_refusal(error: &Value, member: &str) -> bool {
    let limit = format!("may take 36 MiB, because of the -memory-budget of node {member}. Split");
    error.as_str().is_some_and(|text| text.contains(&limit))
}

#[test]
fn replicas_of_any_size_agree_on_refusals_and_replay_them() {
    let mut group = Group::start("write-memory", 1, &[LARGE]);
    group.node(0).execute(TABLE);
    group.add(&[SMALL, "-raft-non-voter"]);
    group.add(&[SMALL, "-raft-non-voter"]);
    await_limit(group.node(0), 36, "n2");
    // This one applies everything later, with empty caches.
    group.kill(2);
    let small = "INSERT INTO t VALUES(random(), changes())";
    let mut rows = 1;
    for large in [key_list(), wide(100)] {
        for (path, kept) in [("/db/execute", 0), ("/db/execute?keep_going", 2), ("/db/request", 0)]
        {
            let results = send(group.node(1), path, &[small, &large, small]);
            assert!(is_refusal(&results[1]["error"], "n2"), "{path}: {results}");
            rows += kept;
        }
        // From its 64th statement on, a request with DDL shares its commits.
        let mut long = vec!["CREATE TABLE IF NOT EXISTS u(a)", "VACUUM"];
        long.extend([small; 70].into_iter().chain([&*large, small]));
        let results = send(group.node(0), "/db/execute?keep_going", &long);
        assert!(is_refusal(&results[72]["error"], "n2"), "{results}");
        rows += 71;

        let mut stream = Stream::of(group.node(0));
        assert!(is_refusal(&stream.error(&large)["message"], "n2"));
        stream.run("BEGIN");
        stream.run(small);
        assert!(is_refusal(&stream.error(&large)["message"], "n2"));
    }
    // These lie on both sides of the limit.
    for megabytes in (4..=40).step_by(4) {
        let results = send(group.node(0), "/db/execute", &[&wide(megabytes)]);
        let is_stored = !is_refusal(&results[0]["error"], "n2");
        assert!(is_stored || megabytes > 8, "{results}");
        rows += i64::from(is_stored);
    }
    assert_eq!(group.node(0).number("SELECT count(*) FROM t"), rows);
    group.kill(0);
    group.restart(0);
    group.restart(2);
    group.assert_equal_copies(&["t"]);
    verify_equal_among(&group, 3);
    assert!(!group.node(2).log().contains("snapshot"), "{}", group.node(2).log());
    assert!(group.node(2).usage().peak_rss_bytes < 128 << 20);
}

#[test]
fn the_limit_follows_a_restart_and_covers_the_schema_and_the_entry() {
    let mut group = Group::start("write-memory-restart", 1, &[SMALL]);
    let node = group.node(0);
    node.execute(TABLE);
    let view = |name| format!("CREATE VIEW v{name} AS SELECT 1 IN ({})", ["1"; 20_000].join(","));
    let errors = (0..12).map(|name| send(node, "/db/execute", &[&view(name)])[0]["error"].take());
    let errors: Vec<_> = errors.collect();
    assert!(errors[0].is_null() && is_refusal(&errors[11], "n1"), "{errors:?}");
    node.execute(r#"["DROP VIEW v0"]"#);
    node.execute(&json!([["INSERT INTO t VALUES(1, ?)", "x".repeat(15 << 20)]]).to_string());

    group.stop(0);
    group.replan(0, &[SMALL, "-http-max-body-size=268435456"]);
    group.restart(0);
    let long = json!([format!("DELETE FROM t -- {}", "x".repeat(37 << 20))]).to_string();
    let refusal = group.node(0).client().post("/db/execute", &long).expect("an answer").text();
    assert!(refusal.contains("36 MiB that the -memory-budget of node n1 allows"), "{refusal}");

    group.stop(0);
    group.replan(0, &[LARGE]);
    group.restart(0);
    await_limit(group.node(0), 523, "n1");
    group.node(0).execute(&json!([wide(100), view(11)]).to_string());
}

#[test]
fn a_node_holds_a_long_statement_twice_even_if_it_forwards_it() {
    let group = Group::start("write-memory-copies", 2, &["-memory-budget=192MiB"]);
    group.node(0).execute(TABLE);
    // SQLite keeps nothing of a comment behind the statement.
    let long = format!("INSERT INTO t VALUES(1, 1); -- {}", "x".repeat(32 << 20));
    let before = [0, 1].map(|at| group.node(at).usage().peak_rss_bytes);
    group.node(group.follower()).execute(&json!([long]).to_string());
    group.assert_equal_copies(&["t"]);
    for (at, before) in before.into_iter().enumerate() {
        let growth = group.node(at).usage().peak_rss_bytes - before;
        assert!(growth < 88 << 20, "n{} took {growth} bytes", at + 1);
    }
    let longer = json!([long, long[..8 << 20]]).to_string();
    let refusal = group.node(group.follower()).client().post("/db/execute", &longer);
    assert!(refusal.expect("an answer").text().contains("over the limit of 36 MiB"));
    assert_eq!(group.node(0).number("SELECT count(*) FROM t"), 2);
}

#[test]
fn a_later_member_and_an_edge_replica_take_a_snapshot_instead_of_a_larger_write() {
    let mut group = Group::start("write-memory-later", 1, &[LARGE]);
    group.node(0).execute(TABLE);
    let follow = format!("-follow=http://127.0.0.1:{}", group.node(0).port());
    let edge = Launch::new(&group.data(2), &[&follow, SMALL]).start();
    let await_rows = |node: &Node, leader: &Node| {
        let rows = local_rows(leader, "t");
        poll("the rows", LIMIT, || (local_rows(node, "t") == rows).then_some(()));
    };
    await_rows(&edge, group.node(0));
    group.node(0).execute(&json!([wide(200)]).to_string());
    edge.wait_for_log("too large for this node's memory");
    await_rows(&edge, group.node(0));

    group.add(&[SMALL, "-raft-non-voter"]);
    group.assert_equal_copies(&["t"]);
    await_limit(group.node(1), 36, "n2");
    for node in [&edge, group.node(1)] {
        assert!(node.usage().peak_rss_bytes < 160 << 20);
    }
}
