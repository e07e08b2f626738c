//! What nodes do about bits that flip in their database files.
//!
//! Prevents: a wrong answer, a repair that needs an operator or costs the quorum, a single node
//! that stops for one bad page, and the repair of a healthy node.

use crate::support::group::{Group, LIMIT, execute_until_done};
use crate::support::poll;
use serde_json::json;
use std::fs;
use std::os::unix::fs::FileExt;

const READ: &str = "SELECT substr(v, 1, 14) FROM t WHERE id = 100";
const WRITE: &str = "UPDATE t SET n = n + 1 WHERE id = 100";

/// After the load, 2 MB of rows are in the database files and not in the `-wal` files.
fn filled(name: &str, count: usize) -> Group {
    let group = Group::for_failover(name, count, &[]);
    let fill = "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 2000) \
        INSERT INTO t SELECT i, 0, printf('price%05d=100', i) || hex(randomblob(450)) FROM s";
    let create = "CREATE TABLE t(id INTEGER PRIMARY KEY, n, v)";
    group.node(0).execute(&json!([create, fill, "CREATE TABLE other(x)"]).to_string());
    let mut client = group.node(0).client().with_timeout(LIMIT);
    let backup = client.get("/db/backup").expect("an answer");
    assert_eq!(client.call("POST", "/db/load", &[], &backup.body).expect("an answer").status, 200);
    execute_until_done(group.node(0), "INSERT INTO other VALUES(0)");
    group.assert_equal_copies(&["other"]);
    group
}

/// Turns the price of row 100 into 900.
fn flip(group: &Group, at: usize) {
    flip_in(group, at, "db.sqlite");
}

fn flip_in(group: &Group, at: usize, name: &str) {
    let path = group.data(at).join(name);
    let bytes = fs::read(&path).expect("it is there");
    let row = bytes.windows(11).rposition(|it| it == b"price00100=").expect("it was loaded");
    let file = fs::File::options().write(true).open(path).expect("writable");
    file.write_all_at(b"9", row as u64 + 11).expect("writable");
}

fn send(group: &Group, at: usize, path: &str, sql: &str) -> String {
    let mut client = group.node(at).client().with_timeout(LIMIT);
    let text = client.post(path, &json!([sql]).to_string()).expect("an answer").text();
    assert!(!text.contains("=900"), "{text}");
    text
}

fn metric(group: &Group, at: usize, name: &str) -> f64 {
    let text = group.node(at).client().get("/metrics").expect("an answer").text();
    let samples = text.lines().filter(|line| line.starts_with(name));
    samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

fn await_repair(group: &Group, at: usize) {
    group.node(at).wait_raised("repaired");
    poll("the row", LIMIT, || {
        send(group, at, "/db/query?level=none", READ).contains("=100").then_some(())
    });
    group.node(at).wait_cleared("damaged");
    group.node(at).wait_for_alarms("disk may be failing");
    assert_eq!(metric(group, at, "ferrolite_database_damage_total"), 1.0);
}

#[test]
fn a_leader_that_reads_a_bad_page_hands_over_and_fetches_only_what_differs() {
    let group = filled("damage-read", 2);
    let victim = group.leader();
    let received = || metric(&group, victim, "ferrolite_peer_received_bytes_total");
    let before = received();
    flip(&group, victim);
    send(&group, victim, "/db/query", READ);
    await_repair(&group, victim);
    assert!((1000.0..300_000.0).contains(&(received() - before)), "{}", received() - before);
}

#[test]
fn a_write_that_meets_a_bad_page_on_the_leader_is_applied_once() {
    let group = filled("damage-write", 3);
    let victim = group.leader();
    flip(&group, victim);
    send(&group, victim, "/db/execute", WRITE);
    await_repair(&group, victim);
    group.assert_equal_copies(&["t"]);
    assert_eq!(group.node(victim).number("SELECT sum(n) FROM t"), 1);
}

#[test]
fn an_overdue_scrub_finds_the_page_and_the_leader_runs_reads_until_the_repair() {
    let mut group = filled("damage-scrub", 3);
    let victim = group.follower();
    group.stop(victim);
    flip(&group, victim);
    fs::write(group.data(victim).join("last-scrub"), "1").expect("writable");
    let obstacle = group.data(victim).join("db.sqlite.incoming");
    fs::create_dir(&obstacle).expect("no snapshot can be written");
    group.spawn(victim);
    group.node(victim).wait_raised("quarantine");
    for level in ["weak", "linearizable", "strong"] {
        let path = format!("/db/query?level={level}");
        poll(level, LIMIT, || send(&group, victim, &path, READ).contains("=100").then_some(()));
    }
    assert_eq!(group.node(victim).has_alarm("damaged"), Some(true));
    fs::remove_dir(obstacle).expect("it is there");
    await_repair(&group, victim);
}

#[test]
fn two_damaged_voters_serve_until_the_healthy_one_returns() {
    let mut group = filled("damage-quorum", 3);
    group.stop(2);
    (0..2).for_each(|at| flip(&group, at));
    for at in 0..2 {
        send(&group, at, "/db/query?level=none", READ);
        group.node(at).wait_raised("damaged");
    }
    (0..2).for_each(|at| group.kill(at));
    (0..2).for_each(|at| group.spawn(at));
    (0..2).for_each(|at| group.node(at).wait_raised("damaged"));
    execute_until_done(group.node(0), "INSERT INTO other VALUES(1)");
    group.spawn(2);
    (0..2).for_each(|at| await_repair(&group, at));
    group.assert_equal_copies(&["t", "other"]);
}

#[test]
fn a_member_that_cannot_open_its_database_rejoins_without_a_flag() {
    let mut group = filled("damage-start", 3);
    poll("the voters", LIMIT, || group.data(0).join("other-voters").exists().then_some(()));
    group.stop(0);
    let _ = fs::remove_file(group.data(0).join("db.sqlite-wal"));
    fs::write(group.data(0).join("db.sqlite"), [7; 8192]).expect("writable");
    group.spawn(0);
    await_repair(&group, 0);
    group.wait_voters(3);
}

#[test]
fn a_single_node_fails_only_what_needs_the_page() {
    let mut group = filled("damage-single", 1);
    flip(&group, 0);
    for round in 1..=2 {
        for (path, sql) in [("/db/execute", WRITE), ("/db/query", READ)] {
            let error = send(&group, 0, path, sql);
            assert!(error.contains("table t") && error.contains("ferrolite restore"), "{error}");
        }
        group.node(0).execute(r#"["UPDATE t SET n = n + 1 WHERE id = 1500"]"#);
        assert_ne!(group.node(0).client().get("/db/backup").expect("an answer").status, 200);
        group.kill(0);
        group.restart(0);
        group.node(0).wait_for_alarms("table t");
        assert_eq!(group.node(0).number("SELECT n FROM t WHERE id = 1500"), round);
    }
}

#[test]
fn a_single_node_never_fails_a_write_that_it_has_acknowledged() {
    let mut group = filled("damage-replay", 1);
    group.stop(0);
    let files = ["db.sqlite", "db.sqlite-wal", "db.sqlite-sums"].map(|it| group.data(0).join(it));
    let old = files.clone().map(|file| fs::read(file).unwrap_or_default());
    let set_back = || {
        files.iter().zip(&old).for_each(|(file, bytes)| fs::write(file, bytes).expect("writable"))
    };
    group.restart(0);
    group.node(0).execute(&json!([WRITE]).to_string());
    group.stop(0);
    set_back();
    flip(&group, 0);
    for _ in 0..2 {
        group.spawn(0);
        group.node(0).wait_for_log("nothing more is applied");
        group.node(0).wait_raised("damaged");
        assert!(!send(&group, 0, "/db/execute", "DELETE FROM other").contains("rows_affected"));
        group.stop(0);
    }
    set_back();
    group.restart(0);
    assert_eq!(group.node(0).number("SELECT sum(n) FROM t"), 1);
}

#[test]
fn unknown_checksums_and_a_broken_full_text_index_are_no_damage() {
    let mut group = Group::start("damage-none", 1, &[]);
    let statements = [
        "CREATE TABLE texts(x)",
        "CREATE VIRTUAL TABLE words USING fts5(x, content=texts)",
        "INSERT INTO words(rowid, x) VALUES(7, 'orphan')",
    ];
    group.node(0).execute(&json!(statements).to_string());
    group.stop(0);
    fs::remove_file(group.data(0).join("db.sqlite-sums")).expect("it is there");
    let _ = fs::remove_file(group.data(0).join("db.sqlite-wal"));
    group.restart(0);
    assert!(send(&group, 0, "/db/query", "SELECT x FROM words('orphan')").contains("error"));
    group.node(0).wait_for_log("the scrub has read all pages");
    assert_eq!(metric(&group, 0, "ferrolite_database_damage_total"), 0.0);
    assert_eq!(group.node(0).has_alarm("damaged"), Some(false));
}

#[test]
fn a_lost_page_without_a_checksum_is_found_at_the_start() {
    let mut group = filled("damage-unknown", 3);
    group.stop(2);
    fs::remove_file(group.data(2).join("db.sqlite-sums")).expect("it is there");
    let file = fs::File::options().write(true).open(group.data(2).join("db.sqlite"));
    file.and_then(|file| file.write_all_at(&[0; 4096], 50 * 4096)).expect("writable");
    group.spawn(2);
    await_repair(&group, 2);
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_bad_frame_of_the_wal_file_is_repaired() {
    let group = filled("damage-frame", 3);
    let victim = group.follower();
    execute_until_done(group.node(0), WRITE);
    poll("the write", LIMIT, || {
        let sum = send(&group, victim, "/db/query?level=none", "SELECT sum(n) FROM t");
        sum.contains("[[1]]").then_some(())
    });
    flip_in(&group, victim, "db.sqlite-wal");
    group.node(0).client().post("/verify", "").expect("an answer");
    await_repair(&group, victim);
    group.assert_equal_copies(&["t"]);
}
