//! A read replica behind a slow, unreliable or metered link.

use crate::support::group::{LIMIT, query, status};
use crate::support::node::free_port;
use crate::support::relay::{Relay, noise};
use crate::support::{Launch, Node, TempDir, poll};
use serde_json::json;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

struct Pair {
    leader: Node,
    replica: Node,
    /// Carries the connections that the leader opens.
    relay: Relay,
    _dir: TempDir,
}

impl Pair {
    fn start(flags: &[&str]) -> Pair {
        let dir = TempDir::new("remote");
        let own = ["-node-id=hub", "-raft-wal-segment-size=65536", "-raft-snap-int=200ms"];
        let leader = Node::start(&dir.path().join("hub"), &own);
        leader.execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, v)"]"#);
        let port = free_port();
        let relay = Relay::to(&format!("127.0.0.1:{port}"));
        let join = format!("-join=127.0.0.1:{}", leader.launch().raft_port);
        let address = format!("-raft-adv-addr={}", relay.address);
        let flags = [&["-node-id=far", "-raft-non-voter", &join, &address], flags].concat();
        let mut launch = Launch::new(&dir.path().join("far"), &flags);
        launch.raft_port = port;
        let pair = Pair { leader, replica: launch.start(), relay, _dir: dir };
        pair.bytes_until_caught_up();
        pair
    }

    fn run(&self, sql: &str) {
        self.leader.execute(&json!([sql]).to_string());
    }

    fn insert_noise(&self, bytes: usize) {
        self.leader.execute(&json!([["INSERT INTO t(v) VALUES(?)", noise(bytes)]]).to_string());
    }

    /// Rows of one page each.
    fn insert_pages(&self, count: usize) {
        self.run(&format!(
            "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count}) INSERT INTO t(v) SELECT randomblob(4000) FROM n"
        ));
    }

    fn drop_log(&self) {
        let oldest = self.leader.log_segments()[0];
        for _ in 0..4 {
            self.run(&format!("DELETE FROM t WHERE v = '{}'", "x".repeat(70_000)));
        }
        let reply = self.leader.client().post("/snapshot?trailing_logs=1", "").expect("an answer");
        assert_eq!(reply.status, 200, "{}", reply.text());
        // The log is truncated after the answer.
        poll("a shorter log", LIMIT, || (self.leader.log_segments()[0] > oldest).then_some(()));
    }

    fn bytes_until_caught_up(&self) -> u64 {
        self.run("INSERT INTO t(v) VALUES(1)");
        self.wait_for_rows(self.leader.number("SELECT count(*) FROM t"));
        self.relay.take_bytes()
    }

    fn wait_for_rows(&self, count: i64) {
        poll("the rows on the replica", LIMIT, || {
            let reply = self.replica.client().get("/db/query?level=none&q=SELECT+count(*)+FROM+t");
            reply.ok()?.text().contains(&format!("[[{count}]]")).then_some(())
        });
    }

    /// Returns the bytes that the replica needs after it has missed `meanwhile`.
    fn catch_up_by_snapshot(&mut self, meanwhile: impl FnOnce(&Pair)) -> u64 {
        self.replica.terminate();
        meanwhile(self);
        self.replica = self.replica.launch().spawn();
        let bytes = self.bytes_until_caught_up();
        self.leader.wait_for_log("has installed a snapshot");
        let all = |node| query(node, "level=none", "SELECT id, hex(substr(v, -8)) FROM t");
        assert!(all(&self.replica)["results"] == all(&self.leader)["results"]);
        bytes
    }
}

#[test]
fn a_slow_entry_crosses_the_link_once_and_the_link_is_measured() {
    let pair = Pair::start(&[]);
    pair.relay.link.bytes_per_s.store(50_000, SeqCst);
    pair.relay.link.delay_ms.store(40, SeqCst);
    pair.insert_noise(150_000);
    let bytes = pair.bytes_until_caught_up();
    assert!((150_000..200_000).contains(&bytes), "{bytes}");
    let metrics = pair.leader.client().get("/metrics").expect("an answer").text();
    let metric = |name: &str| {
        let start = format!("ferrolite_peer_{name}{{peer=\"far\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&start)?.parse::<f64>().ok())
    };
    assert!(metric("sent_bytes_total") > Some(150e3) && metric("received_bytes_total") > Some(0.0));
    assert!(metric("round_trip_seconds") > Some(0.039), "{metrics}");
    assert!(status(&pair.replica, "links.hub.round_trip_seconds").as_f64() > Some(0.039));
}

#[test]
fn entries_and_snapshots_arrive_although_no_connection_lasts_for_them() {
    let mut pair = Pair::start(&[]);
    pair.relay.link.cut_after_bytes.store(400_000, SeqCst);
    pair.relay.link.delay_ms.store(2, SeqCst);
    pair.insert_noise(1_000_000);
    let bytes = pair.bytes_until_caught_up();
    assert!(bytes < 1_400_000, "{bytes}");
    let bytes = pair.catch_up_by_snapshot(|pair| {
        pair.insert_pages(500);
        pair.drop_log();
    });
    assert!(bytes < 2_800_000, "{bytes}");
}

#[test]
fn a_snapshot_carries_only_the_pages_that_differ() {
    let mut pair = Pair::start(&[]);
    pair.relay.link.delay_ms.store(2, SeqCst);
    pair.insert_pages(2500);
    pair.bytes_until_caught_up();
    let bytes = pair.catch_up_by_snapshot(|pair| {
        pair.run("UPDATE t SET v = randomblob(4000) WHERE id % 100 = 0");
        pair.drop_log();
    });
    assert!(bytes < 2500 * 4096 / 20, "{bytes}");
}

#[test]
fn a_log_that_is_much_larger_than_the_database_is_not_sent() {
    let bytes = Pair::start(&[]).catch_up_by_snapshot(|pair| {
        let text: String = noise(1 << 20).iter().map(|byte| char::from(b'a' + byte % 26)).collect();
        let body = json!([["UPDATE t SET v = length(?)", text]]).to_string();
        (0..12).for_each(|_| drop(pair.leader.execute(&body)));
        pair.leader.client().post("/snapshot", "").expect("an answer");
    });
    assert!(bytes < 1 << 20, "{bytes}");
}

#[test]
fn a_snapshot_shortens_the_log_as_asked_even_if_nothing_is_new() {
    let pair = Pair::start(&[]);
    let oldest = pair.leader.log_segments()[0];
    (0..4).for_each(|_| pair.insert_noise(70_000));
    let snapshot = |query: &str| {
        pair.leader.client().post(&format!("/snapshot{query}"), "").expect("an answer").status
    };
    assert_eq!(snapshot(""), 200);
    assert_eq!(pair.leader.log_segments()[0], oldest);
    assert_eq!(snapshot("?trailing_logs=1"), 204);
    poll("a shorter log", LIMIT, || (pair.leader.log_segments()[0] > oldest).then_some(()));
}

#[test]
fn a_metered_replica_is_silent_gets_writes_at_once_and_serves_alone_after_a_restart() {
    let mut pair = Pair::start(&["-metered-link"]);
    poll("a silent link", LIMIT, || {
        std::thread::sleep(Duration::from_millis(2500));
        (pair.relay.take_bytes() == 0).then_some(())
    });
    let read = |level| query(&pair.replica, level, "SELECT 7").to_string();
    assert!(read("level=none&freshness=1s").contains("stale read"));
    assert!(read("level=none&freshness=70s").contains("[[7]]"));
    assert!(read("level=linearizable").contains("[[7]]"), "it still knows its leader");
    pair.bytes_until_caught_up();
    pair.leader.kill9();
    pair.replica.kill9();
    pair.replica = pair.replica.launch().spawn();
    pair.wait_for_rows(2);
}

#[test]
fn a_node_joins_over_a_round_trip_of_more_than_a_second() {
    let dir = TempDir::new("remote-join");
    let leader = Node::start(&dir.path().join("hub"), &["-node-id=hub"]);
    let relay = Relay::to(&format!("127.0.0.1:{}", leader.launch().raft_port));
    relay.link.delay_ms.store(600, SeqCst);
    let flags = ["-node-id=far", "-raft-non-voter", "-join", &relay.address];
    let replica = Node::start(&dir.path().join("far"), &flags);
    replica.wait_for_log("successfully joined");
}
