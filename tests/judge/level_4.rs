//! The judge is tested on feature level 4, which keeps its faults so that old logs replay.

use crate::judge::cluster::{Cluster, Settings};
use crate::judge::generator::generate;
use crate::judge::trial::{self, Check, Effort, Tally};

/// Searches for a program with this symptom, which must then pass at the newest level.
///
/// `first_seed` only saves time. After a change of the grammar, set it to the seed that is printed.
fn finds(check: Check, symptom: &str, first_seed: u64) {
    let run = |cluster: &mut Cluster, seed| {
        trial::run(cluster, &generate(seed), &[check], Effort::Thorough, &mut Tally::default())
    };
    let mut old = Cluster::start(Settings::of(first_seed, Some(4)));
    let mut seeds = (first_seed..).step_by(Settings::VARIANTS as usize).take(500);
    let found = seeds.find_map(|seed| {
        run(&mut old, seed).err().filter(|it| it.symptom.starts_with(symptom)).map(|it| (seed, it))
    });
    let (seed, finding) = found.expect("a program with the symptom");
    println!("seed {seed}: {}\n{}", finding.symptom, finding.detail);
    run(&mut Cluster::start(Settings::of(seed, None)), seed).expect("no fault at the newest level");
}

#[test]
fn a_failed_write_that_is_applied_twice_is_found() {
    finds(Check::Retry, "it changes the content", 20);
}

#[test]
fn replicas_that_disagree_are_found() {
    finds(Check::Replays, "another outcome", 34);
}

#[test]
fn a_result_that_is_not_sqlites_is_found() {
    finds(Check::Stock, r#""a result" instead of "a result""#, 18);
}
