//! Healthy but narrow links: writes must arrive in the time that the bandwidth allows, each entry
//! must be sent once, and the leader must stay. An idle read replica must be cheap.

use super::check::{Violation, liveness, violated};
use super::guarded;
use super::plan::Plan;
use super::trace::Trace;
use super::world::World;
use crate::{Replica, Suffrage};

const VOTERS: u8 = 3;
const READ_REPLICA: usize = VOTERS as usize;
const SECOND_US: u64 = 1_000_000;

/// Runs three voters and a read replica on links of several rates. Without `is_ordered`, leaders
/// take slow entries for lost ones.
pub(super) fn first_violation(is_ordered: bool) -> Option<Violation> {
    [500, 2_000, 8_000, 32_000].into_iter().find_map(|bytes_per_s| {
        let plan = Plan {
            voters: VOTERS,
            strangers: 1,
            clients: 0,
            loss_percent: 0,
            by_hand: 0,
            whole_logs: 1,
            batch_bytes: 3000,
            ordered: u8::from(is_ordered),
            pause_ms: 5000,
            bytes_per_s: 0,
            events: Vec::new(),
            ..Plan::of(bytes_per_s)
        };
        let mut world = World::new(&plan, Trace::new(false));
        let story = |world: &mut World| {
            world.want(READ_REPLICA, Some(Suffrage::NonVoter));
            world.run_until(world.now_us + 15 * SECOND_US);
            world.network.bytes_per_s = bytes_per_s;
            write(world);
            idle(world);
            write(world);
        };
        guarded(&mut world, story).violation
    })
}

fn leader(world: &World) -> (usize, &Replica) {
    let found = world.leader().and_then(|at| Some((at, world.replica(at)?)));
    found.unwrap_or_else(|| violated("progress", "there is no leader".into()))
}

fn write(world: &mut World) {
    const WRITES: u64 = 40;
    const WRITE_BYTES_MAX: u64 = 200;
    let (at, replica) = leader(world);
    let (term, last) = (replica.term(), replica.last().index);
    world.network.reset_counts();
    world.burst(WRITES);
    let needed_us = WRITES * WRITE_BYTES_MAX * SECOND_US / world.network.bytes_per_s;
    world.run_until(world.now_us + needed_us + SECOND_US);
    let written = leader(world).1.last().index.0 - last.0;
    for to in (0..world.nodes.len()).filter(|to| *to != at) {
        let sent = world.network.link(at, to).entries;
        if sent > written {
            violated("bytes sent", format!("{sent} entries went to n{to} for {written} writes"));
        }
    }
    if let Some(missing) = liveness::missing(world) {
        violated("progress", missing);
    }
    if written != WRITES || leader(world).1.term() != term {
        violated("progress", format!("{written} writes\n{}", world.describe()));
    }
}

fn idle(world: &mut World) {
    let at = leader(world).0;
    world.run_until(world.now_us + 20 * SECOND_US);
    world.network.reset_counts();
    for _ in 0..300 {
        world.run_until(world.now_us + SECOND_US / 10);
        if world.leader_known_to(READ_REPLICA) != Some(at) {
            violated("progress", "the read replica forgets a leader that pauses".into());
        }
    }
    let [voter, replica] =
        [(at + 1) % READ_REPLICA, READ_REPLICA].map(|to| world.network.link(at, to).bytes);
    if replica == 0 || replica * 40 > voter {
        violated("bytes sent", format!("{replica} idle bytes to the replica, {voter} to a voter"));
    }
}
