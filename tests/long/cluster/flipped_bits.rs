//! What nodes do about bits that flip in their database files.
//!
//! Prevents: a wrong answer, a repair that needs an operator or costs the quorum, a single node
//! that stops for one bad page, and the repair of a healthy node.

use crate::support::group::{Group, LIMIT, applied, execute_until_done, status};
use crate::support::poll;
use serde_json::json;
use std::fs;
use std::os::unix::fs::FileExt;

const READ: &str = "SELECT substr(v, 1, 14) FROM t WHERE id = 100";
const WRITE: &str = "UPDATE t SET n = n + 1 WHERE id = 100";

/// After the load, 2 MB of rows are in the database files and not in the `-wal` files.
fn filled(name: &str, count: usize) -> Group {
    fill(Group::start(name, count, &[]))
}

fn with_replica(name: &str) -> Group {
    let mut group = Group::start(name, 1, &[]);
    group.add(&["-raft-non-voter"]);
    fill(group)
}

fn fill(group: Group) -> Group {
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
    group.stop(0);
    let _ = fs::remove_file(group.data(0).join("db.sqlite-wal"));
    fs::write(group.data(0).join("db.sqlite"), [7; 8192]).expect("writable");
    group.spawn(0);
    await_repair(&group, 0);
    group.wait_voters(3);
}

#[test]
fn a_member_that_is_damaged_in_its_first_second_rejoins() {
    let mut group = Group::start("damage-young", 2, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.add(&[]);
    group.kill(2);
    let _ = fs::remove_file(group.data(2).join("db.sqlite-wal"));
    fs::write(group.data(2).join("db.sqlite"), [7; 8192]).expect("writable");
    group.spawn(2);
    group.node(2).wait_raised("repaired");
    group.wait_voters(3);
    group.assert_equal_copies(&["t"]);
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
fn a_single_node_that_has_failed_a_write_admits_nobody_who_would_apply_it() {
    let mut group = filled("damage-join", 1);
    flip(&group, 0);
    assert!(send(&group, 0, "/db/execute", WRITE).contains("table t"));
    let join = format!("-join={}", group.raft_address(0));
    group.launches.push(group.launch(1, &[&join]));
    group.nodes.push(None);
    group.spawn(1);
    group.node(1).wait_for_log("Restore it from a backup first");
    group.node(0).execute(r#"["INSERT INTO other VALUES(1)"]"#);
    assert_eq!(status(group.node(0), "store.nodes").as_array().map(Vec::len), Some(1));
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

#[test]
fn the_only_voter_that_reads_a_bad_page_is_repaired_by_its_read_replica() {
    let mut group = with_replica("damage-replica-read");
    flip(&group, 0);
    send(&group, 0, "/db/query", READ);
    await_repair(&group, 0);
    execute_until_done(group.node(0), WRITE);
    group.kill(0);
    group.restart(0);
    group.assert_equal_copies(&["t"]);
    assert_eq!(group.node(0).number("SELECT sum(n) FROM t"), 1);
    assert_eq!(group.node(1).has_alarm("repaired"), Some(false));
}

#[test]
fn a_write_that_needs_a_bad_page_of_the_only_voter_waits_for_a_read_replica() {
    let mut group = with_replica("damage-replica-write");
    group.stop(1);
    flip(&group, 0);
    send(&group, 0, "/db/query", READ);
    execute_until_done(group.node(0), "INSERT INTO other VALUES(1)");
    poll("the write", LIMIT, || {
        (!send(&group, 0, "/db/execute", WRITE).contains("no write can be stored")).then_some(())
    });
    group.node(0).wait_for_log("nothing more is applied");
    group.kill(0);
    group.spawn(0);
    group.spawn(1);
    await_repair(&group, 0);
    execute_until_done(group.node(0), "INSERT INTO other VALUES(2)");
    group.assert_equal_copies(&["t", "other"]);
    assert_eq!(group.node(0).number("SELECT sum(n) FROM t"), 1);
}

#[test]
fn a_read_replica_that_was_found_to_differ_repairs_nobody_even_after_restarts() {
    let mut group = with_replica("damage-replica-differs");
    group.stop(1);
    let outside = rusqlite::Connection::open(group.data(1).join("db.sqlite")).expect("it opens");
    outside.execute("DELETE FROM t WHERE id > 1900", []).expect("nobody else uses it");
    drop(outside);
    group.restart(1);
    poll("the difference to be found", LIMIT, || {
        let reply = group.node(0).client().post("/verify", "").ok()?;
        (reply.status == 200 && reply.json()["equal"] == false).then_some(())
    });
    (0..2).for_each(|at| group.stop(at));
    flip(&group, 0);
    group.restart(0);
    send(&group, 0, "/db/query", READ);
    group.spawn(1);
    // The attempt refuses writes, but no strong read.
    poll("the end of the attempt", LIMIT, || {
        let has_ended = group.node(0).log().contains("because its replica has diverged");
        assert_eq!(group.node(0).number("SELECT max(id) FROM t"), 2000);
        has_ended.then_some(())
    });
    assert_eq!(group.node(0).has_alarm("repaired"), Some(false));
}

#[test]
fn a_damaged_read_replica_repairs_nobody() {
    let group = with_replica("damage-replica-both");
    (0..2).for_each(|at| flip(&group, at));
    send(&group, 0, "/db/query", READ);
    group.node(1).wait_raised("damaged");
    execute_until_done(group.node(0), "INSERT INTO other VALUES(1)");
    assert!(send(&group, 0, "/db/query", READ).contains("table t"));
    assert_eq!(group.node(0).has_alarm("repaired"), Some(false));
}

/// Takes about a second, and then changes the row with the price.
const SLOW_WRITE: &str = "UPDATE t SET n = n + (WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL \
    SELECT i + 1 FROM s WHERE i < 2000000) SELECT min(i) FROM s) WHERE id = 100";

#[test]
fn a_single_node_fails_a_write_that_a_crash_has_left_unanswered() {
    let mut group = filled("damage-unanswered", 1);
    let before = applied(group.node(0));
    group.node(0).execute_in_background(&json!([SLOW_WRITE.replace("2000000", "2e9")]).to_string());
    poll("the entry", LIMIT, || {
        let commit = status(group.node(0), "store.raft.commit_index").as_u64()?;
        (commit > before).then_some(())
    });
    group.kill(0);
    flip(&group, 0);
    group.restart(0);
    group.node(0).wait_for_log("because it needs a damaged page");
    group.node(0).execute(r#"["INSERT INTO other VALUES(1)"]"#);
}

#[test]
fn a_single_node_shows_no_past_if_a_bad_frame_has_set_it_back() {
    let mut group = filled("damage-set-back", 1);
    group.node(0).execute(&json!([SLOW_WRITE]).to_string());
    group.node(0).execute(r#"["INSERT INTO other VALUES(1)"]"#);
    group.kill(0);
    flip_in(&group, 0, "db.sqlite-wal");
    group.restart(0);
    assert_eq!(group.node(0).number("SELECT sum(n) FROM t"), 1);
}

#[test]
fn a_member_shows_no_past_if_a_bad_frame_has_set_it_back() {
    let mut group = filled("damage-member-set-back", 3);
    let victim = group.follower();
    for sql in [WRITE, "INSERT INTO other VALUES(1)", "INSERT INTO other VALUES(2)"] {
        execute_until_done(group.node(0), sql);
        group.assert_equal_copies(&[]);
    }
    (0..3).for_each(|at| group.kill(at));
    flip_in(&group, victim, "db.sqlite-wal");
    group.spawn(victim);
    poll("its store", LIMIT, || {
        let reply = group.node(victim).client().get("/status?key=store.raft.applied_index").ok()?;
        (reply.status == 200 && reply.json().is_u64()).then_some(())
    });
    let read = json!(["SELECT sum(n) FROM t"]).to_string();
    let sum = |group: &Group| {
        let reply = group.node(victim).client().post("/db/query?level=none", &read);
        reply.expect("an answer").text()
    };
    assert!(!sum(&group).contains("[[0]]"));
    (0..3).filter(|at| *at != victim).for_each(|at| group.spawn(at));
    poll("the write", LIMIT, || sum(&group).contains("[[1]]").then_some(()));
}

#[test]
fn a_single_node_computes_a_bad_frame_again_from_its_log() {
    let group = filled("damage-frame-replay", 1);
    group.node(0).execute(&json!([WRITE, "INSERT INTO other VALUES(1)"]).to_string());
    flip_in(&group, 0, "db.sqlite-wal");
    let _ = group.node(0).client().post("/verify", "");
    group.node(0).wait_for_log("restarting to rebuild it from the log");
    // A write that the restart interrupts is in the log, and its repetition would count twice.
    group.node(0).wait_for_log("applying the entries after");
    group.node(0).wait_for_alarms("db.sqlite-wal was damaged");
    execute_until_done(group.node(0), WRITE);
    assert!(send(&group, 0, "/db/query", READ).contains("=100"));
    assert_eq!(group.node(0).number("SELECT sum(n) FROM t"), 2);
    assert_eq!(group.node(0).has_alarm("damaged"), Some(false));
    fs::remove_file(group.data(0).join("db.sqlite-wal.damaged")).expect("it is kept");
    group.node(0).wait_cleared("repaired");
}

#[test]
fn a_bad_frame_that_the_log_has_is_not_given_up_if_the_node_cannot_start_again() {
    let mut group = filled("damage-frame-stuck", 1);
    group.node(0).execute(&json!([WRITE, "INSERT INTO other VALUES(1)"]).to_string());
    fs::create_dir(group.data(0).join("db.sqlite-wal.damaged")).expect("no copy can be kept");
    flip_in(&group, 0, "db.sqlite-wal");
    let _ = group.node(0).client().post("/verify", "");
    group.node(0).wait_for_log("and restart this node");
    group.stop(0);
    group.restart(0);
    assert!(send(&group, 0, "/db/query", READ).contains("=100"));
    assert_eq!(group.node(0).number("SELECT sum(n) FROM t"), 1);
}

#[test]
fn a_bad_frame_that_the_log_no_longer_has_costs_only_its_page() {
    let mut group = fill(Group::start("damage-frame-old", 1, &["-raft-wal-segment-size=65536"]));
    group.node(0).execute(&json!([WRITE]).to_string());
    let oldest = *group.node(0).log_segments().iter().max().expect("a segment");
    let large = json!([["INSERT INTO other VALUES(length(?))", "x".repeat(40_000)]]).to_string();
    poll("a shorter log", LIMIT, || {
        group.node(0).execute(&large);
        group.node(0).client().post("/snapshot", "").expect("an answer");
        group.node(0).log_segments().iter().all(|it| *it > oldest).then_some(())
    });
    let rows = group.node(0).number("SELECT count(*) FROM other");
    flip_in(&group, 0, "db.sqlite-wal");
    let _ = group.node(0).client().post("/verify", "");
    group.node(0).wait_for_log("its damaged pages are lost");
    for round in 1..=2 {
        group.node(0).execute(r#"["INSERT INTO other VALUES(1)"]"#);
        assert!(send(&group, 0, "/db/execute", WRITE).contains("table t"));
        assert!(send(&group, 0, "/db/query", READ).contains("table t"));
        group.kill(0);
        group.restart(0);
        assert_eq!(group.node(0).number("SELECT count(*) FROM other"), rows + round);
    }
}

#[test]
fn a_stop_copies_no_page_out_of_a_wal_file_with_a_bad_frame() {
    let mut group = filled("damage-frame-stop", 1);
    // A checkpoint would copy the page of row 1 before it meets the bad one.
    let early = "UPDATE t SET n = n + 1 WHERE id = 1";
    [WRITE, early, early].iter().for_each(|sql| execute_until_done(group.node(0), sql));
    flip_in(&group, 0, "db.sqlite-wal");
    group.stop(0);
    // With that, the checksums are unknown and cannot notice pages that are too new.
    let outside = rusqlite::Connection::open(group.data(0).join("db.sqlite")).expect("it opens");
    outside.query_row("SELECT count(*) FROM other", [], |_| Ok(())).expect("it is read");
    drop(outside);
    group.restart(0);
    assert_eq!(group.node(0).number("SELECT sum(n) FROM t"), 3);
    assert!(send(&group, 0, "/db/query", READ).contains("=100"));
    assert_eq!(group.node(0).has_alarm("damaged"), Some(false));
}

#[test]
fn a_bad_frame_that_another_program_has_checkpointed_costs_only_its_page() {
    let mut group = filled("damage-frame-copied", 1);
    group.node(0).execute(&json!([WRITE]).to_string());
    group.node(0).execute(r#"["INSERT INTO other VALUES(1)"]"#);
    flip_in(&group, 0, "db.sqlite-wal");
    let outside = rusqlite::Connection::open(group.data(0).join("db.sqlite")).expect("it opens");
    poll("a whole checkpoint", LIMIT, || {
        let frames = |row: &rusqlite::Row| Ok((row.get::<_, i64>(1)?, row.get::<_, i64>(2)?));
        let (all, copied) = outside.query_row("PRAGMA wal_checkpoint", [], frames).ok()?;
        (all > 0 && all == copied).then_some(())
    });
    drop(outside);
    group.stop(0);
    group.restart(0);
    group.node(0).execute(r#"["INSERT INTO other VALUES(2)"]"#);
    assert!(send(&group, 0, "/db/query", READ).contains("table t"));
    assert_eq!(group.node(0).number("SELECT sum(x) FROM other"), 3);
}

#[test]
fn a_bad_page_of_idempotency_keys_fails_only_the_requests_that_need_it() {
    let mut group = Group::start("damage-keys", 1, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    let insert = |group: &Group, key: u32| {
        let sql = format!("INSERT INTO t VALUES(1) RETURNING printf('price%05d=100', {key})");
        let (headers, body) = ([("Idempotency-Key", &*key.to_string())], json!([sql]).to_string());
        let reply = group.node(0).client().call("POST", "/db/execute", &headers, body.as_bytes());
        reply.expect("an answer").text()
    };
    (0..300).for_each(|key| assert!(insert(&group, key).contains("=100")));
    group.stop(0);
    flip(&group, 0);
    group.restart(0);
    let error = insert(&group, 100);
    assert!(error.contains("may have been applied") && !error.contains("=900"), "{error}");
    assert!(insert(&group, 300).contains("=100"));
    assert_eq!(group.node(0).number("SELECT count(*) FROM t"), 301);
}

#[test]
fn a_damaged_small_file_does_not_keep_a_node_from_starting() {
    let mut group = Group::start("damage-small", 1, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    group.node(0).client().post("/verify", "").expect("an answer");
    let dir = group.data(0);
    let identity = || {
        let text = fs::read_to_string(dir.join("node-identity")).expect("it is there");
        text.lines().take(4).collect::<Vec<_>>().join("\n")
    };
    let first = identity();
    assert!(first.contains("incarnation") && first.contains("cluster"), "{first}");
    let mut restart_after = |name: &str, change: &dyn Fn(Vec<u8>) -> Vec<u8>| {
        group.kill(0);
        fs::write(dir.join(name), change(fs::read(dir.join(name)).expect(name))).expect("writable");
        group.restart(0);
        group.node(0).execute(r#"["INSERT INTO t VALUES(1)"]"#);
        assert_eq!(identity(), first);
        group.node(0).has_alarm("repaired")
    };
    let replaced = |from: &'static str, to: &'static str| {
        move |bytes| String::from_utf8(bytes).expect("text").replace(from, to).into_bytes()
    };
    assert_eq!(restart_after("node-identity", &|same| same), Some(false));
    restart_after("last-build", &replaced(r#""level":"#, r#""level":9"#));
    for name in ["database-hash", "applying", "last-build", "last-scrub", "last-verify"] {
        assert_eq!(restart_after(name, &|bytes| vec![0xff; bytes.len()]), Some(false), "{name}");
    }
    assert_eq!(restart_after("node-identity", &replaced(r#""n1""#, r#""n3""#)), Some(true));
}
