//! A node that can know of data does not begin without it.

use crate::support::destinations::{
    COUNT, LIMIT, Site, back_up, backed_up, continuous, periodic, sealed, write,
};
use crate::support::group::{Group, cluster_id};
use crate::support::node::free_port;
use crate::support::{Launch, Node, poll};
use serde_json::json;

const BESIDE_BACKUPS: &str = "-auto-backup holds the backups of a cluster";

fn is_ready(node: &Node) -> bool {
    node.client().get("/readyz").is_ok_and(|reply| reply.status == 200)
}

/// Starts three founders, each with its own further flags.
fn found(name: &str, flags: [&[&str]; 3]) -> Group {
    let mut group = Group::plan(name);
    group.launches = (0..3).map(|at| group.launch(at, &[])).collect();
    let join = format!("-join={}", [0, 1, 2].map(|at| group.raft_address(at)).join(","));
    for (at, flags) in flags.into_iter().enumerate() {
        group
            .replan(at, &[&["-bootstrap-expect=3", "-join-interval=100ms", &join], flags].concat());
        group.nodes.push(Some(group.launches[at].spawn()));
    }
    group
}

#[test]
fn a_single_node_does_not_start_beside_backups() {
    for keys in [periodic(), continuous()] {
        let site = Site::new(&keys);
        back_up(&site.launch("old").start(), 3);
        std::fs::write(site.path("seed.sql"), "CREATE TABLE t(x);").expect("a file");
        let seed = format!("-auto-restore=file://{}", site.path("seed.sql").display());
        for launch in [site.launch("new"), site.launch("new").flag(&seed)] {
            let exit = launch.spawn().wait_exit();
            assert!(exit.code == Some(1) && exit.log.contains(BESIDE_BACKUPS), "{}", exit.log);
            assert!(exit.log.contains("To begin anew"), "{}", exit.log);
        }
        let checked = site.run(&["check", &site.flag("-auto-backup"), "new"]);
        assert!(checked.is_err_and(|said| said.contains(BESIDE_BACKUPS)));
        assert_eq!(site.rebuild("new").start().number(COUNT), 3, "{keys}");
    }
}

#[test]
fn backups_without_a_write_keep_no_node_from_its_start() {
    let site = Site::new(&continuous());
    backed_up(&site.launch("unused").start());
    back_up(&site.launch("new").start(), 1);
    assert_eq!(site.restore(&[]), Ok(1));
}

#[test]
fn founders_beside_backups_wait_for_the_restore() {
    let site = Site::new(&periodic());
    back_up(&site.launch("old").start(), 3);
    let flag = site.flag("-auto-backup");
    let mut group = found("beside-backups", [&[&flag]; 3]);
    (0..3).for_each(|at| group.node(at).wait_for_log("so it only joins"));
    group.kill(2);
    site.restore_as(group.data(2).to_str().expect("a text"), &[]).expect("a backup");
    group.restart(2);
    group.wait_voters(3);
    assert_eq!(group.node(0).number(COUNT), 3);
}

#[test]
fn founders_form_no_cluster_until_all_of_them_restore() {
    let site = Site::new(&periodic());
    back_up(&site.launch("old").start(), 3);
    let flag = site.flag("-auto-restore");
    let mut group = found("uneven", [&[], &[], &[&flag]]);
    group.node(0).wait_for_log("node n3 has -auto-restore, and node n1 has not");
    assert!((0..3).all(|at| !is_ready(group.node(at))));
    for at in 0..2 {
        group.kill(at);
        group.launches[at] = group.launches[at].clone().flag(&flag);
    }
    (0..2).for_each(|at| group.spawn(at));
    group.nodes.iter_mut().flatten().for_each(Node::wait_ready);
    assert_eq!(group.node(0).number(COUNT), 3);
}

#[test]
fn a_silent_destination_lets_a_new_node_join_but_not_found() {
    let mut site = Site::new(&continuous());
    site.destination = json!({"type": "s3", "sub": {
        "endpoint": format!("http://127.0.0.1:{}", free_port()), "region": "r", "bucket": "b",
        "path": "db", "force_path_style": true, "access_key_id": "a", "secret_access_key": "s",
    }});
    site.configure(&continuous());
    let lone = site.launch("lone").spawn();
    let group = Group::start("silent", 1, &[]);
    write(group.node(0), 3);
    let join = format!("-join={}", group.raft_address(0));
    let launch = group.launch(1, &["-bootstrap-expect=1", &join, &site.flag("-auto-backup")]);
    let launch = sealed().iter().fold(launch, |launch, (name, value)| launch.env(name, value));
    assert_eq!(launch.start().number(COUNT), 3);
    lone.wait_for_log("forms no cluster until -auto-backup tells");
    assert!(!is_ready(&lone));
}

#[test]
fn several_founders_need_a_way_to_find_each_other() {
    let site = Site::new(&periodic());
    let launch = Launch::new(&site.path("node"), &[]);
    let expecting = launch.clone().flag("-bootstrap-expect=3");
    let exit = expecting.spawn().wait_exit();
    assert!(
        exit.code == Some(2) && exit.log.contains("needs -join or -disco-mode"),
        "{}",
        exit.log
    );
    let checked = site.run(&["check", "-bootstrap-expect=3", "node"]);
    assert!(checked.is_err_and(|said| said.contains("needs -join or -disco-mode")));
    write(&launch.start(), 1);
    assert_eq!(expecting.start().number(COUNT), 1, "a node with data does not need the flag");
}

#[test]
fn a_wiped_first_node_forms_no_cluster_of_its_own() {
    // The survivor of two has no leader, and Raft gives it nothing to send for seconds.
    for count in [3, 2] {
        let mut group = Group::start("wiped-first", count, &[]);
        group.wait_voters(count);
        write(group.node(0), 3);
        let cluster = cluster_id(group.node(1));
        group.kill(0);
        std::fs::remove_dir_all(group.data(0)).expect("it is there");
        group.node(1).wait_for_log("Connection refused");
        let mut wiped = group.launches[0].clone().env("TEST_NO_LISTENING", "").spawn();
        if count == 3 {
            wiped.wait_ready();
            assert_eq!(wiped.number(COUNT), 3);
            assert_eq!(cluster_id(&wiped), cluster);
        } else {
            poll("the claim", LIMIT, || group.data(0).join("claimed").exists().then_some(()));
            assert!(!is_ready(&wiped));
        }
        assert!(!wiped.log().contains("is a mistake"), "{}", wiped.log());
    }
}
