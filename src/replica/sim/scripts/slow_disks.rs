//! Disks that work, but sync more slowly than an election may take.

use super::kit::{cluster, within};
use crate::coordinator::Consistency;
use crate::sim::client::options;
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use std::time::Duration;

/// Gives the hosts with these distances from `leader` slow disks.
fn slow_down(world: &mut World, leader: usize, distances: &[usize], sync_time: Duration) {
    let count = world.hosts.len();
    for distance in distances {
        world.hosts[(leader + distance) % count].sync_time = sync_time;
    }
}

/// Sends a write to `at` and a read to the leader every half second. All must succeed. A follower
/// that waits for its disk leaves its reads to the leader, which the simulator cannot do.
fn serve(world: &mut World, at: usize, time: Duration, case: &str) {
    let (end, patient) = (world.now + time, within(secs(3600), Consistency::Weak));
    let (leader, mut writes) = (world.await_leader(), Vec::new());
    while world.now < end {
        writes.push(world.execute(at, &["INSERT INTO t VALUES(1)"], patient.clone()));
        let read = world.query(leader, "SELECT 1", within(secs(1), Consistency::Weak));
        world.wait(read).expect(case);
        world.run_for(ms(500));
    }
    for write in writes {
        world.wait(write).expect(case);
    }
}

#[test]
fn a_leader_stays_and_serves_while_no_quorum_of_the_others_is_faster() {
    let all: [(usize, &[usize]); 8] = [
        (2, &[0, 1]),
        (3, &[0, 1, 2]),
        (3, &[0, 1]),
        (3, &[1, 2]),
        (3, &[1]),
        (5, &[0, 1, 2, 3, 4]),
        (5, &[0, 1, 2]),
        (5, &[1, 2, 3, 4]),
    ];
    for (voters, slow) in all {
        for sync_time in [secs(4), secs(10)] {
            let (mut world, leader, follower) = cluster(Setup::voters(voters));
            let term = world.node(leader).unwrap().term();
            slow_down(&mut world, leader, slow, sync_time);
            let case = format!("{slow:?} of {voters} at {sync_time:?}");
            serve(&mut world, follower, secs(20), &case);
            assert_eq!(world.leader(), Some(leader), "{case}");
            assert_eq!(world.node(leader).unwrap().term(), term, "{case}");
        }
    }
}

#[test]
fn a_leader_is_elected_however_slow_the_disks_are() {
    let all: [(usize, &[usize]); 6] = [
        (3, &[0, 1, 2]),
        (3, &[1]),
        (3, &[2]),
        (5, &[0, 1, 2, 3, 4]),
        (5, &[1, 2, 3]),
        (5, &[3, 4]),
    ];
    for (voters, slow) in all {
        for sync_time in [ms(1500), secs(5), secs(12)] {
            for is_silent in [false, true] {
                let (mut world, old, follower) = cluster(Setup::voters(voters));
                let term = world.node(old).unwrap().term();
                slow_down(&mut world, old, slow, sync_time);
                if is_silent {
                    world.isolate(&[old])
                } else {
                    world.kill(old)
                }
                let patient = within(secs(3600), Consistency::Weak);
                let new = world.until("a leader", |world| world.leader().filter(|it| *it != old));
                let terms = world.node(new).unwrap().term().0 - term.0;
                assert!(terms <= 2, "{terms} terms with {slow:?} of {voters} at {sync_time:?}");
                world.run_for(3 * sync_time);
                let write = world.execute(follower, &["INSERT INTO t VALUES(1)"], patient);
                world.wait(write).unwrap();
            }
        }
    }
}

#[test]
fn a_leader_with_the_only_slow_disk_gives_way_at_once_also_after_a_slow_time() {
    for voters in [3, 5] {
        let (mut world, leader, follower) = cluster(Setup::voters(voters));
        let (others, usual) = (Vec::from_iter(1..voters), world.hosts[leader].sync_time);
        slow_down(&mut world, leader, &others, secs(5));
        world.write(leader, "INSERT INTO t VALUES(1)");
        world.await_replicas();
        slow_down(&mut world, leader, &others, usual);
        slow_down(&mut world, leader, &[0], secs(60));
        let began = world.now;
        let write =
            world.execute(follower, &["INSERT INTO t VALUES(2)"], options(Consistency::Weak));
        world.wait(write).unwrap();
        assert!(world.now - began < ms(1500), "{:?}", world.now - began);
    }
}

#[test]
fn a_disk_that_hangs_among_slow_ones_is_noticed_later() {
    let (mut world, leader, _) = cluster(Setup::voters(3));
    slow_down(&mut world, leader, &[1, 2], secs(3));
    slow_down(&mut world, leader, &[0], secs(3600));
    let _write = world.execute(leader, &["INSERT INTO t VALUES(1)"], options(Consistency::Weak));
    world.until_alarm_is(leader, "disk_stalled", true);
    world.until("another leader", |world| world.leader().filter(|it| *it != leader));
}
