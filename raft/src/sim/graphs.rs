//! Tests all 64 directed link graphs on three nodes.
//!
//! If some node has links in both directions to enough nodes for a majority, there must be a leader
//! that commits entries, and terms must stop rising. A leader that reaches a majority must stay
//! leader. If no node has such links, nothing can be committed. Then no node may keep believing
//! that it leads, and terms must not keep rising. In both cases safety must hold, and when the
//! links are repaired the cluster must work again.

use super::check::{Violation, liveness, violated};
use super::plan::Plan;
use super::trace::Trace;
use super::world::World;
use super::{Outcome, guarded};
use crate::{Replica, Term};

const NODES: usize = 3;
/// Directed links: (from, to).
const LINKS: [(usize, usize); 6] = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
/// With different seeds, different nodes lead when the links are cut.
const SEEDS: u64 = 4;

const BEFORE_US: u64 = 4_000_000;
/// After the cut, the cluster may need this long to elect a leader, or to notice that it has none.
const SETTLE_US: u64 = 8_000_000;
const STABLE_US: u64 = 20_000_000;
/// How many terms may pass in the stable time.
const TERMS_MAX: u64 = 0;

/// The result for one graph.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// Bit n is set if link n of `LINKS` works.
    pub links: u8,
    /// Some node reaches a majority in both directions.
    pub must_lead: bool,
    /// In how many runs a leader committed entries in the stable time.
    pub led: u64,
    /// The number of runs, one for each seed.
    pub runs: u64,
    /// The most terms that passed in the stable time of a run.
    pub terms: u64,
    /// The first violation in any run.
    pub violation: Option<Violation>,
}

impl Verdict {
    /// The working links as text, such as `0>1 1>0`.
    pub fn graph(&self) -> String {
        let present = LINKS.iter().enumerate().filter(|(at, _)| self.links >> at & 1 == 1);
        let texts: Vec<String> = present.map(|(_, (from, to))| format!("{from}>{to}")).collect();
        texts.join(" ")
    }
}

/// Tests every graph with every seed.
pub fn run_all() -> Vec<Verdict> {
    (0..64).map(run_graph).collect()
}

fn reaches_majority(node: usize, links: u8) -> bool {
    let linked = |pair: (usize, usize)| {
        LINKS.iter().position(|l| *l == pair).is_some_and(|at| links >> at & 1 == 1)
    };
    (0..NODES).filter(|n| *n == node || linked((node, *n)) && linked((*n, node))).count()
        > NODES / 2
}

fn has_two_way_quorum(links: u8) -> bool {
    (0..NODES).any(|node| reaches_majority(node, links))
}

/// The leader and its term, if the graph leaves it a majority.
fn lasting_leader(world: &World, links: u8) -> Option<(usize, Term)> {
    let leader = world.leader().filter(|at| reaches_majority(*at, links))?;
    Some((leader, world.replica(leader)?.term()))
}

fn run_graph(links: u8) -> Verdict {
    let mut verdict = Verdict {
        links,
        must_lead: has_two_way_quorum(links),
        led: 0,
        runs: SEEDS,
        terms: 0,
        violation: None,
    };
    for seed in 0..SEEDS {
        let plan = Plan {
            // An idle cluster behaves differently from a busy one: without writes, a node that
            // receives nothing also misses nothing.
            clients: if seed % 2 == 0 { 3 } else { 0 },
            ..Plan::calm(seed * 64 + u64::from(links), NODES as u8, 0)
        };
        let mut world = World::new(&plan, Trace::new(false));
        let mut seen = (false, 0);
        let Outcome { violation, .. } = guarded(&mut world, |world| seen = one_run(world, links));
        verdict.led += u64::from(seen.0);
        verdict.terms = verdict.terms.max(seen.1);
        verdict.violation = verdict.violation.or(violation);
    }
    verdict
}

fn highest_term(world: &World) -> u64 {
    (0..NODES).filter_map(|at| world.replica(at)).map(|replica| replica.term().0).max().unwrap_or(0)
}

/// Returns whether a leader committed entries in the stable time, and how many terms passed.
fn one_run(world: &mut World, links: u8) -> (bool, u64) {
    world.run_until(world.now_us + BEFORE_US);
    for (at, (from, to)) in LINKS.iter().enumerate() {
        if links >> at & 1 == 0 {
            world.network.cut(*from, *to);
        }
    }
    let lasting = lasting_leader(world, links);
    world.run_until(world.now_us + SETTLE_US);
    let (term, commits) = (highest_term(world), world.checks.history.last());
    world.run_until(world.now_us + STABLE_US);
    let terms = highest_term(world) - term;
    let leads = world
        .leader()
        .and_then(|at| world.replica(at))
        .is_some_and(|r| r.commit() == r.last().index);
    let led = if world.clients.is_empty() { leads } else { world.checks.history.last() > commits };
    let name = || format!("link graph {links:06b}");
    if has_two_way_quorum(links) && !led {
        violated(
            "link graphs",
            format!("{}: no leader that commits\n{}", name(), world.describe()),
        );
    }
    if !has_two_way_quorum(links)
        && (0..NODES).any(|at| world.replica(at).is_some_and(Replica::is_leader))
    {
        violated("link graphs", format!("{}: a leader that cannot commit goes on", name()));
    }
    if lasting.is_some() && lasting != lasting_leader(world, links) {
        violated(
            "link graphs",
            format!("{}: a leader that reaches a majority was deposed", name()),
        );
    }
    if terms > TERMS_MAX {
        violated("link graphs", format!("{}: {terms} terms passed without need", name()));
    }
    world.heal();
    for _ in 0..liveness::LIMIT_MS / 100 {
        world.run_until(world.now_us + 100_000);
        if liveness::missing(world).is_none() {
            liveness::check_end(world);
            return (led, terms);
        }
    }
    liveness::fail_liveness("after mending the links", world)
}
