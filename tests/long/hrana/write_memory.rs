//! Prevents: a write takes more memory than the smallest member has, or replicas disagree on that.

use crate::support::group::{Group, local_rows, status, verify_equal_among};
use crate::support::hrana::{LIMIT, Stream};
use crate::support::tools::ROOT;
use crate::support::{Launch, Node, TempDir, needs, poll};
use serde_json::{Value, json};
use std::time::Duration;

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
fn a_write_within_the_limit_is_refused_if_the_machine_has_no_room_for_it() {
    needs!(ROOT);
    let dir = TempDir::new("write-memory-machine");
    let meminfo = dir.path().join("meminfo");
    std::fs::write(&meminfo, "MemTotal: 131072 kB\n").unwrap();
    let launch = Launch::new(&dir.path().join("data"), &[LARGE]);
    let node = launch.seeing(&meminfo, "/proc/meminfo").start();
    node.execute(TABLE);
    poll("the limit", LIMIT, || status(&node, "write_memory")["bytes"].as_u64());
    let refusal = send(&node, "/db/execute", &[&wide(200)]).to_string();
    assert!(refusal.contains("needs too much memory"), "{refusal}");
    let mut stream = Stream::of(&node);
    stream.run("BEGIN");
    assert_eq!(stream.error(&wide(200))["code"], "UNAVAILABLE");
    node.execute(&json!([wide(20)]).to_string());
    assert_eq!(node.number("SELECT count(*) FROM t"), 2);
}

/// Takes about a megabyte of the schema.
fn view(name: usize) -> String {
    format!("CREATE VIEW v{name} AS SELECT 1 IN ({})", ["1"; 20_000].join(","))
}

#[test]
fn the_limit_follows_a_restart_and_covers_the_schema_and_the_entry() {
    let mut group = Group::start("write-memory-restart", 1, &[SMALL]);
    let node = group.node(0);
    node.execute(TABLE);
    let errors = (0..12).map(|name| send(node, "/db/execute", &[&view(name)])[0]["error"].take());
    let errors: Vec<_> = errors.collect();
    assert!(errors[0].is_null() && is_refusal(&errors[11], "n1"), "{errors:?}");
    node.execute(r#"["DROP VIEW v0"]"#);
    node.execute(&json!([["INSERT INTO t VALUES(1, ?)", "x".repeat(15 << 20)]]).to_string());

    group.stop(0);
    group.replan(0, &[SMALL, "-http-max-body-size=268435456"]);
    group.restart(0);
    let long = json!([format!("DELETE FROM t -- {}", "x".repeat(37 << 20))]).to_string();
    for path in ["/db/execute", "/db/execute?queue"] {
        let refusal = group.node(0).client().post(path, &long).expect("an answer").text();
        assert!(refusal.contains("36 MiB that the -memory-budget of node n1 allows"), "{refusal}");
    }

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
    let longer = json!([long, long[..20 << 20]]).to_string();
    let refusal = group.node(group.follower()).client().post("/db/execute", &longer);
    assert!(refusal.expect("an answer").text().contains("over the limit of 48 MiB"));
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

#[test]
fn a_schema_that_is_larger_than_the_limit_allows_can_still_be_used_and_migrated() {
    let mut group = Group::start("write-memory-schema", 1, &[LARGE]);
    group.node(0).execute(TABLE);
    group.node(0).execute(&json!(Vec::from_iter((0..16).map(view))).to_string());
    group.stop(0);
    group.replan(0, &[SMALL]);
    group.restart(0);
    let node = group.node(0);
    await_limit(node, 36, "n1");
    let migration = json!([
        "CREATE TABLE IF NOT EXISTS t(a, b)",
        "CREATE TEMP TABLE kept AS SELECT * FROM t",
        "CREATE TABLE narrow(a, c)",
        "INSERT INTO narrow SELECT * FROM kept",
        "DROP TABLE kept",
        "DROP TABLE t",
        "ALTER TABLE narrow RENAME TO t",
        "ALTER TABLE t DROP COLUMN c",
    ]);
    node.execute(&migration.to_string());
    let results = send(node, "/db/execute?keep_going", &[&view(16), &view(17), &view(18)]);
    assert!(is_refusal(&results[2]["error"], "n1"), "{results}");
    node.execute(r#"["DROP VIEW v0", "INSERT INTO t VALUES(1)"]"#);
    assert_eq!(node.number("SELECT count(*) FROM t"), 2);
}

#[test]
fn a_list_that_cannot_fit_is_refused_before_the_log() {
    let group = Group::start("write-memory-text", 2, &[SMALL]);
    group.node(0).execute(TABLE);
    let rows =
        json!([format!("INSERT INTO t VALUES{}(1,1)", "(1,1),".repeat(900_000))]).to_string();
    let leader = group.leader();
    for (at, path) in [(leader, ""), (group.follower(), ""), (leader, "?queue")] {
        poll("the limit", LIMIT, || status(group.node(at), "write_memory")["bytes"].as_u64());
        let answer = group.node(at).client().post(&format!("/db/execute{path}"), &rows);
        let text = answer.expect("an answer").text();
        assert!(text.contains("a write may take 36 MiB"), "{text}");
    }
    assert!(!group.node(leader).log().contains("cancels statement"));
    assert_eq!(group.node(0).number("SELECT count(*) FROM t"), 1);
}

#[test]
fn long_writes_through_several_followers_do_not_add_up() {
    let group = Group::start("write-memory-several", 4, &["-memory-budget=192MiB"]);
    group.node(0).execute(TABLE);
    let long =
        json!([format!("INSERT INTO t VALUES(1, x'{}')", "ab".repeat(15 << 20))]).to_string();
    let (leader, long) = (group.leader(), &long);
    std::thread::scope(|scope| {
        for at in (0..4).filter(|at| *at != leader) {
            let mut client = group.node(at).client().with_timeout(Duration::from_secs(150));
            scope.spawn(move || {
                let answer = client.post("/db/execute?timeout=120s", long).expect("an answer");
                assert_eq!(answer.json()["results"][0]["rows_affected"], 1);
            });
        }
    });
    for at in 0..4 {
        let count = || group.node(at).number("SELECT count(*) FROM t");
        poll("the rows", LIMIT, || (count() == 4).then_some(()));
        let peak = group.node(at).usage().peak_rss_bytes;
        assert!(peak < 224 << 20, "n{} took {peak} bytes", at + 1);
    }
}

#[test]
fn a_later_member_never_receives_an_entry_that_is_too_long_for_it() {
    let mut group = Group::start("write-memory-joiner", 2, &[LARGE]);
    group.node(0).execute(TABLE);
    let idle = group.node(1).usage().peak_rss_bytes;
    let long = format!("INSERT INTO t VALUES(1, 1); -- {}", "x".repeat(28 << 20));
    group.node(0).execute(&json!([long, long]).to_string());
    group.add(&[SMALL]);
    group.assert_equal_copies(&["t"]);
    let peak = group.node(2).usage().peak_rss_bytes;
    assert!(peak < idle + (28 << 20), "{peak} bytes, and {idle} on an idle node");
}

#[test]
fn names_of_columns_and_texts_of_errors_count_as_results() {
    let group = Group::start("write-memory-names", 1, &[]);
    let node = group.node(0);
    node.execute(TABLE);
    // The results of either kind would have 24 MB.
    node.execute(&json!([format!("CREATE TABLE w({})", "x".repeat(4000))]).to_string());
    let long_error = "SELECT json_extract('{}', hex(zeroblob(2000)))";
    for (sql, error) in [("SELECT * FROM w", " than "), (long_error, "000...")] {
        let request = [vec!["INSERT INTO t VALUES(1, 1)"], vec![sql; 6000]].concat();
        for (path, first) in [("/db/query?keep_going", 1), ("/db/request?keep_going", 0)] {
            let results = send(node, path, &request[first..]);
            let last = results[6000 - first]["error"].as_str().unwrap_or("no error");
            assert!(last.contains(error) && last.len() < 1000, "{path}: {last:.300}");
        }
    }
}

#[test]
fn views_do_not_keep_their_columns() {
    let group = Group::start("write-memory-views", 1, &[]);
    let node = group.node(0);
    node.execute(TABLE);
    // The columns of all views take 200 MB.
    let columns = Vec::from_iter((0..20).map(|n| format!("c{n}{}", "x".repeat(50_000))));
    node.execute(&json!([format!("CREATE TABLE w({})", columns.join(","))]).to_string());
    for (path, sql) in [
        ("/db/execute", "CREATE VIEW v# AS SELECT * FROM w"),
        ("/db/query", "SELECT 1 FROM v#"),
        ("/db/execute", "INSERT INTO t SELECT 1, 1 FROM v#"),
    ] {
        let all = Vec::from_iter((0..200).map(|n| sql.replace('#', &n.to_string())));
        let answer = node.client().with_timeout(LIMIT).post(path, &json!(all).to_string());
        assert!(!answer.expect("an answer").text().contains("error"));
        assert!(node.usage().peak_rss_bytes < 150 << 20, "{sql}");
    }
    assert_eq!(node.number("SELECT count(*) FROM sqlite_schema WHERE type = 'view'"), 200);
}

#[test]
fn a_large_schema_is_backed_up_in_turn_and_refused_by_a_node_that_cannot_check_it() {
    let group = Group::start("write-memory-schema-copies", 1, &["-memory-budget=192MiB"]);
    let node = group.node(0);
    // Each takes over a megabyte in memory.
    for n in 0..17 {
        let view = format!("CREATE VIEW v{n} AS SELECT 1 IN ({})", ["1"; 20_000].join(","));
        node.execute(&json!([view]).to_string());
    }
    // On a busy machine, the second is refused because the first takes too long.
    let attempt = || {
        let answer = node.client().with_timeout(LIMIT).get("/db/backup?vacuum").expect("an answer");
        (answer.status == 200 || !answer.text().contains("-memory-budget")).then_some(answer)
    };
    let backup = || poll("a backup", LIMIT, attempt);
    let [first, second] = std::thread::scope(|scope| {
        [scope.spawn(backup), scope.spawn(backup)].map(|it| it.join().unwrap())
    });
    assert_eq!([first.status, second.status], [200; 2]);

    let load = |node: &Node| {
        let mut client = node.client().with_timeout(LIMIT);
        client.call("POST", "/db/load", &[], &first.body).expect("an answer")
    };
    assert_eq!(load(node).status, 200);
    let small = Group::start("write-memory-small-load", 1, &[SMALL]);
    let refusal = load(small.node(0));
    assert_eq!(refusal.status, 413, "{}", refusal.text());
    assert!(refusal.text().contains("36 MiB") && refusal.text().contains("-memory-budget"));
}
