//! What a read waits for, and what it does not.

use super::kit::{cluster, within};
use crate::coordinator::{Consistency, Error, RequestOptions};
use crate::sim::client::{integers, options};
use crate::sim::world::Setup;
use crate::sim::{ms, secs};
use ferrolite_base::config::RaftTiming;

const COUNT: &str = "SELECT count(*) FROM t";

/// If a leader has nothing else to send, it reports a commit to its followers only after a delay.
/// Here the delay is a second.
#[test]
fn a_follower_read_right_after_a_write_does_not_wait_for_a_heartbeat() {
    let timing = RaftTiming {
        heartbeat_timeout: secs(10),
        election_timeout: secs(10),
        leader_lease_timeout: secs(10),
        commit_timeout: secs(30),
    };
    let (mut world, leader, follower) = cluster(Setup { timing, ..Setup::voters(3) });
    for round in 1..=20 {
        let min_index = world.write(leader, "INSERT INTO t VALUES(1)").raft_index.0;
        let options = match round % 2 {
            0 => options(Consistency::Weak),
            _ => RequestOptions { min_index, ..options(Consistency::None) },
        };
        let (began, read) = (world.now, world.query(follower, COUNT, options));
        assert_eq!(integers(&world.wait(read).unwrap(), 0), [round]);
        assert!(world.now - began < ms(50), "round {round}: {:?}", world.now - began);
    }
}

#[test]
fn after_a_transfer_to_a_node_that_is_behind_reads_wait_for_acknowledged_writes() {
    let (mut world, leader, late) = cluster(Setup::voters(3));
    let other = 3 - leader - late;
    world.hosts[late].apply_time = secs(8);
    let index = world.write(other, "INSERT INTO t VALUES(1)").raft_index;
    let target = Some(world.hosts[late].id.clone());
    let node = world.node(leader).unwrap().clone();
    let transfer = world.request(leader, move |_, done| node.transfer(target, done));
    assert!(world.wait(transfer).is_ok());
    assert_eq!(world.await_leader(), late);
    assert!(world.node(late).unwrap().applied() < index, "it must still be behind");
    for read in [late, other].map(|at| world.query(at, COUNT, options(Consistency::Weak))) {
        assert_eq!(integers(&world.wait(read).unwrap(), 0), [1]);
    }
}

#[test]
fn reads_that_time_out_leave_nothing_behind() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    let index = 1 << 60;
    let options = RequestOptions { min_index: index, ..within(ms(10), Consistency::None) };
    let reads: Vec<_> = (0..100).map(|_| world.query(node, COUNT, options.clone())).collect();
    let state = world.node(node).unwrap().clone();
    let waiting = || state.shared().applier.applied.waiting();
    world.run_for(ms(5));
    assert_eq!(waiting(), 100);
    for read in reads {
        assert_eq!(world.wait(read), Err(Error::FsmTimeout { index }));
    }
    assert_eq!(waiting(), 0);
}

#[test]
fn a_read_replica_without_voters_gives_up_a_weak_read_long_before_its_timeout() {
    let (mut world, voter, replica) = cluster(Setup { replicas: 1, ..Setup::voters(1) });
    world.kill(voter);
    let (began, read) =
        (world.now, world.query(replica, COUNT, within(secs(3600), Consistency::Weak)));
    assert_eq!(world.wait(read), Err(Error::LeaderNotFound));
    assert!(world.now - began < secs(12), "{:?}", world.now - began);
}

#[test]
fn a_founder_needs_a_quorum_for_linearizable_reads_once_other_voters_have_joined() {
    let mut world = super::membership::joined(&[]);
    assert_eq!(world.await_leader(), 0);
    world.kill(1);
    world.kill(2);
    let read = world.query(0, COUNT, options(Consistency::Linearizable));
    assert!(world.wait(read).is_err());
}
