//! Hostile SQL and JSON against the real binary. Attacks on the HTTP engine itself (heads, framing,
//! slow clients) are in `hazards/`.
//!
//! Prevents: a request of one client that blocks all others, uses up the memory of the machine,
//! crashes the process, or leaks threads and descriptors.

use crate::support::http::encode;
use crate::support::pending::PendingRead;
use crate::support::{Client, Node, Reply, TempDir, poll};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

/// The memory limit for the process, without its code. The budget leaves 24 MiB for that, which is
/// too little for a debug build.
const DATA_BYTES_MAX: u64 = 72 << 20;
const BUDGET: &str = "-memory-budget=96MiB";
/// The maximum number of threads that handle requests (`-http-workers`).
const WORKERS: u64 = 64;
/// The longest wait for any answer.
const LIMIT: Duration = Duration::from_secs(120);
/// With this flag, only `db_timeout` or the client ends a read.
const NO_READ_TIMEOUT: &str = "-db-read-timeout=1h";

const ENDLESS: &str =
    "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c) SELECT sum(n) FROM c";

/// A fresh node with a normal client that sends requests all the time. `lift` checks the conditions
/// that must hold after every attack.
struct Siege {
    node: Node,
    stop: Arc<AtomicBool>,
    /// How many rounds of requests the normal client has completed.
    rounds: Arc<AtomicU32>,
    honest: std::thread::JoinHandle<()>,
    before: crate::support::procfs::Usage,
    code_before: u64,
    _dir: TempDir,
}

impl Siege {
    fn lay(name: &str, flags: &[&str]) -> Siege {
        let dir = TempDir::new(name);
        let node = Node::start(&dir.path().join("data"), &[&[BUDGET], flags].concat());
        node.execute(
            r#"["CREATE TABLE t (id INTEGER PRIMARY KEY, x)", "CREATE TABLE honest (n INT)"]"#,
        );
        node.execute(r#"["INSERT INTO t(x) VALUES('one'), ('two')"]"#);
        let (before, code_before) = (node.usage(), crate::support::procfs::code_bytes(node.pid()));
        let (stop, rounds) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
        let (port, stopped, count) = (node.port(), stop.clone(), rounds.clone());
        let honest = std::thread::spawn(move || honest(port, &stopped, &count));
        Siege { node, stop, rounds, honest, before, code_before, _dir: dir }
    }

    fn client(&self) -> Client {
        self.node.client().with_timeout(LIMIT)
    }

    /// Waits for a whole round of the normal client that begins after this call.
    fn wait_for_honest(&self) {
        let rounds = || self.rounds.load(Ordering::Relaxed);
        let goal = rounds() + 2;
        poll("the normal client to be served", LIMIT, || {
            assert!(!self.honest.is_finished(), "the normal client panicked, see above");
            (rounds() >= goal).then_some(())
        });
    }

    /// Checks that the normal client is served while so many endless reads run.
    fn assert_served_beside(&self, count: usize, endless: &str) {
        let reads = PendingRead::start(&self.node, count, endless);
        self.wait_for_honest();
        reads.into_iter().for_each(PendingRead::abort);
    }

    /// Checks that the normal client was always served, that memory stayed bounded, and that
    /// nothing leaked.
    fn lift(mut self) {
        self.wait_for_honest();
        self.stop.store(true, Ordering::Relaxed);
        self.honest.join().expect("the normal client panicked, see above");
        let calls = self.rounds.load(Ordering::Relaxed);
        let usage = self.node.usage();
        // The kernel may have reclaimed pages of code since the peak.
        let code = crate::support::procfs::code_bytes(self.node.pid()).max(self.code_before);
        let peak = usage.peak_rss_bytes.saturating_sub(code);
        println!("{} MB at most", peak >> 20);
        assert!(peak < DATA_BYTES_MAX, "memory rose to {} MB", peak >> 20);
        let honest = self.node.number("SELECT count(*) FROM honest");
        assert_eq!(honest, i64::from(calls), "acknowledged writes of the normal client");
        // The server starts up to 64 workers, each with a read connection (three descriptors), when
        // it needs them, and keeps them for a while. An attack must not add one for each request.
        poll("descriptors and threads to be released", LIMIT, || {
            let now = self.node.usage();
            (now.fds <= self.before.fds + 3 * WORKERS
                && now.threads <= self.before.threads + WORKERS)
                .then_some(())
        });
        assert_eq!(self.node.terminate().code, Some(0));
    }
}

/// Reads and writes until it is stopped, and counts its rounds. Every request must succeed.
fn honest(port: u16, stop: &AtomicBool, rounds: &AtomicU32) {
    let mut client = Client::new(port).with_timeout(LIMIT);
    while !stop.load(Ordering::Relaxed) {
        for (path, body) in [
            ("/db/execute", r#"["INSERT INTO honest VALUES(1)"]"#),
            ("/db/query", r#"["SELECT x FROM t WHERE id = 2"]"#),
            ("/readyz", ""),
        ] {
            let reply = if body.is_empty() { client.get(path) } else { client.post(path, body) };
            let reply = reply.expect("the node answers a normal client");
            assert!(
                reply.status == 200 && !reply.text().contains("\"error\""),
                "{path}: {}",
                reply.text()
            );
        }
        rounds.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Checks that the request was refused: by its status, by an error in the result, or by a closed
/// connection. A crash of the process does not count.
fn assert_refused(answer: &io::Result<Reply>, what: &str) {
    if let Ok(reply) = answer {
        let refused = reply.status >= 400 || reply.text().contains("\"error\"");
        assert!(refused, "{what}: {} {:.200}", reply.status, reply.text());
    }
}

#[test]
fn json_a_million_levels_deep_is_refused() {
    let siege = Siege::lay("deep-json", &[]);
    let mut client = siege.client();
    let depth = 1_000_000;
    for body in [
        "[".repeat(depth),
        format!("{}{}", "[".repeat(depth), "]".repeat(depth)),
        format!(r#"[["SELECT ?", {}1{}]]"#, r#"{"a":"#.repeat(depth), "}".repeat(depth)),
        format!(r#"[["SELECT ?", {}]]"#, "[".repeat(depth)),
    ] {
        for path in ["/db/execute", "/db/query", "/db/request"] {
            let reply = client.post(path, &body).expect("an answer");
            assert_eq!(reply.status, 400, "{path}: {}", reply.text());
        }
    }
    siege.lift();
}

#[test]
fn expressions_too_deep_and_statements_too_long_are_errors() {
    let siege = Siege::lay("deep-sql", &[]);
    let mut client = siege.client();
    let deep = format!("SELECT {}1{}", "(".repeat(200_000), ")".repeat(200_000));
    let sum = format!("SELECT 1{}", "+1".repeat(500_000));
    let union = format!("SELECT 1{}", " UNION ALL SELECT 1".repeat(50_000));
    let unknown = "x".repeat(20 << 20);
    for sql in [&deep, &sum, &union, &unknown] {
        for path in ["/db/execute", "/db/query", "/db/request"] {
            assert_refused(&client.post(path, &format!(r#"["{sql}"]"#)), &sql[..30]);
        }
    }
    // Long but valid: a statement of 2 MB that only compares a text.
    let long = format!(r#"["SELECT length('{}')"]"#, "y".repeat(300_000));
    let reply = client.post("/db/query", &long).expect("an answer");
    assert_eq!(reply.json()["results"][0]["values"][0][0], 300_000, "{}", reply.text());
    siege.lift();
}

#[test]
fn endless_reads_end_at_db_timeout_and_do_not_block_others() {
    let siege = Siege::lay("endless-timeout", &[NO_READ_TIMEOUT]);
    siege.assert_served_beside(8, ENDLESS);
    let path = format!("/db/query?level=none&db_timeout=500ms&q={}", encode(ENDLESS));
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                // On a slow machine, the time may be over before the statement has begun.
                poll("a timeout of the statement", LIMIT, || {
                    let answer = siege.client().get(&path);
                    assert_refused(&answer, "an endless read");
                    let text = answer.expect("an answer").text();
                    text.contains(r#"{"results":[{"error":"query timeout"}"#).then_some(())
                })
            });
        }
    });
    siege.lift();
}

#[test]
fn an_endless_read_ends_at_the_default_read_timeout() {
    let siege = Siege::lay("endless", &["-db-read-timeout=2s"]);
    let reply = siege
        .client()
        .get(&format!("/db/query?level=none&q={}", encode(ENDLESS)))
        .expect("an answer");
    assert!(reply.text().contains("\"error\""), "{}", reply.text());
    siege.lift();
}

#[test]
fn an_endless_write_is_stopped_by_its_step_limit() {
    let siege = Siege::lay("endless-write", &[]);
    let sql = format!("INSERT INTO t(x) {ENDLESS}");
    let answer = siege.client().post("/db/execute?db_timeout=200ms", &format!(r#"["{sql}"]"#));
    assert_refused(&answer, "an endless write");
    assert_eq!(siege.node.number("SELECT count(*) FROM t"), 2);
    siege.lift();
}

#[test]
fn oversized_values_are_errors() {
    let siege = Siege::lay("bombs", &[]);
    let mut client = siege.client();
    for expression in [
        "hex(zeroblob(300000000))",
        "zeroblob(2000000000)",
        "randomblob(1000000000)",
        "printf('%.*c', 300000000, 'x')",
        "printf('%0300000000d', 1)",
        "replace(hex(zeroblob(10000)), '0', hex(zeroblob(100000)))",
        "replace(replace(hex(zeroblob(3000)), '00', hex(zeroblob(3000))), '00', hex(zeroblob(3000)))",
        "(WITH RECURSIVE b(x) AS (SELECT 'xxxxxxxx' UNION ALL SELECT x || x FROM b LIMIT 40) SELECT max(x) FROM b)",
        "(WITH RECURSIVE b(x) AS (SELECT 1 UNION ALL SELECT x+1 FROM b LIMIT 3000000) SELECT group_concat(hex(zeroblob(500))) FROM b)",
    ] {
        let reads =
            [format!(r#"["SELECT length({expression})"]"#), format!(r#"["SELECT {expression}"]"#)];
        for body in reads {
            let answer = client.post("/db/query?db_timeout=5s", &body);
            assert!(answer.is_ok(), "{expression}: {answer:?}");
            assert_refused(&answer, expression);
        }
        let answer = client.post(
            "/db/execute?db_timeout=1s",
            &format!(r#"["INSERT INTO t(x) VALUES({expression})"]"#),
        );
        assert_refused(&answer, expression);
    }
    siege.lift();
}

#[test]
fn the_node_survives_a_million_statements_in_one_request() {
    let siege = Siege::lay("million", &[]);
    let mut client = siege.client();
    // Most of the statements do nothing; the test is about the length of the list. The server may
    // refuse it or run it.
    let body = format!("[{}]", vec![r#""SELECT 1""#; 1_000_000].join(","));
    for path in ["/db/query", "/db/execute?db_timeout=1s"] {
        match client.post(path, &body) {
            Ok(reply) => {
                assert!([200, 400, 413].contains(&reply.status), "{path}: {}", reply.status)
            }
            Err(e) => assert_ne!(e.kind(), io::ErrorKind::WouldBlock, "{path}: no answer in time"),
        }
    }
    let semicolons = format!(r#"["{}"]"#, "SELECT 1;".repeat(100_000));
    let answer = client.post("/db/execute?db_timeout=1s", &semicolons);
    assert!(answer.is_ok(), "{answer:?}");
    siege.lift();
}

#[test]
fn a_hundred_thousand_parameters_are_an_error_or_a_result() {
    let siege = Siege::lay("parameters", &[]);
    let mut client = siege.client();
    let count = 100_000;
    let marks = vec!["?"; count].join(",");
    let values = vec!["1"; count].join(",");
    let answer = client
        .post("/db/query", &format!(r#"[["SELECT 1 IN ({marks})", {values}]]"#))
        .expect("an answer");
    assert_refused(&Ok(answer), "100,000 placeholders");
    let reply =
        client.post("/db/query", &format!(r#"[["SELECT ?", {values}]]"#)).expect("an answer");
    assert!(reply.text().contains("too many args"), "{}", reply.text());
    let named: Vec<String> = (0..count).map(|i| format!(r#""n{i}":{i}"#)).collect();
    let reply = client
        .post("/db/query", &format!(r#"[["SELECT :n77777", {{{}}}]]"#, named.join(",")))
        .expect("an answer");
    assert_eq!(reply.json()["results"][0]["values"][0][0], 77_777);
    siege.lift();
}

#[test]
fn oversized_results_are_errors_and_memory_stays_bounded() {
    let siege = Siege::lay("large-results", &[]);
    let rows = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c LIMIT 20000000) SELECT hex(randomblob(500)) FROM c";
    let threads: Vec<_> = (0..4)
        .map(|_| {
            let mut client = siege.client();
            let path = format!("/db/query?level=none&db_timeout=60s&q={}", encode(rows));
            std::thread::spawn(move || assert_refused(&client.get(&path), "20 GB of rows"))
        })
        .collect();
    for thread in threads {
        thread.join().expect("no panic");
    }
    siege.lift();
}

#[test]
fn endless_cross_joins_and_sorts_do_not_block_writes() {
    const CROSS_JOIN: &str = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c LIMIT 100000) \
         SELECT count(*) FROM c a, c b, c d WHERE a.n + b.n + d.n = 7";
    let siege = Siege::lay("sorts", &[NO_READ_TIMEOUT]);
    siege.assert_served_beside(1, CROSS_JOIN);
    siege.assert_served_beside(
        1,
        &format!("SELECT * FROM ({}) ORDER BY -n", ENDLESS.replace("sum(n)", "n")),
    );
    let mut client = siege.client();
    for sql in [
        "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c LIMIT 3000000) \
         SELECT count(*) FROM (SELECT hex(randomblob(200)) b FROM c ORDER BY 1) WHERE b < 'A'",
        CROSS_JOIN,
        "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c LIMIT 3000000) SELECT count(DISTINCT hex(randomblob(200))) FROM c",
    ] {
        let reply = client
            .get(&format!("/db/query?level=none&db_timeout=3s&q={}", encode(sql)))
            .expect("an answer");
        assert_eq!(reply.status, 200, "{sql}: {}", reply.text());
    }
    siege.lift();
}

/// Each view uses the one before twice. SQLite compiles the last view into thousands of SELECTs.
#[test]
fn concurrent_reads_of_nested_views_use_bounded_memory() {
    const DEPTH: usize = 14;
    let siege = Siege::lay("nested-views", &[]);
    let mut views = vec!["CREATE VIEW v0 AS SELECT 1 AS a".to_owned()];
    views.extend((1..=DEPTH).map(|n| {
        let before = n - 1;
        format!("CREATE VIEW v{n} AS SELECT a FROM v{before} UNION SELECT a + 1 FROM v{before}")
    }));
    siege.node.execute(&serde_json::to_string(&views).expect("texts"));
    let threads: Vec<_> = (0..6)
        .map(|n| {
            let mut client = siege.client();
            std::thread::spawn(move || {
                // The first read needs some megabytes and succeeds, although other reads need as
                // much. The last read needs too much.
                for (depth, is_answered) in [(9, true), (DEPTH, false)] {
                    let path = ["/db/query?db_timeout=60s", "/db/request?db_timeout=60s"][n % 2];
                    let body = format!("[\"SELECT count(*) FROM v{depth}\"]");
                    // Large reads run one at a time, and wait for each other only for a while.
                    let reply = poll("the end of other large reads", LIMIT, || {
                        let reply = client.post(path, &body).expect("an answer");
                        (!reply.text().contains("busy with other large reads")).then_some(reply)
                    });
                    let expected = match is_answered {
                        true => format!("[[{}]]", depth + 1),
                        false => "the read needs too much memory".to_owned(),
                    };
                    assert!(reply.text().contains(&expected), "{depth}: {}", reply.text());
                }
            })
        })
        .collect();
    for thread in threads {
        thread.join().expect("no panic");
    }
    siege.lift();
}

/// Together they have 130 MB. None is refused.
#[test]
fn many_large_writes_at_once_wait_for_memory() {
    let siege = Siege::lay("many-writes", &["-raft-apply-timeout=2m"]);
    std::thread::scope(|scope| {
        for n in 0..128 {
            let mut client = siege.client();
            scope.spawn(move || {
                let text = "x".repeat(if n % 32 == 0 { 5_000_000 } else { 900_000 });
                let body = format!(r#"[["INSERT INTO t(x) VALUES(length(?))", "{text}"]]"#);
                // Only the largest give up after a while.
                let reply = poll("the end of other large requests", LIMIT, || {
                    let reply = client.post("/db/execute?timeout=2m", &body).expect("an answer");
                    (n % 32 != 0 || reply.status != 503).then_some(reply)
                });
                assert!(reply.text().contains("rows_affected"), "{}", reply.text());
            });
        }
    });
    assert_eq!(siege.node.number("SELECT count(*) FROM t"), 130);
    siege.lift();
}

/// Together they return 120 MB, and each value would take 30 MB with its escapes.
#[test]
fn rows_that_many_writes_return_do_not_pile_up() {
    let siege = Siege::lay("many-rows", &[]);
    std::thread::scope(|scope| {
        for _ in 0..24 {
            let mut client = siege.client();
            scope.spawn(move || {
                let body = r#"["INSERT INTO t(x) VALUES(1) RETURNING zeroblob(5000000) || ''"]"#;
                let reply = client.post("/db/execute?timeout=2m", body).expect("an answer");
                assert!(reply.text().contains("-db-max-result-size"), "{}", reply.text());
            });
        }
    });
    assert_eq!(siege.node.number("SELECT count(*) FROM t"), 2, "all are rolled back");
    siege.lift();
}

/// Each of them fills the cache of its connection.
#[test]
fn many_reads_at_once_share_the_budget() {
    let siege = Siege::lay("many-reads", &[NO_READ_TIMEOUT]);
    siege.node.execute(
        r#"["INSERT INTO t(x) WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 3000) SELECT randomblob(1000) FROM c"]"#,
    );
    let scan = ENDLESS.replace("sum(n)", "sum((SELECT sum(length(x || n)) FROM t))");
    siege.assert_served_beside(56, &scan);
    siege.lift();
}

#[test]
fn statements_that_reach_outside_the_database_are_refused() {
    let siege = Siege::lay("escape", &[]);
    let outside = siege.node.launch().dir.with_extension("escaped");
    let path = outside.display();
    for sql in [
        format!("ATTACH DATABASE '{path}' AS e"),
        format!("VACUUM INTO '{path}'"),
        "BEGIN".into(),
        "COMMIT".into(),
        "SAVEPOINT s".into(),
        "PRAGMA journal_mode(delete)".into(),
        "/* */ PRAGMA journal_mode=delete".into(),
        "PRAGMA main.synchronous=off".into(),
        "PRAGMA journal_mode=delete; SELECT 1".into(),
        "CREATE TEMP TABLE x(a)".into(),
        "SELECT load_extension('x.so')".into(),
        "SELECT writefile('x', 'y')".into(),
    ] {
        let body = serde_json::json!([sql]).to_string();
        for endpoint in ["/db/execute", "/db/request"] {
            assert_refused(&siege.client().post(endpoint, &body), &sql);
        }
    }
    // The value would be an address in the process.
    let body = r#"[["INSERT INTO t(x) SELECT fts3_tokenizer(?)", "simple"]]"#;
    assert_refused(&siege.client().post("/db/execute", body), "an address as a value");
    // The statement does nothing there or is refused. What matters is that clients cannot write to
    // the schema table.
    for endpoint in ["/db/execute", "/db/request"] {
        let body = r#"["PRAGMA writable_schema=ON", "DELETE FROM sqlite_master"]"#;
        assert_refused(&siege.client().post(endpoint, body), "a write to the catalogue");
    }
    assert!(!outside.exists(), "a file was written outside the data directory");
    siege.lift();
}

#[test]
fn the_node_survives_all_hostile_requests_at_once() {
    let siege = Siege::lay("all-at-once", &[]);
    let bodies = [
        ("/db/query?db_timeout=500ms", format!(r#"["{ENDLESS}"]"#)),
        ("/db/query?db_timeout=500ms", r#"["SELECT hex(zeroblob(300000000))"]"#.to_owned()),
        ("/db/execute", "[".repeat(1_000_000)),
        ("/db/request", format!("[{}]", vec![r#""SELECT 1""#; 100_000].join(","))),
        ("/db/query?db_timeout=500ms&level=strong", format!(r#"["{ENDLESS}"]"#)),
        ("/db/query?db_timeout=500ms&level=linearizable", format!(r#"["{ENDLESS}"]"#)),
    ];
    let bodies = Arc::new(bodies);
    let threads: Vec<_> = (0..24)
        .map(|n| {
            let (mut client, bodies) = (siege.client(), bodies.clone());
            std::thread::spawn(move || {
                for round in 0..4 {
                    let (path, body) = &bodies[(n + round) % bodies.len()];
                    // This test checks only that the node survives. The tests above check each
                    // answer.
                    let _ = client.post(path, body);
                }
            })
        })
        .collect();
    for thread in threads {
        thread.join().expect("no panic");
    }
    siege.lift();
}

/// The client gives no `db_timeout` here. The log entry contains the server's own limit, so that it
/// also ends the replay.
#[test]
fn an_endless_write_also_times_out_during_replay() {
    const ROUND: &str = r#"["INSERT INTO t(x) VALUES('after')"]"#;
    let flags = ["-write-steps-max=3000000"];
    let siege = Siege::lay("endless-write", &flags);
    let body = format!("[\"INSERT INTO t(x) {}\"]", ENDLESS.replace("sum(n)", "n"));
    siege.node.execute(r#"["CREATE VIRTUAL TABLE f USING fts5(x)"]"#);
    for sql in [body.clone(), body.replace("INTO t(x)", "INTO f(x)")] {
        for path in ["/db/execute", "/db/execute?transaction", "/db/request"] {
            let reply = siege.client().post(path, &sql).expect("an answer");
            assert!(reply.text().contains("timeout"), "{path} {sql}: {}", reply.text());
            siege.node.execute(ROUND);
        }
    }
    // No client waits for a queued write, but the stop does.
    let reply = siege.client().post("/db/execute?queue", &body).expect("an answer");
    assert_eq!(reply.status, 200);
    siege.lift();

    let dir = TempDir::new("endless-replay");
    let mut node = Node::start(&dir.path().join("data"), &flags);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let mut client = node.client();
    // One follows the other, so that the kill meets one however late it comes.
    let killed = std::thread::spawn(move || while client.post("/db/execute", &body).is_ok() {});
    let status =
        || node.client().get("/status?key=store.raft.fsm_pending").expect("an answer").text();
    poll("the endless write to start", LIMIT, || (status().trim() == "1").then_some(()));
    node.kill9();
    let _ = killed.join();
    let node = node.launch().start();
    node.execute(ROUND);
    assert_eq!(node.number("SELECT count(*) FROM t"), 1);
}

#[test]
fn the_results_of_the_syntax_check_use_bounded_memory() {
    let siege = Siege::lay("hostile-check", &[]);
    let check = |sql: String| {
        siege.client().post("/db/sql?split", &serde_json::json!([sql]).to_string()).unwrap()
    };
    for sql in [
        format!("SELECT '{}'", "x".repeat(16 << 20)),
        format!("SELECT '{}'", "<".repeat(8 << 20)),
        "SELECT randomblob(4096);".repeat(20_000),
    ] {
        let reply = check(sql);
        assert_eq!(reply.status, 413);
        assert!(reply.text().contains("-memory-budget"), "{}", reply.text());
    }
    let reply = check(format!("SELECT '{}';", "x".repeat(4000)).repeat(2000));
    assert_eq!(reply.json()["results"].as_array().map(Vec::len), Some(2000));
    siege.lift();
}

#[test]
fn scripts_for_a_transaction_or_a_driver_use_bounded_memory() {
    let siege = Siege::lay("hostile-scripts", &[]);
    let many = "a;".repeat(5 << 20);
    let transact = |script: &str| {
        let plain = [("Content-Type", "text/plain")];
        siege.client().call("POST", "/db/transactions", &plain, script.as_bytes()).unwrap().text()
    };
    assert!(transact(&many).contains("more than 250000 statements"));
    let markup = format!("SELECT length('{}') AS n;", "<".repeat(100_000)).repeat(100);
    assert_eq!(transact(&markup).matches("[[100000]]").count(), 100);
    let request = serde_json::json!({"requests": [{"type": "execute", "stmt": {"sql": many}}]});
    let reply = siege.client().post("/v3/pipeline", &request.to_string()).unwrap().text();
    assert!(reply.contains("SQL_MANY_STATEMENTS"), "{reply}");
    siege.lift();
}
