//! Probes and alarms of real nodes that are busy, differ, or share their file with another process.
//!
//! Prevents: an orchestrator that drops or restarts sound nodes, and trouble of which nobody hears.

use crate::cluster::snapshots::{falsify, verify};
use crate::support::databases::{load, made};
use crate::support::fault::hold_writes;
use crate::support::group::{
    Group, LIMIT, PATIENT, applied, execute_until_done, local_rows, query, status,
};
use crate::support::{Node, poll};
use ferrolite_sqlite::{Access, Connection};
use serde_json::json;
use std::io::Write;
use std::net::TcpStream;

/// The probes of the Helm chart.
const READINESS: &str = "/readyz?sync&timeout=4s";
const REPLICA_READINESS: &str = "/readyz?sync&timeout=4s&level=none";
const LIVENESS: &str = "/readyz?noleader";

#[track_caller]
fn assert_passes(node: &Node, path: &str) {
    let reply = node.client().with_timeout(LIMIT).get(path).expect("an answer");
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
}

#[test]
fn a_read_replica_that_has_caught_up_is_ready_for_local_reads_without_a_leader() {
    let mut group = Group::start("probes-replica", 1, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    let replica = group.add(&["-raft-non-voter"]);
    let answers = |node: &Node, path: &str, status: u16| {
        let probe = || node.client().with_timeout(LIMIT).get(path).ok();
        poll(path, LIMIT, || probe().filter(|reply| reply.status == status));
    };
    answers(group.node(replica), REPLICA_READINESS, 200);
    group.kill(0);
    answers(group.node(replica), READINESS, 503);
    assert_passes(group.node(replica), REPLICA_READINESS);
    assert_eq!(local_rows(group.node(replica), "t"), json!([[1]]));

    // Another cluster has taken the place of its own, so its data will never be current again.
    std::fs::remove_dir_all(group.data(0)).expect("it is there");
    group.replan(0, &["-node-id=other"]);
    group.restart(0);
    group.node(replica).wait_raised("other_history");
    answers(group.node(replica), REPLICA_READINESS, 503);
    group.kill(0);

    // Without its data it has nothing to serve.
    group.kill(replica);
    std::fs::remove_dir_all(group.data(replica)).expect("it is there");
    group.spawn(replica);
    answers(group.node(replica), LIVENESS, 200);
    let reply = group.node(replica).client().get(REPLICA_READINESS).expect("an answer");
    assert_eq!(reply.status, 503, "{}", reply.text());
}

#[test]
fn a_removed_read_replica_is_not_ready_for_local_reads() {
    let mut group = Group::start("probes-removed", 1, &[]);
    let replica = group.add(&["-raft-non-voter", "-node-id=reader"]);
    let probe = || group.node(replica).client().with_timeout(LIMIT).get(REPLICA_READINESS).ok();
    poll("a ready replica", LIMIT, || probe().filter(|reply| reply.status == 200));
    let removed = group.node(0).client().call("DELETE", "/remove", &[], br#"{"id":"reader"}"#);
    assert_eq!(removed.expect("a response").status, 200);
    group.node(replica).wait_raised("removed");
    poll("a failed probe", LIMIT, || probe().filter(|reply| reply.status == 503));
}

#[test]
fn one_long_write_fails_no_probe() {
    let mut group = Group::start("probes-write", 3, &PATIENT);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    let scratch = group.data(0).with_extension("fault");
    std::fs::create_dir_all(&scratch).expect("it can be made");
    let hold = scratch.join("hold");
    let mut armed = None;
    for at in 0..3 {
        let (launch, fault) = hold_writes(group.launches[at].clone(), "db.sqlite-wal", &hold);
        (group.launches[at], armed) = (launch, Some(fault));
        group.stop(at);
        group.restart(at);
    }
    let leader = group.node(group.leader());
    group.assert_equal_copies(&["t"]);
    let before = poll("all nodes to apply the whole log", LIMIT, || {
        let last = status(leader, "store.raft.last_log_index").as_u64()?;
        (0..3).all(|at| applied(group.node(at)) == last).then_some(last)
    });
    std::fs::write(&hold, "").expect("writable");
    armed.expect("there are nodes").arm();
    leader.execute_in_background(r#"["INSERT INTO t VALUES(1)"]"#);
    poll("the commit", LIMIT, || {
        (status(leader, "store.raft.commit_index").as_u64()? > before).then_some(())
    });
    for node in (0..3).map(|at| group.node(at)) {
        assert_passes(node, READINESS);
        assert_passes(node, "/readyz");
        let read = query(node, "", "SELECT count(*) FROM t");
        assert_eq!(read["results"][0]["values"], json!([[0]]), "{read}");
    }
    std::fs::remove_file(&hold).expect("it is there");
    poll("the write", LIMIT, || (leader.number("SELECT count(*) FROM t") == 1).then_some(()));
}

#[test]
#[cfg(not(feature = "tiny-http"))] // That engine has no spare worker.
fn slow_reads_on_all_workers_and_connections_fail_no_probe() {
    let group = Group::start("probes-reads", 1, &["-http-workers=2", "-db-max-ro-conns=1"]);
    let node = group.node(0);
    let endless =
        "WITH+RECURSIVE+g(n)+AS+(SELECT+1+UNION+ALL+SELECT+n+FROM+g)+SELECT+count(*)+FROM+g";
    // A machine with many cores has up to 16 workers, whatever the flag says.
    let _reads = [(); 20].map(|()| {
        let mut stream = TcpStream::connect(("127.0.0.1", node.port())).expect("it listens");
        write!(stream, "GET /db/query?q={endless} HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .expect("open");
        stream
    });
    poll("all workers to be busy", LIMIT, || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).ok()?.flatten();
        let mut names = threads.filter_map(|it| std::fs::read(it.path().join("comm")).ok());
        names.any(|name| name == b"http-spare\n").then_some(())
    });
    for path in [LIVENESS, READINESS, "/readyz", "/readyz?alarms"] {
        assert_passes(node, path);
    }
    for path in ["/metrics", "/nodes", "/leader", "/edges", "/debug/vars"] {
        assert_eq!(node.client().get(path).expect("an answer").status, 200, "{path}");
    }
    let status = node.client().get("/status").expect("an answer").json();
    assert!(status["store"]["sqlite3"]["db_size"].as_u64() > Some(0), "{status}");
    // An operator can still see the reads, and end one.
    let id = poll("a read to be listed", LIMIT, || {
        let list = node.client().get("/db/activity").expect("an answer").json();
        list["activity"][0]["id"].as_str().map(str::to_owned)
    });
    let cancelled = node.client().call("DELETE", &format!("/db/activity/{id}"), &[], b"");
    assert_eq!(cancelled.expect("an answer").status, 200);
}

#[test]
fn two_replicas_that_differ_raise_an_alarm_until_they_are_equal() {
    let mut group = Group::start("probes-differ", 2, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES('value-number-0007')"]"#);
    falsify(&mut group, 1);
    let leader = group.leader();
    assert_eq!(verify(&group, leader)["equal"], false);
    (0..2).for_each(|at| group.node(at).wait_for_alarms("store: replicas differ"));
    group.stop(1 - leader);
    group.restart(1 - leader);
    let follower = group.follower();
    group.node(follower).wait_for_alarms("store: replicas differ");
    execute_until_done(group.node(0), "UPDATE t SET x = 'equal'");
    assert_eq!(verify(&group, 0)["equal"], true);
    (0..2).for_each(|at| group.node(at).wait_for_alarms("no alarms"));
}

/// A node whose table `t` holds `old`, and a read transaction that prevents its checkpoints.
fn with_outside_reader(name: &str) -> (Group, Connection) {
    let group = Group::start(name, 1, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES('old')"]"#);
    let file = group.data(0).join("db.sqlite");
    let outside = Connection::open(&file, Access::ReadOnly, None).expect("it opens");
    outside.execute("BEGIN").expect("it begins");
    assert_eq!(outside.query_texts("SELECT x FROM t").expect("it reads"), ["old"]);
    (group, outside)
}

fn new_database() -> Vec<u8> {
    made("CREATE TABLE t(x); INSERT INTO t VALUES('new')")
}

#[test]
fn a_load_does_not_wait_for_a_reader_in_another_process() {
    let (mut group, outside) = with_outside_reader("probes-outside");
    let reply = load(group.node(0), "", &[], &new_database());
    assert_eq!(reply.status, 200, "{}", reply.text());
    group.node(0).execute(r#"["INSERT INTO t VALUES('newer')"]"#);
    assert_eq!(outside.query_texts("SELECT x FROM t").expect("it still reads"), ["old"]);
    drop(outside);
    group.kill(0);
    group.restart(0);
    assert_eq!(local_rows(group.node(0), "t"), json!([["new"], ["newer"]]));
}

#[test]
fn a_reader_in_another_process_that_lets_the_wal_grow_raises_an_alarm() {
    let (group, outside) = with_outside_reader("probes-wal");
    let node = group.node(0);
    for _ in 0..14 {
        node.execute(r#"["INSERT INTO t VALUES(zeroblob(10000000))"]"#);
    }
    let alarms_after_a_write = || {
        node.execute(r#"["INSERT INTO t VALUES(1)"]"#);
        node.client().get("/readyz?alarms").expect("an answer").text()
    };
    poll("the alarm", LIMIT, || alarms_after_a_write().contains("another process").then_some(()));
    drop(outside);
    poll("its end", LIMIT, || alarms_after_a_write().contains("no alarms").then_some(()));
}

#[test]
fn a_read_that_finds_a_damaged_page_raises_an_alarm() {
    let mut group = Group::start("probes-damage", 1, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES('on this page')"]"#);
    // The start reads the last page of each table.
    group.node(0).execute(r#"["INSERT INTO t VALUES(zeroblob(4050)), (zeroblob(4050))"]"#);
    group.stop(0);
    let file = group.data(0).join("db.sqlite");
    let mut bytes = std::fs::read(&file).expect("it is there");
    let sound = bytes.clone();
    let page = bytes.chunks_mut(4096).find(|page| page.ends_with(b"on this page"));
    page.expect("a checkpoint wrote it").fill(0xff);
    let at = bytes.iter().zip(&sound).position(|(a, b)| a != b).expect("it is damaged");
    std::fs::write(&file, bytes).expect("writable");
    group.restart(0);
    group.node(0).client().get("/db/query?q=SELECT+x+FROM+t").expect("an answer");
    group.node(0).wait_for_alarms("store: the database file is damaged");
    let disk = std::fs::File::options().write(true).open(&file).expect("writable");
    std::os::unix::fs::FileExt::write_all_at(&disk, &sound[at..at + 4096], at as u64)
        .expect("writable");
    group.node(0).client().post("/verify", "").expect("an answer");
    group.node(0).wait_cleared("damaged");
}

#[test]
fn an_exchange_that_the_machine_refuses_is_no_panic_and_the_next_start_makes_it() {
    let (mut group, _outside) = with_outside_reader("probes-refused");
    let obstacle = group.data(0).join("db.sqlite.next");
    std::fs::create_dir(&obstacle).expect("it can be made");
    let mut node = group.nodes[0].take().expect("it runs");
    let _ = node.client().with_timeout(LIMIT).call("POST", "/db/load", &[], &new_database());
    let exit = node.wait_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.log);
    assert!(exit.log.contains("replacing the database: Is a directory"), "{}", exit.log);
    std::fs::remove_dir(&obstacle).expect("it is there");
    group.restart(0);
    poll("the load", LIMIT, || (local_rows(group.node(0), "t") == json!([["new"]])).then_some(()));
}
