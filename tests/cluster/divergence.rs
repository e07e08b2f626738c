//! A write that has another result on some replica: the repair that follows by itself, and the
//! backups of such a cluster. `sim::scripts::divergence` has the cases with a lost leader.
//!
//! Prevents: replicas that differ until the next daily check, a majority that takes back what a
//! client was told, and a restore that silently gives other data.

use crate::cluster::any_moment::{applied, configure, wait_until_sent};
use crate::cluster::snapshots::falsify;
use crate::support::group::{Group, LIMIT, execute_until_done, local_rows, status};
use crate::support::{TempDir, poll};
use serde_json::json;
use std::path::Path;
use std::process::Command;

/// Deletes row 1 only where it is falsified.
const REVEAL: &str = "DELETE FROM t WHERE x LIKE 'WRONG%'";

fn group(name: &str, flags: &[&str]) -> Group {
    let group = Group::start(name, 3, flags);
    let rows = "INSERT INTO t VALUES(1, 'value-number-0007'), (2, 'other')";
    group.node(0).execute(&json!(["CREATE TABLE t(id INTEGER PRIMARY KEY, x)", rows]).to_string());
    group
}

/// Its exit code and its output.
fn restore(place: &Path, into: &Path, flags: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    let output = command.arg("restore").args(flags).args([place, into]).output().expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

fn restored_rows(dir: &Path) -> i64 {
    let database = rusqlite::Connection::open(dir.join("db.sqlite")).expect("it was written");
    database.query_row("SELECT count(*) FROM t", [], |row| row.get(0)).expect("it has the table")
}

#[test]
fn another_result_on_a_follower_is_repaired_without_an_operator() {
    let mut group = group("divergence-follower", &["-verify-int=0"]);
    let victim = group.follower();
    falsify(&mut group, victim);
    execute_until_done(group.node(victim), REVEAL);
    group.node(victim).wait_raised("repaired");
    group.assert_equal_copies(&["t"]);
    assert_eq!(local_rows(group.node(victim), "t")[0][1], "value-number-0007");
    (0..3).for_each(|at| group.node(at).wait_cleared("replicas_differ"));
}

#[test]
fn the_result_that_a_client_was_told_is_kept_and_backed_up() {
    let dir = TempDir::new("divergence-backups");
    let (flag, place) = configure(dir.path(), &json!({}));
    let mut group = group("divergence-leader", &[&flag]);
    // A base backup from before the first write is renewed at once, which a sound node must do.
    poll("a base backup with the table", LIMIT, || {
        let written = status(group.node(group.leader()), "store.db_applied_index").as_u64()?;
        let base = status(group.node(group.leader()), "continuous_backups.copy_index").as_u64()?;
        (base >= written).then_some(())
    });
    let victim = group.follower();
    falsify(&mut group, victim);
    let to_victim = json!({ "id": format!("n{}", victim + 1) }).to_string();
    poll("the victim to lead", LIMIT, || {
        let _ = group.node(victim).client().post("/leader?wait", &to_victim).ok()?;
        (group.leader() == victim).then_some(())
    });
    group.assert_equal_copies(&[]);
    let good = applied(&group);
    wait_until_sent(&group, good);

    let told = group.node(victim).execute(&json!([REVEAL]).to_string());
    assert_eq!(told[0]["rows_affected"], 1, "{told}");
    let written = status(group.node(victim), "store.db_applied_index").as_u64().expect("a number");
    (0..3).filter(|at| *at != victim).for_each(|at| group.node(at).wait_raised("repaired"));
    group.assert_equal_copies(&["t"]);
    assert_eq!(local_rows(group.node(victim), "t"), json!([[2, "other"]]));

    poll("a base backup after the repair", LIMIT, || {
        let base = status(group.node(group.leader()), "continuous_backups.copy_index").as_u64()?;
        (base > written).then_some(())
    });
    let newest = dir.path().join("newest");
    let (code, text) = restore(&place, &newest, &[]);
    assert_eq!((code, restored_rows(&newest)), (Some(0), 1), "{text}");

    // The older base backup has the sound row, which the write does not delete.
    let older = dir.path().join("older");
    let (code, text) = restore(&place, &older, &[&format!("-to-index={written}")]);
    assert_eq!((code, restored_rows(&older)), (Some(1), 2), "{text}");
    let named = text.rsplit_once("-to-index ").and_then(|(_, rest)| rest.split('.').next());
    let named: u64 = named.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("{text}"));
    assert!(text.contains("had other results") && (good.0..written).contains(&named), "{text}");
}
