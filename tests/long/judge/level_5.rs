//! The faults of feature level 5 that the judge must find. Most come from what a connection
//! remembers beyond its transaction.

use crate::judge::cluster::{Cluster, FOLLOWER, LEADER};
use crate::judge::generator::generate;
use crate::judge::program::{Call, Program};
use crate::judge::search::{finds, finds_with};
use crate::judge::trial::{self, Check, Effort, Tally};
use crate::support::Settings;
use serde_json::json;

#[test]
fn a_join_order_that_depends_on_grouping_is_found() {
    finds_with(Settings::named("defaults"), 5, Check::Replays, &["in the largest groups"], 232);
}

#[test]
fn a_join_order_that_depends_on_a_restart_is_found() {
    finds(5, Check::Replays, &["other content as it came", "in pairs"], 239);
}

#[test]
fn a_commit_of_rows_that_its_client_never_saw_is_found() {
    finds(5, Check::Commit, &["it leaves other rows"], 81);
}

#[test]
fn an_optimize_that_fails_on_some_replicas_is_found() {
    finds(5, Check::Replays, &["another outcome", "SQL logic error"], 51);
}

#[test]
fn a_rebuild_that_depends_on_a_restart_is_found() {
    finds(5, Check::Replays, &["other content", "in f_data"], 31);
}

#[test]
fn a_stale_rank_is_found() {
    finds(5, Check::Reads, &["a new connection reads other rows", "rank"], 55);
}

#[test]
fn an_index_that_secure_delete_corrupts_is_found() {
    finds(5, Check::Reads, &["an index is corrupt", "detail=none"], 94);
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
    let mut cluster = Cluster::start(Settings::choose(None), Some(5));
    run(&mut cluster).expect("no node ends");
    cluster.group.nodes[FOLLOWER].as_mut().expect("a node").kill9();
    let finding = cluster.post(LEADER, "/db/query?level=none", &json!(["SELECT 1"]));
    assert_eq!(finding.expect_err("a finding").check, Check::Health);
}
