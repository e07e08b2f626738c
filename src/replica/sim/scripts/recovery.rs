//! A cluster that has lost its quorum is recovered with `peers.json`.

use super::membership::{assert_rows, joined};
use crate::coordinator::Consistency;
use crate::node::history::epoch::Epoch;
use crate::sim::client::options;
use crate::sim::joining::PEERS_FILE;
use crate::sim::{ms, secs};

#[test]
fn peers_json_recovers_a_cluster_from_one_survivor() {
    let mut world = joined(&[]);
    (0..3).for_each(|at| world.kill(at));
    world.put_peers_file(1, &[1]);
    world.hosts[1].flags.clear();
    world.start(1);
    world.await_leader();
    world.write(1, "INSERT INTO t VALUES(2)");
    assert_eq!(world.read(1, Consistency::None, "SELECT x FROM t"), [1, 2]);
    assert!(world.hosts[1].dir.join("raft/peers.info").exists());
    assert!(!world.hosts[1].dir.join(PEERS_FILE).exists());
}

#[test]
fn survivors_continue_with_the_longest_log() {
    let mut world = joined(&[]);
    world.isolate(&[1]);
    world.write(0, "INSERT INTO t VALUES(2)");
    world.lose_volumes(&[0]);
    world.network.heal();
    // Only n2 has the last write, and nobody goes on without it.
    (0..2).for_each(|at| world.start(at));
    world.run_for(secs(60));
    assert_eq!(world.nodes().count(), 0);
    world.start(2);
    assert_rows(&mut world, &[1, 2]);
}

#[test]
fn a_survivor_that_comes_late_joins_the_others() {
    let mut world = joined(&[]);
    world.lose_volumes(&[]);
    (0..2).for_each(|at| world.start(at));
    let leader = world.await_leader();
    world.write(leader, "INSERT INTO t VALUES(2)");
    world.start(2);
    assert_rows(&mut world, &[1, 2]);
}

#[test]
fn a_late_survivor_drops_the_entries_that_only_its_log_has() {
    let mut world = joined(&[]);
    world.await_replicas();
    world.isolate(&[0]);
    let _unanswered = [(); 5]
        .map(|()| world.execute(0, &["INSERT INTO t VALUES(0)"], options(Consistency::Weak)));
    world.run_for(ms(100));
    assert_eq!(world.last_log_index(0), world.last_log_index(1) + 5);
    world.lose_volumes(&[]);
    world.network.heal();
    (1..3).for_each(|at| world.start(at));
    let leader = world.await_leader();
    for x in 2..=21 {
        world.write(leader, &format!("INSERT INTO t VALUES({x})"));
    }
    world.start(0);
    assert_rows(&mut world, &Vec::from_iter(1..=21));
}

#[test]
fn a_recovery_that_only_one_node_has_finished_waits_until_it_is_repeated() {
    let mut world = joined(&[]);
    world.isolate(&[1]);
    world.write(0, "INSERT INTO t VALUES(2)");
    world.lose_volumes(&[]);
    world.network.heal();
    (0..3).for_each(|at| world.start(at));
    // n1 has heard the others, which crash before they are done.
    world.run_for(ms(100));
    [0, 2].into_iter().for_each(|at| world.kill(at));
    world.until("n1 to run", |world| world.node(1).map(drop));
    (0..3).for_each(|at| world.start(at));
    // They cannot tell it from a node of the old cluster that was never stopped.
    world.run_for(secs(60));
    assert_eq!(world.nodes().count(), 1);
    world.lose_volumes(&[]);
    (0..3).for_each(|at| world.start(at));
    assert_rows(&mut world, &[1, 2]);
}

#[test]
fn a_survivor_that_has_heard_only_the_later_leader_in_time_joins_the_others() {
    let mut world = joined(&[]);
    world.isolate(&[1]);
    world.write(0, "INSERT INTO t VALUES(2)");
    world.lose_volumes(&[]);
    world.network.heal();
    [0, 1].into_iter().for_each(|at| world.start(at));
    world.run_for(secs(4));
    // n2 compares its log with that of n0, and reaches n1 only when that one runs.
    world.network.link(2, 1).is_up = false;
    world.start(2);
    assert_eq!(world.await_leader(), 0);
    world.write(0, "INSERT INTO t VALUES(3)");
    assert!(world.node(2).is_none());
    world.network.heal();
    assert_rows(&mut world, &[1, 2, 3]);
}

#[test]
fn without_a_survivor_no_empty_cluster_begins() {
    let mut world = joined(&[]);
    world.lose_volumes(&[0, 1, 2]);
    for at in 0..3 {
        world.hosts[at].may_fail = true;
        world.start(at);
    }
    world.run_for(secs(60));
    assert_eq!(world.nodes().count(), 0);
    let failure = world.hosts.iter().find_map(|host| host.failure.as_ref());
    assert!(failure.expect("a node gives up").contains("restore a backup"), "{failure:?}");
}

#[test]
fn a_cluster_that_began_on_the_lost_volumes_does_not_outvote_the_survivor() {
    let mut world = joined(&[]);
    let cluster = world.cluster_of(2);
    world.kill(2);
    (0..2).for_each(|at| world.lose_disk(at));
    // With their usual flags, the first founds a cluster and the second joins it.
    (0..2).for_each(|at| world.start(at));
    world.until("the new cluster", |world| (world.node(1)?.members().len() == 2).then_some(()));
    world.configure();
    world.lose_volumes(&[]);
    (0..3).for_each(|at| world.start(at));
    assert_rows(&mut world, &[1]);
    let epoch = Epoch::read_any(&world.hosts[2].dir).unwrap();
    assert!(epoch.descends_from(cluster.unwrap()));
    assert_eq!(world.cluster_of(0), Some(epoch.cluster));
}
