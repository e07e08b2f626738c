//! Only the leader decides whether a transaction commits, and only what it has read can conflict.

use super::kit::{Client, cluster, is_conflict, run_clients};
use crate::coordinator::Consistency;
use crate::sim::world::Setup;

#[test]
fn deferred_transactions_do_not_conflict_over_what_they_write() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    world.write(leader, "CREATE TABLE counter AS SELECT 0 AS n, 1 AS step");
    let (update, insert) = ("UPDATE counter SET n = n + 1 RETURNING n", "INSERT INTO t VALUES($)");
    let reading = ["BEGIN", "SELECT step FROM counter", update, insert, "COMMIT"];
    let transactions = [&reading[..], &["BEGIN", update, insert, "COMMIT"]];
    let client = |n: usize| Client::new(world.open_stream(n % 3), 5, transactions[n % 2]);
    let mut clients: Vec<_> = (0..16).map(client).collect();
    run_clients(&mut world, &mut clients);
    assert!(clients.iter().all(|client| client.conflicts == 0));
    let mut steps = clients.iter().step_by(2).flat_map(|it| it.numbers.iter().step_by(2));
    assert!(steps.all(|step| *step == 1));
    let in_order =
        world.read(follower, Consistency::Strong, "SELECT count(*) FROM t WHERE n = rowid");
    assert_eq!(in_order, [16 * 5]);
    world.assert_equal_replicas();
}

#[test]
fn concurrent_transactions_are_validated_on_each_other() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    world.write(leader, "CREATE TABLE hot AS SELECT 0 AS n; INSERT INTO t VALUES(0)");
    let (begin, blind) = ("BEGIN CONCURRENT", "UPDATE hot SET n = n + 1");
    let reading = [begin, blind, "SELECT n FROM t", "UPDATE t SET n = $ + 1", "COMMIT"];
    let transactions = [&[begin, blind, "COMMIT"][..], &reading];
    let client = |n: usize| Client::new(world.open_stream(n % 3), 6, transactions[n % 2]);
    let mut clients: Vec<_> = (0..12).map(client).collect();
    run_clients(&mut world, &mut clients);
    assert!(clients.iter().step_by(2).all(|it| it.conflicts == 0), "they read nothing");
    assert!(clients.iter().any(|it| it.conflicts > 0), "the others must overlap");
    assert_eq!(world.read(follower, Consistency::Strong, "SELECT n FROM hot"), [12 * 6]);
    assert_eq!(world.read(follower, Consistency::Strong, "SELECT n FROM t"), [6 * 6]);
    world.assert_equal_replicas();
}

#[test]
fn a_transaction_that_conflicts_leaves_no_log_entry() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    let stream = world.open_stream(node);
    world.run_all(
        stream,
        &["BEGIN CONCURRENT", "SELECT count(*) FROM t", "INSERT INTO t VALUES(1)"],
    );
    world.write(node, "INSERT INTO t VALUES(2)");
    let before = world.last_log_index(node);
    assert!(is_conflict(&world.run(stream, "COMMIT").unwrap_err()));
    assert_eq!(world.last_log_index(node), before);
}

/// The value of that column depends on how many cursors the connection has had.
#[test]
fn a_read_of_the_hidden_column_of_fts5_commits_on_restarted_followers_too() {
    let (mut world, leader, _) = cluster(Setup::voters(3));
    world.write(leader, "CREATE VIRTUAL TABLE docs USING fts5(body)");
    world.write(leader, "INSERT INTO docs VALUES('hello')");
    let stream = world.open_stream(leader);
    for order in 1..=4 {
        for at in (0..3).filter(|at| order == 2 && *at != leader) {
            world.stop(at);
            world.start(at);
            world.await_replicas();
        }
        let begin = if order < 4 { "BEGIN IMMEDIATE" } else { "BEGIN" };
        let read = "SELECT body, docs FROM docs WHERE docs MATCH 'hello'";
        world.run_all(stream, &[begin, read, &format!("INSERT INTO t VALUES({order})"), "COMMIT"]);
    }
    world.assert_equal_replicas();
    assert_eq!(world.read(leader, Consistency::None, "SELECT n FROM t"), [1, 2, 3, 4]);
}
