//! A weak read misses no acknowledged write, and the lease that ensures it costs little.

use super::kit::{cluster, within};
use crate::coordinator::Consistency::Weak;
use crate::sim::client::{integers, options};
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::sys::mutant::CHOSEN;
use std::time::Duration;

const INSERT: &str = "INSERT INTO t VALUES(1)";
const COUNT: &str = "SELECT count(*) FROM t";

/// Writes the first row through the successor of `old`, as soon as there is one.
fn write_on_successor(world: &mut World, old: usize) {
    let new = world.until("a successor", |world| world.leader().filter(|it| *it != old));
    world.write(new, INSERT);
}

/// For each node: whether a query, and whether a statement of a session, misses the first row.
fn stale_reads(world: &mut World, nodes: &[usize]) -> Vec<bool> {
    let ask = |at: &usize| {
        let (stream, options) = (world.open_stream(*at), within(secs(2), Weak));
        (world.query(*at, COUNT, options.clone()), world.pipeline(stream, &[COUNT], options))
    };
    let replies: Vec<_> = nodes.iter().map(ask).collect();
    let mut stale = Vec::new();
    for (query, step) in replies {
        stale.push(world.wait(query).is_ok_and(|rows| integers(&rows, 0) == [0]));
        stale.push(world.wait(step).remove(0).is_ok_and(|it| integers(&it.rows, 0) == [0]));
    }
    stale
}

/// All reads of the story are right, and all are stale with the mutant.
fn only_the_mutant_is_stale(mutant: &'static str, story: impl Fn() -> Vec<bool>) {
    assert!(!story().contains(&true));
    CHOSEN.set(mutant);
    let stale = story();
    CHOSEN.set("");
    assert!(!stale.contains(&false), "{stale:?}");
}

#[test]
fn a_leader_whose_connections_are_reset_serves_no_old_rows_nor_does_its_replica() {
    only_the_mutant_is_stale("weak_read_without_a_lease", || {
        let (mut world, old, _) = cluster(Setup { replicas: 1, ..Setup::voters(3) });
        world.run_for(secs(1));
        world.isolate_with_resets(&[old, 3]);
        write_on_successor(&mut world, old);
        stale_reads(&mut world, &[old, 3])
    });
}

#[test]
fn a_lease_ends_while_its_machine_is_suspended() {
    only_the_mutant_is_stale("lease_ignores_a_suspend", || {
        let (mut world, old, _) = cluster(Setup::voters(3));
        world.run_for(secs(1));
        world.suspend(old, secs(1));
        world.isolate_with_resets(&[old]);
        write_on_successor(&mut world, old);
        stale_reads(&mut world, &[old])
    });
}

#[test]
fn a_leader_that_hears_nothing_of_its_successor_serves_no_old_rows() {
    only_the_mutant_is_stale("weak_read_without_a_lease", || {
        let (mut world, old, next) = cluster(Setup::voters(3));
        world.run_for(secs(1));
        (0..3).for_each(|from| world.network.link(from, old).is_up = false);
        let (began, target) = (world.now, Some(world.hosts[next].id.clone()));
        drop(world.request(old, move |process, done| process.node.transfer(target, done)));
        write_on_successor(&mut world, old);
        assert!(world.now - began < ms(100), "a transfer does not wait for the lease");
        stale_reads(&mut world, &[old])
    });
}

#[test]
fn a_killed_leader_is_replaced_within_a_third_of_a_second() {
    for voters in [3, 5] {
        let (mut world, ..) = cluster(Setup::voters(voters));
        for round in 0..20 {
            world.run_for(secs(2) + ms(5 * round));
            let (old, began) = (world.await_leader(), world.now);
            world.kill(old);
            write_on_successor(&mut world, old);
            assert!(world.now - began < ms(300), "{voters} voters: {:?}", world.now - began);
            world.start(old);
        }
    }
}

/// The longest of some lone reads on the leader of an idle cluster.
fn read_time(round_trip: Duration) -> Duration {
    let (mut world, leader, _) = cluster(Setup::voters(3));
    (0..3).for_each(|other| world.set_link(leader, other, None, round_trip / 2));
    let times = (0..20).map(|_| {
        world.run_for(ms(1007));
        let began = world.now;
        assert_eq!(world.read(leader, Weak, COUNT), [0]);
        world.now - began
    });
    times.max().unwrap()
}

#[test]
fn an_idle_leader_answers_alone_unless_the_voters_are_far_away() {
    assert!(read_time(ms(60)) < ms(10));
    assert!((ms(200)..ms(320)).contains(&read_time(ms(200))));
}

#[test]
fn without_a_lease_a_weak_read_does_not_wait_for_a_write_that_is_being_applied() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    (0..3).for_each(|other| world.set_link(leader, other, None, ms(120)));
    (0..3).for_each(|at| world.hosts[at].apply_time = secs(3600));
    let _write = world.execute(leader, &[INSERT], options(Weak));
    world.run_for(secs(1));
    assert!(!world.node(leader).unwrap().shared().has_lease());
    for at in [leader, follower] {
        assert_eq!(world.read(at, Weak, COUNT), [0]);
    }
}
