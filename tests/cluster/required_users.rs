//! A cluster remembers that it has users, so that a member which has lost `-auth` gives no data.

use crate::support::changes::Listener;
use crate::support::group::{Group, LIMIT, execute_until_done, status};
use crate::support::{Node, TempDir, poll};

const READ: &str = "/db/query?level=none&q=SELECT+v+FROM+t";

fn restart(group: &mut Group, at: usize, flags: &[&str]) {
    group.stop(at);
    group.replan(at, flags);
    group.spawn(at);
}

fn wait_for_status(node: &Node, path: &str, wanted: u16) {
    poll(&format!("status {wanted} from {path}"), LIMIT, || {
        node.client().get(path).ok().filter(|reply| reply.status == wanted)
    });
}

fn assert_serves_nothing(node: &Node) {
    poll("the refusal", LIMIT, || {
        node.client().get(READ).ok().filter(|reply| reply.text().contains("without -auth"))
    });
    for path in [READ, "/db/backup?noleader", "/db/changes", "/status", "/readyz"] {
        assert_eq!(node.client().get(path).expect("it answers").status, 503, "{path}");
    }
    wait_for_status(node, "/readyz?noleader", 200);
}

#[test]
fn users_are_turned_on_and_off_node_by_node_but_not_forgotten() {
    let dir = TempDir::new("required-users");
    let file = dir.path().join("users.json");
    std::fs::write(&file, r#"[{"username": "*", "perms": ["ready", "status", "join-read-only"]}]"#)
        .expect("writable");
    let auth = format!("-auth={}", file.display());
    let mut group = Group::start("required-users", 2, &[]);
    let [replica, absent] = [(); 2].map(|()| group.add(&["-raft-non-voter"]));
    execute_until_done(group.node(0), "CREATE TABLE t AS SELECT 1 AS v");
    group.assert_equal_copies(&["t"]);
    group.stop(absent);
    let live = "/db/changes?q=SELECT+v+FROM+t";
    let mut stream = Listener::connect(group.node(replica), live).expect("it has no users");

    restart(&mut group, 1, &[&auth]);
    wait_for_status(group.node(1), "/readyz", 200);
    wait_for_status(group.node(0), READ, 200);
    restart(&mut group, 0, &[&auth]);
    assert_serves_nothing(group.node(replica));
    let last = std::iter::from_fn(|| stream.next()).last().expect("an event").1;
    assert!(last.to_string().contains("without -auth"), "{last}");

    restart(&mut group, 1, &["-trust-network"]);
    assert_serves_nothing(group.node(1));
    group.node(1).wait_for_log("serves nothing");
    group.node(0).wait_for_alarms("node n2 serves nothing");

    restart(&mut group, 0, &[&auth, "-trust-network"]);
    for at in [1, replica] {
        wait_for_status(group.node(at), READ, 200);
    }
    assert_eq!(status(group.node(1), "upgrade.requires_users"), false);
}
