//! Backups that no schedule has asked for. The schedules here never come round.

use crate::support::destinations::{COUNT, LIMIT, Site, both_kinds, periodic, with, write};
use crate::support::fault::{Fault, hold_writes};
use crate::support::group::{Group, PATIENT, status, voters};
use crate::support::{Launch, Node, TempDir, poll};
use serde_json::json;
use std::time::Duration;

fn cluster(site: &Site) -> Group {
    Group::start("on-demand", 3, &[&site.flag("-auto-backup")])
}

fn back_up_now(site: &Site, node: &Node) -> Result<String, String> {
    site.run(&["backup-now", &format!("127.0.0.1:{}", node.port())])
}

#[test]
fn a_backup_on_command_holds_every_write_through_any_node() {
    for keys in both_kinds() {
        let site = Site::new(&keys);
        let group = cluster(&site);
        for at in 0..3 {
            let rows = at as u32 + 1;
            write(group.node(group.leader()), rows);
            back_up_now(&site, group.node(at)).expect("a backup");
            assert_eq!(site.restore(&[]), Ok(rows));
        }
        let follower = group.node(group.follower());
        let index = status(group.node(group.leader()), "store.db_applied_index");
        let answer = follower.client().post("/backups", "").expect("an answer").json();
        assert_eq!(answer, json!({"index": index}));

        // Although nothing has to be sent.
        std::fs::rename(site.path("nas"), site.path("away")).expect("it is there");
        let error = back_up_now(&site, follower).expect_err("no backup");
        assert!(error.contains("status 500") && error.contains("has vanished"), "{error}");
    }
}

#[test]
fn a_backup_on_command_needs_its_permission_and_a_destination() {
    let site = Site::new(&periodic());
    let users = json!([
        {"username": "*", "perms": ["ready", "status"]},
        {"username": "cron", "password": "x", "perms": ["backup"]},
    ]);
    std::fs::write(site.path("users.json"), users.to_string()).expect("a file");
    let auth = format!("-auth={}", site.path("users.json").display());
    let node = site.launch_with("node", &[]).flag(&auth).start();
    assert!(back_up_now(&site, &node).expect_err("refused").contains("status 401"));
    let error = site.run(&["backup-now", &format!("cron:x@127.0.0.1:{}", node.port())]);
    assert!(error.expect_err("no destination").contains("has no -auto-backup"));
}

const FAILED: &str = "the last backup could not be made";

#[test]
fn a_service_without_a_volume_keeps_its_writes_over_clean_stops() {
    for keys in both_kinds() {
        let site = Site::new(&with(keys, "continue_if_missing"));
        std::fs::create_dir(site.path("nas")).expect("a directory");
        for life in 1..=3 {
            let mut node = site.rebuild(&format!("life-{life}")).start();
            node.execute(r#"["CREATE TABLE IF NOT EXISTS t(x)", "INSERT INTO t VALUES(1)"]"#);
            assert_eq!(node.number(COUNT), life);
            assert!(!node.terminate().log.contains(FAILED));
        }
    }
}

#[test]
fn a_stop_says_that_it_could_not_make_a_last_backup() {
    for keys in both_kinds() {
        let site = Site::new(&keys);
        let mut node = site.launch("node").start();
        back_up_now(&site, &node).expect("a backup");
        write(&node, 1);
        std::fs::remove_dir_all(site.path("nas")).expect("it is there");
        std::fs::write(site.path("nas"), "no directory").expect("a file");
        let exit = node.terminate();
        assert!(exit.code == Some(0) && exit.log.contains(FAILED), "{}", exit.log);
    }
}

#[test]
fn a_stop_waits_for_a_slow_archive() {
    let site = Site::new(&both_kinds()[1]);
    let hold = site.path("hold");
    let (launch, held) = hold_writes(site.launch("node"), "/nas/", &hold);
    let mut node = launch.start();
    back_up_now(&site, &node).expect("a backup");
    std::fs::write(&hold, "").expect("a file");
    write(&node, 2);
    node.signal(libc::SIGTERM);
    poll("the upload", LIMIT, || held.fired());
    // Longer than a stop waits if the cluster goes on.
    std::thread::sleep(Duration::from_secs(8));
    std::fs::remove_file(&hold).expect("it is there");
    node.wait_exit();
    assert_eq!(site.restore(&[]), Ok(2));
}

#[test]
fn only_the_stop_that_ends_the_quorum_makes_a_last_backup() {
    for keys in both_kinds() {
        let site = Site::new(&keys);
        let mut group = cluster(&site);
        let (leader, first) = (group.leader(), group.follower());
        write(group.node(leader), 1);
        group.stop(first);
        assert!(keys["continuous"] == true || site.restore(&[]).is_err());
        write(group.node(leader), 2);
        group.stop(3 - leader - first);
        assert_eq!(site.restore(&[]), Ok(2));
        let log = group.nodes[leader].as_mut().expect("it runs").terminate().log;
        assert!(!log.contains(FAILED), "{log}");
    }
}

#[test]
fn nodes_that_stop_at_once_make_a_last_backup() {
    for keys in both_kinds() {
        let site = Site::new(&keys);
        let mut group = cluster(&site);
        write(group.node(group.leader()), 2);
        (0..3).for_each(|at| group.node(at).signal(libc::SIGTERM));
        for node in group.nodes.iter_mut().flatten() {
            let exit = node.wait_exit();
            assert!(exit.code == Some(0) && !exit.log.contains(FAILED), "{}", exit.log);
        }
        assert_eq!(site.restore(&[]), Ok(2));
    }
}

#[test]
fn nodes_that_stop_without_a_leader_elect_one_for_the_last_backup() {
    for keys in both_kinds() {
        let site = Site::new(&keys);
        let mut group = Group::for_failover("last-election", 3, &[&site.flag("-auto-backup")]);
        let leader = group.leader();
        write(group.node(leader), 2);
        group.kill(leader);
        group.nodes.iter().flatten().for_each(|node| node.signal(libc::SIGTERM));
        let logs: Vec<_> = group.nodes.iter_mut().flatten().map(|it| it.wait_exit().log).collect();
        assert_eq!(site.restore(&[]), Ok(2), "{logs:?}");
    }
}

#[test]
fn a_stop_keeps_the_queued_writes_behind_a_slow_one() {
    let site = Site::new(&both_kinds()[0]);
    let hold = site.path("hold");
    let launch = site.launch("node").flag("-write-queue-batch-size=1");
    let (launch, held) = hold_writes(launch, "/db.sqlite-wal", &hold);
    let mut node = launch.start();
    write(&node, 1);
    std::fs::write(&hold, "").expect("a file");
    for _ in 0..3 {
        let reply = node.client().post("/db/execute?queue", r#"["INSERT INTO t DEFAULT VALUES"]"#);
        assert_eq!(reply.expect("a response").status, 200);
    }
    poll("the first write", LIMIT, || held.fired());
    node.signal(libc::SIGTERM);
    // Longer than a stop waits for a leader.
    std::thread::sleep(Duration::from_secs(22));
    std::fs::remove_file(&hold).expect("it is there");
    let log = node.wait_exit().log;
    assert_eq!(site.restore(&[]), Ok(4), "{log}");
}

#[test]
fn a_stop_gives_up_a_stuck_queue_and_goes_on_to_the_last_backup() {
    let site = Site::new(&both_kinds()[0]);
    let flags = [&site.flag("-auto-backup"), "-write-queue-timeout=1h"];
    let mut group = Group::for_failover("stuck-queue", 2, &flags);
    let leader = group.leader();
    let follower = 1 - leader;
    let reply =
        group.node(follower).client().post("/db/execute?queue", r#"["CREATE TABLE q (a)"]"#);
    assert_eq!(reply.expect("a response").status, 200);
    group.kill(leader);
    let log = group.nodes[follower].as_mut().expect("it runs").terminate().log;
    for line in ["1 queued requests could not be written", "making a last backup", "store closed"] {
        assert!(log.contains(line), "{line}: {log}");
    }
}

/// The leader's first attempt fails, and the destination has all that the follower has applied.
#[test]
fn a_lagging_follower_keeps_the_quorum_until_the_last_backup_is_made() {
    let site = Site::new(&both_kinds()[0]);
    let launch = |name| PATIENT.into_iter().fold(site.launch(name), Launch::flag);
    let scratch = TempDir::new("failed-upload");
    let fault =
        Fault { call: "write", path: "/nas/", errno: libc::EIO, sticky: false, short: false };
    let (leader, failure) = fault.add_to(launch("n1"), scratch.path(), 1, false);
    let join = format!("-join=127.0.0.1:{}", leader.raft_port);
    let leader = leader.start();
    let hold = site.path("hold");
    let (follower, _) = hold_writes(launch("n2"), "/db.sqlite-wal", &hold);
    let mut follower = follower.flag("-node-id=n2").flag(&join).start();
    poll("two voters", LIMIT, || (voters(&follower) == 2).then_some(()));
    write(&leader, 1);
    back_up_now(&site, &leader).expect("a backup");

    std::fs::write(&hold, "").expect("a file");
    write(&leader, 2);
    failure.arm();
    follower.signal(libc::SIGTERM);
    follower.wait_for_log("upload service shutting down");
    assert!(failure.fired().is_some());
    assert_eq!(site.restore(&[]), Ok(2));
    std::fs::remove_file(&hold).expect("it is there");
    let exit = follower.wait_exit();
    assert!(exit.code == Some(0) && !exit.log.contains(FAILED), "{}", exit.log);
}
