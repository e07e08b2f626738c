//! The faults that the judge must find. Each *mutant* brings back a rule of an old feature level.

use crate::judge::cluster::{Cluster, FOLLOWER, LEADER};
use crate::judge::generator::{THEMES, generate};
use crate::judge::program::{Call, Program};
use crate::judge::trial::{self, Check, Effort, Finding, Tally};
use crate::support::Settings;
use ferrolite_base::command::FeatureLevel;
use serde_json::json;

const GUESSES: &str = "effects_are_guessed";
const REMEMBERS: &str = "connection_remembers";
/// As `REMEMBERS`, without the checks by which the nodes would notice it first.
const UNCHECKED: &str = "changes_are_unchecked";

/// Searches for a program with a finding that has all these `words`. It must then pass without the
/// mutant.
///
/// The search keeps the theme of `first_seed`, which otherwise only saves time.
/// After a change of the grammar, set it to the last seed that is printed.
fn finds(mutant: &'static str, check: Check, words: &[&str], first_seed: u64) {
    finds_with("no-backups,standard", mutant, check, words, first_seed);
}

fn finds_with(setup: &str, mutant: &'static str, check: Check, words: &[&str], first_seed: u64) {
    let level = Some(FeatureLevel::SERVED_MIN.0);
    let start = |mutant| Cluster::start(Settings::named(setup), level, mutant);
    let run = |cluster: &mut Cluster, seed| {
        trial::run(cluster, &generate(seed), &[check], Effort::Thorough, &mut Tally::default())
    };
    let text = |finding: Finding| format!("{}\n{}", finding.symptom, finding.detail);
    let mut faulty = start(mutant);
    let mut seeds = (first_seed..).step_by(THEMES.len()).take(500);
    let found = seeds.find_map(|seed| {
        let text = text(run(&mut faulty, seed).err()?);
        println!("seed {seed}: {text}");
        words.iter().all(|word| text.contains(word)).then_some(seed)
    });
    let seed = found.expect("a program with the symptom");
    run(&mut start(""), seed).expect("no fault without the mutant");
}

#[test]
fn a_failed_write_that_is_applied_twice_is_found() {
    finds(GUESSES, Check::Retry, &["it changes the content"], 756);
}

#[test]
fn replicas_that_disagree_are_found() {
    finds(GUESSES, Check::Replays, &["another digest"], 182);
}

#[test]
fn a_result_that_is_not_sqlites_is_found() {
    finds(GUESSES, Check::Stock, &[r#""a result" instead of "a result""#], 42);
}

#[test]
fn a_join_order_that_depends_on_grouping_is_found() {
    finds_with("defaults", REMEMBERS, Check::Replays, &["in the largest groups"], 232);
}

#[test]
fn a_join_order_that_depends_on_a_restart_is_found() {
    finds(UNCHECKED, Check::Replays, &["other content", "as it came", "in pairs"], 239);
}

#[test]
fn a_commit_of_rows_that_its_client_never_saw_is_found() {
    finds(UNCHECKED, Check::Commit, &["it leaves other rows"], 81);
}

#[test]
fn an_optimize_that_fails_on_some_replicas_is_found() {
    finds(REMEMBERS, Check::Replays, &["another outcome", "SQL logic error"], 51);
}

#[test]
fn a_rebuild_that_depends_on_a_restart_is_found() {
    finds(REMEMBERS, Check::Replays, &["other content", "in f_data"], 31);
}

#[test]
fn a_stale_rank_is_found() {
    finds(REMEMBERS, Check::Reads, &["a new connection reads other rows", "rank"], 55);
}

#[test]
fn an_index_that_secure_delete_corrupts_is_found() {
    finds("secure_delete_corrupts", Check::Reads, &["an index is corrupt", "detail=none"], 94);
}

/// Release 0.4.0 ends at such a statement. The remedy needs no feature level, so a kill stands in.
#[test]
fn an_optimize_in_a_write_is_generated_and_a_node_that_ends_is_found() {
    let has_optimize = |program: &Program| {
        let mut statements = program.calls.iter().flat_map(Call::statements);
        statements.any(|sql| sql.starts_with("INSERT") && sql.contains("optimize(f)"))
    };
    let program = (0..500).map(generate).find(has_optimize).expect("such a program");
    let run = |cluster: &mut Cluster| {
        trial::run(cluster, &program, &[], Effort::Thorough, &mut Tally::default())
    };
    let mut cluster = Cluster::start(Settings::choose(None), None, "");
    run(&mut cluster).expect("no node ends");
    cluster.group.nodes[FOLLOWER].as_mut().expect("a node").kill9();
    let finding = cluster.post(LEADER, "/db/query?level=none", &json!(["SELECT 1"]));
    assert_eq!(finding.expect_err("a finding").check, Check::Health);
}
