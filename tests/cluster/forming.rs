//! Membership of a cluster: bootstrap, join, removal and return of nodes.
//! `src/replica/sim/scripts/membership.rs` has more cases.

use crate::support::fault::Fault;
use crate::support::group::{Group, LIMIT, query, status};
use crate::support::{Launch, poll};
use serde_json::json;

/// Prepares nodes that bootstrap a cluster together.
fn expecting(group: &mut Group, count: usize) {
    for at in 0..count {
        group.launches.push(Launch::new(&group.data(at), &[]));
        group.nodes.push(None);
    }
    let addresses: Vec<_> = (0..count).map(|at| group.raft_address(at)).collect();
    let join = format!("-join={}", addresses.join(","));
    for at in 0..count {
        group.replan(at, &["-bootstrap-expect=3", &join]);
    }
}

#[test]
fn three_nodes_bootstrap_one_cluster_and_a_fourth_joins_it() {
    let mut group = Group::plan_for_failover("cluster-expect");
    expecting(&mut group, 4);
    for at in 0..3 {
        group.nodes[at] = Some(group.launches[at].spawn());
    }
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
    }
    group.wait_voters(3);
    group.node(1).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    for line in [
        "reached expected bootstrap count of 3, starting cluster bootstrap",
        "cluster bootstrap successful, servers: [",
    ] {
        let told = || group.nodes.iter().flatten().filter(|node| node.log().contains(line)).count();
        assert_eq!(poll(line, LIMIT, || Some(told()).filter(|count| *count > 0)), 1, "{line}");
    }
    group.restart(3);
    group.wait_voters(4);
    let line = "succeeded directly joining cluster via node at 127.0.0.1:";
    group.node(3).wait_for_log(line);
    group.assert_equal_copies(&["t"]);
    // The same flags stay on the command line at every later start.
    for at in 0..4 {
        group.kill(at);
    }
    for at in 0..4 {
        group.nodes[at] = Some(group.launches[at].spawn());
    }
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
    }
    group.wait_voters(4);
    group.assert_equal_copies(&["t"]);
}

/// Programs ask `/status` from the first moment until it names a leader. From then on they expect a
/// node that serves.
#[test]
fn a_new_node_names_no_leader_until_it_is_ready() {
    let mut group = Group::plan("cluster-leader-shown");
    group.launches.push(Launch::new(&group.data(0), &["-node-id=n1"]));
    let join = format!("-join={}", group.raft_address(0));
    let flags = ["-node-id=n2", &join, "-join-attempts=1000", "-join-interval=50ms"];
    group.launches.push(Launch::new(&group.data(1), &flags));
    let joiner = group.launches[1].spawn();
    let get = |path: &str| joiner.client().get(path).ok();
    let nobody = json!({"addr": "", "node_id": ""});
    poll("a status without a leader", LIMIT, || {
        (get("/status?key=store.leader")?.json() == nobody).then_some(())
    });
    assert_eq!(get("/nodes").expect("an answer").text(), "{}");
    let refused = get("/db/query?q=SELECT+1").expect("an answer");
    assert_eq!((refused.status, refused.text().as_str()), (503, "leader not found\n"));
    group.nodes.push(Some(group.launches[0].start()));
    poll("a leader", LIMIT, || {
        (get("/status?key=store.leader")?.json()["node_id"] == "n1").then_some(())
    });
    let ready = get("/readyz").expect("an answer");
    assert_eq!(ready.status, 200, "{}", ready.text());
}

/// A failed sync of the log ends the process. It can happen before the log exists, between its
/// creation and its first entry, or later.
#[test]
fn a_bootstrap_continues_after_a_crash_at_any_sync_of_the_new_log() {
    let mut ended = 0;
    for at in 1..=6 {
        let mut group = Group::plan_for_failover(&format!("cluster-founder-{at}"));
        expecting(&mut group, 3);
        let scratch = group.data(0).with_extension("fault");
        std::fs::create_dir_all(&scratch).expect("it can be made");
        let fault =
            Fault { call: "sync", path: "raft-wal", errno: libc::EIO, sticky: true, short: false };
        let (launch, armed) = fault.add_to(group.launches[0].clone(), &scratch, at, true);
        let mut founder = launch.spawn();
        for node in 1..3 {
            group.nodes[node] = Some(group.launches[node].spawn());
        }
        poll("the sync to fail", LIMIT, || armed.fired());
        let exit = founder.wait_exit();
        ended += u32::from(exit.code == Some(1));
        for node in 0..3 {
            group.nodes[node] =
                group.nodes[node].take().or_else(|| Some(group.launches[node].spawn()));
        }
        for node in group.nodes.iter_mut().flatten() {
            node.wait_ready();
        }
        group.wait_voters(3);
        group.node(1).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
        group.assert_equal_copies(&["t"]);
    }
    assert_eq!(ended, 6);
}

#[test]
fn a_non_voter_gets_the_log_and_does_not_count_for_the_quorum() {
    let mut group = Group::for_failover("cluster-non-voter", 1, &[]);
    let reader = group.add(&["-raft-non-voter"]);
    group.node(reader).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    assert_eq!(status(group.node(reader), "store.raft.voter"), json!(false));
    assert_eq!(status(group.node(0), "store.raft.num_peers"), json!(0));
    let answer = query(group.node(reader), "level=auto", "SELECT x FROM t");
    assert_eq!(answer["results"][0]["values"], json!([[1]]));
    group.kill(reader);
    group.node(0).execute(r#"["INSERT INTO t VALUES(2)"]"#);
    group.restart(reader);
    group.assert_equal_copies(&["t"]);
    // Without any voter, it still answers from its own copy.
    group.kill(0);
    for level in ["level=none", "level=auto"] {
        let answer = query(group.node(reader), level, "SELECT x FROM t");
        assert_eq!(answer["results"][0]["values"], json!([[1], [2]]), "{level}");
    }
    let fresh = group.node(reader).client().get("/db/query?level=weak&timeout=1s&q=SELECT+1");
    assert_eq!(fresh.expect("an answer").status, 503);
}

#[test]
fn a_member_emptied_during_a_manual_recovery_cannot_vote_as_its_former_self() {
    let mut group = Group::start("cluster-peers-json-wiped", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    for at in 0..3 {
        group.kill(at);
    }
    let peers: Vec<_> = (0..3)
        .map(|at| json!({"id": format!("n{}", at + 1), "address": group.raft_address(at)}))
        .collect();
    for at in 0..2 {
        std::fs::write(group.data(at).join("raft/peers.json"), json!(peers).to_string())
            .expect("the directory is there");
        group.replan(at, &[]);
    }
    // n3 has lost its log. It has not sent anything since the recovery, so that the new
    // configuration does not know its incarnation.
    std::fs::remove_dir_all(group.data(2)).expect("the directory is there");
    group.spawn(0);
    group.spawn(1);
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
    }
    group.node(0).execute(r#"["INSERT INTO t VALUES(2)"]"#);
    let join = format!("-join={},{}", group.raft_address(0), group.raft_address(1));
    group.replan(2, &[&join]);
    group.restart(2);
    group.wait_voters(3);
    group.assert_equal_copies(&["t"]);
    let leader = group.leader();
    group.node(leader).wait_for_log("node n3 has lost its data and rejoins as a new member");
    // n2 has sent messages, so its incarnation is known. Without its data it counts as a new node,
    // too.
    let victim = if leader == 1 { 0 } else { 1 };
    group.kill(victim);
    std::fs::remove_dir_all(group.data(victim)).expect("the directory is there");
    group.replan(victim, &[&format!("-join={}", group.raft_address(2))]);
    group.restart(victim);
    group.wait_voters(3);
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_node_with_a_damaged_log_does_not_vote_and_can_be_refilled_on_request() {
    let mut group = Group::start("cluster-damaged", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    for n in 2..50 {
        group.node(0).execute(&format!("[\"INSERT INTO t VALUES({n})\"]"));
    }
    let victim = group.follower();
    group.assert_equal_copies(&["t"]);
    group.kill(victim);
    // Damage the first entries of the log. They were synced long ago, so a crash cannot explain the
    // damage.
    let log = group.data(victim).join("raft-wal/0000000000000001.wal");
    let mut bytes = std::fs::read(&log).expect("the first segment");
    bytes[4096 + 200] ^= 0xff;
    // As in a directory of release 0.3.0. With this file, the node would rejoin by itself.
    let _ = std::fs::remove_file(group.data(victim).join("other-voters"));
    std::fs::write(&log, bytes).expect("no other thread uses it");
    let exit = group.launches[victim].spawn().wait_exit();
    assert_eq!(exit.code, Some(1));
    assert!(
        exit.log.contains("the log is damaged") && exit.log.contains("-rejoin"),
        "{}",
        exit.log
    );
    let through = group.raft_address(group.leader());
    group.replan(victim, &["-rejoin", &format!("-join={through}")]);
    group.restart(victim);
    group.wait_voters(3);
    group.assert_equal_copies(&["t"]);
}
