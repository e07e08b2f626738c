//! `-disco-mode=lan`: nodes on a network of their own, whose addresses nobody gives.

use super::tool::Tool;
use crate::support::group::LIMIT;
use crate::support::tools::ROOT;
use crate::support::{Client, TempDir, needs, poll};
use ferrolite_base::tls::ClusterKey;
use serde_json::Value;
use std::fs::File;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::process::Command;

/// Machines that are joined by a switch. Each is a network namespace with an interface `eth0`.
struct Network {
    name: String,
    machines: usize,
}

fn ip(words: &str) {
    let output = Command::new("ip").args(words.split(' ')).output();
    let output = output.expect("it is installed");
    assert!(output.status.success(), "ip {words}: {}", String::from_utf8_lossy(&output.stderr));
}

impl Network {
    fn new(name: &str, machines: usize) -> Network {
        let network = Network { name: format!("fl{}{name}", std::process::id()), machines };
        let switch = network.machine(0);
        ip(&format!("netns add {switch}"));
        ip(&format!("-n {switch} link add switch type bridge"));
        ip(&format!("-n {switch} link set switch up"));
        for number in 1..=machines {
            let machine = network.machine(number);
            ip(&format!("netns add {machine}"));
            ip(&format!("-n {machine} link set lo up"));
            ip(&format!(
                "-n {switch} link add port{number} type veth peer name eth0 netns {machine}"
            ));
            ip(&format!("-n {switch} link set port{number} master switch up"));
            ip(&format!("-n {machine} link set eth0 up"));
        }
        network
    }

    fn machine(&self, number: usize) -> String {
        format!("{}-{number}", self.name)
    }

    fn give_address(&self, number: usize, address: &str) {
        ip(&format!("-n {} address add {address} dev eth0", self.machine(number)));
    }

    fn take_address(&self, number: usize, address: &str) {
        ip(&format!("-n {} address del {address} dev eth0", self.machine(number)));
    }

    /// Starts a node with the same command as on every other machine.
    fn start(&self, number: usize, dir: &TempDir, key: &str, expect: usize) -> Tool {
        let path = |kind: &str| dir.path().join(format!("{number}.{kind}"));
        let log = File::options().create(true).append(true).open(path("log")).expect("writable");
        let mut command = Command::new("ip");
        command
            .args([
                "netns",
                "exec",
                &self.machine(number),
                env!("CARGO_BIN_EXE_ferrolite"),
                "serve",
            ])
            .args(["-trust-network", "-disco-mode", "lan", "-cluster-key"])
            .arg(dir.path().join(key))
            .args(["-bootstrap-expect", &expect.to_string()])
            .arg(path("data"))
            .stdout(log.try_clone().expect("a descriptor is free"))
            .stderr(log);
        Tool::start(&mut command)
    }

    /// Sends a request from the machine to itself. `None`: no answer.
    fn ask(&self, number: usize, method: &str, path: &str, body: &str) -> Option<(u16, String)> {
        let space =
            File::open(format!("/run/netns/{}", self.machine(number))).expect("it is there");
        let ask = move || {
            // SAFETY: a plain system call with an open descriptor. It moves only this thread.
            let moved = unsafe { libc::setns(space.as_raw_fd(), libc::CLONE_NEWNET) };
            assert_eq!(moved, 0, "a thread can enter a network namespace");
            let mut client = Client::of(SocketAddr::from(([127, 0, 0, 1], 4001)));
            let reply = client.call(method, path, &[], body.as_bytes()).ok()?;
            Some((reply.status, reply.text()))
        };
        std::thread::scope(|scope| scope.spawn(ask).join().expect("it does not panic"))
    }

    fn write(&self, number: usize, statement: &str) {
        poll("a write", LIMIT, || {
            let body = serde_json::json!([statement]).to_string();
            let (status, text) = self.ask(number, "POST", "/db/execute", &body)?;
            (status == 200 && !text.contains("error")).then_some(())
        });
    }

    /// A part of the node's `/status`. It is null if the node does not answer.
    fn status(&self, number: usize, key: &str) -> Value {
        let reply = self.ask(number, "GET", &format!("/status?key={key}"), "");
        reply.and_then(|(_, text)| serde_json::from_str(&text).ok()).unwrap_or_default()
    }

    /// The Raft addresses of all reachable members, sorted, once there are `count`.
    fn members(&self, number: usize, count: usize) -> Vec<String> {
        poll(&format!("{count} members at machine {number}"), LIMIT, || {
            let (_, text) = self.ask(number, "GET", "/nodes", "")?;
            let nodes: Value = serde_json::from_str(&text).ok()?;
            let nodes = nodes.as_object()?.values();
            let reachable = nodes.filter(|node| node["reachable"] == true);
            let mut found: Vec<String> =
                reachable.filter_map(|node| Some(node["addr"].as_str()?.to_owned())).collect();
            found.sort();
            (found.len() == count).then_some(found)
        })
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for number in 0..=self.machines {
            let _ = Command::new("ip").args(["netns", "del", &self.machine(number)]).status();
        }
    }
}

fn write_key(dir: &TempDir, name: &str) {
    let key = ClusterKey::generate().expect("the system has random numbers");
    std::fs::write(dir.path().join(name), key.to_line()).expect("writable");
}

#[test]
fn a_node_with_only_the_new_key_finds_a_cluster_that_was_started_with_the_old_one() {
    needs!("ip", ROOT);
    let (network, dir) = (Network::new("k", 3), TempDir::new("lan-keys"));
    for number in 1..=3 {
        network.give_address(number, &format!("10.7.1.{number}/24"));
    }
    write_key(&dir, "ours");
    write_key(&dir, "new");
    let old: Vec<Tool> = (1..=2).map(|number| network.start(number, &dir, "ours", 2)).collect();
    network.members(1, 2);
    std::fs::copy(dir.path().join("new"), dir.path().join("ours")).expect("writable");
    for (tool, number) in old.iter().zip(1..) {
        tool.signal(libc::SIGHUP);
        let log = || std::fs::read_to_string(dir.path().join(format!("{number}.log"))).ok();
        poll("the new key", LIMIT, || log()?.contains("cluster key read again").then_some(()));
    }
    let _new = network.start(3, &dir, "new", 2);
    network.members(3, 3);
}

#[test]
fn nodes_with_one_key_find_each_other_and_no_others() {
    needs!("ip", ROOT);
    let (network, dir) = (Network::new("a", 5), TempDir::new("lan"));
    write_key(&dir, "ours");
    write_key(&dir, "theirs");
    // Addresses that machines give themselves when there is no DHCP.
    for number in [1, 2, 4, 5] {
        network.give_address(number, &format!("169.254.7.{number}/16"));
    }
    let _ours: Vec<Tool> = (1..=3).map(|number| network.start(number, &dir, "ours", 3)).collect();
    let _theirs: Vec<Tool> =
        (4..=5).map(|number| network.start(number, &dir, "theirs", 2)).collect();
    assert_eq!(network.members(4, 2), ["169.254.7.4:4002", "169.254.7.5:4002"]);
    // The third machine gets its network after the start.
    let log = || std::fs::read_to_string(dir.path().join("3.log")).unwrap_or_default();
    poll("the third node to wait", LIMIT, || log().contains("has no network yet").then_some(()));
    network.give_address(3, "169.254.7.3/16");
    let all = ["169.254.7.1:4002", "169.254.7.2:4002", "169.254.7.3:4002"];
    assert_eq!(network.members(1, 3), all);
    network.write(2, "CREATE TABLE t(x)");

    // All get other addresses, as from a new router.
    for number in 1..=3 {
        network.give_address(number, &format!("10.7.0.{number}/24"));
        network.take_address(number, &format!("169.254.7.{number}/16"));
    }
    poll("the members at their new addresses", LIMIT, || {
        (network.members(3, 3) == ["10.7.0.1:4002", "10.7.0.2:4002", "10.7.0.3:4002"]).then_some(())
    });
    network.write(3, "INSERT INTO t VALUES(1)");
}

#[test]
fn a_blocked_link_between_followers_raises_an_alarm_and_a_dead_follower_does_not() {
    needs!("ip", ROOT);
    let network = Network::new("b", 4);
    let dir = TempDir::new("lan-blocked");
    write_key(&dir, "ours");
    let mut nodes = Vec::new();
    for number in 1..=4 {
        network.give_address(number, &format!("10.7.2.{number}/24"));
        nodes.push(network.start(number, &dir, "ours", 4));
    }
    (1..=4).for_each(|number| drop(network.members(number, 4)));
    let rule = |verb| {
        let machine = network.machine(2);
        ip(&format!("-n {machine} rule {verb} to 10.7.2.3 ipproto tcp dport 4002 prohibit"));
    };
    // Only the first node can lead from now on, because the others lack a vote.
    rule("add");
    nodes.pop();
    let alarms = |number| network.status(number, "alarms").to_string();
    let id = |number| network.status(number, "store.node_id").as_str().expect("an id").to_owned();
    let text = format!("node {} cannot connect to node {} at 10.7.2.3:4002", id(2), id(3));
    poll("the alarm", LIMIT, || alarms(2).contains(&text).then_some(()));
    rule("del");
    poll("its end", LIMIT, || (!alarms(2).contains("link_blocked")).then_some(()));
    let log = std::fs::read_to_string(dir.path().join("3.log")).expect("readable");
    assert!(!log.contains("although the leader can"), "{log}");
}

#[test]
fn nodes_return_from_another_interface_after_a_late_lease_and_an_outage() {
    needs!("ip", ROOT);
    let network = Network::new("r", 2);
    let dir = TempDir::new("lan-return");
    write_key(&dir, "ours");
    let on_both = |words: &str| {
        (1..=2).for_each(|number| ip(&format!("-n {} {words}", network.machine(number))));
    };
    let await_hotspot = || {
        let has_it = |number| {
            let log = std::fs::read_to_string(dir.path().join(format!("{number}.log")));
            let log = log.unwrap_or_default();
            log.rsplit_once(", advertising ").is_some_and(|(_, last)| last.starts_with("10.42.0.1"))
        };
        poll("the other interface", LIMIT, || (1..=2).all(has_it).then_some(()));
    };
    let await_lan = || {
        let has_it = |it| network.status(it, "cluster.addr") == format!("10.7.3.{it}:4002");
        poll("the LAN", LIMIT, || (1..=2).all(has_it).then_some(()));
        (1..=2).for_each(|number| network.write(number, "CREATE TABLE IF NOT EXISTS t(x)"));
    };
    on_both("link add ap0 up type veth peer name air");
    on_both("link set air up");
    on_both("address add 10.42.0.1/24 dev ap0");
    let mut nodes: Vec<Tool> = (1..=2).map(|it| network.start(it, &dir, "ours", 2)).collect();
    await_hotspot();
    (1..=2).for_each(|number| network.give_address(number, &format!("10.7.3.{number}/24")));
    await_lan();

    // Even the default route now misleads, and one node is restarted during the outage.
    on_both("link set eth0 down");
    on_both("route add default dev ap0");
    nodes.pop();
    nodes.push(network.start(2, &dir, "ours", 2));
    await_hotspot();
    poll("both to serve", LIMIT, || {
        (1..=2).all(|it| network.status(it, "cluster.addr") == "10.42.0.1:4002").then_some(())
    });
    on_both("link set eth0 up");
    await_lan();
}

#[test]
fn a_lone_node_keeps_its_address_when_the_default_route_moves() {
    needs!("ip", ROOT);
    let network = Network::new("l", 1);
    let dir = TempDir::new("lan-lone");
    write_key(&dir, "ours");
    let change = |words: &str| ip(&format!("-n {} {words}", network.machine(1)));
    network.give_address(1, "10.7.4.1/24");
    change("route add default dev eth0");
    let _node = network.start(1, &dir, "ours", 1);
    let assert_stays = |seconds| {
        network.write(1, "CREATE TABLE IF NOT EXISTS t(x)");
        std::thread::sleep(std::time::Duration::from_secs(seconds));
        assert_eq!(network.status(1, "cluster.addr"), "10.7.4.1:4002");
    };
    assert_stays(2);
    change("link add modem up type veth peer name air");
    change("link set air up");
    change("address add 10.42.0.1/24 dev modem");
    change("route replace default dev modem");
    assert_stays(8);
}
