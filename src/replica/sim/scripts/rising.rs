//! A cluster with old data takes no writes until its feature level has risen, but keeps reading.

use super::kit::{cluster, within};
use crate::coordinator::{Consistency, Error};
use crate::sim::secs;
use crate::sim::world::{Setup, World};
use ferrolite_base::command::{Code, FeatureLevel};

const INSERT: &str = "INSERT INTO t VALUES(1)";
const COUNT: &str = "SELECT count(*) FROM t";

/// Its nodes serve at their level, like those of an earlier release, until they are upgraded.
fn old_cluster() -> (World, usize, usize) {
    cluster(Setup { level: FeatureLevel::FOURTH, ..Setup::voters(3) })
}

impl World {
    fn upgrade(&mut self, at: usize) {
        self.node(at).unwrap().shared().upgrade.require_served_level();
    }

    fn raise_level(&mut self, level: FeatureLevel) {
        self.setup.level = level;
        self.configure();
    }
}

#[test]
fn writes_and_transactions_wait_for_the_level_and_reads_do_not() {
    let (mut world, leader, follower) = old_cluster();
    (0..3).for_each(|at| world.upgrade(at));
    let (before, options) = (world.last_log_index(leader), within(secs(30), Consistency::Weak));
    let writes = [leader, follower].map(|at| world.execute(at, &[INSERT], options.clone()));
    let stream = world.open_stream(follower);
    let begin = world.pipeline(stream, &["BEGIN"], options);
    world.run_for(secs(3));
    assert_eq!(world.last_log_index(leader), before);
    for at in [leader, follower] {
        assert!(!world.process(at).coordinator.is_ready());
        assert_eq!(world.read(at, Consistency::Weak, COUNT), [0]);
        assert_eq!(world.read(at, Consistency::Strong, COUNT), [0]);
    }
    assert!(!begin.has_response() && !writes.iter().any(|it| it.has_response()));

    world.raise_level(FeatureLevel::SERVED_MIN);
    assert_eq!(writes.map(|it| world.rowid(it)).iter().sum::<i64>(), 1 + 2);
    assert!(world.wait(begin)[0].is_ok());
    world.run_all(stream, &[INSERT, "COMMIT"]);
    assert!((0..3).all(|at| world.process(at).coordinator.is_ready()));
    world.assert_equal_replicas();
}

#[test]
fn a_follower_sends_nothing_to_a_leader_that_is_held_lower() {
    let (mut world, leader, follower) = old_cluster();
    world.upgrade(follower);
    world.raise_level(FeatureLevel::SEVENTH);
    let (before, options) = (world.last_log_index(leader), within(secs(30), Consistency::Weak));
    let write = world.execute(follower, &[INSERT], options.clone());
    assert!(matches!(world.wait(write), Err(Error::Rising(why)) if why.contains("level 7")));
    let stream = world.open_stream(follower);
    let steps = world.pipeline(stream, &["BEGIN", INSERT], options);
    let codes: Vec<_> = world.wait(steps).into_iter().map(|it| it.unwrap_err().code).collect();
    assert_eq!(codes, [Code::UNAVAILABLE; 2]);
    let queued = world.process(follower).coordinator.check_queued(&[]);
    assert!(matches!(queued, Err(Error::Rising(_))), "a queued write would be lost");
    assert_eq!(world.last_log_index(leader), before);
    assert!(!world.process(follower).coordinator.is_ready());
}

#[test]
fn an_undecided_statement_is_decided_before_the_level_rises() {
    let (mut world, leader, _) = old_cluster();
    let write = world.begin_long_write(leader);
    (0..3).for_each(|at| world.upgrade(at));
    assert_eq!(world.rowid(write), 2000);
    world.raise_level(FeatureLevel::SERVED_MIN);
    world.write(leader, INSERT);
    world.assert_equal_replicas();
}

#[test]
fn a_node_without_a_quorum_reads_at_the_old_level() {
    let (mut world, _, alone) = old_cluster();
    (0..3).filter(|at| *at != alone).for_each(|at| world.kill(at));
    world.upgrade(alone);
    world.run_for(secs(20));
    assert_eq!(world.read(alone, Consistency::None, COUNT), [0]);
}
