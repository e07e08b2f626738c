//! `kill -9`, SIGTERM and a second process on the same directory, against the real binary under
//! load.
//!
//! Prevents: an acknowledged write that is lost or applied twice, a partial transaction, queued
//! writes that an orderly stop drops, and two processes on one directory.

use crate::support::group::LIMIT;
use crate::support::ledger::{Load, Round, SCHEMA};
use crate::support::{Launch, Node, Rng, TempDir, poll};
use ferrolite_base::sys::patience::REFUSAL_TIME;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const ROUNDS: usize = 15;
const WRITERS: u64 = 16;
/// A stop that waits for this timeout fails the test.
const PATIENT_STOP: &str = "-http-shutdown-timeout=1h";

#[test]
fn acknowledged_writes_survive_kill_at_random_moments() {
    let mut rng = Rng::new(crate::support::seed(1));
    let dir = TempDir::new("crash");
    let launch = Launch::new(&dir.path().join("data"), &[]);
    let mut rounds: Vec<Round> = Vec::new();
    let acknowledged = |rounds: &[Round]| rounds.iter().map(Round::acknowledged).sum::<usize>();
    // A slow machine needs more rounds for enough writes.
    while rounds.len() < ROUNDS || acknowledged(&rounds) <= 20 * ROUNDS {
        let number = rounds.len() as u64;
        assert!(number < 200, "too few writes to prove anything");
        let mut node = launch.start();
        if let Some(last) = rounds.last() {
            last.check(&node);
        }
        node.execute(SCHEMA);
        let load = Load::start(node.port(), number, WRITERS, 20, &mut rng);
        // Early kills hit the first appends. Late kills hit new log segments and database
        // checkpoints.
        std::thread::sleep(Duration::from_millis(rng.between(1, 600)));
        node.kill9();
        let round = load.finish(number);
        assert!(round.refusals.is_empty(), "a healthy node refused writes: {:?}", round.refusals);
        rounds.push(round);
    }
    let node = launch.start();
    for round in &rounds {
        round.check(&node);
    }
    println!("{} kills, {} acknowledged requests", rounds.len(), acknowledged(&rounds));
}

/// A client without an answer looks for its write after the restart. If the write came only later,
/// the client would repeat it.
#[test]
fn an_unanswered_write_does_not_appear_after_the_first_read() {
    const TAIL_WAIT: Duration = Duration::from_millis(500);
    const SLOW: &str = "INSERT INTO t WITH n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n LIMIT 600000) \
                        SELECT sum(i) FROM n";
    let dir = TempDir::new("unanswered");
    let mut node = Node::start(&dir.path().join("data"), &[]);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let committed = |node: &Node| {
        let reply = node.client().get("/status?key=store.raft.commit_index");
        reply.expect("the node answers").json().as_u64()
    };
    let (before, mut client) = (committed(&node), node.client());
    let writer = std::thread::spawn(move || client.post("/db/execute", &format!("[\"{SLOW}\"]")));
    poll("the write to be in the log", LIMIT, || (committed(&node) > before).then_some(()));
    node.kill9();
    let _ = writer.join().expect("no panic");
    let node = node.launch().start();
    let reply = node.client().post("/db/query?level=weak", r#"["SELECT count(*) FROM t"]"#);
    let first = reply.expect("the node answers").json()["results"][0]["values"][0][0].take();
    let is_same = first == node.number("SELECT count(*) FROM t");
    assert!(is_same || node.ready_after >= TAIL_WAIT, "ready after {:?}", node.ready_after);
}

/// A crash during recovery must do no more damage than the first crash. So the test kills the node
/// again while it starts.
#[test]
fn kill_during_start_loses_nothing() {
    let mut rng = Rng::new(crate::support::seed(2));
    let dir = TempDir::new("crash-start");
    let launch = Launch::new(&dir.path().join("data"), &[]);
    let mut node = launch.start();
    node.execute(SCHEMA);
    let load = Load::start(node.port(), 0, WRITERS, 200, &mut rng);
    load.until("2,000 writes", || (load.acknowledged.load(Ordering::Relaxed) > 2000).then_some(()));
    node.kill9();
    let round = load.finish(0);
    for _ in 0..12 {
        let mut node = launch.spawn();
        std::thread::sleep(Duration::from_millis(rng.between(0, 60)));
        node.kill9();
    }
    round.check(&launch.start());
}

#[test]
fn a_second_process_on_the_same_directory_fails_at_once() {
    let dir = TempDir::new("second");
    let data = dir.path().join("data");
    let first = Node::start(&data, &[]);
    let mut second = Launch::new(&data, &[]).spawn();
    let exit = second.wait_exit();
    assert_eq!(exit.code, Some(1), "{exit:?}");
    let log = exit.log.to_lowercase();
    assert!(
        log.contains(&data.display().to_string().to_lowercase()),
        "the directory is not named:\n{log}"
    );
    assert!(
        ["lock", "in use", "another process"].iter().any(|w| log.contains(w)),
        "the reason is not given:\n{log}"
    );
    assert_eq!(first.number("SELECT 1"), 1, "the first process must continue to work");
}

#[test]
fn sigterm_finishes_requests_and_flushes_queued_writes() {
    let mut rng = Rng::new(crate::support::seed(3));
    let dir = TempDir::new("sigterm");
    // Queued writes stay in memory until the stop, because neither the size nor the time limit of
    // the queue is reached before.
    let flags = [
        "-write-queue-timeout=1h",
        "-write-queue-batch-size=100000",
        "-write-queue-capacity=100000",
        PATIENT_STOP,
    ];
    let launch = Launch::new(&dir.path().join("data"), &flags);
    let mut node = launch.start();
    node.execute(SCHEMA);
    node.execute(r#"["CREATE TABLE queued (n INT)"]"#);
    let mut client = node.client();
    for n in 0..500 {
        let reply =
            client.post("/db/execute?queue", &format!(r#"[["INSERT INTO queued VALUES(?)",{n}]]"#));
        let reply = reply.expect("the node answers");
        // Starts with the first moment in which the node reports that it is ready.
        assert!(reply.status == 200 && !reply.text().contains("\"error\""), "{}", reply.text());
    }
    assert_eq!(
        node.number("SELECT count(*) FROM queued"),
        0,
        "the queue flushed too early for this test"
    );

    // These requests wait for the queue to flush. The stop must flush it first and then let them
    // get their answer.
    let waiting: Vec<_> = (500..504)
        .map(|n| {
            let mut client = node.client();
            let body = format!(r#"[["INSERT INTO queued VALUES(?)",{n}]]"#);
            std::thread::spawn(move || client.post("/db/execute?queue&wait&timeout=1h", &body))
        })
        .collect();
    // Only those writers of the ledger take part that do not use the queue.
    let load = Load::start(node.port(), 0, 3, 20, &mut rng);
    let (port, queries) = (node.port(), node.counter("db", "queries"));
    let slow = std::thread::spawn(move || {
        let sql = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c WHERE n < 1500000) SELECT count(*) FROM c";
        crate::support::Client::new(port)
            .get(&format!("/db/query?level=none&q={}", crate::support::http::encode(sql)))
    });
    poll("all requests to arrive", LIMIT, || {
        let have_arrived = node.counter("http", "queued_executions_wait") == 4
            && node.counter("db", "queries") > queries;
        (have_arrived && load.acknowledged.load(Ordering::Relaxed) > 50).then_some(())
    });
    let exit = node.terminate();
    assert_eq!(exit.code, Some(0), "{exit:?}");
    let slow = slow.join().expect("no panic").expect("a request that was under way is answered");
    assert_eq!(slow.json()["results"][0]["values"][0][0], 1_500_000);
    for thread in waiting {
        let reply = thread
            .join()
            .expect("no panic")
            .expect("a request that waits for the queue is answered");
        assert!(reply.status == 200 && !reply.text().contains("\"error\""), "{}", reply.text());
    }
    let round = load.finish(0);

    let node = launch.start();
    assert_eq!(
        node.rows("SELECT count(*), count(DISTINCT n) FROM queued"),
        vec![vec![serde_json::json!(504); 2]]
    );
    round.check(&node);
}

#[test]
fn sigint_stops_an_idle_node_with_exit_0() {
    let dir = TempDir::new("sigint");
    let mut node = Node::start(&dir.path().join("data"), &[PATIENT_STOP]);
    // An idle open connection must not delay the stop.
    let mut idle = node.client();
    assert_eq!(idle.get("/readyz?noleader").expect("the node answers").status, 200);
    node.signal(libc::SIGINT);
    let exit = node.wait_exit();
    assert_eq!(exit.code, Some(0), "{exit:?}");
}

/// Entries that are larger than the log's memory cache must still be answered, and so must small
/// entries after them.
#[test]
fn large_writes_are_answered_and_survive() {
    let dir = TempDir::new("large");
    let mut node = Node::start(&dir.path().join("data"), &[]);
    node.execute(SCHEMA);
    node.execute(r#"["CREATE TABLE large (n INT, x TEXT)"]"#);
    let load = Load::start(node.port(), 0, 4, 20, &mut Rng::new(6));
    const MEGABYTES: [usize; 4] = [10, 1, 15, 8];
    // The largest entry is larger than the memory cache that a leader keeps of its log.
    const COPIES: usize = 3;
    let threads: Vec<_> = MEGABYTES
        .into_iter()
        .map(|megabytes| {
            let mut client = node.client();
            std::thread::spawn(move || {
                let one = format!(
                    r#"["INSERT INTO large VALUES(?,?)",{megabytes},"{}"]"#,
                    "y".repeat(megabytes << 20)
                );
                let body = format!("[{}]", vec![one; COPIES].join(","));
                // The writes take turns, and the node lets each wait only for a while.
                poll("the end of other large requests", 3 * LIMIT, || {
                    let began = Instant::now();
                    let reply =
                        client.post("/db/execute", &body).expect("a large write is answered");
                    let is_busy = reply.text().contains("busy with other large requests");
                    (!is_busy || began.elapsed() < REFUSAL_TIME).then_some(reply)
                })
            })
        })
        .collect();
    for thread in threads {
        let reply = thread.join().expect("no panic");
        let results = reply.json()["results"].clone();
        for copy in 0..COPIES {
            assert_eq!(results[copy]["rows_affected"], 1, "{}", reply.text());
        }
    }
    node.kill9();
    let round = load.finish(0);
    let node = node.launch().start();
    round.check(&node);
    let sizes = node.rows("SELECT n, length(x) FROM large ORDER BY n");
    let expected: Vec<Vec<serde_json::Value>> = [1, 8, 10, 15]
        .iter()
        .flat_map(|m| vec![vec![(*m).into(), (*m << 20).into()]; COPIES])
        .collect();
    assert_eq!(sizes, expected);
}

fn raft_status(node: &Node, key: &str) -> u64 {
    let reply = node.client().get(&format!("/status?key=store.raft.{key}")).expect("an answer");
    reply.text().trim().parse().unwrap_or_else(|_| panic!("{key}: {}", reply.text()))
}

/// Without a limit, a write can run forever. It must not keep the node from stopping, and the
/// operator must be able to skip it.
#[test]
fn an_endless_write_does_not_delay_a_stop_and_can_be_skipped() {
    let dir = TempDir::new("endless");
    let data = dir.path().join("data");
    let flags = ["-write-steps-max=0", "-http-shutdown-timeout=500ms"];
    let launch = Launch::new(&data, &flags);
    let mut node = launch.start();
    node.execute(r#"["CREATE TABLE t(n)"]"#);
    let (mut client, mut other) = (node.client(), node.client());
    let endless = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c) INSERT INTO t SELECT sum(n) FROM c";
    let endless =
        std::thread::spawn(move || client.post("/db/execute", &format!("[\"{endless}\"]")));
    poll("the endless write to start", LIMIT, || {
        (raft_status(&node, "fsm_pending") > 0).then_some(())
    });
    let entry = raft_status(&node, "applied_index") + 1;
    // This write comes after the endless one. It was never acknowledged, but it is in the log.
    let behind =
        std::thread::spawn(move || other.post("/db/execute", r#"["INSERT INTO t VALUES(7)"]"#));
    poll("the write after it is in the log", LIMIT, || {
        (raft_status(&node, "fsm_pending") > 1).then_some(())
    });
    let exit = node.terminate();
    assert_eq!(exit.code, Some(0), "{exit:?}");
    assert!(!exit.log.contains(&format!("while entry {entry} or")), "it was forced:\n{}", exit.log);
    for thread in [endless, behind] {
        let answer = thread.join().expect("no panic");
        assert!(
            !answer.is_ok_and(|r| r.text().contains("rows_affected")),
            "nothing was acknowledged"
        );
    }

    // The replay reaches the write again. The second stop must be as fast as the first.
    let mut node = launch.spawn();
    poll("the replay", LIMIT, || {
        let reply = node.client().get("/status?key=store.raft.fsm_pending").ok()?;
        (reply.text().trim().parse().unwrap_or(0) > 0).then_some(())
    });
    node.kill9();

    for (index, why) in [(1, "no effect"), (entry + 1000, "no such entry")] {
        let flag = format!("-skip-entry={index}");
        let mut node = Launch::new(&data, &[&flag, flags[0], flags[1]]).spawn();
        if index == 1 {
            node.wait_for_log(why);
            node.kill9();
        } else {
            let exit = node.wait_exit();
            assert!(exit.code == Some(1) && exit.log.contains(why), "{exit:?}");
        }
    }

    let mut node = Launch::new(&data, &[&format!("-skip-entry={entry}"), flags[0]]).start();
    assert_eq!(node.number("SELECT n FROM t"), 7, "the write after it must be applied");
    let skipped = |line: &str| {
        line.contains(&format!("entry {entry}@")) && line.contains("was skipped, because")
    };
    node.wait_for_log("was skipped, because");
    assert!(node.log().lines().any(skipped), "{}", node.log());
    assert_eq!(node.terminate().code, Some(0));
    assert_eq!(launch.start().number("SELECT count(*) FROM t"), 1);
}

/// The largest possible replay: the log has its maximum length, and the database has none of its
/// entries.
#[test]
fn replaying_a_long_log_uses_little_memory() {
    const VALUE_BYTES: usize = 500_000;
    const VALUES: usize = 110;
    const GROWTH_BYTES_MAX: u64 = 24 << 20;
    let dir = TempDir::new("replay-memory");
    let data = dir.path().join("data");
    // The page cache follows the budget.
    let flags = ["-raft-snap=1000000", "-raft-snap-wal-size=0", "-memory-budget=64MB"];
    let launch = Launch::new(&data, &flags);
    let mut node = launch.start();
    // Most of this is the program's code, whose size depends on the build.
    let empty = node.usage().peak_rss_bytes;
    node.execute(r#"["CREATE TABLE t(n INTEGER PRIMARY KEY, x TEXT)"]"#);
    let mut client = node.client();
    for n in 0..VALUES {
        let body = format!(r#"[["INSERT INTO t VALUES(?,?)",{n},"{}"]]"#, "x".repeat(VALUE_BYTES));
        assert!(
            client.post("/db/execute", &body).expect("an answer").text().contains("rows_affected")
        );
    }
    node.kill9();
    // The log still begins at its first entry, so the database can be rebuilt from it.
    for file in ["db.sqlite", "db.sqlite-wal", "db.sqlite-shm"] {
        std::fs::remove_file(data.join(file)).expect("the file was there");
    }
    let node = launch.start();
    let growth = node.usage().peak_rss_bytes.saturating_sub(empty);
    assert_eq!(node.number("SELECT sum(length(x)) FROM t"), (VALUE_BYTES * VALUES) as i64);
    println!(
        "{} MB of log replayed in {:?}, with {} MB more memory",
        (VALUES * VALUE_BYTES) >> 20,
        node.ready_after,
        growth >> 20
    );
    assert!(growth < GROWTH_BYTES_MAX, "the replay took {} MB", growth >> 20);
}
