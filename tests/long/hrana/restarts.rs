//! Planned restarts, with and without a delay. `tests/outside/proxies` has them under load.

use crate::support::fault::hold_writes;
use crate::support::group::{Group, query};
use crate::support::hrana::{LIMIT, Server, Socket, Stream, create_table, execute, integer};
use crate::support::{Node, poll};
use serde_json::json;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

/// Only transactions hold up the stop.
const PATIENT: [&str; 2] = ["-http-shutdown-delay=1ms", "-http-shutdown-timeout=1h"];
const WAITING: &str = "the port stays open for";

fn wait_until_refused(node: &Node) {
    poll("the port is closed", LIMIT, || {
        let error = TcpStream::connect(("127.0.0.1", node.port())).err()?;
        (error.kind() == ErrorKind::ConnectionRefused).then_some(())
    });
}

fn enqueue(node: &Node, value: u32) {
    let body = json!([["INSERT INTO t VALUES(?)", value]]).to_string();
    assert_eq!(node.client().post("/db/execute?queue", &body).unwrap().status, 200);
}

/// The leader holds the write lock for an idle client, and a write waits in the queue of `writer`.
fn with_blocked_queue(name: &str, writer: fn(&Group) -> usize) -> Group {
    let flags = ["-write-lock-idle=5m", "-write-lock-wait=5m", "-write-queue-batch-size=1"];
    let group = Group::start(name, 3, &flags);
    let leader = group.node(group.leader());
    create_table(leader);
    let mut holder = Stream::of(leader);
    holder.run("BEGIN");
    holder.run("INSERT INTO t VALUES(1)");
    enqueue(group.node(writer(&group)), 2);
    group
}

fn assert_sum(group: &Group, sum: u32) {
    let result = query(group.node(group.leader()), "level=strong", "SELECT sum(a) FROM t");
    assert_eq!(result["results"][0]["values"], json!([[sum]]), "{result}");
}

fn assert_exits(node: &mut Node) -> String {
    let exit = node.wait_exit();
    assert_eq!(exit.code, Some(0), "{}", exit.log);
    exit.log
}

#[test]
fn a_draining_node_fails_its_probe_and_serves_until_a_second_signal() {
    let mut server = Server::start(&["-http-shutdown-delay=1h"]);
    let mut client = server.node.client();
    assert_eq!(client.get("/readyz").unwrap().header("connection"), None);
    server.node.signal(libc::SIGTERM);
    let probe =
        poll("the probe fails", LIMIT, || client.get("/readyz").ok().filter(|it| it.status != 200));
    assert_eq!((probe.status, &*probe.text()), (503, "[+]node ok\n[+]node is stopping"));
    assert_eq!(client.get("/readyz?noleader").unwrap().status, 200);
    let written = client.post("/db/execute", r#"["INSERT INTO t VALUES(1)"]"#).unwrap();
    assert_eq!((written.header("connection"), server.count()), (Some("close"), 1));
    let metrics = client.get("/metrics").unwrap().text();
    assert!(metrics.contains("\nferrolite_ready 0\n") && !metrics.contains("5xx"), "{metrics}");
    server.node.signal(libc::SIGINT);
    assert_exits(&mut server.node);
}

#[test]
fn a_single_node_lets_its_open_transactions_end() {
    let mut server = Server::start(&PATIENT);
    let port = server.node.port();
    let (mut stream, mut socket, mut idle) =
        (Stream::of(&server.node), Socket::open(port), Socket::open(port));
    socket.ask(0, execute("BEGIN"));
    stream.run("BEGIN");
    stream.run("INSERT INTO t VALUES(1)");
    server.node.signal(libc::SIGTERM);
    server.node.wait_for_log(WAITING);
    // The client of this connection is slow to send its request.
    let mut late = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.ask(0, execute("SELECT 1"));
    stream.run("COMMIT");
    wait_until_refused(&server.node);
    socket.ask(0, execute("INSERT INTO t VALUES(2)"));
    assert_eq!(idle.close_code(), 1001);
    socket.ask(0, execute("COMMIT"));
    assert_eq!(socket.close_code(), 1001);

    let mut response = String::new();
    late.write_all(b"GET /db/query?q=SELECT+count(*)+FROM+t HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    late.read_to_string(&mut response).unwrap();
    assert!(response.contains("[[2]]"), "{response}");
    assert!(!assert_exits(&mut server.node).contains("has ended the wait"));
}

#[test]
fn without_a_delay_a_stop_serves_open_transactions_until_their_time_is_over() {
    let mut server = Server::start(&["-write-queue-timeout=1h"]);
    let mut stuck = Socket::open(server.node.port());
    stuck.ask(0, execute("BEGIN CONCURRENT"));
    stuck.ask(0, execute("INSERT INTO t VALUES(1)"));
    let endless = "WITH c(n) AS (SELECT 1 UNION ALL SELECT n FROM c) SELECT count(*) FROM c";
    let mut open = Stream::of(&server.node);
    open.run("BEGIN");
    open.run("INSERT INTO t VALUES(2)");
    enqueue(&server.node, 4);
    let mut late = Socket::open(server.node.port());
    late.ask(0, execute("BEGIN"));
    late.ask(1, json!({"type": "open_stream"}));
    late.request(1, 0, execute(endless));
    server.node.signal(libc::SIGTERM);
    server.node.wait_for_log(WAITING);
    late.request(2, 1, execute("BEGIN"));
    late.request(3, 1, execute("INSERT INTO t VALUES(8)"));
    open.run("COMMIT");
    for _ in 1..=3 {
        assert_eq!(late.next()["error"]["code"], "UNAVAILABLE");
    }
    assert!(!assert_exits(&mut server.node).contains("aborted at shutdown"));
    server.node = server.node.launch().start();
    assert_eq!(server.node.number("SELECT sum(a) FROM t"), 2 + 4);
}

#[test]
fn nodes_that_stop_together_keep_the_quorum_for_each_other() {
    let mut group = with_blocked_queue("grace-together", Group::leader);
    let leader = group.leader();
    group.node(leader).signal(libc::SIGTERM);
    group.node(leader).wait_for_log(WAITING);
    (1..3).for_each(|step| group.node((leader + step) % 3).signal(libc::SIGTERM));
    for node in &mut group.nodes[..3] {
        assert_exits(&mut node.take().unwrap());
    }
    (0..3).for_each(|at| group.spawn(at));
    assert_sum(&group, 2);
}

#[test]
fn a_stop_flushes_the_queue_past_a_transaction_of_another_node() {
    let mut group = with_blocked_queue("grace-queue", Group::follower);
    let follower = group.follower();
    enqueue(group.node(follower), 4);
    group.stop(follower);
    assert_sum(&group, 2 + 4);
}

#[test]
fn a_stop_keeps_queued_writes_for_a_leader_that_comes_late() {
    let mut group = Group::for_failover("grace-late", 2, &["-write-queue-timeout=1h"]);
    create_table(group.node(0));
    enqueue(group.node(1), 2);
    group.kill(0);
    group.node(1).signal(libc::SIGTERM);
    // Without queued writes, the node would have given up by then.
    std::thread::sleep(std::time::Duration::from_millis(8500));
    group.spawn(0);
    // The next start replaces the log.
    println!("{}", assert_exits(&mut group.nodes[1].take().unwrap()));
    group.spawn(1);
    assert_sum(&group, 2);
}

#[test]
fn the_timeout_ends_the_wait_for_a_transaction() {
    let mut server = Server::start(&["-http-shutdown-delay=1ms", "-http-shutdown-timeout=50ms"]);
    // Unlike an HTTP stream, it never expires.
    let mut socket = Socket::open(server.node.port());
    socket.ask(0, execute("BEGIN"));
    socket.ask(0, execute("INSERT INTO t VALUES(1)"));
    server.node.signal(libc::SIGTERM);
    assert!(assert_exits(&mut server.node).contains("-http-shutdown-timeout has ended the wait"));
    server.node = server.node.launch().start();
    assert_eq!(server.count(), 0);
}

#[test]
fn other_nodes_forward_the_rest_of_a_transaction_after_the_port_has_closed() {
    let mut group = Group::start("drain-relay", 3, &PATIENT);
    create_table(group.node(0));
    let (leader, stopping) = (group.leader(), group.follower());
    let node = group.node(stopping);
    let (mut early, mut late) = (Stream::of(node), Stream::of(node));
    early.run("BEGIN");
    node.signal(libc::SIGTERM);
    node.wait_for_log(WAITING);
    late.run("BEGIN");
    late.run("INSERT INTO t VALUES(1)");
    early.run("COMMIT");
    wait_until_refused(node);
    let mut moved = Stream::of(group.node(leader));
    moved.baton = late.baton;
    moved.run("INSERT INTO t VALUES(2)");
    moved.run("COMMIT");
    assert_exits(group.nodes[stopping].as_mut().unwrap());
    assert_eq!(group.node(leader).number("SELECT count(*) FROM t"), 2);
}

#[test]
fn a_draining_leader_hands_over_without_a_conflict_or_a_failed_write() {
    let flags = ["-http-shutdown-delay=1h", "-write-lock-idle=5m", "-write-lock-wait=5m"];
    let group = Group::start("drain-leader", 3, &flags);
    create_table(group.node(0));
    let (leader, other) = (group.leader(), group.node(group.follower()));
    other.execute(r#"["INSERT INTO t VALUES(0)"]"#);
    let mut holder = Stream::of(other);
    holder.run("BEGIN IMMEDIATE");
    let seen = integer(&holder.run("SELECT a FROM t"));
    // The leader does not wait for this transaction, which queues again at the successor.
    let mut waiter = Socket::open(other.port());
    waiter.ask(0, execute("BEGIN IMMEDIATE"));
    waiter.request(1, 0, execute("UPDATE t SET a = a + 100"));
    group.node(leader).signal(libc::SIGTERM);
    group.node(leader).wait_for_log("waiting for the write lock");
    std::thread::scope(|scope| {
        scope.spawn(|| other.execute(&json!(["UPDATE t SET a = a + 10"]).to_string()));
        for _ in 0..20 {
            holder.run("SELECT 1");
            assert_eq!(group.leader(), leader);
        }
        holder.run(&format!("UPDATE t SET a = {}", seen + 1));
        holder.run("COMMIT");
        poll("another node leads", LIMIT, || (group.leader() != leader).then_some(()));
        assert_eq!(waiter.next()["type"], "response_ok");
        waiter.ask(0, execute("COMMIT"));
    });
    assert_eq!(group.node(leader).number("SELECT a FROM t"), 111);
}

#[test]
fn plain_requests_to_any_node_wait_while_the_leadership_moves() {
    let group = Group::start("drain-plain", 3, &["-http-shutdown-delay=1h"]);
    create_table(group.node(0));
    let leader = group.leader();
    let is_over = AtomicBool::new(false);
    let written: i64 = std::thread::scope(|scope| {
        let clients = [0, 1, 2, leader].map(|at| {
            let (node, is_over) = (group.node(at), &is_over);
            scope.spawn(move || {
                let mut count = 0;
                while !is_over.load(Ordering::Relaxed) {
                    node.execute(r#"["INSERT INTO t VALUES(NULL)"]"#);
                    count += 1;
                    for level in ["weak", "linearizable", "strong"] {
                        let read = query(node, &format!("level={level}"), "SELECT 7");
                        assert_eq!(read["results"][0]["values"], json!([[7]]), "{level}: {read}");
                    }
                }
                count
            })
        });
        let moved = catch_unwind(AssertUnwindSafe(|| {
            group.node(leader).signal(libc::SIGTERM);
            poll("another node leads", LIMIT, || (group.leader() != leader).then_some(()));
        }));
        is_over.store(true, Ordering::Relaxed);
        moved.unwrap();
        clients.into_iter().map(|client| client.join().unwrap()).sum()
    });
    assert_eq!(group.node(leader).number("SELECT count(*) FROM t"), written);
}

#[test]
fn after_a_restart_requests_wait_until_the_store_is_open() {
    let mut server = Server::start(&PATIENT);
    server.node.terminate();
    let hold = server.dir.path().join("hold");
    std::fs::write(&hold, "").unwrap();
    let (launch, armed) = hold_writes(server.node.launch().clone(), "db.sqlite", &hold);
    let node = launch.spawn();
    poll("the start is held up", LIMIT, || armed.fired());
    std::thread::scope(|scope| {
        scope.spawn(|| Stream::of(&node).run("INSERT INTO t VALUES(1)"));
        let hasty = node.client().get("/db/query?q=SELECT+1&timeout=200ms").unwrap();
        assert!(hasty.text().contains("store not open"), "{}", hasty.text());
        assert_eq!(node.client().get("/readyz").unwrap().status, 503);
        std::fs::remove_file(&hold).unwrap();
    });
    assert_eq!(node.number("SELECT count(*) FROM t"), 1);
}

const KEEPING: &str = "keeping the quorum for other stopping members";
const DRAINING: &str = "/readyz fails from now on";

fn signal_and_await(node: &Node, line: &str) {
    node.signal(libc::SIGTERM);
    node.wait_for_log(line);
}

#[test]
fn a_stopping_node_writes_a_queued_request_before_it_acknowledges_it() {
    let mut server = Server::start(&["-http-shutdown-delay=1h", "-write-queue-timeout=1h"]);
    enqueue(&server.node, 1);
    signal_and_await(&server.node, DRAINING);
    let path = "/db/execute?queue&timeout=0s";
    let reply = server.node.client().post(path, r#"["INSERT INTO t VALUES(2)"]"#).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    server.node.kill9();
    server.node = server.node.launch().start();
    assert_eq!(server.count(), 2);
}

#[test]
fn only_the_voter_that_a_draining_member_needs_waits_for_it() {
    let mut group = Group::plan("drain-quorum");
    group.add(&["-http-shutdown-delay=1h", "-raft-shutdown-stepdown=false"]);
    group.add(&PATIENT);
    group.add(&PATIENT);
    group.wait_voters(3);
    create_table(group.node(0));
    signal_and_await(group.node(0), DRAINING);
    group.stop(1);
    signal_and_await(group.node(2), KEEPING);
    enqueue(group.node(0), 2);
    group.stop(0);
    assert_exits(&mut group.nodes[2].take().unwrap());
    (0..3).for_each(|at| group.spawn(at));
    assert_sum(&group, 2);
}

#[test]
fn the_only_voter_waits_for_a_draining_read_replica() {
    let mut group = Group::start("drain-replica", 1, &PATIENT);
    group.add(&["-http-shutdown-delay=1h", "-raft-non-voter"]);
    create_table(group.node(0));
    signal_and_await(group.node(1), DRAINING);
    signal_and_await(group.node(0), KEEPING);
    enqueue(group.node(1), 2);
    group.stop(1);
    assert_exits(&mut group.nodes[0].take().unwrap());
    group.restart(0);
    assert_sum(&group, 2);
}

#[test]
fn a_leader_in_a_hurry_hands_over_to_a_draining_voter() {
    const DELAY: &str = "-http-shutdown-delay=1h";
    for flags in [&[][..], &[DELAY]] {
        let mut group = Group::plan("drain-successor");
        group.add(flags);
        group.add(&[DELAY]);
        group.add(&[DELAY]);
        group.wait_voters(3);
        create_table(group.node(0));
        signal_and_await(group.node(1), DRAINING);
        signal_and_await(group.node(2), DRAINING);
        if !flags.is_empty() {
            signal_and_await(group.node(0), "this node stays the leader");
        }
        let exit = group.nodes[0].take().unwrap().terminate();
        assert!(exit.log.contains("is now the leader"), "{}", exit.log);
    }
}

#[test]
fn after_its_delay_the_last_voter_begins_no_transaction() {
    for has_replica in [false, true] {
        let mut group = Group::start("drain-last-voter", 1, &PATIENT);
        if has_replica {
            group.add(&["-raft-non-voter"]);
        }
        let mut voter = group.nodes[0].take().unwrap();
        create_table(&voter);
        let mut open = Stream::of(&voter);
        open.run("BEGIN");
        signal_and_await(&voter, WAITING);
        let mut late = Socket::open(voter.port());
        late.request(1, 0, execute("BEGIN"));
        assert_eq!(late.next()["error"]["code"], "UNAVAILABLE");
        drop(late);
        open.run("INSERT INTO t VALUES(1)");
        open.run("COMMIT");
        assert!(!assert_exits(&mut voter).contains("has ended the wait"));
    }
}

#[test]
fn the_last_open_port_waits_for_the_transactions_that_it_forwards() {
    let mut group = Group::start("drain-last-port", 2, &PATIENT);
    create_table(group.node(0));
    let (first, last) = (group.node(group.follower()), group.node(group.leader()));
    let (mut early, mut late, mut own) = (Stream::of(first), Stream::of(first), Stream::of(last));
    early.run("BEGIN");
    signal_and_await(first, WAITING);
    late.run("BEGIN");
    early.run("COMMIT");
    wait_until_refused(first);
    own.run("BEGIN");
    signal_and_await(last, WAITING);
    own.run("COMMIT");
    let mut moved = Stream::of(last);
    moved.baton = late.baton;
    // A port that waited only for its own transactions would close during these.
    for value in 1..=10 {
        moved.run(&format!("INSERT INTO t VALUES({value})"));
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    moved.run("COMMIT");
    for node in &mut group.nodes[..2] {
        assert_exits(&mut node.take().unwrap());
    }
    (0..2).for_each(|at| group.spawn(at));
    assert_sum(&group, 55);
}

#[test]
fn a_second_signal_ends_a_transaction_and_keeps_the_queue_behind_it() {
    let flags = ["-http-shutdown-delay=1h", "-write-lock-idle=5m", "-write-lock-wait=5m"];
    let mut server = Server::start(&flags);
    let mut holder = Socket::open(server.node.port());
    holder.ask(0, execute("BEGIN"));
    holder.ask(0, execute("INSERT INTO t VALUES(1)"));
    enqueue(&server.node, 2);
    signal_and_await(&server.node, DRAINING);
    server.node.signal(libc::SIGTERM);
    assert_exits(&mut server.node);
    server.node = server.node.launch().start();
    assert_eq!(server.node.number("SELECT sum(a) FROM t"), 2);
}
