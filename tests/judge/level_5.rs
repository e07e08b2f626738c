//! The faults of feature level 5 that the judge must find. Most come from what a connection
//! remembers beyond its transaction.

use crate::judge::search::finds;
use crate::judge::trial::Check;

#[test]
fn a_join_order_that_depends_on_grouping_is_found() {
    finds(5, Check::Replays, &["in the largest groups"], 92);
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

#[test]
fn a_statement_that_ends_the_nodes_is_found() {
    finds(5, Check::Health, &["a node has failed", "locked"], 2);
}
