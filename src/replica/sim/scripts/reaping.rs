//! A node that was removed for its silence comes back. One that an operator removed does not.

use super::membership::{assert_rows, joined};
use crate::sim::secs;
use crate::sim::world::{Setup, World};
use ferrolite_transport::net::call::CallAnswer;

const FLAGS: [&str; 2] = ["-raft-reap-node-timeout=10s", "-raft-reap-read-only-node-timeout=10s"];

fn cluster(setup: Setup) -> World {
    let mut world = World::empty(1, setup);
    for at in 0..world.hosts.len() {
        world.hosts[at].flags.extend(FLAGS.map(String::from));
        world.start(at);
    }
    world.await_complete();
    world
}

fn is_member(world: &mut World, at: usize) -> bool {
    let leader = world.await_leader();
    world.node(leader).unwrap().members().iter().any(|it| it.id == world.hosts[at].id)
}

fn reap(world: &mut World, at: usize) {
    world.isolate(&[at]);
    world.run_for(secs(40));
    assert!(!is_member(world, at));
}

fn comes_back(world: &mut World, at: usize) -> bool {
    world.network.heal();
    world.run_for(secs(30));
    is_member(world, at)
}

#[test]
fn a_voter_comes_back_each_time_even_without_the_flag_join() {
    let mut world = joined(&FLAGS);
    for at in [0, 2, 0] {
        reap(&mut world, at);
        world.write(1, "UPDATE t SET x = x + 1");
        assert!(comes_back(&mut world, at));
        assert_eq!(world.process(at).coordinator.alarms(), [""; 0]);
    }
    assert_rows(&mut world, &[4]);
}

#[test]
fn a_replica_comes_back_as_a_replica_after_its_leader_has_restarted() {
    let mut world = cluster(Setup { replicas: 1, ..Setup::voters(1) });
    let before = world.node(0).unwrap().members();
    reap(&mut world, 1);
    world.restart(0);
    assert!(comes_back(&mut world, 1));
    assert_eq!(world.node(0).unwrap().members(), before);
}

#[test]
fn a_node_that_hears_of_its_removal_has_an_alarm_until_it_is_back() {
    let mut world = joined(&FLAGS);
    world.isolate(&[2]);
    world.until("the removal", |world| (world.node(0)?.members().len() == 2).then_some(()));
    world.network.heal();
    world.until("the alarm", |world| world.has_alarm(2, "removed").then_some(()));
    assert!(comes_back(&mut world, 2));
    assert!(!world.has_alarm(2, "removed"));
}

#[test]
fn the_reason_of_a_removal_outlives_its_leader() {
    for story in ["reap", "remove", "reap remove", "reap return remove", "reap remove restart reap"]
    {
        let mut world = cluster(Setup { replicas: 1, ..Setup::voters(3) });
        let leader = world.await_leader();
        for event in story.split(' ') {
            match event {
                "reap" => reap(&mut world, 3),
                "remove" => {
                    world.isolate(&[3]);
                    let removed = world.remove(leader, 3);
                    assert_eq!(world.wait(removed), CallAnswer::Done);
                }
                "restart" => {
                    world.restart(3);
                    assert!(comes_back(&mut world, 3), "{story}");
                }
                _ => assert!(comes_back(&mut world, 3), "{story}"),
            }
        }
        world.cut_power(leader);
        assert_eq!(comes_back(&mut world, 3), story.ends_with("reap"), "{story}");
    }
}
