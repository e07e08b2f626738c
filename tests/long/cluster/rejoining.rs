//! `-rejoin` on real files, and the way back with `ferrolite recover -put-back`.

use crate::support::group::{Group, LIMIT, local_rows};
use crate::support::poll;
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The output of `ferrolite recover`, or its error.
fn recover(words: &[&str], dir: &Path) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    let output = command.arg("recover").args(words).arg(dir).output().expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// The names that `-dry-run` lists.
fn set_aside(dir: &Path) -> Vec<String> {
    let text = recover(&["-dry-run"], dir).expect("the node is stopped");
    let name = |line: &str| line.split_once(": last write index ").expect(line).0.trim().to_owned();
    text.lines().filter_map(|line| line.strip_prefix("set aside")).map(name).collect()
}

/// A voter and a stopped read replica, and the flag that leads to the voter.
fn pair(name: &str, more: &[&str]) -> (Group, String) {
    let mut group = Group::start(name, 1, &[]);
    group.add(&["-raft-non-voter"]);
    let statements = [more, &["CREATE TABLE t(x)", "INSERT INTO t VALUES('first row')"]].concat();
    group.node(0).execute(&json!(statements).to_string());
    group.assert_equal_copies(&["t"]);
    group.kill(1);
    let join = format!("-join={}", group.raft_address(0));
    (group, join)
}

#[test]
fn a_wrong_flag_and_a_stale_full_text_index_are_no_corruption() {
    let stale = [
        "CREATE TABLE texts(x)",
        "CREATE VIRTUAL TABLE words USING fts4(x, content=texts)",
        "INSERT INTO texts VALUES('not indexed')",
    ];
    let (mut group, join) = pair("rejoin-healthy", &stale);
    for wrong in ["-skip-entry=999", "-node-id=other"] {
        group.replan(1, &["-rejoin", &join, "-raft-non-voter", wrong]);
        let exit = group.launches[1].spawn().wait_exit();
        assert_eq!(exit.code, Some(1), "{}", exit.log);
    }
    group.replan(1, &["-rejoin", &join, "-raft-non-voter"]);
    group.restart(1);
    assert!(!group.node(1).log().contains("incomplete"), "{}", group.node(1).log());
    group.kill(1);
    assert_eq!(set_aside(&group.data(1)), [""; 0]);
}

#[test]
fn a_busy_file_is_no_corruption() {
    let (mut group, join) = pair("rejoin-busy", &[]);
    let other = rusqlite::Connection::open(group.data(1).join("db.sqlite")).expect("it is there");
    other.execute_batch("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE").expect("it is free");
    group.replan(1, &["-rejoin", &join, "-raft-non-voter"]);
    let exit = group.launches[1].spawn().wait_exit();
    assert!(exit.code == Some(1) && exit.log.contains("locked"), "{}", exit.log);
    drop(other);
    assert_eq!(set_aside(&group.data(1)), [""; 0]);
}

#[test]
fn a_corrupt_page_that_no_start_reads_is_found() {
    rejoins_after("index", |bytes| {
        let page = bytes.chunks_mut(4096).rfind(|page| page.ends_with(b"first row"));
        page.expect("the row is in the file").fill(0);
    });
}

#[test]
fn an_unknown_version_in_the_header_is_corruption() {
    rejoins_after("index", |bytes| bytes[18] |= 16);
    rejoins_after("unknown", |bytes| bytes[47] |= 16);
}

fn rejoins_after(last_write: &str, damage: impl FnOnce(&mut [u8])) {
    let (mut group, join) = pair("rejoin-page", &[]);
    let path = group.data(1).join("db.sqlite");
    let connection = rusqlite::Connection::open(&path).expect("the node is stopped");
    connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").expect("nobody else uses it");
    drop(connection);
    let mut bytes = fs::read(&path).expect("it is there");
    damage(&mut bytes);
    fs::write(&path, bytes).expect("writable");
    group.replan(1, &["-rejoin", &join, "-raft-non-voter"]);
    group.restart(1);
    group.assert_equal_copies(&["t"]);
    group.kill(1);
    let text = recover(&["-dry-run"], &group.data(1)).expect("the node is stopped");
    let line = text.lines().find(|line| line.starts_with("set aside   damaged-")).expect(&text);
    assert!(line.contains(&format!(": last write {last_write} ")), "{line}");
}

#[test]
fn corrupt_files_stay_in_place_until_there_is_a_leader() {
    let (mut group, join) = pair("rejoin-leaderless", &[]);
    group.kill(0);
    fs::remove_dir_all(group.data(1).join("raft-wal")).expect("it is there");
    group.replan(1, &["-rejoin", &join, "-raft-non-voter"]);
    group.spawn(1);
    poll("the alarm", LIMIT, || {
        let reply = group.node(1).client().get("/readyz?alarms").ok()?;
        reply.text().contains("until it finds a leader").then_some(())
    });
    assert!(group.data(1).join("db.sqlite").exists());
    group.restart(0);
    poll("the end of the alarm", LIMIT, || {
        let is_ok = |path| group.node(1).client().get(path).is_ok_and(|it| it.status == 200);
        (is_ok("/readyz") && is_ok("/readyz?alarms")).then_some(())
    });
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_node_returns_to_its_ancestor_and_its_data_can_be_put_back() {
    let (mut group, join) = pair("rejoin-ancestor", &[]);
    let dir = group.data(1);
    recover(&[], &dir).expect("it is stopped");
    group.replan(1, &[]);
    group.restart(1);
    group.node(1).execute(r#"["INSERT INTO t VALUES('second row')"]"#);
    group.kill(1);
    group.replan(1, &["-rejoin", &join, "-raft-non-voter"]);
    group.restart(1);
    group.assert_equal_copies(&["t"]);
    (0..2).for_each(|at| group.kill(at));

    let [name] = &set_aside(&dir)[..] else { panic!("one history was given up") };
    let refusal = recover(&["-put-back", "raft-wal"], &dir).expect_err("it is in use");
    assert!(name.starts_with("diverged-") && refusal.contains("nothing is set aside as"));
    // As release 0.3.0 has left it.
    fs::remove_file(dir.join(name).join("node-identity")).expect("it is kept with the data");
    recover(&["-put-back", name], &dir).expect("it is listed");
    group.replan(1, &[]);
    group.restart(1);
    assert_eq!(local_rows(group.node(1), "t"), json!([["first row"], ["second row"]]));
    group.kill(1);

    // With no data in place, the node does not begin an empty cluster.
    fs::remove_file(dir.join("db.sqlite")).expect("it is there");
    fs::remove_dir_all(dir.join("raft-wal")).expect("it is there");
    let [name] = &set_aside(&dir)[..] else { panic!("what was replaced is kept") };
    let exit = group.launches[1].spawn().wait_exit();
    assert!(exit.log.contains(&format!("-put-back {name}")), "{}", exit.log);
    recover(&["-put-back", name], &dir).expect("it is listed");
    (0..2).for_each(|at| group.restart(at));
    group.assert_equal_copies(&["t"]);
}

#[test]
fn an_empty_database_is_not_read_in_place_of_one_that_was_set_aside() {
    let mut group = Group::start("rejoin-empty", 1, &[]);
    group.add(&["-raft-non-voter"]);
    (0..2).for_each(|at| group.kill(at));
    // The replica has joined, and lost its leader before any data came.
    fs::create_dir_all(group.data(1).join("damaged-1/raft-wal")).expect("writable");
    group.spawn(1);
    let await_read = |group: &Group, text: &str| {
        poll(text, LIMIT, || {
            let reply = group.node(1).client().get("/db/query?level=none&q=SELECT+7").ok()?;
            reply.text().contains(text).then_some(())
        });
    };
    await_read(&group, "store not ready");
    let backup = group.node(1).client().get("/db/backup?noleader").expect("it answers");
    assert!(backup.status != 200 && backup.text().contains("store not ready"));
    group.kill(1);
    let refusal = recover(&[], &group.data(1)).expect_err("it has no data");
    assert!(refusal.contains("-put-back damaged-1"), "{refusal}");
    group.spawn(1);
    group.restart(0);
    await_read(&group, "[[7]]");
}

#[test]
fn a_replica_that_has_set_its_data_aside_is_read_only_once_it_has_them_again() {
    const SLOW: &str = "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s \
        WHERE i < 2000000) INSERT INTO slow SELECT max(i) FROM s";
    let (mut group, _) = pair("rejoin-replay", &["CREATE TABLE slow(x)", SLOW]);
    for file in ["db.sqlite", "db.sqlite-wal"] {
        fs::write(group.data(1).join(file), [7; 8192]).expect("writable");
    }
    group.spawn(1);
    let first = poll("a read", LIMIT, || {
        let reply = group.node(1).client().get("/db/query?level=none&q=SELECT+x+FROM+t").ok()?;
        let is_read = reply.status == 200 && reply.json()["error"].is_null();
        is_read.then(|| reply.json()["results"][0].take())
    });
    assert_eq!(first["values"], json!([["first row"]]), "{first}");
    assert!(group.node(1).log().contains("rejoins as a new member"));
}
