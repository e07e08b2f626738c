//! A leader that is paused or replaced.

use crate::coordinator::Consistency;
use crate::sim::client::options;
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::sys::mutant::CHOSEN;

/// Three voters with the table `t`, and their leader.
fn three() -> (World, usize) {
    let mut world = World::new(1, Setup::voters(3));
    let leader = world.await_leader();
    world.write(leader, "CREATE TABLE t(n)");
    world.await_replicas();
    (world, leader)
}

#[test]
fn a_leader_that_was_paused_reads_its_inbox_before_it_steps_down() {
    let keeps_leading = || {
        let (mut world, leader) = three();
        let term = world.node(leader).unwrap().term();
        for other in 1..3 {
            world.set_link(leader, (leader + other) % 3, None, ms(10));
        }
        // The followers respond during the pause, which is longer than the lease.
        let write = world.execute(leader, &["INSERT INTO t VALUES(1)"], options(Consistency::Weak));
        world.run_for(ms(8));
        world.pause(leader, ms(700));
        let is_written = world.wait(write).is_ok();
        world.run_for(secs(3));
        is_written && world.leader() == Some(leader) && world.node(leader).unwrap().term() == term
    };
    assert!(keeps_leading());
    CHOSEN.set("timeouts_before_the_inbox");
    assert!(!keeps_leading(), "the pause must be one that matters");
}

#[test]
fn a_new_leader_serves_no_weak_read_before_it_has_applied_what_the_old_one_acknowledged() {
    let rows_after_failover = || {
        let (mut world, old) = three();
        for other in 1..3 {
            world.hosts[(old + other) % 3].apply_time = secs(8);
        }
        world.write(old, "INSERT INTO t VALUES(1)");
        world.kill(old);
        let new = world.await_leader();
        world.read(new, Consistency::Weak, "SELECT n FROM t")
    };
    assert_eq!(rows_after_failover(), [1]);
    CHOSEN.set("weak_read_of_a_new_leader");
    assert_eq!(rows_after_failover(), [0; 0], "the new leader must be one that is behind");
}
