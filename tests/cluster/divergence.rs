//! A write that has another result on some replica: the repair that follows by itself, and the
//! backups of such a cluster. `sim::scripts::divergence` has the cases with a lost leader.
//!
//! Prevents: replicas that differ until the next daily check, a majority that takes back what a
//! client was told, and a restore that silently gives other data.

use super::snapshots::{falsify, falsify_directory};
use crate::support::changes::Listener;
use crate::support::fault::hold_writes;
use crate::support::group::{Group, LIMIT, execute_until_done, local_rows, query, status};
use crate::support::moments::{applied, configure, wait_until_sent};
use crate::support::{Launch, TempDir, poll, repeat};
use serde_json::json;
use std::path::Path;
use std::process::Command;

/// Deletes row 1 only where it is falsified.
const REVEAL: &str = "DELETE FROM t WHERE x LIKE 'WRONG%'";

/// Changes as many rows everywhere, and writes another value where row 1 is falsified.
const COPY: &str = "UPDATE t SET x = (SELECT x FROM t WHERE id = 1) WHERE id = 2";
const COPIED: &str = "SELECT x FROM t WHERE id = 2";

fn group(name: &str, flags: &[&str]) -> Group {
    group_of(name, 3, flags)
}

fn group_of(name: &str, count: usize, flags: &[&str]) -> Group {
    let group = Group::start(name, count, flags);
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
    execute_until_done(group.node(victim), "PRAGMA user_version = 1");
    let mistake = status(group.node(victim), "store.db_applied_index").to_string();
    group.assert_equal_copies(&[]);
    let good = applied(&group);
    wait_until_sent(&group, good);

    let told = group.node(victim).execute(&json!([REVEAL]).to_string());
    assert_eq!(told[0]["rows_affected"], 1, "{told}");
    let written = status(group.node(victim), "store.db_applied_index").as_u64().expect("a number");
    (0..3).filter(|at| *at != victim).for_each(|at| group.node(at).wait_raised("repaired"));
    group.assert_equal_copies(&["t"]);
    assert_eq!(local_rows(group.node(victim), "t"), json!([[2, "other"]]));

    let base = poll("a base backup after the repair", LIMIT, || {
        let base = status(group.node(group.leader()), "continuous_backups.copy_index").as_u64()?;
        (base > written).then_some(base)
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

    // An undo of an earlier write says so too, and skips to the newer base backup only on request.
    let assert_undo = || {
        for (flags, status) in [(&[][..], 1), (&["-by-values"], 0)] {
            let mut undo = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
            let output =
                undo.arg("undo").args(flags).arg(&place).arg(&mistake).output().expect("it runs");
            let text = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(status), "{text}");
            assert!(
                text.contains("is -to-index") && text.contains("-by-values") == (status == 1),
                "{text}"
            );
        }
    };
    assert_undo();
    // That also holds if the archive ends with that base backup, so that no entry is skipped.
    drop(group);
    for log in std::fs::read_dir(place.join("log")).expect("a folder").flatten() {
        let _ = std::fs::remove_dir_all(log.path().join(format!("{base:016}")));
    }
    assert_undo();
}

/// What each way to read answers.
fn reads(node: &crate::support::Node, sql: &str) -> Vec<String> {
    let post = |path: &str, body: serde_json::Value| {
        node.client().post(path, &body.to_string()).expect("the node answers").text()
    };
    let levels = ["weak", "auto", "linearizable", "strong"];
    let paths =
        levels.map(|it| [format!("/db/query?level={it}"), format!("/db/request?level={it}")]);
    let mut answers: Vec<_> = paths.iter().flatten().map(|it| post(it, json!([sql]))).collect();
    let step = json!({"type": "execute", "stmt": {"sql": sql}});
    answers.push(post("/v2/pipeline", json!({"requests": [step, {"type": "close"}]})));
    answers
}

#[test]
fn another_value_is_never_read_and_is_repaired() {
    let mut group = group("divergence-value", &["-verify-int=0"]);
    let victim = group.follower();
    falsify(&mut group, victim);
    execute_until_done(group.node(victim), COPY);
    poll("the repair", LIMIT, || {
        for answer in reads(group.node(victim), COPIED) {
            assert!(!answer.contains("WRONG"), "{answer}");
        }
        group.node(victim).has_alarm("repaired")?.then_some(())
    });
    group.assert_equal_copies(&["t"]);
    (0..3).for_each(|at| group.node(at).wait_cleared("replicas_differ"));
}

#[test]
fn after_a_tie_the_leader_runs_the_reads_or_they_fail() {
    let mut group = group_of("divergence-tie", 2, &["-verify-int=0"]);
    let victim = group.follower();
    falsify(&mut group, victim);
    // Either may lead after the restart.
    poll("a check", LIMIT, || {
        let report = group.node(0).client().post("/verify", "").ok()?;
        (report.status == 200 && report.json()["equal"] == false).then_some(())
    });
    let (leader, follower) = (group.node(group.leader()), group.node(group.follower()));
    let sql = "SELECT x FROM t WHERE id = 1";
    let value = |node| query(node, "level=none", sql)["results"][0]["values"][0][0].to_string();
    assert_ne!(value(leader), value(follower));
    for answer in reads(follower, sql) {
        assert!(answer.contains(&value(leader)), "{answer}");
    }
    let large = json!(["SELECT x, zeroblob(5000000) FROM t"]).to_string();
    let reply = follower.client().post("/db/query?linearizable_timeout=1s", &large);
    let text = reply.expect("the node answers").text();
    assert!(text.contains("differs from the others"), "{text:.200}");
}

#[test]
fn a_restore_notices_another_value_in_its_last_write() {
    let dir = TempDir::new("divergence-last-write");
    let (flag, place) = configure(dir.path(), &json!({"lag": "3s"}));
    let mut group = group_of("divergence-restored", 1, &[&flag]);
    poll("a base backup with the table", LIMIT, || {
        let written = status(group.node(0), "store.db_applied_index").as_u64()?;
        let base = status(group.node(0), "continuous_backups.copy_index").as_u64()?;
        (base >= written).then_some(())
    });
    falsify(&mut group, 0);
    let write = |sql: &str| {
        execute_until_done(group.node(0), sql);
        status(group.node(0), "store.db_applied_index").as_u64().expect("a number")
    };
    // Far more than the sample of a segment.
    let fill = || (0..70).map(|_| write("INSERT INTO t(x) VALUES(0)")).max();
    let (_, written, _) = (fill(), write(COPY), fill());
    wait_until_sent(&group, applied(&group));
    for index in written - 1..written + 3 {
        let into = dir.path().join(index.to_string());
        let (code, text) = restore(&place, &into, &[&format!("-to-index={index}")]);
        assert_eq!(code, Some(i32::from(index >= written)), "{index}: {text}");
        assert_eq!(
            text.contains(&format!("-to-index {}.", written - 1)),
            index >= written,
            "{text}"
        );
    }
}

/// How to start an edge replica of this group in which row 1 is falsified.
fn falsified_edge(group: &Group) -> Launch {
    let follow = format!("-follow=http://127.0.0.1:{}", group.node(0).port());
    let launch = Launch::new(&group.data(1), &[&follow]);
    launch.start().terminate();
    falsify_directory(&group.data(1));
    launch
}

#[test]
fn an_edge_replica_does_not_commit_another_result() {
    let (group, dir) = (group_of("divergence-edge", 1, &[]), TempDir::new("hold"));
    let hold = dir.path().join("hold");
    std::fs::write(&hold, "").expect("a file");
    let (launch, held) = hold_writes(falsified_edge(&group), "quarantine", &hold);
    let mut edge = launch.start();
    execute_until_done(group.node(0), COPY);
    poll("the quarantine", LIMIT, || held.fired());
    edge.kill9();
    let database = rusqlite::Connection::open(group.data(1).join("db.sqlite")).expect("it opens");
    assert_eq!(database.query_row(COPIED, [], |row| row.get(0)), Ok("other".to_owned()));
}

#[test]
fn an_edge_replica_shows_no_other_result_from_the_middle_of_an_entry() {
    let mut group = group_of("divergence-edge-reads", 1, &[]);
    // Only now, or the value would be falsified in the list of changes.
    group.stop(0);
    group.replan(0, &["-changes-size=32MB", "-strict-requests=false"]);
    group.restart(0);
    execute_until_done(group.node(0), "INSERT INTO t VALUES(3, 'third')");
    let edge = falsified_edge(&group).start();
    assert!(local_rows(&edge, "t").to_string().contains("WRONG"));
    let slow = "WITH n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n LIMIT 100000) INSERT INTO t(x) SELECT sum(i) FROM n";
    let changes = format!("/db/changes?since={}", status(group.node(0), "store.db_applied_index"));
    // So large a result is sent before the read ends.
    let streamed = json!(["SELECT b.x, zeroblob(300000) FROM t a, t b WHERE b.id = 2"]).to_string();
    let mut listener = Listener::connect(&edge, &changes).expect("a stream");
    // In a lenient request, each statement around a VACUUM has its own commit.
    group.node(0).execute_in_background(&json!([COPY, "VACUUM", slow]).to_string());
    repeat("the repair", LIMIT, || {
        // A new listener makes the node look for changes.
        let _another = Listener::connect(&edge, &changes);
        let text = edge.client().post("/db/query?exact", &streamed).expect("an answer").text();
        assert!(!text.contains("WRONG"));
        text.contains("value-number").then_some(())
    });
    let event = format!("{:?}", listener.next());
    assert!(!event.contains("WRONG"), "{event}");
}
