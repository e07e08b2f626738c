//! Only the leader decides whether a transaction commits, whatever its reads return elsewhere.

use crate::support::group::{Group, applied, local_rows, query, status};
use crate::support::hrana::{
    LIMIT, Stream, alarms, integer, three_with_extension, unstable_extension,
};
use crate::support::{Node, TempDir, poll};
use serde_json::json;
use std::process::Command;

/// Three nodes with the functions of [`unstable_extension`], and the table `orders`.
fn three(dir: &TempDir, flags: &[&str]) -> Group {
    let group = three_with_extension(dir, flags);
    group.node(0).execute(r#"["CREATE TABLE orders(n)", "INSERT INTO t VALUES(0)"]"#);
    group
}

fn restart_followers(group: &mut Group) {
    let leader = group.leader();
    for at in (0..3).filter(|at| *at != leader) {
        group.stop(at);
        group.restart(at);
    }
}

/// All replicas hold exactly these orders, and none has raised an alarm.
fn assert_orders(group: &Group, orders: &[i64]) {
    group.assert_equal_copies(&["orders"]);
    let expected: Vec<_> = orders.iter().map(|n| [n]).collect();
    assert_eq!(local_rows(group.node(0), "orders"), json!(expected));
    let report = group.node(group.leader()).client().post("/verify", "").unwrap().json();
    assert_eq!(report["equal"], true, "{report}");
    (0..3).for_each(|at| assert_eq!(alarms(group.node(at)), None));
}

fn calls(node: &Node) -> u64 {
    query(node, "level=none", "SELECT unstable_calls()")["results"][0]["values"][0][0]
        .as_u64()
        .unwrap()
}

#[test]
fn a_read_that_differs_on_every_call_commits_or_conflicts_on_all_replicas_and_in_a_restore() {
    let dir = TempDir::new("verdicts-unstable");
    let settings = dir.path().join("backup.json");
    let backup = json!({"version": 1, "type": "file", "continuous": true, "lag": "100ms",
        "sub": {"dir": dir.path().join("backup")}});
    std::fs::write(&settings, backup.to_string()).unwrap();
    let mut group = three(&dir, &[&format!("-auto-backup={}", settings.display())]);
    let backed_up = |group: &Group, key: &str| {
        status(group.node(group.leader()), &format!("continuous_backups.{key}")).as_u64()
    };
    poll("a base backup", LIMIT, || backed_up(&group, "copy_index"));
    let (mut acknowledged, mut order) = (Vec::new(), 0);
    for at in 0..3 {
        for (begin, is_overtaken) in [
            ("BEGIN IMMEDIATE", false),
            ("BEGIN", false),
            ("BEGIN CONCURRENT", false),
            ("BEGIN CONCURRENT", true),
        ] {
            order += 1;
            let mut stream = Stream::of(group.node(at));
            stream.run(begin);
            stream.run("SELECT unstable()");
            stream.run(&format!("INSERT INTO orders VALUES({order})"));
            if is_overtaken {
                group.node(at).execute(r#"["UPDATE t SET a = a + 1"]"#);
                assert_eq!(stream.error("COMMIT")["code"], "SQLITE_BUSY");
            } else {
                stream.run("COMMIT");
                acknowledged.push(order);
            }
        }
        restart_followers(&mut group);
    }
    assert_orders(&group, &acknowledged);

    let last = applied(group.node(group.leader()));
    poll("the log", LIMIT, || backed_up(&group, "sent_index").filter(|sent| *sent >= last));
    let (restored, extension) = (dir.path().join("restored"), unstable_extension(&dir));
    let mut restore = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    let output = restore.arg("restore").args(&extension).arg(&settings).arg(&restored).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    let node = Node::start(&restored, &extension.each_ref().map(String::as_str));
    assert_eq!(local_rows(&node, "orders"), local_rows(group.node(0), "orders"));
}

#[test]
fn a_transaction_on_a_read_replica_reads_there_and_commits() {
    let dir = TempDir::new("verdicts-replica");
    let extension = unstable_extension(&dir);
    let flags: Vec<_> = extension.iter().map(String::as_str).collect();
    let mut group = Group::start("replica", 1, &flags);
    crate::support::hrana::create_table(group.node(0));
    let replica = group.add(&[&flags[..], &["-raft-non-voter"]].concat());
    let mut stream = Stream::of(group.node(replica));
    for (begin, round) in [("BEGIN", 1), ("BEGIN IMMEDIATE", 2), ("BEGIN CONCURRENT", 3)] {
        group.node(0).execute(&json!([format!("INSERT INTO t VALUES({round})")]).to_string());
        stream.run(begin);
        assert_eq!(integer(&stream.run("SELECT max(a) FROM t")), round, "{begin}");
        stream.run("SELECT unstable() > 0");
        stream.run("COMMIT");
        assert_eq!([0, replica].map(|at| calls(group.node(at))), [0, round as u64], "{begin}");
        stream.run(begin);
        stream.run(&format!("INSERT INTO t VALUES(-{round})"));
        stream.run("COMMIT");
        assert_eq!(group.node(0).number("SELECT min(a) FROM t"), -round, "{begin}");
    }
    group.assert_equal_copies(&["t"]);
}

#[test]
fn followers_never_run_a_read_and_the_leader_only_after_another_write() {
    let dir = TempDir::new("verdicts-reads");
    let group = three(&dir, &[]);
    let (leader, holder) = (group.leader(), group.follower());
    let all_calls = || [leader, holder, 3 - leader - holder].map(|at| calls(group.node(at)));
    let mut stream = Stream::of(group.node(holder));
    for (begin, order, expected) in
        [("BEGIN IMMEDIATE", 1, [0, 1, 0]), ("BEGIN CONCURRENT", 2, [1, 2, 0])]
    {
        stream.run(begin);
        stream.run("SELECT unstable() > 0");
        stream.run(&format!("INSERT INTO orders VALUES({order})"));
        if order == 2 {
            group.node(leader).execute(r#"["UPDATE t SET a = 1"]"#);
        }
        stream.run("COMMIT");
        group.assert_equal_copies(&["orders"]);
        assert_eq!(all_calls(), expected, "{begin}");
    }
    assert_orders(&group, &[1, 2]);
}

#[test]
fn a_query_in_which_an_extension_writes_is_logged() {
    let dir = TempDir::new("verdicts-writing-query");
    let group = three(&dir, &[]);
    let mut stream = Stream::of(group.node(group.follower()));
    stream.run("BEGIN IMMEDIATE");
    assert_eq!(integer(&stream.run("SELECT add_order()")), 0);
    stream.run("COMMIT");
    assert_orders(&group, &[7]);
}

#[test]
fn a_write_with_another_result_commits_everywhere_and_raises_an_alarm() {
    let dir = TempDir::new("verdicts-deviation");
    let group = three(&dir, &[]);
    let mut stream = Stream::of(group.node(group.follower()));
    for sql in ["BEGIN IMMEDIATE", "INSERT INTO orders VALUES(1) RETURNING unstable()", "COMMIT"] {
        stream.run(sql);
    }
    group.assert_equal_copies(&["orders"]);
    for at in 0..3 {
        assert_eq!(local_rows(group.node(at), "orders"), json!([[1]]));
        let alarm = alarms(group.node(at)).expect("an alarm");
        assert!(alarm.contains("had another result here") && alarm.contains("/verify"), "{alarm}");
    }
}

#[test]
fn a_transaction_that_takes_too_long_to_validate_is_told_to_take_the_lock() {
    let dir = TempDir::new("verdicts-slow");
    let extension = unstable_extension(&dir);
    let server = crate::support::hrana::Server::start(&extension.each_ref().map(String::as_str));
    let mut stream = Stream::of(&server.node);
    stream.run("BEGIN CONCURRENT");
    stream.run("SELECT pause(2100)");
    stream.run("INSERT INTO t VALUES(2)");
    server.node.execute(r#"["INSERT INTO t VALUES(1)"]"#);
    let error = stream.error("COMMIT");
    assert_eq!(error["code"], "SQLITE_BUSY");
    assert!(error["message"].as_str().unwrap().contains("BEGIN IMMEDIATE"), "{error}");
    let conflict = json!({"sql": "SELECT pause(?)", "count": 1, "takes_lock": true});
    let activity = server.node.client().get("/db/activity").unwrap().json();
    assert_eq!(activity["conflicts"], json!([conflict]));
    let metrics = server.node.client().get("/metrics").unwrap().text();
    assert!(metrics.contains("conflicts_total{statement=\"SELECT pause(?)\"} 1"), "{metrics}");
}

#[test]
fn six_columns_of_one_name_cause_no_conflict() {
    let server = crate::support::hrana::Server::start(&[]);
    server.node.execute(r#"["CREATE TABLE u(id)", "INSERT INTO u VALUES(1)"]"#);
    let mut stream = Stream::of(&server.node);
    for (value, begin) in (1..).zip(["BEGIN IMMEDIATE", "BEGIN", "BEGIN CONCURRENT"]) {
        stream.run(begin);
        stream.run("SELECT * FROM (SELECT id, id, id, id, id, id FROM u)");
        if value > 1 {
            // Then the read runs again, and SQLite draws other names.
            server.node.execute(&json!([format!("CREATE TABLE other{value}(a)")]).to_string());
        }
        stream.run(&format!("INSERT INTO t VALUES({value})"));
        stream.run("COMMIT");
    }
    assert_eq!(server.count(), 3);
}

#[test]
fn a_deviation_on_any_replica_starts_a_divergence_check() {
    for is_on_leader in [true, false] {
        let dir = TempDir::new("verdicts-check");
        let group = three(&dir, &[]);
        let (leader, follower) = (group.leader(), group.follower());
        let odd = group.node(if is_on_leader { leader } else { follower });
        let is_odd = format!("unstable() / 1000000 = {}", odd.pid());
        let mut stream = Stream::of(group.node(3 - leader - follower));
        stream.run("BEGIN");
        stream.run(&format!("INSERT INTO orders VALUES({is_odd}) RETURNING n"));
        match is_on_leader {
            true => assert_eq!(stream.error("COMMIT")["code"], "OUTCOME_UNKNOWN"),
            false => drop(stream.run("COMMIT")),
        }
        // The digests show the value, so the leader wins even if it is the odd one.
        group.node(follower).wait_for_log("differs from the majority's");
    }
}
