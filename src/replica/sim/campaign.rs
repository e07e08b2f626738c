//! Runs that are drawn from seeds: clients work while faults come, then the cluster must recover,
//! and the history is judged.

use super::client::{integers, options};
use super::faults::Fault;
use super::history::{self, Outcome};
use super::joining::PEERS_FILE;
use super::workload::{ALL_IDS, ALL_ITEMS, LONG_WRITES, PROBE, SCHEMA, Workload};
use super::world::{Setup, World};
use super::{ms, secs};
use crate::coordinator::Consistency;
use crate::rng::Rng;
use ferrolite_base::config::SnapshotConfig;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::time::Duration;

/// The seeds of every test run.
pub const SEEDS: Range<u64> = 0..48;
/// `FIRST..END`, or one seed, whose trace is then printed.
const SEEDS_VARIABLE: &str = "FERROLITE_SEEDS";
/// Every fault has ended after this time.
const FAULT_TIME_MAX: Duration = secs(7);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// No faults, but disks, links and appliers of different speeds.
    Calm,
    /// A single voter gets a second one and loses it again, many times.
    Growing,
    Faulty,
    /// The cluster is formed under faults, and later loses disks or its quorum.
    Rebuilding,
}

impl Kind {
    pub fn of(seed: u64) -> Kind {
        match seed % 8 {
            0 => Kind::Calm,
            1 => Kind::Growing,
            7 => Kind::Rebuilding,
            _ => Kind::Faulty,
        }
    }
}

struct Plan {
    kind: Kind,
    setup: Setup,
    /// The leader removes members that are silent for a second.
    reaps: bool,
    /// Some writes are long, and an operator cancels them at random moments.
    cancels: bool,
    /// The nodes have random values of `-raft-leader-priority`.
    has_priorities: bool,
    faults: Vec<Fault>,
    /// The longest time between two faults.
    interval: Duration,
    duration: Duration,
}

impl Plan {
    fn of(seed: u64) -> Plan {
        let (kind, mut rng) = (Kind::of(seed), Rng::new(!seed));
        let (voters, replicas) = match kind {
            Kind::Calm => (3, 1),
            Kind::Growing => (2, 0),
            Kind::Rebuilding => rng.pick(&[(3, 0), (3, 0), (3, 1), (5, 0)]),
            Kind::Faulty => {
                rng.pick(&[(1, 0), (1, 1), (2, 0), (3, 0), (3, 0), (3, 0), (3, 1), (5, 0)])
            }
        };
        let entries = rng.pick(&[4, 4, 20, 8192]);
        let snapshot = SnapshotConfig { entries, wal_bytes: None, interval: ms(200) };
        let stall = rng.pick(&[ms(1), ms(20)]);
        let setup = Setup { replicas, snapshot, stall, ..Setup::voters(voters) };
        // A few kinds at a time reach deeper than all at once.
        let mut some: Vec<_> = (0..2 + rng.below(5)).map(|_| rng.pick(&Fault::PHYSICAL)).collect();
        let mut reaps = false;
        if kind == Kind::Rebuilding {
            some.truncate(2);
            some.extend([Fault::LostDisk, Fault::LostQuorum]);
        } else if kind == Kind::Faulty && rng.percent(40) {
            some.push(rng.pick(&[Fault::Removal, Fault::Leave]));
            reaps = rng.percent(50);
        }
        let (faults, interval, duration) = match kind {
            Kind::Calm => (Vec::new(), secs(9), secs(2)),
            Kind::Growing => (vec![Fault::Membership], ms(150), secs(4)),
            Kind::Faulty => (some, ms(1000), secs(5)),
            Kind::Rebuilding => (some, ms(1500), secs(8)),
        };
        let cancels = matches!(kind, Kind::Faulty | Kind::Rebuilding) && seed / 8 % 3 == 2;
        let has_priorities = kind != Kind::Growing && seed / 8 % 3 == 1;
        Plan { kind, setup, reaps, cancels, has_priorities, faults, interval, duration }
    }
}

/// What a run has reached.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Report {
    trace: u64,
    succeeded: usize,
    unknown: usize,
    transactions: usize,
    cancelled: usize,
    snapshots: u64,
}

/// # Errors
/// The property that did not hold, or the assertion that failed in a node.
pub fn run(seed: u64) -> Result<Report, String> {
    catch_unwind(AssertUnwindSafe(|| simulate(seed))).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic").to_owned()
    })
}

fn simulate(seed: u64) -> Report {
    let plan = Plan::of(seed);
    let mut world = World::empty(seed, plan.setup.clone());
    world.note(format!("{:?} {:?} {:?}", plan.kind, plan.faults, plan.setup));
    form(&mut world, &plan);
    let leader = world.await_leader();
    for sql in SCHEMA.into_iter().chain(plan.cancels.then_some(LONG_WRITES)) {
        world.write(leader, sql);
    }
    world.await_replicas();
    world.probe = Some(PROBE);
    vary_speeds(&mut world, plan.kind);

    let end = world.now + plan.duration;
    schedule_faults(&mut world, &plan.faults, plan.interval, plan.duration);
    if plan.cancels {
        schedule_cancellations(&mut world, plan.duration);
    }
    let think = match plan.kind {
        Kind::Calm | Kind::Growing => ms(30),
        Kind::Faulty => ms(100),
        Kind::Rebuilding => ms(200),
    };
    let has_steady_clocks = !plan.faults.contains(&Fault::WrongClock);
    let mut workload = Workload::new(think, plan.kind == Kind::Calm, has_steady_clocks);
    workload.poll(&mut world, true);
    while world.step(end) {
        workload.poll(&mut world, true);
    }
    world.until("the responses to all requests", |world| {
        workload.poll(world, false);
        workload.is_idle().then_some(())
    });
    recover(&mut world, plan.kind);
    if plan.has_priorities {
        world.settle_leadership();
    }

    let leader = world.await_leader();
    let [items, ids] = [ALL_ITEMS, ALL_IDS].map(|sql| {
        let rows = world.query(leader, sql, options(Consistency::Strong));
        let rows = world.wait(rows).unwrap();
        integers(&rows, 0).into_iter().zip(integers(&rows, 1)).collect::<Vec<_>>()
    });
    let checked = history::check(&workload.history, &items);
    if let Err(anomaly) = checked.and_then(|()| history::check_rowids(&workload.history, &ids)) {
        panic!("{anomaly}");
    }
    world.assert_equal_replicas();
    let with = |outcome| workload.history.iter().filter(move |it| it.outcome == outcome);
    Report {
        trace: world.trace(),
        succeeded: with(Outcome::Succeeded).count(),
        unknown: with(Outcome::Unknown).count(),
        transactions: with(Outcome::Succeeded)
            .filter(|it| it.reads.len().min(it.writes.len()) > 0)
            .count(),
        cancelled: workload.history.iter().filter(|it| it.is_cancelled).count(),
        snapshots: world.snapshots,
    }
}

fn form(world: &mut World, plan: &Plan) {
    let is_faulty = plan.kind == Kind::Rebuilding;
    for at in 0..world.hosts.len() {
        if plan.has_priorities {
            world.hosts[at].profile.leader_priority = Some(world.rng.pick(&[0, 50, 50, 100]));
        }
        if plan.reaps {
            let flags = ["-raft-reap-node-timeout=1s", "-raft-reap-read-only-node-timeout=1s"];
            world.hosts[at].flags.extend(flags.map(String::from));
        }
        let delay = world.rng.time(Duration::ZERO, if is_faulty { secs(2) } else { ms(10) });
        world.after(delay, move |world| world.start(at));
    }
    if is_faulty {
        schedule_faults(world, &Fault::PHYSICAL, ms(400), secs(4));
        world.run_for(secs(4) + FAULT_TIME_MAX);
    }
    world.await_complete();
    world.configure();
    if plan.has_priorities {
        world.settle_leadership();
    }
}

fn schedule_faults(world: &mut World, faults: &[Fault], interval: Duration, duration: Duration) {
    let mut time = Duration::ZERO;
    while !faults.is_empty() && time < duration {
        let fault = world.rng.pick(faults);
        world.after(time, move |world| world.inject(fault));
        time += world.rng.time(Duration::ZERO, interval);
    }
}

/// Every node that believes to lead is asked, also one that has been replaced.
fn schedule_cancellations(world: &mut World, duration: Duration) {
    let mut time = Duration::ZERO;
    while time < duration {
        world.after(time, |world| {
            let leaders = world.nodes().filter(|(_, node)| node.is_leader());
            for at in leaders.map(|(at, _)| at).collect::<Vec<_>>() {
                world.cancel_write(at);
            }
        });
        time += world.rng.time(Duration::ZERO, ms(600));
    }
}

/// Widens the windows between a sync, a commit and its effect on each replica.
fn vary_speeds(world: &mut World, kind: Kind) {
    for at in 0..world.hosts.len() {
        let (sync_time, apply_time) = match kind {
            Kind::Growing => (if at == 0 { ms(15) } else { ms(60) }, ms(0)),
            _ => (world.rng.pick(&[ms(1), ms(10)]), world.rng.pick(&[ms(0), ms(0), ms(10)])),
        };
        (world.hosts[at].sync_time, world.hosts[at].apply_time) = (sync_time, apply_time);
    }
}

/// When the faults have ended, every node must serve writes and linearizable reads again.
fn recover(world: &mut World, kind: Kind) {
    world.run_for(FAULT_TIME_MAX);
    if kind == Kind::Growing {
        retry(world, "the second voter to be back", |world| {
            world.set_member(1, Some(true));
            world.is_complete()
        });
    } else if kind == Kind::Faulty {
        // A node that was removed while it ran comes back only with a new process.
        let leader = world.await_leader();
        let members = world.node(leader).unwrap().members();
        for at in 0..world.hosts.len() {
            if members.iter().all(|member| member.id != world.hosts[at].id) {
                world.restart(at);
            }
        }
    } else if kind == Kind::Rebuilding {
        // A recovery that a crash has interrupted may have to be repeated, as the nodes then log.
        let until = world.now + secs(30);
        while !world.is_complete() && world.step(until) {}
        if world.leader().is_none() && world.hosts.iter().any(|it| it.dir.join(PEERS_FILE).exists())
        {
            world.lose_volumes(&[]);
            (0..world.hosts.len()).for_each(|at| world.start(at));
        }
    }
    world.await_complete();
    for at in 0..world.hosts.len() {
        retry(world, &format!("n{at} to serve"), |world| {
            let write =
                world.execute(at, &["UPDATE docs SET body = body"], options(Consistency::Weak));
            world.wait(write).is_ok() && {
                let read = world.query(at, "SELECT 1", options(Consistency::Linearizable));
                world.wait(read).is_ok()
            }
        });
    }
    world.await_replicas();
}

fn retry(world: &mut World, what: &str, mut succeeds: impl FnMut(&mut World) -> bool) {
    let deadline = world.now + secs(30);
    while !succeeds(world) {
        assert!(world.now < deadline, "progress: waited in vain for {what}");
        world.run_for(ms(200));
    }
}

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var(SEEDS_VARIABLE) else { return SEEDS };
    let number = |text: &str| text.parse::<u64>().expect("FERROLITE_SEEDS is N or FIRST..END");
    match text.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(&text)..number(&text) + 1,
    }
}

/// Whether the trace is printed.
pub fn is_replay() -> bool {
    static IS_REPLAY: LazyLock<bool> = LazyLock::new(|| seeds().count() == 1);
    *IS_REPLAY
}

/// Runs every second seed, so that two tests share the work.
fn run_seeds(parity: u64) {
    let mut sum = Report::default();
    for seed in seeds().filter(|seed| (seed + seed / 8) % 2 == parity) {
        let report = run(seed).unwrap_or_else(|violation| {
            panic!(
                "seed {seed}: {violation}\nreplay it with: {SEEDS_VARIABLE}={seed} cargo test -p ferrolite-replica sim::campaign::seeded -- --nocapture"
            )
        });
        sum.succeeded += report.succeeded;
        sum.unknown += report.unknown;
        sum.transactions += report.transactions;
        sum.cancelled += report.cancelled;
        sum.snapshots += report.snapshots;
    }
    println!("{sum:?}");
    let reaches_enough = sum.succeeded > 1000
        && sum.transactions > 50
        && sum.unknown > 0
        && sum.cancelled > 5
        && sum.snapshots > 0;
    assert!(reaches_enough || seeds() != SEEDS, "the runs show too little: {sum:?}");
}

#[test]
fn seeded_runs_keep_every_promise_first_half() {
    run_seeds(0);
}

#[test]
fn seeded_runs_keep_every_promise_second_half() {
    run_seeds(1);
}

#[test]
fn a_seed_gives_the_same_run_every_time() {
    let (first, other) = (run(2).unwrap(), run(3).unwrap());
    assert_eq!(run(2).unwrap(), first);
    assert_eq!(std::thread::spawn(|| run(3)).join().unwrap().unwrap(), other);
    assert_ne!(first.trace, other.trace);
}
