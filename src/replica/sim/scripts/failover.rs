//! Requests that are under way when their leader fails.

use super::kit::{cluster, within};
use crate::coordinator::Consistency;
use crate::sim::client::integers;
use crate::sim::secs;
use crate::sim::world::Setup;

/// This failure is the hardest to detect, because no connection reports an error.
#[test]
fn requests_sent_to_a_frozen_leader_run_once_on_the_next_leader() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    world.write(follower, "INSERT INTO t VALUES(10)");
    world.pause(leader, secs(20));
    let (began, patient) = (world.now, within(secs(3600), Consistency::Linearizable));
    let write = world.execute(follower, &["INSERT INTO t VALUES(20)"], patient.clone());
    let read = world.query(follower, "SELECT n FROM t WHERE rowid = 1", patient);
    assert_eq!(world.rowid(write), 2);
    assert_eq!(integers(&world.wait(read).unwrap(), 0), [10]);
    assert!(world.now - began < secs(3), "{:?}", world.now - began);
    // The old leader wakes up and finds both requests.
    world.run_for(secs(20));
    world.assert_equal_replicas();
    assert_eq!(world.read(leader, Consistency::None, "SELECT n FROM t"), [10, 20]);
}

#[test]
fn a_killed_leader_is_replaced_before_an_election_timeout_and_catches_up_later() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    world.write(leader, "INSERT INTO t VALUES(1)");
    world.kill(leader);
    let began = world.now;
    world.write(follower, "INSERT INTO t VALUES(2)");
    assert!(world.now - began < world.setup.timing.election_timeout, "{:?}", world.now - began);
    world.start(leader);
    world.until("the node to open", |world| world.node(leader).map(drop));
    world.assert_equal_replicas();
    assert_eq!(world.read(leader, Consistency::None, "SELECT n FROM t"), [1, 2]);
}
