//! What both key-value services must give.

use crate::support::group::{Group, LIMIT, cluster_id, status};
use crate::support::node::free_port;
use crate::support::{Launch, TempDir, poll};
use serde_json::{Value, json};

/// A service, as an operator sees it.
pub trait Service {
    /// The value of a key.
    fn read(&self, key: &str) -> Option<String>;
}

/// Starts three nodes at once, loses the leader and the service, and adds nodes.
pub fn forms_and_follows_its_leader(service: &dyn Service, mode: &str, config: &str) {
    let mut group = Group::plan(mode);
    for at in 0..5 {
        let id = format!("-node-id=n{}", at + 1);
        let (mode, config) = (format!("-disco-mode={mode}"), format!("-disco-config={config}"));
        let mut flags = vec![id.as_str(), &mode, &config, "-disco-key=my db/1"];
        if at == 4 {
            flags.push("-raft-non-voter");
        }
        group.launches.push(Launch::new(&group.data(at), &flags));
        group.nodes.push(None);
    }
    for at in 0..3 {
        group.spawn(at);
    }
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
    }
    group.wait_voters(3);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);

    let named = |group: &Group| {
        let leader = group.leader();
        let expected = json!({
            "id": format!("n{}", leader + 1),
            "api_addr": format!("http://127.0.0.1:{}", group.launches[leader].http_port),
            "addr": group.raft_address(leader),
        });
        poll("the key to name the leader", LIMIT, || {
            let value: Value = serde_json::from_str(&service.read("my db/1/leader")?).ok()?;
            (value == expected).then_some(())
        });
        leader
    };
    let first = named(&group);
    group.node(first).wait_for_log("[disco] ");
    group.node(first).wait_for_log("no preexisting nodes, registering with discovery service");
    group.node(first).wait_for_log("updated Leader API address to http://127.0.0.1:");
    let disco = status(group.node(first), "disco");
    assert_eq!(disco["mode"], mode);
    assert_eq!(disco["register_interval"], json!(3_000_000_000u64));
    assert_eq!(disco["report_interval"], json!(10_000_000_000u64));
    assert!(disco["last_contact"].as_str().is_some_and(|time| time.starts_with("20")));

    group.kill(first);
    assert_ne!(named(&group), first);
    group.restart(first);
    group.node(first).wait_for_log("preexisting node configuration detected, not registering");
    for at in 3..5 {
        group.restart(at);
    }
    group.wait_voters(4);
    group.assert_equal_copies(&["t"]);
    group.node(4).wait_for_log("discovery service returned 127.0.0.1:");
}

/// All nodes start at new addresses, and a node of another cluster has the old one of the leader.
pub fn comes_back_after_all_have_moved(service: &dyn Service, mode: &str, config: &str) {
    let mut group = Group::plan(&format!("{mode}-moved"));
    let (mode, config) = (format!("-disco-mode={mode}"), format!("-disco-config={config}"));
    for at in 0..4 {
        let role = format!("-raft-non-voter={}", at == 3);
        group.launches.push(group.launch(at, &[&mode, &config, &role, "-join-interval=200ms"]));
        group.nodes.push(None);
        group.restart(at);
    }
    group.wait_voters(3);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    let cluster = cluster_id(group.node(0));
    let mut stranger = Launch::new(&group.data(9), &["-node-id=stranger"]);
    stranger.raft_port = group.launches[group.leader()].raft_port;

    (0..4).for_each(|at| group.kill(at));
    let stranger = stranger.start();
    stranger.execute(r#"["CREATE TABLE other(x)"]"#);
    for at in 0..4 {
        group.launches[at].raft_port = free_port();
        group.spawn(at);
    }
    group.nodes.iter_mut().flatten().for_each(|node| node.wait_ready());
    let addresses = |node| {
        let members = status(node, "store.nodes");
        let addresses = members.as_array().into_iter().flatten().map(|it| it["addr"].to_string());
        std::collections::BTreeSet::from_iter(addresses)
    };
    let expected = (0..4).map(|at| json!(group.raft_address(at)).to_string()).collect();
    poll("the new addresses", LIMIT, || (addresses(group.node(0)) == expected).then_some(()));
    poll("the key to name the leader", LIMIT, || {
        let value: Value = serde_json::from_str(&service.read("rqlite/leader")?).ok()?;
        (value["addr"] == group.raft_address(group.leader())).then_some(())
    });
    group.node(3).execute(r#"["INSERT INTO t VALUES(2)"]"#);
    group.assert_equal_copies(&["t"]);
    assert_eq!(group.node(1).number("SELECT sum(x) FROM t"), 3);
    assert_eq!(cluster_id(group.node(2)), cluster);
    assert_eq!(addresses(&stranger).len(), 1);
}

#[test]
fn a_wrong_configuration_stops_the_start_and_is_explained() {
    let dir = TempDir::new("disco-mistakes");
    for (mode, config, text) in [
        ("dns", "{", "clustering failure: error reading DNS configuration: "),
        ("dns-srv", r#"{"name":5}"#, "error reading DNS configuration: \"name\" must be a text"),
        (
            "consul-kv",
            r#"{"address":"http://c:1","token":"s3cret"}"#,
            "failed to start discovery service: create Consul config: address should not contain HTTP or HTTPS",
        ),
        (
            "etcd-kv",
            r#"{"endpoints":"e:1"}"#,
            "failed to start discovery service: create etcd config: \"endpoints\" must be a list of texts",
        ),
    ] {
        // Voters that use DNS must say how many they are.
        let expected = if mode.starts_with("dns") { 3 } else { 0 };
        let flags = [
            format!("-disco-mode={mode}"),
            format!("-disco-config={config}"),
            format!("-bootstrap-expect={expected}"),
        ];
        let flags = flags.each_ref().map(String::as_str);
        let exit = Launch::new(&dir.path().join("n1"), &flags).spawn().wait_exit();
        assert_eq!(exit.code, Some(1), "{config}");
        assert!(exit.log.contains(text) && !exit.log.contains("s3cret"), "{}", exit.log);
    }
}
