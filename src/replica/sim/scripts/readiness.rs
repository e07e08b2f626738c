//! A probe says what a default read would find, and states that need a person raise alarms.

use super::kit::cluster;
use crate::coordinator::read::readiness::READ_WAIT_DEFAULT;
use crate::coordinator::{Consistency, RequestOptions};
use crate::sim::client::options;
use crate::sim::secs;
use crate::sim::world::{Setup, World};
use std::sync::atomic::Ordering;

impl World {
    /// The steps of `/readyz?sync&timeout=4s`.
    fn passes_probe(&mut self, at: usize) -> bool {
        let asked = self.request(at, |it, done| it.coordinator.leader_commit(secs(4), done));
        let Ok(index) = self.wait(asked) else { return false };
        if !self.process(at).coordinator.is_ready() {
            return false;
        }
        let synced =
            self.request(at, move |it, done| it.coordinator.wait_synced(index, secs(4), done));
        self.wait(synced).is_ok()
    }

    fn serves_default_read(&mut self, at: usize) -> bool {
        let options = RequestOptions {
            linearizable_timeout: READ_WAIT_DEFAULT,
            ..options(Consistency::Weak)
        };
        let read = self.query(at, "SELECT count(*) FROM t", options);
        self.wait(read).is_ok()
    }

    #[track_caller]
    fn assert_serves(&mut self, at: usize, serves: bool) {
        assert_eq!((self.passes_probe(at), self.serves_default_read(at)), (serves, serves));
    }

    fn alarms(&mut self, at: usize) -> String {
        self.process(at).coordinator.alarms().join("\n")
    }
}

#[test]
fn all_nodes_stay_ready_while_the_leader_applies_a_long_write() {
    let (mut world, leader, _) = cluster(Setup::voters(3));
    (0..3).for_each(|at| world.hosts[at].apply_time = secs(400));
    let write = world.execute(leader, &["INSERT INTO t VALUES(1)"], options(Consistency::Weak));
    world.run_for(secs(15));
    (0..3).for_each(|at| world.assert_serves(at, true));
    assert!(!write.has_response());
}

#[test]
fn a_follower_that_needs_longer_for_a_write_is_ready_for_as_long_as_a_read_would_wait() {
    let (mut world, leader, slow) = cluster(Setup::voters(3));
    world.hosts[slow].apply_time = secs(200);
    let index = world.write(leader, "INSERT INTO t VALUES(1)").raft_index;
    // The simulator delays the applier, and then applies in no time.
    world.node(slow).unwrap().shared().is_applying.store(true, Ordering::Relaxed);
    assert!(world.passes_probe(slow));
    assert!(!world.serves_default_read(slow));
    assert!(!world.passes_probe(slow));
    while world.node(slow).unwrap().applied() < index {
        world.run_for(secs(1));
    }
    world.assert_serves(slow, true);
}

#[test]
fn a_follower_that_applies_nothing_is_not_ready() {
    let (mut world, leader, stuck) = cluster(Setup::voters(3));
    world.hosts[stuck].apply_time = secs(400);
    world.write(leader, "INSERT INTO t VALUES(1)");
    world.assert_serves(stuck, false);
    assert!(!world.process(stuck).coordinator.is_ready(), "the metric says so too");
    world.assert_serves(leader, true);
}

#[test]
fn nobody_is_ready_while_the_leader_is_in_quarantine() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    world.node(leader).unwrap().shared().copy.quarantine.begin("it differs");
    world.assert_serves(leader, false);
    world.assert_serves(follower, false);
}

#[test]
fn a_node_that_serves_nobody_raises_an_alarm() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    world.process(node).coordinator.refuse_requests("decide".to_owned());
    assert_eq!(world.alarms(node), "store: decide");
}

#[test]
fn a_node_that_is_cut_off_is_not_ready_and_both_sides_raise_an_alarm() {
    let (mut world, leader, alone) = cluster(Setup::voters(3));
    world.isolate(&[alone]);
    world.assert_serves(alone, false);
    world.run_for(secs(70));
    assert!(world.alarms(alone).starts_with("cluster: no leader: "), "{}", world.alarms(alone));
    assert!(world.alarms(leader).contains("has not answered"), "{}", world.alarms(leader));
    world.network.heal();
    world.run_for(secs(10));
    world.assert_serves(alone, true);
    assert_eq!([world.alarms(alone), world.alarms(leader)], ["", ""]);
}
