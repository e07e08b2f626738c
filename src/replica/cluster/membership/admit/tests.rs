//! Tests of `admit` with a model of the node. It changes its membership at once, or as a test wants
//! it.

use super::*;
use crate::cluster::testing::{FakeNode, FakePeers, Process, TempDir, cluster_among, cluster_of};
use ferrolite_transport::net::call::{CallFailure, Candidate, FailureKind};
use raft::{Index, Term};
use std::time::Duration;

fn request(id: &str, address: &str, incarnation: u64) -> JoinRequest {
    let (id, address) = (id.to_owned(), address.to_owned());
    JoinRequest { id, address, voter: true, incarnation: Incarnation(incarnation), has_log: false }
}

/// A cluster whose leader is `a`, and the nodes that ask to join.
struct Scene {
    cluster: Process,
    fake_peers: Arc<FakePeers>,
    node: Arc<FakeNode>,
}

impl Scene {
    fn new(dir: &TempDir, members: &[(&str, &str, u64)]) -> Scene {
        let (node, fake_peers) = (FakeNode::leading(members), Arc::new(FakePeers::default()));
        let cluster =
            cluster_among(Arc::clone(&fake_peers), "a", dir.path(), Some(Arc::clone(&node)));
        Scene { cluster, fake_peers, node }
    }

    /// A node without a log asks to join. It responds at its address.
    fn admit(&self, request: &JoinRequest) -> CallAnswer {
        self.fake_peers
            .open(&request.address, NodeInfo { id: request.id.clone(), ..NodeInfo::default() });
        self.cluster.admit(request)
    }

    /// The same for a node whose log ends with this entry.
    fn admit_with_log(&self, request: JoinRequest, term: u64, index: u64) -> CallAnswer {
        let log_end = LogId { term: Term(term), index: Index(index) };
        let (id, cluster) = (request.id.clone(), Some(self.node.cluster()));
        self.fake_peers.open(
            &request.address,
            NodeInfo { id, cluster, term: Term(1), log_end, ..NodeInfo::default() },
        );
        self.cluster.admit(&JoinRequest { has_log: true, ..request })
    }
}

fn refusal(response: &CallAnswer) -> &str {
    match response {
        CallAnswer::Failed(failure) => &failure.text,
        other => panic!("not refused: {other:?}"),
    }
}

/// The tests run in one process and share the counters. So only check that the counter has grown.
fn grows(counter: &vars::Counter, act: impl FnOnce()) {
    let before = counter.get();
    act();
    assert!(counter.get() > before);
}

#[test]
fn a_new_node_is_added_as_a_learner_or_a_read_replica() {
    let dir = TempDir::new("admit-strangers");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1)]);
    let node = &scene.node;
    grows(&vars::store::NUM_JOINS, || {
        let response = scene.admit(&request("b", "127.0.0.1:2", 2));
        assert_eq!(response, CallAnswer::Joined { cluster: node.cluster() });
    });
    let reader = JoinRequest { voter: false, ..request("c", "127.0.0.1:3", 3) };
    assert!(matches!(scene.admit(&reader), CallAnswer::Joined { .. }));
    assert_eq!(node.suffrage("b"), Some(Suffrage::Learner));
    assert_eq!(node.suffrage("c"), Some(Suffrage::NonVoter));
    assert_eq!(refusal(&scene.admit(&request("", "127.0.0.1:4", 4))), "node required");
}

#[test]
fn a_member_that_asks_again_does_not_change() {
    let dir = TempDir::new("admit-again");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    let node = &scene.node;
    let reader = JoinRequest { voter: false, ..request("b", "127.0.0.1:2", 2) };
    grows(&vars::store::NUM_IGNORED_JOINS, || {
        assert!(matches!(scene.admit(&reader), CallAnswer::Joined { .. }));
    });
    assert!(node.changes().is_empty());
    node.set_committed(false);
    let response = scene.admit(&reader);
    assert!(
        matches!(&response, CallAnswer::Failed(CallFailure { kind: FailureKind::NotReady, .. })),
        "{response:?}"
    );
    node.set_committed(true);
    grows(&vars::store::NUM_REMOVED_BEFORE_JOINS, || {
        assert!(matches!(scene.admit(&request("b", "127.0.0.1:9", 2)), CallAnswer::Joined { .. }));
    });
    let moved = Change::SetAddress { id: NodeId("b".into()), address: "127.0.0.1:9".into() };
    assert_eq!(node.changes(), [moved]);
    assert_eq!(node.suffrage("b"), Some(Suffrage::Voter));
}

#[test]
fn a_node_that_lost_its_data_is_removed_and_added_again() {
    let dir = TempDir::new("admit-wiped");
    let scene = Scene::new(
        &dir,
        &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2), ("c", "127.0.0.1:3", 3)],
    );
    let node = &scene.node;
    node.set_suffrage("c", Suffrage::NonVoter);
    assert!(matches!(scene.admit(&request("b", "127.0.0.1:2", 20)), CallAnswer::Joined { .. }));
    assert!(matches!(node.changes().as_slice(), [Change::Remove(_), Change::Add(_)]));
    assert_eq!(node.suffrage("b"), Some(Suffrage::Learner));
    // It asks to be a voter, but it was none before.
    assert!(matches!(scene.admit(&request("c", "127.0.0.1:3", 30)), CallAnswer::Joined { .. }));
    assert_eq!(node.suffrage("c"), Some(Suffrage::NonVoter));
    // Members that were written by hand have no known incarnation.
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 0)]);
    let node = &scene.node;
    assert!(matches!(
        scene.admit_with_log(request("b", "127.0.0.1:2", 5), 1, 9),
        CallAnswer::Joined { .. }
    ));
    assert!(node.changes().is_empty());
    // But each of them had a log. A node without one has lost it.
    assert!(matches!(scene.admit(&request("b", "127.0.0.1:2", 6)), CallAnswer::Joined { .. }));
    assert!(matches!(node.changes().as_slice(), [Change::Remove(_), Change::Add(_)]));
    assert_eq!(node.configuration_of("b").map(|member| member.incarnation), Some(Incarnation(6)));
    assert_eq!(node.suffrage("b"), Some(Suffrage::Learner));
}

#[test]
fn a_new_node_with_a_used_id_does_not_throw_out_a_member_that_responds() {
    let dir = TempDir::new("admit-used-id");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    scene.node.set_matched("b", 100);
    for (id, at) in [("a", "127.0.0.1:1"), ("b", "127.0.0.1:2")] {
        let text = format!(
            "node {id} is a member and answers at {at}: give this node a unique id (-node-id)"
        );
        let elsewhere = scene.admit(&request(id, "127.0.0.1:9", 9));
        assert_eq!(refusal(&elsewhere), text);
        // It was started with a clone of the whole command, so that the member responds there.
        let member = NodeInfo {
            id: id.to_owned(),
            cluster: Some(scene.node.cluster()),
            ..NodeInfo::default()
        };
        scene.fake_peers.open(at, member);
        let same_address = scene.cluster.admit(&request(id, at, 9));
        assert_eq!(refusal(&same_address), text);
    }
    assert!(scene.node.changes().is_empty());
    // A machine that was replaced is admitted at once, and another one after a short wait.
    assert!(matches!(scene.admit(&request("b", "127.0.0.1:2", 3)), CallAnswer::Joined { .. }));
    scene.node.set_silent(Duration::from_secs(3));
    assert!(matches!(scene.admit(&request("b", "127.0.0.1:9", 9)), CallAnswer::Joined { .. }));
}

#[test]
fn a_member_gets_its_id_back_from_a_new_node_that_took_its_id() {
    let dir = TempDir::new("admit-back");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    let (member, other) = (request("b", "127.0.0.1:2", 2), request("b", "127.0.0.1:9", 9));
    let silent = Duration::from_secs(3);
    scene.node.set_matched("b", 100);
    scene.node.set_silent(silent);
    assert!(matches!(scene.admit(&other), CallAnswer::Joined { .. }));
    // The other one has a log now. It gets the id only while the member is away.
    for _ in 0..2 {
        scene.node.set_matched("b", 100);
        let response = scene.admit_with_log(member.clone(), 1, 90);
        assert!(matches!(response, CallAnswer::Joined { .. }), "{response:?}");
        let known = scene.node.configuration_of("b").expect("a member");
        assert_eq!((known.incarnation, &*known.address), (Incarnation(2), "127.0.0.1:2"));
        assert_eq!(known.suffrage, Suffrage::Learner, "it counts again when it has caught up");
        let response = scene.admit_with_log(other.clone(), 1, 100);
        assert!(refusal(&response).contains("give this node a unique id"), "{response:?}");
        scene.node.set_silent(silent);
        let response = scene.admit_with_log(other.clone(), 1, 100);
        assert!(matches!(response, CallAnswer::Joined { .. }), "{response:?}");
    }
}

#[test]
fn a_leader_that_has_heard_nobody_yet_takes_no_member_for_silent() {
    let dir = TempDir::new("admit-elected");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    let response = scene.admit(&request("b", "127.0.0.1:9", 9));
    assert!(
        matches!(&response, CallAnswer::Failed(CallFailure { kind: FailureKind::NotReady, .. })),
        "{response:?}"
    );
    assert!(scene.node.changes().is_empty());
}

#[test]
fn a_member_of_another_cluster_is_refused() {
    let dir = TempDir::new("admit-foreign");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1)]);
    let cluster = Some(raft::ClusterId(!scene.node.cluster().0));
    let info = NodeInfo { id: "b".to_owned(), cluster, ..NodeInfo::default() };
    scene.fake_peers.open("127.0.0.1:2", info);
    let join = JoinRequest { has_log: true, ..request("b", "127.0.0.1:2", 2) };
    assert_eq!(refusal(&scene.cluster.admit(&join)), "node b has the data of another cluster");
    assert!(scene.node.changes().is_empty());
}

#[test]
fn an_older_clone_of_a_directory_is_refused() {
    let dir = TempDir::new("admit-clones");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    scene.node.set_matched("b", 100);
    let moved = request("b", "127.0.0.1:9", 2);
    for response in [
        scene.admit_with_log(moved.clone(), 1, 99),
        // A longer log, whose end was removed in the original.
        scene.admit_with_log(moved.clone(), 0, 200),
        scene.admit(&moved),
        scene.admit(&request("b", "127.0.0.1:2", 2)),
    ] {
        assert!(
            refusal(&response).contains("acknowledged the log up to 100")
                && refusal(&response).contains("older clone")
        );
    }
    assert!(scene.node.changes().is_empty());
    assert!(matches!(scene.admit_with_log(moved, 1, 100), CallAnswer::Joined { .. }));
    assert!(matches!(scene.node.changes().as_slice(), [Change::SetAddress { .. }]));
}

#[test]
fn a_node_that_moves_during_writes_is_not_taken_for_an_older_clone() {
    let dir = TempDir::new("admit-busy");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    scene.node.set_matched("b", 100);
    // More is acknowledged between the two checks of the leader.
    let node = Arc::clone(&scene.node);
    scene.fake_peers.when_asked(move || node.set_matched("b", 150));
    assert!(matches!(
        scene.admit_with_log(request("b", "localhost:2", 2), 1, 120),
        CallAnswer::Joined { .. }
    ));
    assert!(matches!(scene.node.changes().as_slice(), [Change::SetAddress { .. }]));
}

#[test]
fn a_node_that_does_not_respond_at_its_address_is_refused_with_advice() {
    let dir = TempDir::new("admit-elsewhere");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1)]);
    let lost = request("b", "127.0.0.1:2", 2);
    let response = scene.cluster.admit(&lost);
    assert!(
        refusal(&response).starts_with("node b cannot be reached from node a")
            && refusal(&response).contains("-raft-adv-addr")
    );
    // Every machine calls itself `localhost`.
    scene.fake_peers.open("127.0.0.1:2", NodeInfo { id: "a".to_owned(), ..NodeInfo::default() });
    let response = scene.cluster.admit(&lost);
    assert!(
        refusal(&response).contains("leads to node a")
            && refusal(&response).contains("-raft-adv-addr")
    );
    assert!(scene.node.changes().is_empty());
}

#[test]
fn addresses_must_be_unique_and_resolvable() {
    let dir = TempDir::new("admit-addresses");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    let node = &scene.node;
    let duplicate = "found duplicate address in configuration: 127.0.0.1:2 is that of node b";
    for id in ["c", "a"] {
        let response = scene.admit(&request(id, "127.0.0.1:2", 1));
        assert!(refusal(&response).starts_with(duplicate), "{response:?}");
    }
    let response = scene.admit(&request("c", "no such host:1", 3));
    assert!(refusal(&response).starts_with("failed to resolve no such host: "), "{response:?}");
    assert!(node.changes().is_empty());
}

#[test]
fn a_follower_names_the_leader_and_changes_are_repeated_until_they_succeed() {
    let dir = TempDir::new("admit-followers");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    let (node, cluster) = (&scene.node, &scene.cluster);
    node.set_leader("b");
    for response in [
        scene.admit(&request("c", "127.0.0.1:3", 3)),
        cluster.remove("b"),
        cluster.step_down(None, true),
    ] {
        assert!(
            matches!(&response, CallAnswer::NotLeader { leader: Some(leader) } if leader.id == "b"),
            "{response:?}"
        );
    }
    node.set_leader("a");
    node.set_refusals(5);
    assert!(matches!(scene.admit(&request("c", "127.0.0.1:3", 3)), CallAnswer::Joined { .. }));
    node.set_refusals(1000);
    let response = cluster.remove("b");
    assert!(
        matches!(&response, CallAnswer::Failed(CallFailure { kind: FailureKind::NotReady, .. })),
        "{response:?}"
    );
}

#[test]
fn removals_have_the_expected_texts() {
    let dir = TempDir::new("admit-remove");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    let cluster = &scene.cluster;
    assert_eq!(cluster.remove("stranger"), CallAnswer::Done);
    assert_eq!(cluster.remove("b"), CallAnswer::Done);
    let response = cluster.remove("a");
    assert_eq!(refusal(&response), "need at least one voter in configuration: {[]}");
    // A leader that removes itself does not see the result.
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    let (node, cluster) = (&scene.node, &scene.cluster);
    let emptied = NodeInfo { id: "b".to_owned(), ..NodeInfo::default() };
    scene.fake_peers.open("127.0.0.1:2", emptied.clone());
    assert!(refusal(&cluster.remove("a")).contains("would end the quorum"));
    assert!(!cluster.removals().has_own(), "a refusal leaves no trace");
    scene.fake_peers.open("127.0.0.1:2", NodeInfo { cluster: Some(node.cluster()), ..emptied });
    node.forget_outcomes();
    assert_eq!(cluster.remove("a"), CallAnswer::Done);
}

#[test]
fn an_impossible_leadership_transfer_is_refused_at_once() {
    let dir = TempDir::new("admit-stepdown");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    let cluster = &scene.cluster;
    let to = |id: &str| Some(NodeId(id.into()));
    for wait in [false, true] {
        let response = cluster.step_down(to("a"), wait);
        assert_eq!(refusal(&response), "cannot step down to the current Leader");
        assert_eq!(refusal(&cluster.step_down(to("x"), wait)), "node not found in cluster");
    }
    assert_eq!(cluster.step_down(to("b"), true), CallAnswer::Done);
    let alone = FakeNode::leading(&[("a", "127.0.0.1:1", 1)]);
    let cluster = cluster_of("a", dir.path(), Some(alone));
    assert_eq!(cluster.step_down(None, false), CallAnswer::Done);
    assert_eq!(refusal(&cluster.step_down(None, true)), "cannot find peer");
}

#[test]
fn members_learn_their_cluster_and_other_nodes_do_not() {
    let dir = TempDir::new("admit-notify");
    let scene = Scene::new(&dir, &[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
    let (node, cluster) = (&scene.node, &scene.cluster);
    let ask = |call: Call| cluster.handle_call(call);
    let candidate = |id: &str, incarnation: u64| {
        let (id, address) = (id.to_owned(), "127.0.0.1:2".to_owned());
        Call::Notify(Candidate {
            id,
            address,
            incarnation: Incarnation(incarnation),
            refused: Vec::new(),
        })
    };
    assert_eq!(ask(candidate("b", 2)), CallAnswer::Joined { cluster: node.cluster() });
    assert_eq!(ask(candidate("b", 3)), CallAnswer::Done, "another life");
    assert_eq!(ask(candidate("c", 2)), CallAnswer::Done);
    let founder = NodeId("b".into());
    let membership = raft::Membership::new(node.configuration().members).expect("valid");
    let promise = Call::Promise { founder, cluster: raft::ClusterId(9), membership };
    assert!(refusal(&ask(promise)).contains("belongs to a cluster"));
    let starting = cluster_of("a", dir.path(), None);
    assert!(matches!(
        starting.handle_call(candidate("b", 2)),
        CallAnswer::Failed(CallFailure { kind: FailureKind::NotReady, .. })
    ));
}
