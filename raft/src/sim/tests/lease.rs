//! Stories in which n2 is elected as early as it can be, while n0 runs on. Each passes all checks,
//! and fails the check of leases with its mutant.

use crate::mutant::choose;
use crate::sim::guarded;
use crate::sim::node::{Input, node_id};
use crate::sim::plan::{Action, Plan, Target};
use crate::sim::random::Chance;
use crate::sim::trace::Trace;
use crate::sim::world::World;
use crate::{Change, Suffrage};

const FOR_EVER_MS: u64 = 1_000_000;
/// With these seeds, all nodes use leases, or all but n1 and n3.
const ALL_NEW: u64 = 1;
const MIXED: u64 = 2;

fn only_the_mutant_fails(mutant: &'static str, seed: u64, story: impl Fn(&mut World)) {
    let checkers = ["", mutant].map(|name| {
        choose(name);
        let mut world =
            World::with(&Plan::calm(seed, 3, 1), Trace::new(false), Chance::steady(seed));
        let outcome = guarded(&mut world, |world| {
            world.carry_out_fault(Action::Campaign { who: Target::Node(0) });
            run_for(world, 450);
            story(world);
            run_for(world, 300);
            assert_eq!(world.leader(), Some(2));
        });
        outcome.violation
    });
    choose("");
    assert_eq!(checkers[0], None);
    assert_eq!(checkers[1].as_ref().map(|it| it.checker), Some("lease"), "{checkers:?}");
}

fn run_for(world: &mut World, ms: u64) {
    world.run_until(world.now_us + ms * 1000);
}

/// Cuts off the nodes whose bit is set. The others notice it, and n2 starts an election.
fn replace(world: &mut World, side: u8) {
    world.carry_out_fault(Action::Partition { side, for_ms: FOR_EVER_MS });
    world.reset_connections();
    run_for(world, 10);
    world.carry_out_fault(Action::Campaign { who: Target::Node(2) });
}

/// Afterwards only n1 can have a promise.
fn outlast_the_promise_of_n2(world: &mut World) {
    world.carry_out_fault(Action::CutLink { from: 0, to: 2, for_ms: FOR_EVER_MS });
    run_for(world, 400);
}

#[test]
fn reset_connections_end_no_promise() {
    only_the_mutant_fails("vote_despite_a_promise", ALL_NEW, |world| replace(world, 0b1));
}

#[test]
fn a_restart_ends_no_promise() {
    only_the_mutant_fails("promise_lost_in_a_restart", ALL_NEW, |world| {
        outlast_the_promise_of_n2(world);
        world.kill(1);
        world.start(1);
        replace(world, 0b1);
    });
}

#[test]
fn a_transfer_ends_the_lease() {
    only_the_mutant_fails("lease_kept_in_a_transfer", ALL_NEW, |world| {
        world.carry_out_fault(Action::CutIn { who: Target::Node(0), for_ms: FOR_EVER_MS });
        world.input(0, Input::Transfer(Some(node_id(2))));
    });
}

#[test]
fn a_non_voter_renews_no_lease() {
    only_the_mutant_fails("lease_from_non_voters", ALL_NEW, |world| {
        world.want(3, Some(Suffrage::NonVoter));
        let member = world.nodes[3].member(Suffrage::NonVoter);
        world.input(0, Input::Change(Change::Add(member)));
        run_for(world, 400);
        replace(world, 0b1001);
    });
}

#[test]
fn a_voter_of_an_earlier_release_renews_no_lease() {
    only_the_mutant_fails("echo_taken_for_a_promise", MIXED, |world| {
        outlast_the_promise_of_n2(world);
        replace(world, 0b1);
    });
}
