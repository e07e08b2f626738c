//! `BEGIN IMMEDIATE` keeps its write lock, and the writes that wait for it succeed: with slow
//! statements, the write queue, flags and sockets. `src/replica/sim/scripts/write_lock.rs` has the
//! rest.

use crate::support::group::{Group, status};
use crate::support::hrana::{
    LIMIT, Server, Socket, Stream, create_table, execute, integer, three_with_extension,
    unstable_extension,
};
use crate::support::{Node, TempDir, poll};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::thread::{scope, sleep};
use std::time::Duration;

/// Begins a transaction that has been told rowid 1.
fn hold(node: &Node) -> Stream {
    let mut stream = Stream::of(node);
    stream.run("BEGIN IMMEDIATE");
    assert_eq!(stream.run("INSERT INTO t VALUES('held')")["result"]["last_insert_rowid"], "1");
    stream
}

/// The response to a plain write that succeeds.
fn write(node: &Node, query: &str, sql: &str) -> Value {
    let mut client = node.client().with_timeout(LIMIT);
    let reply = client.post(&format!("/db/execute?{query}"), &json!([sql]).to_string()).unwrap();
    assert!(reply.status == 200 && !reply.text().contains("error"), "{}", reply.text());
    reply.json()
}

fn insert(node: &Node, query: &str) -> Value {
    write(node, query, "INSERT INTO t VALUES('plain')")["results"][0]["last_insert_id"].take()
}

/// How many items `/db/activity` lists in this state.
fn activities(node: &Node, state: &str) -> usize {
    let listed = node.client().get("/db/activity").unwrap().json();
    listed["activity"].as_array().unwrap().iter().filter(|item| item["state"] == state).count()
}

#[test]
fn a_statement_that_runs_longer_than_the_allowed_silence_keeps_the_lock() {
    let dir = TempDir::new("locks-statement");
    let group = three_with_extension(&dir, &["-write-lock-idle=3s"]);
    let mut holder = hold(group.node(group.follower()));
    scope(|scope| {
        let plain = scope.spawn(|| insert(group.node(group.leader()), ""));
        // It is longer than the lease too.
        holder.send(json!([execute("SELECT pause(4000)")]));
        holder.run("COMMIT");
        assert_eq!(plain.join().unwrap(), 2);
    });
}

/// Keeps the holder active until `wait` has returned. Then the holder is validated.
fn assert_holder_gives_way(node: &Node, wait: impl FnOnce() + Send) {
    let mut holder = Stream::of(node);
    holder.run("BEGIN IMMEDIATE");
    holder.run("UPDATE mine SET a = a + 1");
    scope(|scope| {
        let waiter = scope.spawn(wait);
        poll("the other write", LIMIT, || {
            holder.run("SELECT a FROM mine");
            waiter.is_finished().then_some(())
        });
    });
    holder.run("COMMIT");
}

#[test]
fn the_holder_gives_way_before_a_queued_write_times_out() {
    let dir = TempDir::new("locks-timeouts");
    let group = three_with_extension(&dir, &["-write-lock-wait=5m"]);
    let (leader, follower) = (group.node(group.leader()), group.node(group.follower()));
    leader.execute(r#"["CREATE TABLE mine AS SELECT 0 AS a"]"#);
    let sql = "INSERT INTO t VALUES(random())";
    assert_holder_gives_way(leader, || {
        // The second one is behind a batch that may wait for long.
        let flushes = follower.counter("queue", "num_flush");
        write(follower, "queue", sql);
        poll("a batch", LIMIT, || (follower.counter("queue", "num_flush") > flushes).then_some(()));
        // A sixth of the timeout is left for the write, which must outlast a stall.
        write(follower, "timeout=15s&queue&wait", sql);
    });
    assert_eq!(leader.number("SELECT a FROM mine"), 1);
}

#[test]
fn a_holder_with_slow_writes_gives_way_in_time_for_them_to_be_applied() {
    let dir = TempDir::new("locks-slow-writes");
    let group = three_with_extension(&dir, &[]);
    let (leader, follower) = (group.node(group.leader()), group.node(group.follower()));
    leader.execute(r#"["CREATE TABLE mine AS SELECT 0 AS a"]"#);
    let mut holder = Stream::of(follower);
    holder.run("BEGIN IMMEDIATE");
    holder.run("SELECT 1");
    scope(|scope| {
        // It would outlast the statement, but not its second run in the applier.
        let plain = scope.spawn(|| insert(follower, "timeout=8s"));
        holder.run("UPDATE mine SET a = pause(5000)");
        holder.run("COMMIT");
        assert_eq!(plain.join().unwrap(), 1);
    });
}

#[test]
fn a_write_that_waits_for_a_stuck_holder_survives_the_stop_of_the_leader() {
    let group =
        Group::start("locks-stop", 3, &["-write-lock-idle=5m", "-http-shutdown-timeout=1m"]);
    let leader = group.node(group.leader());
    create_table(leader);
    hold(leader);
    scope(|scope| {
        scope.spawn(|| insert(leader, ""));
        poll("a write that waits", LIMIT, || (activities(leader, "waiting") > 0).then_some(()));
        leader.signal(libc::SIGTERM);
    });
}

#[test]
fn a_holder_keeps_the_rowid_of_the_insert_during_which_it_must_give_way() {
    let dir = TempDir::new("locks-rowid");
    let [path, trust] = unstable_extension(&dir);
    let server = Server::start(&[&path, &trust, "-write-lock-wait=6s"]);
    let mut holder = hold(&server.node);
    scope(|scope| {
        scope.spawn(|| insert(&server.node, ""));
        holder.run("INSERT INTO t VALUES(pause(2400))");
    });
    holder.run("COMMIT");
    assert_eq!(server.count(), 3);
}

#[test]
fn a_full_write_queue_leaves_workers_for_the_holder() {
    let server = Server::start(&["-http-workers=16", "-write-queue-capacity=1"]);
    let (node, mut holder) = (&server.node, hold(&server.node));
    let answered = AtomicU64::new(0);
    let client = || {
        for _ in 0..40 {
            write(node, "queue", "INSERT INTO t VALUES(random())");
            answered.fetch_add(1, SeqCst);
        }
    };
    scope(|scope| {
        let clients: Vec<_> = (0..16).map(|_| scope.spawn(client)).collect();
        poll("a batch that waits", LIMIT, || {
            holder.run("SELECT 1");
            (node.counter("queue", "num_flush") > 0).then_some(())
        });
        poll("all clients to wait for room in the queue", LIMIT, || {
            holder.run("SELECT 1");
            let running = clients.iter().filter(|client| !client.is_finished()).count() as u64;
            let received = node.counter("http", "queued_executions");
            (received == answered.load(SeqCst) + running).then_some(())
        });
        holder.run("COMMIT");
    });
    write(node, "queue&wait", "INSERT INTO t VALUES('last')");
    assert_eq!(server.count(), 1 + 16 * 40 + 1);
}

#[test]
fn a_request_that_waits_for_a_worker_is_no_silence() {
    let dir = TempDir::new("locks-workers");
    let [path, trust] = unstable_extension(&dir);
    let server = Server::start(&[&path, &trust, "-http-workers=16", "-write-lock-idle=3s"]);
    let (node, mut holder) = (&server.node, hold(&server.node));
    scope(|scope| {
        let plain = scope.spawn(|| insert(node, ""));
        poll("a write that waits", LIMIT, || {
            holder.run("SELECT 1");
            (activities(node, "waiting") > 0).then_some(())
        });
        let reads: Vec<_> =
            (0..16).map(|_| scope.spawn(|| node.rows("SELECT pause(4500)"))).collect();
        reads.into_iter().for_each(|read| drop(read.join().unwrap()));
        holder.run("COMMIT");
        assert_eq!(plain.join().unwrap(), 2);
    });
}

#[test]
fn a_flag_limits_how_long_writes_and_transactions_wait() {
    let server = Server::start(&["-write-lock-wait=300ms"]);
    server.node.execute(r#"["CREATE TABLE mine AS SELECT 0 AS a"]"#);
    assert_holder_gives_way(&server.node, || drop(insert(&server.node, "timeout=1h")));
    assert_holder_gives_way(&server.node, || {
        let mut second = Stream::of(&server.node);
        for sql in ["BEGIN IMMEDIATE", "DELETE FROM t", "COMMIT"] {
            second.run(sql);
        }
    });
    assert_eq!((server.node.number("SELECT a FROM mine"), server.count()), (2, 0));
}

#[test]
fn a_vacuum_waits_for_the_lock_and_a_strong_read_does_not() {
    let server = Server::start(&["-write-lock-idle=10s", "-auto-vacuum-int=1s"]);
    server.node.execute(
        r#"["CREATE TABLE u(a)", "INSERT INTO u VALUES(1), (2)", "DELETE FROM u WHERE a = 1"]"#,
    );
    let mut holder = Stream::of(&server.node);
    holder.run("BEGIN IMMEDIATE");
    let rowid = integer(&holder.run("SELECT rowid FROM u"));
    let changed = || status(&server.node, "store.db_applied_index");
    let before = changed();
    assert!(before.is_u64());
    // This lets two intervals of the vacuum pass.
    for _ in 0..5 {
        sleep(Duration::from_millis(500));
        let read =
            crate::support::group::query(&server.node, "level=strong", "SELECT rowid FROM u");
        assert_eq!(read["results"][0]["values"], json!([[rowid]]));
        holder.run("SELECT 1");
    }
    assert_eq!(changed(), before);
    holder.run(&format!("UPDATE u SET a = 3 WHERE rowid = {rowid}"));
    holder.run("COMMIT");
    assert_eq!(server.node.number("SELECT a FROM u"), 3);
}

#[test]
fn a_closed_websocket_frees_the_lock_whether_it_holds_it_or_waits_for_it() {
    let dir = TempDir::new("locks-socket");
    // No timeout frees the lock before the test gives up.
    let flags = ["-write-lock-idle=5m", "-write-lock-wait=5m", "-transaction-idle=5m"];
    let group = three_with_extension(&dir, &flags);
    let node = group.node(group.follower());
    let (mut holder, mut waiter) = (Socket::open(node.port()), Socket::open(node.port()));
    holder.ask(0, execute("BEGIN IMMEDIATE"));
    holder.ask(0, execute("INSERT INTO t VALUES('held')"));
    waiter.ask(0, execute("BEGIN IMMEDIATE"));
    waiter.request(1, 0, execute("INSERT INTO t VALUES('waiting')"));
    poll("the waiter", LIMIT, || (activities(node, "waiting for write lock") > 0).then_some(()));
    drop((waiter, holder));
    hold(node).run("COMMIT");
}

#[test]
fn a_waiter_that_has_gone_loses_its_turn_and_one_that_has_only_finished_sending_keeps_it() {
    let flags = ["-write-lock-idle=5m", "-write-lock-wait=5m", "-transaction-idle=5m"];
    let group = Group::start("locks-gone", 2, &flags);
    let node = group.node(group.follower());
    create_table(node);
    let mut holder = hold(node);
    let mut count = 0;
    let mut queue = |at, path: &str, body: Value| {
        let mut socket = TcpStream::connect(("127.0.0.1", group.node(at).port())).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        let head = format!("POST {path}?timeout=5m HTTP/1.1\r\nHost: x\r\nContent-Length");
        write!(socket, "{head}: {}\r\n\r\n{body}", body.to_string().len()).unwrap();
        socket.shutdown(Shutdown::Write).unwrap();
        count += 1;
        let is_queued = || activities(node, "waiting for write lock") == count;
        poll("a waiter", LIMIT, || is_queued().then_some(()));
        // The socket is closed with this byte unread, which resets it at once.
        socket.peek(&mut [0]).unwrap();
        socket
    };
    let sql = "INSERT INTO t VALUES(random())";
    let begin = || {
        let begun = node.client().post("/db/transactions", "").unwrap().json();
        format!("/db/transactions/{}", begun["transaction"].as_str().unwrap())
    };
    for at in 0..2 {
        let mut stream = Stream::of(node);
        stream.run("BEGIN");
        queue(at, "/v3/pipeline", json!({"baton": stream.baton, "requests": [execute(sql)]}));
        queue(at, &begin(), json!([sql]));
    }
    let living = [0, 1].map(|at| {
        let path = begin();
        (queue(at, &path, json!([sql])), path)
    });
    holder.run("COMMIT");
    for (mut socket, path) in living {
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert_eq!(node.client().post(&format!("{path}/commit"), "").unwrap().status, 200);
    }
    assert_eq!(node.number("SELECT count(*) FROM t"), 3);
}

#[test]
fn a_request_that_finds_no_room_in_the_queue_in_time_is_refused_and_never_written() {
    let dir = TempDir::new("locks-queue");
    let [path, trust] = unstable_extension(&dir);
    let server = Server::start(&[&path, &trust, "-write-queue-capacity=1"]);
    let node = &server.node;
    write(node, "queue", "INSERT INTO t VALUES(pause(4000))");
    poll("a batch", LIMIT, || (node.counter("queue", "num_flush") > 0).then_some(()));
    write(node, "queue", "INSERT INTO t VALUES(1)");
    let refused = r#"["INSERT INTO t VALUES(2)"]"#;
    let reply = node.client().post("/db/execute?queue&timeout=100ms", refused).unwrap();
    assert_eq!(reply.status, 408, "{}", reply.text());
    write(node, "queue&wait", "INSERT INTO t VALUES(3)");
    assert_eq!(node.number("SELECT sum(a) FROM t"), 4000 + 1 + 3);
}
