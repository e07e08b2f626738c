//! Two histories of one database meet.

use super::membership::{assert_rows, joined};
use crate::coordinator::Consistency;
use crate::node::history::epoch::{Cause, Epoch};
use crate::node::repair::diverged_database;
use crate::node::startup::open::WAL_DIR;
use crate::sim::client::options;
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::command::Action;
use ferrolite_base::telemetry::alarms::Alarm;
use raft::{ClusterId, NodeId};
use std::sync::atomic::Ordering;

/// One voter and one read replica, with one row in the table `t`.
fn pair() -> World {
    let mut world = World::new(1, Setup { replicas: 1, ..Setup::voters(1) });
    world.write(0, "CREATE TABLE t(x)");
    world.write(0, "INSERT INTO t VALUES(1)");
    world.assert_equal_replicas();
    world
}

impl World {
    /// The text of an alarm on a host whose process runs.
    fn alarm(&mut self, at: usize, alarm: Alarm) -> Option<String> {
        self.show_clock(at);
        let mut raised = self.hosts[at].process.as_ref()?.coordinator.alarm_registry().raised();
        raised.extend(self.node(at).into_iter().flat_map(|it| it.shared().alarms.raised()));
        raised.into_iter().find(|raised| raised.alarm == alarm).map(|raised| raised.detail)
    }

    #[track_caller]
    fn await_alarm(&mut self, at: usize, alarm: Alarm) -> String {
        self.until("an alarm", |world| world.alarm(at, alarm))
    }

    /// What `ferrolite recover` and a start do.
    fn recover_alone(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let peers = serde_json::json!([{"id": &*host.id.0, "address": host.address}]).to_string();
        host.files.0.insert(crate::sim::joining::PEERS_FILE.into(), peers.into_bytes());
        self.start(at);
        self.await_lead(at);
    }

    fn await_lead(&mut self, at: usize) {
        self.until("it to lead", |world| world.node(at)?.is_leader().then_some(()));
    }

    fn restart_with(&mut self, at: usize, flags: &[&str]) {
        self.hosts[at].flags = flags.iter().map(|flag| flag.to_string()).collect();
        self.restart(at);
    }

    fn rows(&mut self, at: usize) -> Vec<i64> {
        self.read(at, Consistency::None, "SELECT x FROM t")
    }

    /// Waits until `at` follows the cluster of `leader`.
    #[track_caller]
    fn await_following(&mut self, at: usize, leader: usize) {
        self.until("it to follow", |world| {
            let (node, leader) = (world.node(at)?, world.node(leader)?);
            let is_member =
                leader.members().iter().any(|it| it.incarnation == world.hosts[at].incarnation);
            let is_caught_up = node.shared().applier.caught_up.load(Ordering::Acquire);
            (is_member
                && is_caught_up
                && node.known_leader().is_some()
                && node.applied() == leader.applied())
            .then_some(())
        });
    }

    /// Whether an alarm names a database that was set aside in this run of the node.
    fn has_kept_writes(&self, at: usize) -> bool {
        !diverged_database::alarms(&self.hosts[at].dir).is_empty()
    }

    #[track_caller]
    fn assert_calm(&mut self) {
        self.run_for(secs(20));
        for at in 0..self.hosts.len() {
            assert_eq!(self.alarm(at, Alarm::OtherHistory), None, "n{at}");
            assert_eq!(self.alarm(at, Alarm::Barred), None, "n{at}");
        }
    }
}

#[test]
fn old_voters_serve_nobody_beside_their_successor_until_they_rejoin() {
    let mut world = joined(&[]);
    (0..3).for_each(|at| world.kill(at));
    world.recover_alone(1);
    world.write(1, "INSERT INTO t VALUES(2)");
    for at in [0, 2] {
        world.start(at);
    }
    for at in [0, 2] {
        assert!(world.await_alarm(at, Alarm::Barred).contains("-rejoin -join n1:4002"));
    }
    // They remember it while their successor is away.
    (0..3).for_each(|at| world.kill(at));
    [0, 2].into_iter().for_each(|at| world.start(at));
    world.run_for(secs(30));
    assert_eq!(world.nodes().count(), 0);
    world.start(1);
    [0, 2].into_iter().for_each(|at| world.restart_with(at, &["-rejoin", "-join=n1:4002"]));
    assert_rows(&mut world, &[1, 2]);
    assert!(!world.has_kept_writes(0), "the survivor had all of its writes");
    world.assert_calm();
    let epoch = |at: usize| Epoch::read_any(&world.hosts[at].dir).unwrap().ancestors;
    assert_eq!((epoch(0).len(), epoch(0)), (1, epoch(1)), "every member knows the ancestor");
}

#[test]
fn an_old_cluster_with_a_leader_goes_on_and_both_sides_raise_an_alarm() {
    let mut world = joined(&[]);
    world.kill(2);
    world.recover_alone(2);
    assert!(world.await_alarm(2, Alarm::OtherHistory).contains("-rejoin -join n2:4002"));
    assert!(world.await_alarm(0, Alarm::OtherHistory).contains("-rejoin -join n2:4002"));
    world.write(0, "INSERT INTO t VALUES(2)");
    world.write(2, "INSERT INTO t VALUES(3)");
    world.run_for(secs(60));
    assert_eq!([world.rows(1), world.rows(2)], [[1, 2], [1, 3]]);
    (0..2).for_each(|at| world.stop(at));
    (0..2).for_each(|at| world.restart_with(at, &["-rejoin", "-join=n2:4002"]));
    assert_rows(&mut world, &[1, 3]);
    assert!(world.has_kept_writes(0) && world.has_kept_writes(1));
    world.assert_calm();
}

#[test]
fn a_leftover_rejoin_does_not_hand_a_quorum_to_a_node_that_was_recovered_by_mistake() {
    let mut world = joined(&[]);
    world.kill(2);
    world.recover_alone(2);
    world.await_alarm(0, Alarm::OtherHistory);
    world.write(0, "INSERT INTO t VALUES(2)");
    world.run_for(secs(10));
    (0..2).for_each(|at| world.kill(at));
    let usual = world.join_flag();
    (0..2).for_each(|at| world.restart_with(at, &["-rejoin", "-bootstrap-expect=3", &usual]));
    world.run_for(secs(30));
    assert_eq!([world.rows(0), world.rows(1)], [[1, 2], [1, 2]]);
    world.restart_with(2, &["-rejoin", "-bootstrap-expect=3", &usual]);
    assert_rows(&mut world, &[1, 2]);
}

/// Three voters and two read replicas. The replica `n3` is recovered by mistake, while the hosts in
/// `away` are down, and the voters write the row 2.
fn mistaken_promotion(away: &[usize]) -> World {
    let mut world = World::new(1, Setup { replicas: 2, ..Setup::voters(3) });
    world.write(0, "CREATE TABLE t AS SELECT 1 AS x");
    world.assert_equal_replicas();
    away.iter().chain(&[3]).for_each(|at| world.kill(*at));
    world.hosts[3].flags.clear();
    world.recover_alone(3);
    world.until("the removal", |world| (world.node(0)?.members().len() == 4).then_some(()));
    world.write(0, "INSERT INTO t VALUES(2)");
    world.run_for(secs(10));
    world
}

#[test]
fn a_quorum_that_has_outlived_a_recovery_serves_after_every_restart() {
    for away in [&[][..], &[2, 4]] {
        let mut world = mistaken_promotion(away);
        // The proof outlasts the alarm.
        std::fs::remove_file(world.hosts[3].dir.join("other-history")).unwrap();
        world.run_for(secs(20));
        (0..5).for_each(|at| world.kill(at));
        for at in [3, 4, 2, 1, 0] {
            world.start(at);
            world.run_for(secs(15));
            assert_eq!(world.alarm(at, Alarm::Barred), None, "n{at}");
        }
        [0, 1, 2, 4].into_iter().for_each(|at| assert_eq!(world.rows(at), [1, 2], "n{at}"));
    }
}

#[test]
fn the_alarm_about_a_successor_lasts_until_it_has_joined_or_the_operator_clears_it() {
    for joins in [true, false] {
        let mut world = mistaken_promotion(&[]);
        let leader = (0..3).find(|at| world.node(*at).unwrap().is_leader()).unwrap();
        world.isolate(&[3]);
        for at in [leader, 3] {
            world.restart(at);
            world.run_for(secs(30));
            assert!(world.alarm(at, Alarm::OtherHistory).unwrap().ends_with("other-history"));
        }
        world.network.heal();
        if joins {
            world.lose_disk(3);
            world.restart_with(3, &["-join=n0:4002", "-raft-non-voter"]);
        } else {
            for at in 0..4 {
                world.run_for(secs(30));
                if world.alarm(at, Alarm::OtherHistory).is_some() {
                    std::fs::remove_file(world.hosts[at].dir.join("other-history")).unwrap();
                }
            }
        }
        world.assert_calm();
    }
}

#[test]
fn a_barred_voter_serves_again_when_the_recovery_is_called_off() {
    for flags in [&[][..], &["-rejoin", "-join=n1:4002"]] {
        let mut world = World::new(1, Setup { replicas: 1, ..Setup::voters(3) });
        world.write(0, "CREATE TABLE t AS SELECT 1 AS x");
        world.assert_equal_replicas();
        (0..4).for_each(|at| world.kill(at));
        world.recover_alone(3);
        world.start(0);
        world.await_alarm(0, Alarm::Barred);
        world.kill(3);
        world.restart_with(0, flags);
        world.await_alarm(0, Alarm::Barred);
        (1..3).for_each(|at| world.start(at));
        world.assert_calm();
        assert_eq!(world.rows(0), [1]);
    }
}

#[test]
fn the_original_serves_again_after_its_replica_has_followed_a_copy() {
    let mut world = pair();
    world.stop(0);
    let original = world.hosts[0].image();
    world.recover_alone(0);
    world.write(0, "DELETE FROM t");
    assert_rows(&mut world, &[]);
    world.run_for(secs(5));
    world.stop(0);
    world.hosts[0].put_image(&original);
    world.start(0);
    (0..2).for_each(|at| drop(world.await_alarm(at, Alarm::OtherHistory)));
    assert_eq!(world.rows(0), [1]);
}

#[test]
fn a_listed_voter_without_the_file_joins_only_if_it_loses_no_write() {
    for has_more in [false, true] {
        let mut world = World::new(1, Setup::voters(5));
        world.write(0, "CREATE TABLE t AS SELECT 1 AS x");
        world.assert_equal_replicas();
        (0..2).for_each(|at| world.kill(at));
        if has_more {
            let leader = world.await_leader();
            world.write(leader, "INSERT INTO t VALUES(2)");
        }
        (2..5).for_each(|at| world.kill(at));
        (0..2).for_each(|at| world.put_peers_file(at, &[0, 1, 2]));
        (0..2).for_each(|at| world.start(at));
        world.await_leader();
        world.start(2);
        world.run_for(secs(30));
        assert_eq!(world.alarm(2, Alarm::Barred).is_some(), has_more);
        assert_eq!(world.cluster_of(2) == world.cluster_of(0), !has_more);
        assert!(!world.has_kept_writes(2));
    }
}

#[test]
fn a_late_voter_joins_although_another_survivor_had_less_than_it() {
    let mut world = joined(&[]);
    world.kill(0);
    let leader = world.await_leader();
    world.write(leader, "INSERT INTO t VALUES(2)");
    (1..3).for_each(|at| world.kill(at));
    (0..2).for_each(|at| world.put_peers_file(at, &[0, 1, 2]));
    (0..2).for_each(|at| world.start(at));
    world.run_for(secs(30));
    let forks = |at: usize| Epoch::read_any(&world.hosts[at].dir).unwrap().forks;
    assert_eq!(forks(0), forks(1));
    world.start(2);
    assert_rows(&mut world, &[1, 2]);
    assert!(!world.has_kept_writes(2));
}

#[test]
fn clones_of_all_voters_stay_out_even_while_their_originals_restart() {
    let mut world = World::empty(1, Setup { replicas: 3, ..Setup::voters(3) });
    (0..3).for_each(|at| world.start(at));
    let leader = world.await_leader();
    world.write(leader, "CREATE TABLE t AS SELECT 1 AS x");
    let members = world.node(leader).unwrap().members();
    for at in 0..3 {
        world.stop(at);
        let image = world.hosts[at].image();
        world.start(at);
        world.run_for(secs(10));
        world.hosts[at + 3].put_image(&image);
        world.hosts[at + 3].id = world.hosts[at].id.clone();
    }
    (3..6).for_each(|at| world.restart_with(at, &[&format!("-join=n{}:4002", 3 + (at + 1) % 3)]));
    (3..6).for_each(|at| assert!(world.await_alarm(at, Alarm::Barred).contains("two processes")));
    world.await_alarm(0, Alarm::TwoProcesses);
    world.run_for(secs(121));
    assert_eq!(world.alarm(0, Alarm::TwoProcesses), None);
    (0..3).for_each(|at| world.kill(at));
    world.run_for(secs(30));
    (0..3).for_each(|at| world.start(at));
    let leader = world.await_leader();
    assert_eq!((world.nodes().count(), world.node(leader).unwrap().members()), (3, members));
}

#[test]
fn a_node_that_has_set_its_data_aside_serves_no_empty_database() {
    let mut world = pair();
    world.lose_disk(1);
    world.isolate(&[1]);
    let start_with = |world: &mut World, flags: &[&str]| {
        world.kill(1);
        world.hosts[1].files.0.insert(format!("overtaken-1/{WAL_DIR}/LOCK").into(), Vec::new());
        world.restart_with(1, flags);
    };
    start_with(&mut world, &["-bootstrap-expect=1", "-join=n1:4002"]);
    world.run_for(secs(60));
    assert!(world.node(1).is_none());
    world.network.heal();
    start_with(&mut world, &["-join=n0:4002", "-raft-non-voter"]);
    world.until("it to join", |world| world.node(1).map(drop));
    world.isolate(&[1]);
    let read = world.query(1, "SELECT count(*) FROM sqlite_schema", options(Consistency::None));
    assert!(world.wait(read).is_err());
    world.network.heal();
    assert_rows(&mut world, &[1]);
    world.assert_calm();
}

#[test]
fn writes_of_a_later_leader_are_named_although_the_survivor_has_a_longer_log() {
    let mut world = joined(&[]);
    world.isolate(&[0]);
    for _ in 0..10 {
        drop(world.request(0, |process, done: Box<dyn FnOnce(()) + Send>| {
            process.node.propose(Action::Barrier, Box::new(move |_| done(())));
        }));
    }
    let leader = world.until("another leader", |world| world.leader().filter(|at| *at != 0));
    world.write(leader, "INSERT INTO t VALUES(2)");
    assert!(world.last_log_index(0) > world.last_log_index(leader));
    (0..3).for_each(|at| world.kill(at));
    world.network.heal();
    world.recover_alone(0);
    (1..3).for_each(|at| world.restart_with(at, &["-rejoin", "-join=n0:4002"]));
    assert_rows(&mut world, &[1]);
    assert!(world.has_kept_writes(leader));
}

#[test]
fn a_clone_that_is_recovered_for_a_test_does_not_stop_a_cluster_without_a_leader() {
    let mut world = World::empty(1, Setup { replicas: 1, ..Setup::voters(4) });
    (0..4).for_each(|at| world.start(at));
    world.await_leader();
    world.await_replicas();
    world.stop(0);
    let image = world.hosts[0].image();
    world.start(0);
    world.hosts[4].put_image(&image);
    world.hosts[4].id = world.hosts[0].id.clone();
    world.recover_alone(4);
    world.await_alarm(1, Alarm::OtherHistory);
    (2..4).for_each(|at| world.kill(at));
    world.run_for(secs(60));
    assert!(world.node(0).is_some() && world.node(1).is_some());
}

#[test]
fn an_old_voter_without_a_leader_stops_serving_when_its_successor_appears() {
    let mut world = joined(&[]);
    (0..2).for_each(|at| world.kill(at));
    world.run_for(secs(60));
    world.recover_alone(1);
    world.await_alarm(2, Alarm::Barred);
}

#[test]
fn a_promoted_replica_keeps_its_writes_and_the_old_voter_comes_back_as_its_replica() {
    let mut world = pair();
    world.kill(1);
    world.write(0, "INSERT INTO t VALUES(2)");
    world.kill(0);
    world.recover_alone(1);
    world.write(1, "INSERT INTO t VALUES(3)");
    world.start(0);
    world.await_alarm(0, Alarm::Barred);
    world.restart_with(0, &["-rejoin", "-join=n1:4002", "-raft-non-voter"]);
    world.await_following(0, 1);
    assert_eq!([world.rows(0), world.rows(1)], [[1, 3], [1, 3]]);
    assert!(world.has_kept_writes(0));
    world.assert_calm();
}

#[test]
fn a_replica_follows_a_recovered_voter_as_a_replica_whether_it_ran_or_not() {
    for runs in [false, true] {
        let mut world = pair();
        world.hosts[1].flags.clear();
        world.restart(1);
        (0..if runs { 1 } else { 2 }).for_each(|at| world.kill(at));
        world.recover_alone(0);
        world.write(0, "INSERT INTO t VALUES(2)");
        world.start(1);
        assert_rows(&mut world, &[1, 2]);
        world.assert_calm();
    }
}

#[test]
fn a_replica_follows_its_restored_voter_even_if_the_backup_names_no_cluster() {
    for cause in [Cause::Restore, Cause::AutoRestore] {
        let mut world = pair();
        world.isolate(&[1]);
        world.lose_disk(0);
        world.restart_with(0, &[]);
        world.await_lead(0);
        let epoch = Epoch {
            cluster: world.cluster_of(0).unwrap(),
            ancestors: [].into(),
            forks: [].into(),
            file: None,
            cause,
        };
        epoch.write(&world.hosts[0].dir).unwrap();
        world.write(0, "CREATE TABLE t AS SELECT 7 AS x");
        world.network.heal();
        world.until("the replica to join", |world| {
            (world.cluster_of(1) == world.cluster_of(0)).then_some(())
        });
        assert_rows(&mut world, &[7]);
        assert!(world.has_kept_writes(1));
        world.assert_calm();
    }
}

#[test]
fn an_emptied_only_voter_with_new_writes_goes_on_and_both_raise_an_alarm() {
    let mut world = pair();
    world.isolate(&[1]);
    world.lose_disk(0);
    world.restart_with(0, &[]);
    world.await_lead(0);
    world.write(0, "CREATE TABLE t AS SELECT 7 AS x");
    world.network.heal();
    (0..2).for_each(|at| drop(world.await_alarm(at, Alarm::OtherHistory)));
    assert_eq!([world.rows(0), world.rows(1)], [[7], [1]]);
}

#[test]
fn a_node_that_restored_by_itself_does_not_outvote_the_old_voters() {
    let mut world = joined(&[]);
    let old = world.cluster_of(0).unwrap();
    (0..3).for_each(|at| world.kill(at));
    world.lose_disk(0);
    world.start(0);
    world.await_lead(0);
    let (cluster, ancestors) = (world.cluster_of(0).unwrap(), [(old.to_string(), 9)].into());
    Epoch { cluster, ancestors, forks: [].into(), file: None, cause: Cause::AutoRestore }
        .write(&world.hosts[0].dir)
        .unwrap();
    world.write(0, "CREATE TABLE t AS SELECT 7 AS x");
    (1..3).for_each(|at| world.start(at));
    world.await_alarm(0, Alarm::Barred);
    world.await_leader();
    assert_eq!(world.rows(1), [1]);
}

/// Three nodes that were started once without flags. Those in `used` have a row.
fn first_boot(used: &[usize]) -> World {
    let mut world = World::empty(1, Setup::voters(3));
    for at in 0..3 {
        let flags = std::mem::take(&mut world.hosts[at].flags);
        world.start(at);
        world.await_lead(at);
        if used.contains(&at) {
            world.write(at, &format!("CREATE TABLE t AS SELECT {at} AS x"));
        }
        world.stop(at);
        world.hosts[at].flags = flags;
    }
    world
}

#[test]
fn nodes_that_were_started_once_without_flags_unite_unless_several_have_writes() {
    for pause in [ms(0), secs(20)] {
        for used in [&[][..], &[0], &[2], &[0, 2]] {
            let mut world = first_boot(used);
            for at in 0..3 {
                world.start(at);
                world.run_for(pause);
            }
            if used.len() < 2 {
                world.await_complete();
                used.iter().for_each(|at| assert_rows(&mut world, &[*at as i64]));
                world.assert_calm();
                continue;
            }
            for &at in used {
                assert!(world.await_alarm(at, Alarm::OtherHistory).contains("different clusters"));
                assert_eq!(world.rows(at), [at as i64]);
            }
        }
    }
}

#[test]
fn unused_nodes_that_all_name_each_other_unite() {
    let mut world = first_boot(&[]);
    for at in [2, 1, 0] {
        world.restart_with(at, &[&format!("-join=n{}:4002,n{}:4002", (at + 1) % 3, (at + 2) % 3)]);
        world.run_for(secs(20));
    }
    world.await_complete();
    world.assert_calm();
}

#[test]
fn an_unused_image_joins_under_its_own_id() {
    let mut world = first_boot(&[]);
    let image = world.hosts[0].image();
    for at in 0..3 {
        world.hosts[at].put_image(&image);
        world.restart_with(at, if at == 0 { &[] } else { &["-join=n0:4002"] });
    }
    world.await_complete();
    world.assert_calm();
}

#[test]
fn an_unused_image_with_the_id_of_its_original_serves_nobody_until_it_has_its_own() {
    let mut world = first_boot(&[]);
    let image = world.hosts[0].image();
    world.hosts[1].put_image(&image);
    let own = std::mem::replace(&mut world.hosts[1].id, NodeId("n0".into()));
    world.restart_with(0, &[]);
    world.await_lead(0);
    world.restart_with(1, &["-join=n0:4002"]);
    assert!(world.await_alarm(1, Alarm::Barred).contains("-node-id other than n0"));
    world.hosts[1].id = own;
    world.restart(1);
    world.await_following(1, 0);
}

#[test]
fn a_clone_of_the_only_voter_finds_its_original_through_their_replica() {
    let mut world = World::empty(1, Setup { replicas: 2, ..Setup::voters(1) });
    (0..2).for_each(|at| world.start(at));
    world.await_following(1, 0);
    world.stop(0);
    let image = world.hosts[0].image();
    world.start(0);
    world.await_lead(0);
    world.write(0, "CREATE TABLE t(x)");
    world.await_replicas();
    world.hosts[2].put_image(&image);
    world.hosts[2].id = world.hosts[0].id.clone();
    world.restart_with(2, &[]);
    assert!(world.await_alarm(2, Alarm::Barred).contains("two processes"));
    // The original moves, and the clone starts at its old address.
    [0, 2].into_iter().for_each(|at| world.stop(at));
    let original = world.hosts[0].image();
    world.hosts[2].put_image(&original);
    world.start(2);
    world.run_for(secs(20));
    world.hosts[0].put_image(&image);
    world.restart_with(0, &[]);
    world.until("the clone to run", |world| world.node(0).map(drop));
    // The real network listens only to the first process of a node.
    world.network.link(0, 1).is_up = false;
    [0, 2].into_iter().for_each(|at| drop(world.await_alarm(at, Alarm::OtherHistory)));
}

#[test]
fn a_member_that_was_removed_for_its_recovered_copy_comes_back_without_flags() {
    let mut world = joined(&[]);
    world.stop(0);
    let original = world.hosts[0].image();
    world.await_leader();
    world.recover_alone(0);
    world.until("the removal", |world| (world.node(1)?.members().len() == 2).then_some(()));
    world.stop(0);
    world.run_for(secs(30));
    world.hosts[0].put_image(&original);
    world.start(0);
    assert_rows(&mut world, &[1]);
    world.assert_calm();
}

#[test]
fn a_node_that_was_removed_before_its_recovery_does_not_stop_the_others() {
    let mut world = World::new(1, Setup::voters(3));
    let leader = world.await_leader();
    let gone = (leader + 1) % 3;
    let removed = world.remove(leader, gone);
    world.wait(removed);
    world.run_for(secs(1));
    (0..3).for_each(|at| world.stop(at));
    world.recover_alone(gone);
    (0..3).for_each(|at| world.start(at));
    world.await_alarm(leader, Alarm::OtherHistory);
    assert_eq!(world.nodes().count(), 3);
}

#[test]
fn a_clone_with_writes_and_its_original_both_raise_an_alarm() {
    let mut world = first_boot(&[0]);
    let image = world.hosts[0].image();
    world.hosts[1].put_image(&image);
    world.hosts[1].id = world.hosts[0].id.clone();
    world.restart_with(0, &[]);
    world.restart_with(1, &["-join=n0:4002"]);
    (0..2).for_each(|at| assert!(world.await_alarm(at, Alarm::OtherHistory).contains("a clone")));
    world.kill(1);
    world.assert_calm();
}

/// The voter of a pair is put back to an image from before the row 2.
fn rolled_back() -> World {
    let mut world = pair();
    world.stop(0);
    let image = world.hosts[0].image();
    world.start(0);
    world.await_lead(0);
    world.write(0, "INSERT INTO t VALUES(2)");
    world.await_replicas();
    world.kill(0);
    world.hosts[0].put_image(&image);
    world
}

#[test]
fn an_old_copy_of_the_only_voter_serves_nobody_beside_a_newer_replica() {
    let mut world = rolled_back();
    world.start(0);
    assert!(world.await_alarm(0, Alarm::Barred).contains("an old copy"));
    assert_eq!(world.rows(1), [1, 2]);
}

#[test]
fn a_replica_keeps_its_data_aside_if_its_leader_has_other_entries_of_the_same_term() {
    for (writes, runs) in [(0, true), (1, true), (1, false), (3, true), (3, false)] {
        let mut world = rolled_back();
        if runs {
            world.isolate(&[1]);
        } else {
            world.kill(1);
        }
        world.start(0);
        world.await_lead(0);
        let rows: Vec<i64> = [1].into_iter().chain(10..10 + writes).collect();
        rows[1..].iter().for_each(|x| drop(world.write(0, &format!("INSERT INTO t VALUES({x})"))));
        world.run_for(secs(5));
        world.network.heal();
        world.start(1);
        world.until("the replica to notice", |world| {
            let has_noticed = world.has_kept_writes(1);
            assert!(runs || has_noticed || world.node(1).is_none(), "it serves a mix");
            has_noticed.then_some(())
        });
        assert_rows(&mut world, &rows);
    }
}

#[test]
fn two_recoveries_from_the_same_files_are_two_epochs() {
    let mut world = pair();
    (0..2).for_each(|at| world.kill(at));
    let image = world.hosts[0].image();
    let mut recover = || -> ClusterId {
        world.kill(0);
        world.hosts[0].put_image(&image);
        world.recover_alone(0);
        world.cluster_of(0).unwrap()
    };
    assert_ne!(recover(), recover());
}

#[test]
fn a_survivor_that_has_missed_one_recovery_takes_part_in_the_next_without_data() {
    let mut world = joined(&[]);
    (0..3).for_each(|at| world.kill(at));
    world.recover_alone(0);
    world.write(0, "INSERT INTO t VALUES(2)");
    world.lose_volumes(&[]);
    (0..3).for_each(|at| world.start(at));
    assert_rows(&mut world, &[1, 2]);
}
