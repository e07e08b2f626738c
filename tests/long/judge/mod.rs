//! Generated SQL programs have one result: SQLite's, on every route and on every replica.
//!
//! `generator` makes a `program`, `trial` runs it on a `cluster`, and `shrinker` makes it small if
//! it fails. `differences` lists where we depart from SQLite on purpose. CONTRIBUTING.md has the
//! commands.

mod answer;
mod cluster;
mod content;
mod differences;
mod generator;
mod mutants;
mod parameters;
mod program;
mod reads;
mod release;
mod replays;
mod routes;
mod shrinker;
mod stock;
mod streams;
mod trial;

use crate::support::{Rng, Settings};
use cluster::{Cluster, PROGRAMS_MAX};
use ferrolite_base::command::FeatureLevel;
use generator::generate;
use parking_lot::Mutex;
use program::Program;
use std::collections::BTreeMap;
use std::time::Instant;
use trial::{Check, Effort, Finding, Tally};

/// So many clusters run at once, and take the seeds in turn.
const LANES: u64 = 4;

/// Below this feature level, writes have the results of an older SQLite than the stock one.
const STOCK_LEVEL: u8 = 10;

/// Settings are drawn once for all the seeds that one cluster runs.
fn settings_of(seed: u64) -> Settings {
    Settings::choose(Some(seed / (LANES * PROGRAMS_MAX as u64) * LANES + seed % LANES))
}

/// The smallest program with the same symptom, and what is found in it.
fn shrink(cluster: &mut Cluster, program: Program, mut finding: Finding) -> (Program, Finding) {
    let small = shrinker::shrink(program, |smaller| {
        let (checks, tally) = ([finding.check], &mut Tally::default());
        let found = trial::run(cluster, smaller, &checks, Effort::Quick, tally).err();
        found.filter(|it| it.symptom == finding.symptom).map(|it| finding = it).is_some()
    });
    (small, finding)
}

/// The checks that can hold, unless the environment names some.
fn chosen_checks(level: Option<u8>) -> Vec<Check> {
    if let Ok(names) = std::env::var("FERROLITE_CHECKS") {
        let named =
            |name| *Check::ALL.iter().find(|it| format!("{it:?}") == name).expect("a check");
        return names.split(',').map(named).collect();
    }
    if release::server().is_some() {
        return release::CHECKS.to_vec();
    }
    let is_old = level.is_some_and(|level| level < STOCK_LEVEL);
    Check::ALL.iter().copied().filter(|check| !(is_old && *check == Check::Stock)).collect()
}

fn start(settings: Settings, level: Option<u8>) -> Cluster {
    match release::server() {
        Some(_) => {
            Cluster::start_with_release(settings, level.unwrap_or(FeatureLevel::SERVED_MIN.0))
        }
        None => Cluster::start(settings, level, ""),
    }
}

fn report(seed: u64, cluster: &Cluster, program: &Program, finding: &Finding) -> String {
    let Finding { check, symptom, detail } = finding;
    format!(
        "=== {check:?}: {symptom}\nFERROLITE_SEEDS={seed}..{} {}, level {}\n{program}{detail}\n",
        seed + 1,
        cluster.settings,
        cluster.level()
    )
}

#[test]
fn generated_programs_have_one_result() {
    let seeds = crate::support::seeds(0..5);
    let level = std::env::var("FERROLITE_LEVEL").ok().map(|it| it.parse().expect("a level"));
    // How many failures with the same symptom are shrunk.
    let keep_going =
        std::env::var("FERROLITE_KEEP_GOING").ok().map(|it| it.parse().expect("a number"));
    let checks = chosen_checks(level);
    let failures = Mutex::new(BTreeMap::<_, Vec<u64>>::new());
    let work = |lane| {
        let (mut cluster, mut tally) = (None::<Cluster>, Tally::default());
        for seed in seeds.clone().filter(|seed| seed % LANES == lane) {
            if keep_going.is_none() && !failures.lock().is_empty() {
                break;
            }
            let calls_before = tally.calls;
            let settings = settings_of(seed);
            cluster.take_if(|it| it.settings != settings);
            let (cluster, mut program) =
                (cluster.get_or_insert_with(|| start(settings, level)), generate(seed));
            let Err(finding) = trial::run(cluster, &program, &checks, Effort::Thorough, &mut tally)
            else {
                continue;
            };
            let symptom = (finding.check, finding.symptom.clone());
            let count = failures
                .lock()
                .entry(symptom)
                .and_modify(|it| it.push(seed))
                .or_insert(vec![seed])
                .len();
            if count <= keep_going.unwrap_or(1) {
                program.calls.truncate(tally.calls - calls_before);
                let (program, finding) = shrink(cluster, program, finding);
                println!("{}", report(seed, cluster, &program, &finding));
            } else {
                println!("--- seed {seed}, not shrunk: {}\n", finding.detail);
            }
        }
        tally
    };
    let began = Instant::now();
    let tallies: Vec<_> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..LANES).map(|it| scope.spawn(move || work(it))).collect();
        workers.into_iter().map(|worker| worker.join().expect("no panic")).collect()
    });
    let sum = |of: fn(&Tally) -> usize| tallies.iter().map(of).sum::<usize>();
    println!(
        "{} generated statements in {:.0?}, {} of them compared with {}; {} of {} answers were errors",
        sum(|it| it.sent),
        began.elapsed(),
        sum(|it| it.compared),
        if release::server().is_some() { "the release" } else { "stock SQLite" },
        sum(|it| it.errors),
        sum(|it| it.answers),
    );
    let failures = failures.into_inner();
    for ((check, symptom), seeds) in &failures {
        println!("{check:?}: {symptom}: seeds {seeds:?}");
    }
    assert!(failures.is_empty(), "{} symptoms", failures.len());
}
