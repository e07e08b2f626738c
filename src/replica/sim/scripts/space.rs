//! Nodes that give disk space back: they drop their logs by the clock, and vacate for snapshots,
//! while the power fails and leaders change. No acknowledged write may be lost for that.

use super::kit::cluster;
use crate::coordinator::Consistency;
use crate::sim::client::{integers, options};
use crate::sim::faults::Fault;
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::sys::mutant::CHOSEN;
use std::panic::catch_unwind;

const SEEDS: u64 = 12;
const FAULTS: [Fault; 5] =
    [Fault::PowerCut, Fault::Blackout, Fault::Kill, Fault::Transfer, Fault::Partition];

impl World {
    /// Sends a row that fills a good part of a segment. Returns whether it was acknowledged.
    fn insert_padded(&mut self, n: i64) -> bool {
        let Some(leader) = self.leader() else { return false };
        let sql = format!("INSERT INTO t VALUES({n}) -- {}", "x".repeat(1500));
        let reply = self.execute(leader, &[&sql], options(Consistency::Weak));
        let until = self.now + secs(1);
        loop {
            match reply.take(self) {
                Some(result) => return result.is_ok(),
                None if self.step(until) => {}
                None => return false,
            }
        }
    }

    /// Asks for all the applied log, as the thread `disk` does.
    fn drop_logs(&mut self) {
        for at in 0..self.hosts.len() {
            self.on(at, ms(0), move |world| {
                if let Some(node) = world.node(at) {
                    node.shared().space.ask_owners(node.shared(), node.applied(), 0, true);
                }
            });
        }
    }

    fn offer_snapshot(&mut self, to: usize) {
        let (Some(leader), peer) = (self.leader(), self.hosts[to].id.clone()) else { return };
        self.on(leader, ms(0), move |world| world.node(leader).unwrap().snapshot_wanted(peer));
    }

    /// A node that serves at all has the table.
    fn check_reads(&mut self) {
        for at in 0..self.hosts.len() {
            if self.node(at).is_some() {
                let read = self.query(at, "SELECT count(*) FROM t", options(Consistency::None));
                self.run_for(ms(5));
                let text = format!("{:?}", read.take(self));
                assert!(!text.contains("no such table"), "n{at} serves its placeholder");
            }
        }
    }
}

/// Returns how often a node has vacated.
fn run(seed: u64) -> u64 {
    let mut world = World::new(seed, Setup { verifies: true, ..Setup::voters(3) });
    let leader = world.await_leader();
    world.write(leader, "CREATE TABLE t(n)");
    world.await_replicas();
    // From here on, the table survives a power cut.
    world.drop_logs();
    world.run_for(ms(100));
    world.hosts.iter_mut().for_each(|host| host.vacates = true);
    let mut acknowledged = Vec::new();
    let mut write = |world: &mut World| {
        for _ in 0..4 {
            let n = world.serial() as i64;
            acknowledged.extend(world.insert_padded(n).then_some(n));
        }
    };
    for _ in 0..4 {
        let small = (world.await_leader() + 1 + world.rng.index(2)) % 3;
        // It lacks the entries, or has acknowledged them and cannot apply them.
        match world.rng.percent(50) {
            true => world.isolate(&[small]),
            false => world.hosts[small].apply_time = secs(1),
        }
        write(&mut world);
        world.drop_logs();
        world.network.heal();
        world.offer_snapshot(small);
        let (fault, most) = (world.rng.pick(&FAULTS), world.rng.pick(&[ms(5), ms(50), secs(1)]));
        let delay = world.rng.time(ms(0), most);
        world.after(delay, move |world| world.inject(fault));
        for _ in 0..10 {
            world.run_for(ms(100));
            world.check_reads();
        }
        write(&mut world);
        world.drop_logs();
        world.hosts[small].apply_time = ms(0);
        world.run_for(secs(4));
    }
    world.hosts.iter_mut().for_each(|host| host.vacates = false);
    world.await_complete();
    world.assert_equal_replicas();
    let leader = world.await_leader();
    let rows = world.query(leader, "SELECT n FROM t", options(Consistency::Strong));
    let rows = integers(&world.wait(rows).unwrap(), 0);
    assert!(acknowledged.len() > 4, "the run shows too little");
    assert!(acknowledged.iter().all(|n| rows.contains(n)), "an acknowledged write is lost");
    world.vacated
}

#[test]
fn no_write_is_lost_when_nodes_drop_their_logs_and_vacate() {
    let seeds = std::env::var("FERROLITE_SPACE_SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
    let vacated: u64 = (0..seeds).inspect(|seed| println!("seed {seed}")).map(run).sum();
    assert!(vacated >= seeds, "the runs show too little: {vacated}");
}

/// The follower has acknowledged a write that only the leader has besides.
fn survives_the_leader() {
    let (mut world, leader, small) = cluster(Setup { verifies: true, ..Setup::voters(3) });
    let third = 3 - leader - small;
    world.hosts[small].vacates = true;
    world.kill(third);
    world.write(leader, "INSERT INTO t VALUES(7)");
    world.offer_snapshot(small);
    let until = world.now + secs(1);
    while world.vacated == 0 && world.step(until) {}
    world.cut_power(leader);
    // The pages never arrive.
    world.kill(small);
    world.start(small);
    world.start(third);
    world.until("the survivors to elect one", |world| world.leader());
    world.await_replicas();
    assert_eq!(world.read(third, Consistency::Strong, "SELECT n FROM t"), [7]);
}

#[test]
fn a_node_that_a_quorum_needs_keeps_its_database() {
    survives_the_leader();
    CHOSEN.set("vacated_without_quorum");
    let outcome = catch_unwind(survives_the_leader);
    CHOSEN.set("");
    assert!(outcome.is_err(), "the mutant is not found");
}

#[test]
fn a_vacated_node_acknowledges_no_write_and_so_can_elect_any_other() {
    let (mut world, leader, small) = cluster(Setup { verifies: true, ..Setup::voters(3) });
    let third = 3 - leader - small;
    world.hosts[small].vacates = true;
    world.offer_snapshot(small);
    world.until("the placeholder", |world| (world.vacated > 0).then_some(()));
    world.kill(third);
    // The pages never arrive, and no further snapshot is confirmed.
    world.kill(small);
    world.start(small);
    assert!(!world.insert_padded(7));
    world.kill(leader);
    world.hosts[small].vacates = false;
    world.start(third);
    world.until("the election", |world| (world.leader() == Some(third)).then_some(()));
    world.write(third, "INSERT INTO t VALUES(8)");
    world.assert_equal_replicas();
}

#[test]
fn the_seeds_find_a_node_that_gives_up_too_much() {
    for mutant in ["purged_before_sync", "purged_beyond_the_database", "patch_without_quarantine"] {
        CHOSEN.set(mutant);
        let is_found = (0..4 * SEEDS).any(|seed| catch_unwind(|| run(seed)).is_err());
        CHOSEN.set("");
        assert!(is_found, "no seed finds {mutant}");
    }
}
