//! Switches on one deliberate fault at a time and searches for a run that finds it. This proves
//! that the checkers work.
//!
//! The faults are in the production code, in `mutant!` (feature `mutants`).

use super::check::Violation;
use super::plan::Plan;
use super::{graphs, narrow, run};
use crate::mutant::choose;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// A deliberate fault.
pub struct Mutant {
    /// The name in `mutant!`.
    pub name: &'static str,
    /// The row of the table of known faults in `raft/README.md` that it stands for; "own" if it has
    /// none.
    pub row: &'static str,
}

const fn mutant(name: &'static str, row: &'static str) -> Mutant {
    Mutant { name, row }
}

/// All faults.
pub const MUTANTS: &[Mutant] = &[
    mutant("own_entry_before_sync", "1"),
    mutant("acknowledged_before_sync", "2"),
    mutant("vote_before_sync", "3"),
    mutant("own_vote_before_sync", "3"),
    mutant("vote_not_persisted", "3"),
    mutant("two_votes_in_a_term", "4"),
    mutant("log_directory_not_synced", "5"),
    mutant("applied_before_durable", "7"),
    mutant("term_not_persisted", "9"),
    mutant("stale_report_credited", "10"),
    mutant("log_cut_before_append", "11"),
    mutant("append_cuts_what_matches", "12"),
    mutant("log_damage_taken_for_a_torn_tail", "18"),
    mutant("log_sync_error_ignored", "20"),
    mutant("log_torn_record_taken", "23"),
    mutant("log_sync_skipped", "2"),
    mutant("log_rolls_without_sync", "6"),
    mutant("incarnation_ignored", "28"),
    mutant("emptied_node_answers", "28"),
    mutant("disk_stall_ignored", "29"),
    mutant("commit_of_older_terms", "31"),
    mutant("commit_goes_back", "33"),
    mutant("commit_of_unverified_entries", "34"),
    mutant("commit_heard_from_a_later_term", "34"),
    mutant("half_is_a_majority", "36"),
    mutant("learner_counted", "36"),
    mutant("compacted_entry_is_a_conflict", "37"),
    mutant("hint_never_moves", "40"),
    mutant("vote_compares_index_only", "41"),
    mutant("vote_without_comparing_logs", "41"),
    mutant("old_votes_counted", "42"),
    mutant("no_pre_vote", "46"),
    mutant("no_check_quorum", "46"),
    mutant("no_stickiness", "46"),
    mutant("transfer_to_who_lags", "52"),
    mutant("learner_stands", "53"),
    mutant("change_before_the_term_commits", "57"),
    mutant("two_changes_at_once", "57"),
    mutant("configuration_used_at_commit", "58"),
    mutant("configuration_not_rolled_back", "58"),
    mutant("membership_of_snapshot_ignored", "59"),
    mutant("removed_leader_counts_itself", "60"),
    mutant("removed_leader_never_stands", "60"),
    mutant("history_names_the_contacts", "own"),
    mutant("moved_members_not_believed", "own"),
    mutant("moves_not_passed_on", "own"),
    mutant("own_move_not_told", "own"),
    mutant("history_taken_for_the_present", "own"),
    mutant("any_survivor_leads", "own"),
    mutant("old_snapshot_installed", "65"),
    mutant("log_reset_not_marked", "66"),
    mutant("log_purged_too_far", "69"),
    mutant("failed_snapshot_not_sent_again", "70"),
    mutant("no_limit_on_proposals", "74"),
    mutant("lost_appends_not_sent_again", "75"),
    mutant("read_without_quorum", "77"),
    mutant("read_before_the_term_commits", "78"),
    mutant("read_round_used_twice", "79"),
    mutant("vote_despite_a_promise", "80"),
    mutant("promise_lost_in_a_restart", "80"),
    mutant("lease_kept_in_a_transfer", "80"),
    mutant("lease_from_non_voters", "80"),
    mutant("echo_taken_for_a_promise", "80"),
    mutant("slow_appends_sent_again", "own"),
];

/// How a fault was found.
pub struct Finding {
    /// How many seeds were run until then; 0 if the link graphs found it.
    pub seeds: u64,
    /// How long the search took.
    pub seconds: f64,
    /// The seed that found it.
    pub seed: Option<u64>,
    /// The property that did not hold.
    pub violation: Violation,
}

/// How many seeds are run before the link graphs.
const SEEDS_FIRST: u64 = 400;

/// Searches for a run that finds the fault: first some seeds from `first` on, then the link graphs,
/// then the rest of the `seeds` seeds.
pub fn hunt(mutant: &Mutant, first: u64, seeds: u64, threads: usize) -> Option<Finding> {
    let began = Instant::now();
    let some = seeds.min(SEEDS_FIRST);
    let found = hunt_seeds(mutant, first, some, threads)
        .or_else(|| hunt_graphs(mutant))
        .or_else(|| hunt_seeds(mutant, first + some, seeds - some, threads));
    let (seed, violation) = found?;
    let tried = seed.map_or(0, |seed| seed - first + 1);
    Some(Finding { seeds: tried, seconds: began.elapsed().as_secs_f64(), seed, violation })
}

fn hunt_graphs(mutant: &Mutant) -> Option<(Option<u64>, Violation)> {
    // A thread of its own, because a fault stays switched on for the whole thread.
    let violation = std::thread::scope(|scope| {
        let hunter = scope.spawn(|| {
            choose(mutant.name);
            let found = graphs::run_all().into_iter().find_map(|verdict| verdict.violation);
            found.or_else(|| narrow::first_violation(true))
        });
        hunter.join().expect("the link graphs catch what panics")
    });
    violation.map(|violation| (None, violation))
}

fn hunt_seeds(
    mutant: &Mutant,
    first: u64,
    seeds: u64,
    threads: usize,
) -> Option<(Option<u64>, Violation)> {
    let next = AtomicU64::new(first);
    let found: Mutex<Option<(Option<u64>, Violation)>> = Mutex::new(None);
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                choose(mutant.name);
                while found.lock().expect("no hunter panics").is_none() {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + seeds {
                        return;
                    }
                    if let Some(violation) = run(&Plan::of(seed), false).violation {
                        found
                            .lock()
                            .expect("no hunter panics")
                            .get_or_insert((Some(seed), violation));
                    }
                }
            });
        }
    });
    found.into_inner().expect("no hunter panics")
}

/// Switches on a fault for the current thread. Returns whether there is one with this name.
pub fn switch_on(name: &str) -> bool {
    MUTANTS.iter().find(|mutant| mutant.name == name).map(|mutant| choose(mutant.name)).is_some()
}
