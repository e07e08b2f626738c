//! The extensions in force change while the nodes run. No real node can be made to do this at a
//! chosen moment, so this one runs in the process of the test.

use crate::support::net_kit::TestNode;
use crate::support::{TempDir, poll};
use ferrolite_base::command::{Action, Extension, Extensions};
use ferrolite_base::config::{RaftTiming, SnapshotConfig};
use ferrolite_replica::node::upgrade::extensions;
use ferrolite_replica::node::{Node, NodeOptions, Origin, Store};
use raft::{ClusterId, Incarnation, Member, Membership, NodeId, Suffrage};
use std::path::Path;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);

/// A node that is its whole cluster.
fn start(dir: &Path, net: &TestNode) -> Node {
    let (second, incarnation) = (Duration::from_secs(1), Incarnation(1));
    let options = NodeOptions {
        data_dir: dir.to_owned(),
        node_id: "a".to_owned(),
        raft_address: net.address.clone(),
        foreign_keys: false,
        readers_max: 0,
        read_timeout: LIMIT,
        wal_segment_bytes: 1 << 20,
        apply_timeout: LIMIT,
        retires_when_removed: false,
        timing: RaftTiming {
            heartbeat_timeout: second,
            election_timeout: second,
            leader_lease_timeout: second,
            commit_timeout: second,
        },
        snapshot: SnapshotConfig { entries: 1000, wal_bytes: None, interval: second },
        skip_entry: None,
        is_archived: false,
        disk_free_min: 0,
    };
    let address = net.address.as_str().into();
    let member = Member { id: NodeId("a".into()), incarnation, suffrage: Suffrage::Voter, address };
    let membership = Membership::new(vec![member]).expect("one voter");
    let origin = Origin::Formed { cluster: ClusterId(1), membership };
    let lock = Node::lock(dir).expect("the directory is new");
    let mut store = Store::open(lock, options, origin).expect("it can be made");
    let recovered = store.recovered().expect("it is empty");
    Node::start(store, recovered, incarnation, net.handle.clone()).expect("it starts")
}

#[test]
fn nodes_agree_again_when_other_extensions_come_into_force_later() {
    let dir = TempDir::new("extensions-later");
    let mut net = TestNode::start_unformed("a");
    let node = start(dir.path(), &net);
    let handle = node.handle();
    extensions::agree(handle.clone(), net.handle.clone(), "a".to_owned()).expect("a thread");
    let since = || handle.shared().applier.extensions.lock().since;
    for _ in 0..2 {
        let library = Extension { name: "other.so".to_owned(), hash: [7; 32] };
        let others = Extensions { libraries: vec![library], trusted: Vec::new() };
        let (done_tx, done_rx) = std::sync::mpsc::channel();
        poll("the node to lead", LIMIT, || handle.is_leader().then_some(()));
        let done = move |applied: Result<_, _>| done_tx.send(applied.is_ok()).expect("it waits");
        handle.propose(Action::UseExtensions(others), Box::new(done));
        assert_eq!(done_rx.recv_timeout(LIMIT), Ok(true));
        // The flags of this process name none.
        poll("none to be in force", LIMIT, || (since().0 == 0).then_some(()));
    }
    node.stop();
    net.stop();
}
