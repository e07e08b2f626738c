//! Maintenance that operators do on a cluster. Each test has the shortest steps that once caused a
//! failure.

use crate::support::group::{Group, LIMIT, execute_until_done, local_rows, status};
use crate::support::{Client, poll};
use ferrolite_transport::net::limits::IDENTITY_WAIT_MAX;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

fn members(group: &Group, at: usize) -> usize {
    status(group.node(at), "store.nodes").as_array().map_or(0, Vec::len)
}

fn remove(group: &Group, through: usize, id: &str) {
    let body = format!("{{\"id\":\"{id}\"}}");
    let reply = group
        .node(through)
        .client()
        .call("DELETE", "/remove", &[], body.as_bytes())
        .expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Sets a flag when dropped, so that threads also stop when a test fails.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Writes through these ports while `act` runs.
fn under_load(ports: &[u16], act: impl FnOnce()) {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _over = Over(&is_over);
        for port in ports {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    let mut client = Client::new(*port).with_timeout(Duration::from_secs(2));
                    let _ = client.post("/db/execute", r#"["INSERT INTO t VALUES(1)"]"#);
                }
            });
        }
        act();
    });
}

#[test]
fn a_killed_leader_can_restart_with_another_spelling_of_its_address() {
    let mut group = Group::start("maintenance-renamed", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    let leader = group.leader();
    let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    let ports: Vec<u16> = others.iter().map(|at| group.node(*at).port()).collect();
    let own = format!("-raft-addr=localhost:{}", group.launches[leader].raft_port);
    let join = format!("-join={},{}", group.raft_address(others[0]), group.raft_address(others[1]));
    under_load(&ports, || {
        // The restarted node connects before there is another leader, and again after it has
        // followed the new leader for some time.
        group.kill(leader);
        group.replan(leader, &[&own, &join, "-join-interval=300ms", "-join-attempts=100"]);
        group.spawn(leader);
        poll("the node to join", LIMIT, || {
            let told = group.node(leader).log();
            assert!(!told.contains("older clone"), "{told}");
            told.contains("successfully joined").then_some(())
        });
    });
    group.wait_voters(3);
    group.assert_equal_copies(&["t"]);
}

#[test]
fn the_last_node_left_starts_with_its_own_flags() {
    let mut group = Group::start("maintenance-last", 2, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    remove(&group, 1, "n1");
    group.kill(0);
    execute_until_done(
        group.node(1),
        "INSERT INTO t SELECT 2 WHERE NOT EXISTS (SELECT 1 FROM t WHERE x = 2)",
    );
    group.stop(1);
    // The node still has the `-join` flag with which it once joined through n1.
    group.restart(1);
    assert_eq!(group.node(1).number("SELECT count(*) FROM t"), 2);
}

#[test]
fn nodes_that_leave_at_their_stop_form_a_cluster_again_after_restart() {
    let mut group = Group::start("maintenance-leavers", 3, &["-raft-cluster-remove-shutdown"]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    // Start the node without `-join` first, so that it must find the others by itself.
    for at in 0..3 {
        group.stop(at);
    }
    for at in 0..3 {
        group.spawn(at);
    }
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
    }
    group.wait_voters(3);
    group.node(0).execute(r#"["INSERT INTO t VALUES(2)"]"#);
    group.assert_equal_copies(&["t"]);
    assert_eq!(group.node(1).number("SELECT count(*) FROM t"), 2);
}

#[test]
fn a_leader_flushes_queued_writes_before_it_leaves() {
    let mut group = Group::start("maintenance-queue", 3, &["-raft-cluster-remove-shutdown"]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    let leader = group.leader();
    for n in 0..20 {
        let queued = group
            .node(leader)
            .client()
            .post("/db/execute?queue", &format!("[\"INSERT INTO t VALUES({n})\"]"));
        assert_eq!(queued.expect("an answer").status, 200);
    }
    group.stop(leader);
    let left = group.leader();
    poll("all rows", LIMIT, || {
        (group.node(left).number("SELECT count(*) FROM t") == 20).then_some(())
    });
}

#[test]
fn a_node_that_returns_right_after_its_automatic_removal_stays_a_member() {
    const TIMEOUT: Duration = Duration::from_secs(4);
    let mut group = Group::start("maintenance-reaped", 3, &["-raft-reap-node-timeout=4s"]);
    let (leader, victim) = (group.leader(), group.follower());
    group.kill(victim);
    poll("the automatic removal of the node", LIMIT, || {
        (members(&group, leader) == 2).then_some(())
    });
    group.restart(victim);
    group.wait_voters(3);
    let until = Instant::now() + TIMEOUT;
    poll("the time after which it would leave again", LIMIT, || {
        assert_eq!(members(&group, leader), 3);
        (Instant::now() > until).then_some(())
    });
}

/// Writes the same `peers.json` into the directories of all three nodes.
fn recover_by_hand(group: &mut Group) {
    let peers: Vec<_> =
        (0..3).map(|at| serde_json::json!({"id": format!("n{}", at + 1), "address": group.raft_address(at)})).collect();
    for at in 0..3 {
        let file = group.data(at).join("raft/peers.json");
        std::fs::write(file, serde_json::json!(peers).to_string()).expect("the directory is there");
        group.replan(at, &[]);
    }
}

#[test]
fn copies_are_equal_after_a_manual_recovery() {
    let mut group = Group::start("maintenance-recovered", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    for at in 0..3 {
        group.kill(at);
    }
    recover_by_hand(&mut group);
    for at in 0..3 {
        group.spawn(at);
    }
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
    }
    let reply = group.node(0).client().post("/verify", "").expect("an answer");
    assert_eq!(reply.json()["equal"], true, "{}", reply.text());
    assert_eq!(reply.json()["diverged"], serde_json::json!([]), "{}", reply.text());
}

/// While the other nodes were frozen, one node wrote entries that only its own log has. Its part of
/// the cluster may have acknowledged them. The simulator has the case in which it starts too late.
#[test]
fn survivors_with_different_logs_reach_one_state() {
    let mut group = Group::start("maintenance-tails", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES('all')"]"#);
    group.assert_equal_copies(&["t"]);
    let longest = group.leader();
    let others: Vec<usize> = (0..3).filter(|at| *at != longest).collect();
    others.iter().for_each(|at| group.node(*at).signal(libc::SIGSTOP));
    for n in 0..5 {
        let insert = format!("[\"INSERT INTO t VALUES('one {n}')\"]");
        group.node(longest).execute_in_background(&insert);
    }
    poll("the log of one node to grow", LIMIT, || {
        let log = group.data(longest).join("raft-wal/0000000000000001.wal");
        let log = std::fs::read(log).expect("the first segment");
        (log.windows(5).filter(|bytes| bytes == b"'one ").count() == 5).then_some(())
    });
    (0..3).for_each(|at| group.kill(at));
    recover_by_hand(&mut group);
    others.iter().for_each(|at| group.spawn(*at));
    group.spawn(longest);
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
    }
    group.wait_voters(3);
    group.assert_equal_copies(&["t"]);
    let rows = local_rows(group.node(longest), "t").as_array().map_or(0, Vec::len);
    assert_eq!(rows, 6, "{}", local_rows(group.node(longest), "t"));
    let reply = group.node(others[0]).client().post("/verify", "").expect("an answer");
    assert_eq!(reply.json()["equal"], true, "{}", reply.text());
}

#[test]
fn an_emptied_member_that_starts_without_join_addresses_becomes_a_member_again() {
    let mut group = Group::start("maintenance-forgetful", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    group.kill(2);
    std::fs::remove_dir_all(group.data(2)).expect("the directory is there");
    group.replan(2, &[]);
    group.spawn(2);
    poll("the node to have the rows again", LIMIT, || {
        // The node looks for its cluster, and restarts when it has found it.
        let reply = group.node(2).client().post("/db/query?level=none", r#"["SELECT x FROM t"]"#);
        let reply = reply.ok().filter(|reply| reply.status == 200)?;
        (reply.json()["results"][0]["values"] == serde_json::json!([[1]])).then_some(())
    });
    group.wait_voters(3);
    group.node(2).execute(r#"["INSERT INTO t VALUES(2)"]"#);
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_second_cluster_with_client_writes_stops_serving_explains_why_and_keeps_its_data() {
    let mut group = Group::start("maintenance-second", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    group.kill(1);
    group.kill(2);
    group.kill(0);
    std::fs::remove_dir_all(group.data(0)).expect("the directory is there");
    group.restart(0);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES('elsewhere')"]"#);
    group.spawn(1);
    group.spawn(2);
    let refused = |path: &str| {
        let reply = group.node(0).client().post(path, r#"["SELECT * FROM t"]"#).ok()?;
        (reply.status == 503 && reply.text().contains("clients have written")).then(|| reply.text())
    };
    let why = poll("the second cluster to be detected", LIMIT, || refused("/db/query?level=none"));
    assert!(why.contains("-join") && why.contains("n1"), "{why}");
    assert!(refused("/db/execute").is_some());
    assert_eq!(group.node(0).client().get("/readyz").expect("an answer").status, 503);
    let nodes = poll("the first cluster to form", LIMIT, || {
        let nodes = group.node(1).client().get("/nodes?ver=2").ok()?.json();
        let nodes = nodes["nodes"].as_array().cloned()?;
        nodes.iter().any(|node| node["leader"] == true).then_some(nodes)
    });
    assert!(nodes.iter().any(|node| node["id"] == "n1" && node["reachable"] != true), "{nodes:?}");

    // The operator wants to keep the second cluster unchanged.
    remove(&group, 1, "n1");
    group.kill(0);
    // The leader calls a removed node for two election timeouts, and would claim it again.
    let former = group.leader();
    poll("another leader", LIMIT, || {
        group.node(former).client().post("/leader?wait", "").ok()?;
        (group.leader() != former).then_some(())
    });
    std::fs::remove_file(group.data(0).join("claimed")).expect("it is there");
    group.restart(0);
    assert_eq!(local_rows(group.node(0), "t"), serde_json::json!([["elsewhere"]]));
}

#[test]
fn a_cluster_that_has_gained_a_member_since_a_claim_is_not_given_up() {
    let mut group = Group::start("maintenance-late-claim", 2, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.stop(0);
    let (file, address) = (group.data(0).join("claimed"), group.raft_address(1));
    let claim = serde_json::json!({"cluster": "5", "node": "stranger", "address": address});
    std::fs::write(&file, claim.to_string()).expect("writable");
    group.restart(0);
    execute_until_done(group.node(0), "INSERT INTO t VALUES(2)");
    group.assert_equal_copies(&["t"]);
    assert!(!file.exists());
}

#[test]
fn a_node_without_a_quorum_names_the_missing_members() {
    let mut group = Group::for_failover("maintenance-missing", 2, &[]);
    group.kill(0);
    let told = poll("the other node to report it", LIMIT, || {
        let reply = group
            .node(1)
            .client()
            .post("/db/execute?timeout=1s", r#"["CREATE TABLE t(x)"]"#)
            .ok()?;
        let why = status(group.node(1), "store.no_leader");
        assert!(reply.status != 503 || reply.text() == "leader not found\n");
        // The first error, that the connection was closed, has no address.
        why.as_str().filter(|why| why.contains(&group.raft_address(0))).map(str::to_owned)
    });
    assert!(told.contains("1 of 2 voters") && told.contains("node n1 ("), "{told}");
    group.node(1).wait_for_log("no leader: there is no quorum");
}

#[test]
fn a_check_of_all_copies_ends_in_time_and_names_nodes_that_did_not_answer() {
    let group = Group::start("maintenance-frozen", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    let (leader, frozen) = (group.leader(), group.follower());
    group.node(frozen).signal(libc::SIGSTOP);
    let reply = group
        .node(leader)
        .client()
        .with_timeout(LIMIT)
        .post("/verify?timeout=12s", "")
        .expect("an answer");
    group.node(frozen).signal(libc::SIGCONT);
    assert_eq!(
        reply.json()["missing"],
        serde_json::json!([format!("n{}", frozen + 1)]),
        "{}",
        reply.text()
    );
    assert_eq!(reply.json()["equal"], true);
}

#[test]
fn a_single_node_passes_the_copy_check() {
    let group = Group::start("maintenance-single", 1, &[]);
    let reply = group.node(0).client().post("/verify", "").expect("an answer");
    assert_eq!(
        (&reply.json()["equal"], &reply.json()["missing"]),
        (&true.into(), &serde_json::json!([])),
        "{}",
        reply.text()
    );
}

#[test]
fn a_normal_join_logs_no_warning() {
    let complaints =
        ["does not speak", "belongs to no cluster yet", "no majority", "forget to set -join-as"];
    poll("a join without a warning", LIMIT, || {
        let mut group = Group::start("maintenance-quiet", 1, &[]);
        let began = Instant::now();
        group.add(&[]);
        // A join that outlasts its shortest timeout may deserve its warnings.
        let is_slow = began.elapsed() >= IDENTITY_WAIT_MAX;
        group.wait_voters(2);
        let logs = group.node(0).log() + &group.node(1).log();
        let is_quiet = !complaints.iter().any(|complaint| logs.contains(complaint));
        assert!(is_quiet || is_slow, "{logs}");
        is_quiet.then_some(())
    });
}
