//! Bugs that are put back one at a time (`sys::mutant`). The seeds of every test run must find
//! each, by the property that it breaks.

use super::campaign::{self, Kind, SEEDS};
use ferrolite_base::sys::mutant::CHOSEN;

/// Only the runs of one kind are tried, to save time.
fn is_found(mutant: &'static str, kind: Kind, property: &str) {
    CHOSEN.set(mutant);
    let mut seeds = SEEDS.filter(|seed| Kind::of(*seed) == kind);
    let found = seeds.find_map(|seed| Some((seed, campaign::run(seed).err()?)));
    CHOSEN.set("");
    let (seed, violation) = found.unwrap_or_else(|| panic!("no seed finds {mutant}"));
    println!("seed {seed} finds {mutant}");
    assert!(violation.starts_with(property), "{violation}");
}

#[test]
fn a_read_index_that_misses_what_a_sole_voter_applied_early() {
    is_found("read_index_without_early_entries", Kind::Growing, "linearizability");
}

#[test]
fn a_commit_that_nobody_validates() {
    is_found("commit_without_any_check", Kind::Calm, "serializability");
    // Here its row hash fails it first.
    is_found("commit_without_validation", Kind::Calm, "availability");
}

#[test]
fn a_lock_that_is_granted_before_the_earlier_write_is_committed() {
    is_found("lock_before_earlier_writes", Kind::Calm, "availability");
}

#[test]
fn a_lock_that_is_used_before_the_earlier_write_is_applied() {
    is_found("lock_before_the_node_has_applied", Kind::Calm, "availability");
}

#[test]
fn a_forwarded_write_that_is_resent_under_a_new_id() {
    is_found("resent_under_a_new_id", Kind::Faulty, "exactly once");
}
