//! The budget of idempotency keys: a setting of the cluster, with its metrics and its alarm. Keys
//! must not fill a disk for good.

use crate::support::fault::{SmallDisk, shift_clock};
use crate::support::group::{Group, LIMIT, execute_until_done, status};
use crate::support::node::program;
use crate::support::space::{DISK_BYTES, FLAG, accepts, free_bytes, take};
use crate::support::tools::MOUNT;
use crate::support::{Launch, Node, needs, poll};
use std::process::Command;

const SMALL: &str = "-idempotency-keys-max=1000";
const LARGE: &str = "-idempotency-keys-max=5000";

fn get(node: &Node, path: &str) -> String {
    node.client().get(path).expect("an answer").text()
}

fn metric(node: &Node, name: &str) -> u64 {
    let (metrics, name) = (get(node, "/metrics"), format!("ferrolite_idempotency_{name} "));
    let value = metrics.lines().find_map(|line| line.strip_prefix(&name));
    value.expect("the metric").parse().expect("a number")
}

fn insert(node: &Node, keys: impl Iterator<Item = u32>) {
    let mut client = node.client();
    for key in keys {
        let (key, body) = (key.to_string(), br#"["INSERT INTO t VALUES(1)"]"#);
        let reply = client.call("POST", "/db/execute", &[("Idempotency-Key", &key)], body);
        assert_eq!(reply.expect("an answer").status, 200);
    }
}

#[test]
fn the_limit_changes_when_all_nodes_have_a_larger_one() {
    let mut group = Group::start("idempotency-budget", 2, &[SMALL]);
    let leader = group.node(group.leader());
    execute_until_done(leader, "CREATE TABLE t(x)");
    insert(leader, 0..1);
    assert_eq!((metric(leader, "keys"), metric(leader, "keys_max")), (1, 1000));
    std::thread::scope(|scope| {
        for first in 1..=8 {
            scope.spawn(move || insert(leader, (first..1000).step_by(8)));
        }
    });
    group.assert_equal_copies(&[]);
    for node in group.nodes.iter().flatten() {
        node.wait_raised("idempotency_keys");
        assert_eq!((metric(node, "keys"), metric(node, "keys_evicted_total")), (1000, 0));
        assert_eq!(metric(node, "retention_seconds"), 86_400);
    }
    for at in [1, 0] {
        group.stop(at);
        group.replan(at, &[LARGE]);
        group.restart(at);
        if at == 1 {
            group.node(1).wait_for_alarms(&format!("follows the cluster's {SMALL}"));
            group.node(1).wait_raised("idempotency_keys");
        }
    }
    for node in group.nodes.iter().flatten() {
        poll("the new limit", LIMIT, || {
            let has_changed = status(node, "idempotency.keys_max") == 5000;
            (has_changed && get(node, "/readyz?alarms").contains("no alarms")).then_some(())
        });
    }
    let leader = group.node(group.leader());
    insert(leader, 992..1008);
    assert_eq!(leader.number("SELECT count(*) FROM t"), 1008);
}

#[test]
fn the_limit_refuses_a_new_key_until_it_is_lifted_and_no_retry_runs_twice() {
    let mut group = Group::start("idempotency-limit", 1, &[SMALL]);
    let node = group.node(0);
    execute_until_done(node, "CREATE TABLE t(x)");
    std::thread::scope(|scope| {
        for first in 0..8 {
            scope.spawn(move || insert(node, (first..1000).step_by(8)));
        }
    });
    let send = |path: &str, headers: &[(&str, &str)], body: &str| {
        node.client().call("POST", path, headers, body.as_bytes()).expect("an answer")
    };
    let (new, body) = (("Idempotency-Key", "1000"), r#"["INSERT INTO t VALUES(1)"]"#);
    let refused = send("/db/execute", &[new], body);
    assert_eq!(refused.status, 507);
    assert!(refused.text().contains("-idempotency-keys-max"), "{}", refused.text());
    node.wait_raised("idempotency_keys");
    insert(node, 0..10);
    assert_eq!(node.number("SELECT count(*) FROM t"), 1000);

    // Short-lived keys, commits, the shell and deletes go on.
    send("/db/execute", &[("Idempotency-Key", "a"), ("Idempotency-Key-Lifetime", "short")], body);
    let begun = send("/db/transactions", &[], body).json();
    let id = begun["transaction"].as_str().expect("a transaction");
    assert_eq!(send(&format!("/db/transactions/{id}/commit"), &[], "").status, 200);
    let port = node.port().to_string();
    let shell =
        Command::new(program()).args(["shell", "-p", &port, "INSERT INTO t VALUES(1)"]).output();
    assert!(shell.as_ref().is_ok_and(|it| it.status.success()), "{shell:?}");
    assert_eq!((node.number("SELECT count(*) FROM t"), metric(node, "keys")), (1003, 1000));
    send("/db/execute", &[("Idempotency-Key", "b")], r#"["DELETE FROM t WHERE rowid > 1000"]"#);
    assert_eq!(node.number("SELECT count(*) FROM t"), 1000);

    group.stop(0);
    group.replan(0, &[]);
    group.restart(0);
    let node = group.node(0);
    poll("no limit", LIMIT, || (metric(node, "keys_max") == 0).then_some(()));
    insert(node, 990..1001);
    assert_eq!(node.number("SELECT count(*) FROM t"), 1001);
    node.wait_cleared("idempotency_keys");
}

#[test]
fn short_lived_keys_leave_a_full_disk_after_a_day_without_any_write() {
    needs!(MOUNT);
    let disk = SmallDisk::mount("short-keys", DISK_BYTES);
    let start = |hours: i64| {
        shift_clock(Launch::new(&disk.path().join("n1"), &[FLAG]), hours * 3600).start()
    };
    let bytes = |node: &Node| status(node, "idempotency.short_lived_bytes").as_u64();
    let mut node = start(0);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    for key in (0..300).map(|key| key.to_string()) {
        let headers = [("Idempotency-Key", key.as_str()), ("Idempotency-Key-Lifetime", "short")];
        let body = br#"["INSERT INTO t VALUES(1) RETURNING hex(zeroblob(30000))"]"#;
        node.client().call("POST", "/db/execute", &headers, body).expect("an answer");
    }
    node.terminate();
    let mut node = start(23);
    assert_eq!(node.number("SELECT count(*) FROM t"), 300);
    assert!(bytes(&node) > Some(18_000_000), "a clock may be hours ahead");
    node.terminate();
    take(disk.path(), free_bytes(disk.path()) - (26 << 20));
    let node = start(25);
    poll("the keys to expire", LIMIT, || (bytes(&node) == Some(0)).then_some(()));
    poll("room", LIMIT, || accepts(&node, r#"["INSERT INTO t VALUES(1)"]"#).then_some(()));
}

#[test]
fn a_full_disk_refuses_no_delete_for_its_key() {
    needs!(MOUNT);
    let disk = SmallDisk::mount("keyed-deletes", DISK_BYTES);
    let node = Node::start(&disk.path().join("n1"), &[FLAG]);
    node.execute(r#"["CREATE TABLE t AS SELECT value FROM json_each('[1, 2, 3]')"]"#);
    take(disk.path(), free_bytes(disk.path()) - (12 << 20));
    let grow = r#"["CREATE TABLE IF NOT EXISTS u(x)", "INSERT INTO u VALUES(zeroblob(50000))"]"#;
    poll("a refusal", LIMIT, || (!accepts(&node, grow)).then_some(()));
    // Neither frees a page, and the rows of the second would take several.
    for (key, returning) in [("plain", ""), ("rows", " RETURNING hex(zeroblob(20000))")] {
        let body =
            format!(r#"["DELETE FROM t WHERE value = (SELECT min(value) FROM t){returning}"]"#);
        let send = || {
            let headers = [("Idempotency-Key", key)];
            node.client().call("POST", "/db/request", &headers, body.as_bytes()).expect("an answer")
        };
        let first = send();
        assert!(first.status == 200 && !first.text().contains("error"), "{key}: {}", first.text());
        send();
    }
    assert_eq!(node.number("SELECT count(*) FROM t"), 1);
}
