//! What a replica keeps of its database when a snapshot replaces it because it has diverged.
//!
//! Prevents: a repair that destroys the only copy of a row, or of which the operator never hears.

use crate::cluster::snapshots::{falsify, plan_fault, verify};
use crate::support::fault::Fault;
use crate::support::group::{Group, LIMIT, execute_until_done, local_rows};
use crate::support::{TempDir, poll};
use ferrolite_sqlite::{Access, Connection};
use serde_json::json;
use std::path::{Path, PathBuf};

/// Three nodes, and one of the followers.
fn group(name: &str) -> (Group, usize) {
    let group = Group::start(name, 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    group.node(0).execute(r#"["INSERT INTO t VALUES(1, 'value-number-0007')"]"#);
    let victim = group.follower();
    (group, victim)
}

/// Gives the victim a row 2 that no other node has, and that is only in its `-wal` file.
fn diverge(group: &mut Group, victim: usize, label: &str) {
    falsify(group, victim);
    let insert = format!("REPLACE INTO t SELECT 2, '{label} ' || substr(x, 1, 5) FROM t LIMIT 1");
    execute_until_done(group.node(victim), &insert);
}

fn detect(group: &Group, victim: usize) {
    // A check follows each snapshot by itself, and may have been first.
    let reply = group.node(group.leader()).client().post("/verify", "").expect("an answer");
    println!("{}", reply.text());
    group.node(victim).wait_for_log("differs from the majority");
}

fn await_repair(group: &Group, victim: usize) {
    poll("the repair", LIMIT, || {
        let is_ready = group.node(victim).client().get("/readyz").ok()?.status == 200;
        let is_right = local_rows(group.node(victim), "t")[0][1] == "value-number-0007";
        (is_ready && is_right).then_some(())
    });
    group.assert_equal_copies(&["t"]);
}

/// The directories that repairs have made, oldest first.
fn set_aside(group: &Group, at: usize) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(group.data(at)).expect("it is there").flatten();
    let made = entries.filter(|it| it.file_name().to_string_lossy().starts_with("diverged"));
    let mut dirs: Vec<_> = made.map(|entry| entry.path()).collect();
    dirs.sort();
    dirs
}

/// Row 2 of the database in `dir`, read from that one file alone.
fn kept_row(dir: &Path) -> String {
    let elsewhere = TempDir::new("kept");
    let file = elsewhere.path().join("kept.sqlite");
    std::fs::copy(dir.join("db.sqlite"), &file).expect("the database was kept");
    let connection = Connection::open(&file, Access::ReadWrite, None).expect("it opens");
    assert_eq!(connection.query_texts("PRAGMA integrity_check").expect("it is read"), ["ok"]);
    connection.query_texts("SELECT x FROM t WHERE id = 2").expect("it is read").concat()
}

fn alarms(group: &Group, at: usize) -> String {
    group.node(at).client().get("/readyz?alarms").expect("an answer").text().to_owned()
}

fn names(text: &str, path: &Path) -> bool {
    text.contains(&*path.to_string_lossy())
}

#[test]
fn each_repair_keeps_the_database_and_an_alarm_names_it_until_it_is_removed() {
    let (mut group, victim) = group("repair-kept");
    for label in ["first", "second"] {
        diverge(&mut group, victim, label);
        detect(&group, victim);
        await_repair(&group, victim);
        // The check that follows the snapshot must not meet the next divergence half made.
        poll("equal replicas", LIMIT, || {
            let reply = group.node(victim).client().post("/verify", "").ok()?;
            (reply.status == 200 && reply.json()["equal"] == true).then_some(())
        });
    }
    group.kill(victim);
    group.restart(victim);
    let dirs = set_aside(&group, victim);
    let rows: Vec<_> = dirs.iter().map(|dir| kept_row(dir)).collect();
    assert_eq!(rows, ["first WRONG", "second WRONG"]);
    for dir in &dirs {
        let said = alarms(&group, victim);
        assert!(names(&said, &dir.join("db.sqlite")), "{said}");
        assert!(said.contains("differs from the majority") && said.contains("remove"), "{said}");
        std::fs::remove_dir_all(dir).expect("it can be removed");
        assert!(!names(&alarms(&group, victim), dir));
    }
    for at in 0..3 {
        poll("no alarm", LIMIT, || alarms(&group, at).contains("no alarms").then_some(()));
    }
}

#[test]
fn a_leader_that_has_diverged_keeps_its_database() {
    let (mut group, victim) = group("repair-leader");
    diverge(&mut group, victim, "led");
    let to_victim = json!({ "id": format!("n{}", victim + 1) }).to_string();
    poll("the victim to lead", LIMIT, || {
        let _ = group.node(victim).client().post("/leader?wait", &to_victim).ok()?;
        (group.leader() == victim).then_some(())
    });
    assert_eq!(verify(&group, victim)["diverged"], json!([format!("n{}", victim + 1)]));
    await_repair(&group, victim);
    let [dir] = &set_aside(&group, victim)[..] else { panic!("{}", group.node(victim).log()) };
    assert_eq!(kept_row(dir), "led WRONG");
    assert!(names(&alarms(&group, victim), dir));
}

/// After the restart, the snapshot is one of changed pages.
#[test]
fn a_kill_in_the_middle_of_a_repair_loses_nothing() {
    let (mut group, victim) = group("repair-killed");
    let launch = group.launches[victim].clone();
    let path = "/diverged.tmp$";
    let fault = Fault { call: "sync", path, errno: libc::EIO, sticky: false, short: false };
    let (armed, scratch) = plan_fault(&mut group, victim, fault);
    std::fs::write(scratch.join("hold"), "").expect("it can be written");
    diverge(&mut group, victim, "killed");
    detect(&group, victim);
    poll("the database to be set aside", LIMIT, || armed.fired());
    group.kill(victim);
    group.launches[victim] = launch;
    group.restart(victim);
    await_repair(&group, victim);
    let [dir] = &set_aside(&group, victim)[..] else { panic!("{}", group.node(victim).log()) };
    assert_eq!(kept_row(dir), "killed WRONG");
    assert!(names(&alarms(&group, victim), dir));
}

#[test]
fn a_repair_goes_on_and_says_so_if_the_disk_keeps_nothing() {
    let (mut group, victim) = group("repair-full");
    let path = "/diverged";
    let fault = Fault { call: "sync", path, errno: libc::ENOSPC, sticky: true, short: false };
    plan_fault(&mut group, victim, fault);
    diverge(&mut group, victim, "lost");
    detect(&group, victim);
    await_repair(&group, victim);
    group.node(victim).wait_for_log("old one was not kept");
    group.kill(victim);
    group.restart(victim);
    let [dir] = &set_aside(&group, victim)[..] else { panic!("{}", group.node(victim).log()) };
    let said = alarms(&group, victim);
    assert!(said.contains("old one was not kept") && said.contains("No space left"), "{said}");
    assert!(names(&said, dir) && !dir.join("db.sqlite").exists(), "{said}");
}
