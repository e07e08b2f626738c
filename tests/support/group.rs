//! Several nodes on loopback, each a real process.

use crate::support::{Launch, Node, Reply, Settings, TempDir, node, poll};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

/// Far above the required times, so that a slow machine does not fail a test.
pub const LIMIT: Duration = Duration::from_secs(90);
/// With these timeouts a busy machine causes no election. A transfer is as quick as ever, and a
/// killed leader is replaced in half a second, because its connections close.
pub const STEADY: [&str; 3] =
    ["-raft-leader-lease-timeout=3s", "-raft-heartbeat-timeout=3s", "-raft-election-timeout=3s"];
/// For a test that no election may disturb, even if a thread stalls for several seconds.
pub const PATIENT: [&str; 3] =
    ["-raft-leader-lease-timeout=15s", "-raft-heartbeat-timeout=15s", "-raft-election-timeout=15s"];
/// For a node whose join is refused. One attempt is too few: it ends after a second, answered or
/// not.
pub const FEW_JOINS: [&str; 2] = ["-join-attempts=3", "-join-interval=10ms"];
/// On a busy machine an attempt can time out after the leader has added the node. With the default
/// interval, that member would then be missing for three seconds.
const PROMPT_JOINS: [&str; 2] = ["-join-attempts=150", "-join-interval=100ms"];

/// Nodes `n1`, `n2`, ... of one cluster, with [`STEADY`] timeouts unless the test opts out.
pub struct Group {
    timeouts: &'static [&'static str],
    /// The flags from the table of settings, if the test has opted in.
    drawn: Vec<String>,
    mutant: &'static str,
    pub launches: Vec<Launch>,
    pub nodes: Vec<Option<Node>>,
    /// The last field: the nodes must be dead before their directories go.
    dir: TempDir,
}

impl Group {
    /// Starts `n1`, which bootstraps the cluster. The others join through `n1`, one after the
    /// other.
    pub fn start(name: &str, count: usize, flags: &[&str]) -> Group {
        Group::plan(name).with_nodes(count, flags)
    }

    /// The same with the server's default timeouts, for tests that wait for timeouts to elect a
    /// leader. They must tolerate an election at any moment.
    pub fn for_failover(name: &str, count: usize, flags: &[&str]) -> Group {
        Group::plan_for_failover(name).with_nodes(count, flags)
    }

    /// Gives these settings to all later nodes, except for the flags that begin with one of `own`.
    pub fn with_settings(mut self, settings: &Settings, own: &[&str]) -> Group {
        let drawn = settings.flags(node::program().as_ref(), self.dir.path(), own);
        self.drawn = drawn.expect("the settings");
        self
    }

    /// Switches this deliberate fault on in all later nodes.
    pub fn with_mutant(self, mutant: &'static str) -> Group {
        Group { mutant, ..self }
    }

    /// Whether those settings have a flag that begins like this.
    pub fn has_drawn(&self, flag: &str) -> bool {
        self.drawn.iter().any(|it| it.starts_with(flag))
    }

    pub fn with_nodes(mut self, count: usize, flags: &[&str]) -> Group {
        for _ in 0..count {
            self.add(flags);
        }
        self.wait_voters(count);
        self
    }

    /// Prepares directories and ports without starting a process.
    pub fn plan(name: &str) -> Group {
        let dir = TempDir::new(name);
        Group {
            timeouts: &STEADY,
            drawn: Vec::new(),
            mutant: "",
            dir,
            launches: Vec::new(),
            nodes: Vec::new(),
        }
    }

    /// See [`Group::for_failover`].
    pub fn plan_for_failover(name: &str) -> Group {
        Group { timeouts: &[], ..Group::plan(name) }
    }

    /// How to start node `at` on new ports, with its ID and the timeouts of the group.
    pub fn launch(&self, at: usize, flags: &[&str]) -> Launch {
        let id = format!("-node-id=n{}", at + 1);
        let drawn = Vec::from_iter(self.drawn.iter().map(String::as_str));
        let flags = [&[id.as_str()], &drawn[..], self.timeouts, flags].concat();
        match (Launch::new(&self.data(at), &flags), self.mutant) {
            (launch, "") => launch,
            (launch, mutant) => launch.env("FERROLITE_MUTANT", mutant),
        }
    }

    /// The directory of node `at`.
    pub fn data(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("n{}", at + 1))
    }

    pub fn raft_address(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.launches[at].raft_port)
    }

    /// Starts one more node, which joins through the first running node.
    pub fn add(&mut self, flags: &[&str]) -> usize {
        self.add_launch(self.next_launch(flags))
    }

    /// How [`Group::add`] would start its node.
    pub fn next_launch(&self, flags: &[&str]) -> Launch {
        let at = self.launches.len();
        let join = (at > 0).then(|| format!("-join={}", self.raft_address(0)));
        let flags = [join.as_deref().as_slice(), &PROMPT_JOINS, flags].concat();
        self.launch(at, &flags)
    }

    pub fn add_launch(&mut self, launch: Launch) -> usize {
        self.nodes.push(Some(launch.start()));
        self.launches.push(launch);
        self.launches.len() - 1
    }

    pub fn node(&self, at: usize) -> &Node {
        self.nodes[at].as_ref().expect("the node runs")
    }

    pub fn kill(&mut self, at: usize) {
        self.nodes[at].take().expect("the node runs").kill9();
    }

    pub fn stop(&mut self, at: usize) {
        let exit = self.nodes[at].take().expect("the node runs").terminate();
        assert_eq!(exit.code, Some(0), "{}", exit.log);
    }

    pub fn restart(&mut self, at: usize) {
        self.nodes[at] = Some(self.launches[at].start());
    }

    /// Like the function above, for a node that will not become ready because of other nodes or a
    /// fault.
    pub fn spawn(&mut self, at: usize) {
        self.nodes[at] = Some(self.launches[at].spawn());
    }

    /// Changes the flags of a stopped node. Its ports stay the same.
    pub fn replan(&mut self, at: usize, flags: &[&str]) {
        let (http_port, raft_port) = (self.launches[at].http_port, self.launches[at].raft_port);
        let mut launch = self.launch(at, flags);
        (launch.http_port, launch.raft_port) = (http_port, raft_port);
        self.launches[at] = launch;
    }

    /// Stops all nodes, empties some, and gives all a full `peers.json`.
    pub fn lose_volumes(&mut self, lost: &[usize]) {
        let peer = |at| json!({"id": format!("n{}", at + 1), "address": self.raft_address(at)});
        let peers: Vec<_> = (0..self.nodes.len()).map(peer).collect();
        for at in 0..peers.len() {
            self.nodes[at] = None;
            if lost.contains(&at) {
                std::fs::remove_dir_all(self.data(at)).expect("it is there");
            }
            let dir = self.data(at).join("raft");
            std::fs::create_dir_all(&dir).expect("writable");
            std::fs::write(dir.join("peers.json"), json!(peers).to_string()).expect("writable");
        }
    }

    fn running(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.nodes.iter().enumerate().filter_map(|(at, node)| node.as_ref().map(|node| (at, node)))
    }

    /// Waits until all running nodes agree on the leader and returns it.
    pub fn leader(&self) -> usize {
        poll("one leader that all nodes agree on", LIMIT, || {
            let ids: Vec<_> = self.running().map(|(_, node)| leader_id(node)).collect();
            let first = ids.first()?.clone()?;
            let agreed = ids.iter().all(|id| id.as_ref() == Some(&first));
            let at = self.running().find(|(at, _)| format!("n{}", at + 1) == first)?.0;
            agreed.then_some(at)
        })
    }

    /// Returns a running node that is not the leader.
    pub fn follower(&self) -> usize {
        let leader = self.leader();
        self.running().map(|(at, _)| at).find(|at| *at != leader).expect("there are several")
    }

    pub fn wait_voters(&self, count: usize) {
        poll("all voters", LIMIT, || {
            let all = self.running().all(|(_, node)| voters(node) == count);
            all.then_some(())
        });
    }

    /// Waits until every running node has applied the log of the leader, then compares all rows of
    /// `tables`. A subquery may stand for a table that is too large for that.
    pub fn assert_equal_copies(&self, tables: &[&str]) {
        let leader = self.node(self.leader());
        // A new leader may not have applied the last writes of its predecessor yet.
        let logged = status(leader, "store.raft.last_log_index").as_u64().expect("a number");
        let goal = logged.max(applied(leader));
        for (at, node) in self.running() {
            poll(&format!("n{} to apply {goal}", at + 1), LIMIT, || {
                (applied(node) >= goal).then_some(())
            });
        }
        for table in tables {
            // A node that has just got a snapshot may still refuse reads.
            let served = |node| Some(read_locally(node, table)).filter(|it| it.status != 503);
            let read = |node| poll("a local read", LIMIT, || served(node)).json();
            let dumps: Vec<_> = self.running().map(|(at, node)| (at, read(node))).collect();
            for (at, dump) in &dumps {
                let first = &dumps[0].1;
                assert_eq!(
                    rows_of(dump),
                    rows_of(first),
                    "{table} on n{}: {dump}, {first}",
                    at + 1
                );
            }
        }
    }
}

pub fn status(node: &Node, key: &str) -> Value {
    let reply = node.client().get(&format!("/status?key={key}")).expect("the node answers");
    reply.json()
}

pub fn cluster_id(node: &Node) -> String {
    status(node, "lineage.cluster").as_str().expect("an ID").to_owned()
}

pub fn applied(node: &Node) -> u64 {
    status(node, "store.raft.applied_index").as_u64().unwrap_or(0)
}

fn leader_id(node: &Node) -> Option<String> {
    let reply = node
        .client()
        .with_timeout(Duration::from_secs(5))
        .get("/status?key=store.leader.node_id")
        .ok()?;
    reply.json().as_str().filter(|id| !id.is_empty()).map(str::to_owned)
}

pub fn voters(node: &Node) -> usize {
    let nodes = status(node, "store.nodes");
    nodes.as_array().map_or(0, |nodes| nodes.iter().filter(|n| n["suffrage"] == "voter").count())
}

pub fn local_rows(node: &Node, table: &str) -> Value {
    rows_of(&read_locally(node, table).json())
}

fn read_locally(node: &Node, table: &str) -> Reply {
    let body = format!("[\"SELECT * FROM {table} ORDER BY 1\"]");
    node.client().post("/db/query?level=none", &body).expect("the node answers")
}

/// There are no results if the node refuses the whole request.
fn rows_of(response: &Value) -> Value {
    response["results"].get(0).map_or(Value::Null, |result| result["values"].clone())
}

pub fn query(node: &Node, params: &str, sql: &str) -> Value {
    let body = serde_json::json!([sql]).to_string();
    let reply =
        node.client().post(&format!("/db/query?{params}"), &body).expect("the node answers");
    assert_eq!(reply.status, 200, "{sql}: {}", reply.text());
    reply.json()
}

/// Repeats a write until it is acknowledged. The statement may therefore run twice.
pub fn execute_until_done(node: &Node, statement: &str) {
    let body = serde_json::json!([statement]).to_string();
    poll("a successful write", LIMIT, || {
        let reply = node.client().post("/db/execute", &body).ok()?;
        (reply.status == 200 && !reply.text().contains("\"error\"")).then_some(())
    });
}

/// Waits for a check that covers so many nodes, and fails if they differ.
pub fn verify_equal_among(group: &Group, nodes: usize) {
    poll("a complete check", LIMIT, || {
        let reply = group.node(0).client().with_timeout(LIMIT).post("/verify", "").ok()?;
        let report: Value = serde_json::from_slice(&reply.body).ok()?;
        assert_ne!(report["equal"], json!(false), "{report}");
        (report["nodes"].as_object()?.len() == nodes && report["equal"] == json!(true))
            .then_some(())
    });
}
