//! A clone or an old copy of a data directory uses the destination of its original.

use super::order::choices;
use crate::support::destinations::{
    COUNT, LIMIT, Site, back_up, backups, continuous, periodic, stamped,
};
use crate::support::group::{Group, execute_until_done};
use crate::support::{Launch, poll};
use serde_json::{Value, json};
use std::process::Command;

const ALARM: &str = "another history of this cluster";

fn clone(site: &Site, from: &str, to: &str) {
    let status = Command::new("cp").arg("-a").args([site.path(from), site.path(to)]).status();
    assert!(status.is_ok_and(|it| it.success()));
}

/// The id of the history that the node in this directory has written.
fn history_of(site: &Site, name: &str) -> String {
    let writer = site.path(name).display().to_string();
    poll("two histories", LIMIT, || {
        let list = site.run(&["backups", "backup.json"]).ok()?;
        let line = list.lines().find(|it| it.starts_with("  -history") && it.ends_with(&writer))?;
        line.split_whitespace().nth(1).map(str::to_owned)
    })
}

/// Both have restarted once, so their terms are equal. The original writes nothing at first.
fn a_clone_is_found_and_set_aside(keys: &Value) {
    let site = Site::new(keys);
    let mut node = site.launch("node").start();
    back_up(&node, 20);
    node.terminate();
    clone(&site, "node", "clone");
    let node = node.launch().start();
    let mut other = site.launch("clone").start();
    back_up(&other, 3);
    node.wait_for_alarms(ALARM);
    other.wait_for_alarms(ALARM);
    other.terminate();
    history_of(&site, "clone");
    assert_eq!(choices(&site), [3, 20]);

    // Retention would have deleted all that the clone needs by now.
    for rows in 21..=23 {
        let index = back_up(&node, rows);
        let has_base = || backups(&node)["copy_index"].as_u64().is_none_or(|base| base >= index);
        poll("a base backup", LIMIT, || has_base().then_some(()));
    }
    drop(node);
    assert_eq!(choices(&site), [3, 23]);
    // Later backups can show that the histories parted earlier, which changes their ids.
    let id = history_of(&site, "clone");
    assert!(site.run(&["verify", "backup.json"]).is_err_and(|it| it.contains("2 histories")));
    site.run(&["verify", "-history", &id, "backup.json"]).expect("it is whole");
    let exit = site.launch_with("new", &["-auto-restore"]).spawn().wait_exit();
    assert!(exit.code == Some(1) && exit.log.contains("2 histories"), "{}", exit.log);

    let node = site.launch("node").start();
    node.wait_for_alarms(ALARM);
    let said = site.run(&["backups", "-set-aside", &id, "backup.json"]).expect("it is moved");
    node.wait_for_alarms("no alarms");
    back_up(&node, 24);
    drop(node);
    assert_eq!(site.restore(&[]), Ok(24));
    let aside = said.split([' ', ',']).find(|it| it.contains("set-aside-")).expect("a path");
    site.run(&["restore", aside, "rescued"]).expect("it is whole");
    assert_eq!(site.launch_with("rescued", &[]).start().number(COUNT), 3);
}

#[test]
fn a_clone_with_continuous_backups() {
    a_clone_is_found_and_set_aside(&json!({
        "continuous": true, "lag": "100ms", "base_interval": "200ms", "keep": "1h",
    }));
}

#[test]
fn a_clone_with_encrypted_backups_is_found_without_a_private_key() {
    let keys = json!({"continuous": true, "lag": "100ms"});
    let site = Site::new(&keys);
    site.encrypt(&keys, &json!({"recipients": site.new_key("key")["recipients"]}));
    let mut node = site.launch("node").start();
    back_up(&node, 20);
    node.terminate();
    clone(&site, "node", "clone");
    let node = node.launch().start();
    let other = site.launch("clone").start();
    back_up(&other, 3);
    node.wait_for_alarms(ALARM);
    other.wait_for_alarms(ALARM);
    drop(other);
    assert_eq!(site.restore(&["-identity", "key", "-history", &history_of(&site, "clone")]), Ok(3));
}

#[test]
fn a_clone_with_one_periodic_backup() {
    a_clone_is_found_and_set_aside(&periodic());
}

#[test]
fn a_clone_with_periodic_backups_and_retention() {
    a_clone_is_found_and_set_aside(&json!({"interval": "100ms", "timestamp": true, "keep": 1}));
}

#[test]
fn a_clone_that_has_continued_the_log_before_its_original_is_found() {
    for base_interval in ["1h", "200ms"] {
        let keys = json!({"continuous": true, "lag": "100ms", "base_interval": base_interval});
        let site = Site::new(&keys);
        let mut node = site.launch("node").start();
        back_up(&node, 20);
        node.terminate();
        clone(&site, "node", "clone");
        let mut other = site.launch("clone").start();
        back_up(&other, 3);
        other.terminate();
        // The original gets past the clone before it looks at the destination.
        let elsewhere = Site::new(&keys);
        let flag = format!("-auto-backup={}", elsewhere.path("backup.json").display());
        let mut alone = Launch::new(&site.path("node"), &[&flag]).start();
        (0..10).for_each(|_| drop(alone.execute(r#"["CREATE TABLE u(x)", "DROP TABLE u"]"#)));
        alone.terminate();
        let node = site.launch("node").start();
        back_up(&node, 21);
        node.wait_for_alarms(ALARM);
        history_of(&site, "clone");
    }
}

#[test]
fn an_old_clone_is_found_although_it_completes_no_base_backup() {
    let keys = json!({"continuous": true, "lag": "100ms", "base_interval": "200ms"});
    let (site, elsewhere) = (Site::new(&keys), Site::new(&keys));
    let start_with_base = |rows| {
        let node = site.launch("node").start();
        let index = back_up(&node, rows);
        poll("a base backup", LIMIT, || {
            (backups(&node)["copy_index"].as_u64()? >= index).then_some(())
        });
        node
    };
    start_with_base(1).terminate();
    clone(&site, "node", "clone");
    start_with_base(2).terminate();
    clone(&site, "nas", elsewhere.path("nas").to_str().expect("a path"));
    let node = start_with_base(3);
    let mut other = Launch::new(&site.path("clone"), &[&elsewhere.flag("-auto-backup")]).start();
    back_up(&other, 9);
    other.terminate();
    // The audit after its own base backup examines the whole log. Several more follow in this time.
    let requests = || node.counter("archive", "num_requests");
    let before = requests();
    poll("audits", LIMIT, || (requests() >= before + 25).then_some(()));

    // The original gets what the clone would have stored before the end of a long base backup.
    let stored = elsewhere.files("nas");
    let log = stored.iter().filter(|name| name.contains("/log/"));
    let notices = stored.iter().filter(|name| name.ends_with(".fork"));
    for name in log.chain(notices).filter(|name| !site.path(name).exists()) {
        let target = site.path(name);
        std::fs::create_dir_all(target.parent().expect("a directory")).expect("a directory");
        std::fs::hard_link(elsewhere.path(name), target).expect("a file");
    }
    node.wait_for_alarms(ALARM);
}

#[test]
fn a_node_that_was_rolled_back_keeps_what_it_has_lost() {
    let short =
        json!({"continuous": true, "lag": "100ms", "base_interval": "200ms", "keep": "1ms"});
    for keys in [short, periodic()] {
        let site = Site::new(&keys);
        let mut node = site.launch("node").start();
        back_up(&node, 1);
        node.terminate();
        clone(&site, "node", "old");
        // The old copy will have a lower term and a lower index than all that retention leaves.
        for rows in 2..=4 {
            let mut node = node.launch().start();
            back_up(&node, rows);
            node.terminate();
        }
        let old = site.launch("old").start();
        back_up(&old, 9);
        old.wait_for_alarms(ALARM);
        history_of(&site, "old");
        drop(old);
        assert_eq!(choices(&site), [4, 9], "{keys}");
        // The choice holds from then on.
        let restored = site.launch("restored").start();
        back_up(&restored, 5);
        restored.wait_for_alarms("no alarms");
        drop(restored);
        assert_eq!(site.restore(&[]), Ok(5), "{keys}");
    }
}

#[test]
fn changes_of_leader_make_no_second_history() {
    for keys in [stamped(), continuous()] {
        let site = Site::new(&keys);
        let flag = format!("-auto-backup={}", site.path("backup.json").display());
        let mut group = Group::for_failover("one-history", 3, &[&flag]);
        for _ in 0..2 {
            let leader = group.leader();
            execute_until_done(group.node(leader), "CREATE TABLE IF NOT EXISTS t(x)");
            execute_until_done(group.node(leader), "INSERT OR IGNORE INTO t(rowid) VALUES(1)");
            assert!(!group.node(leader).log().contains(ALARM));
            group.kill(leader);
            group.restart(leader);
        }
        poll("a backup", LIMIT, || site.run(&["verify", "backup.json"]).ok());
        assert!((0..3).all(|at| !group.node(at).log().contains(ALARM)), "{keys}");
    }
}
