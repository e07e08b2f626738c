//! `-disco-mode=consul-kv`, with a real Consul that enforces ACLs.

use super::registry::{Service, comes_back_after_all_have_moved, forms_and_follows_its_leader};
use super::tool::{Tool, wait_for_alarm};
use crate::support::group::LIMIT;
use crate::support::node::free_port;
use crate::support::{Client, Launch, TempDir, needs, poll};
use serde_json::json;
use std::process::{Command, Stdio};

const TOKEN: &str = "5f1c7a52-93d4-4c0e-8b6a-2e7d90c41a3b";

struct Agent {
    _tool: Tool,
    dir: TempDir,
    port: u16,
}

impl Agent {
    fn start() -> Agent {
        let (dir, port) = (TempDir::new("consul"), free_port());
        let config = json!({
            "node_name": "c", "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1",
            "disable_update_check": true, "connect": {"enabled": false},
            "ports": {
                "http": port, "server": free_port(), "serf_lan": free_port(),
                "serf_wan": -1, "dns": -1, "grpc": -1,
            },
            "primary_datacenter": "dc1",
            "acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": TOKEN}},
        });
        let file = dir.path().join("consul.json");
        std::fs::write(&file, config.to_string()).expect("writable");
        let mut command = Command::new("consul");
        command.args(["agent", "-dev", "-config-file"]).arg(file).stdout(Stdio::null());
        let agent = Agent { _tool: Tool::start(&mut command), dir, port };
        poll("Consul", LIMIT, || agent.call("PUT", "ready"));
        agent
    }

    fn call(&self, method: &str, key: &str) -> Option<String> {
        let path = format!("/v1/kv/{}?raw", key.replace(' ', "%20"));
        let reply = Client::new(self.port).call(method, &path, &[("X-Consul-Token", TOKEN)], b"");
        reply.ok().filter(|reply| reply.status == 200).map(|reply| reply.text())
    }
}

impl Service for Agent {
    fn read(&self, key: &str) -> Option<String> {
        self.call("GET", key)
    }
}

#[test]
fn a_cluster_forms_and_follows_its_leader() {
    needs!("consul");
    let agent = Agent::start();
    let address = format!("127.0.0.1:{}", agent.port);
    let config = json!({"address": address, "datacenter": "dc1", "token": TOKEN});
    forms_and_follows_its_leader(&agent, "consul-kv", &config.to_string());
}

#[test]
fn a_cluster_comes_back_after_all_nodes_have_moved() {
    needs!("consul");
    let agent = Agent::start();
    let config = json!({"address": format!("127.0.0.1:{}", agent.port), "token": TOKEN});
    comes_back_after_all_have_moved(&agent, "consul-kv", &config.to_string());
}

#[test]
fn a_member_with_a_revoked_token_serves_and_has_an_alarm_until_it_gets_a_new_one() {
    needs!("consul");
    let agent = Agent::start();
    let file = agent.dir.path().join("token");
    let give = |token: &str| std::fs::write(&file, format!("{token}\n")).expect("writable");
    let launch = Launch::new(&agent.dir.path().join("n1"), &["-disco-mode=consul-kv"])
        .env("CONSUL_HTTP_ADDR", format!("http://127.0.0.1:{}/", agent.port))
        .env("CONSUL_HTTP_TOKEN_FILE", &file);
    give(TOKEN);
    launch.start().execute(r#"["CREATE TABLE t(x)"]"#);
    give("revoked");
    let node = launch.start();
    node.execute(r#"["INSERT INTO t VALUES(1)"]"#);
    wait_for_alarm(&node, "HTTP status 403");
    give(TOKEN);
    wait_for_alarm(&node, "no alarms");
}
