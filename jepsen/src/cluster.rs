//! Several `Machine`s on loopback whose nodes form one cluster, and waits for its states.
//!
//! A cluster belongs to one thread. Dropping it kills all its processes.

use crate::machine::{Machine, common_index, join_flags};
use crate::proxy::Network;
use crate::shim::Env;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest wait for things that a healthy cluster does in one or two seconds.
pub const HEALTHY_LIMIT: Duration = Duration::from_secs(60);
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// The settings of a cluster.
#[derive(Clone)]
pub struct Plan {
    pub server: PathBuf,
    pub dir: PathBuf,
    pub nodes: usize,
    /// How many more directories and ports are reserved for nodes that may be added later.
    pub spares: usize,
    /// Whether the nodes are connected through proxies that can cut the links.
    pub proxied: bool,
    /// Additional flags for every node.
    pub flags: Vec<String>,
}

impl Plan {
    /// A cluster without spares and proxies.
    pub(crate) fn new(server: &Path, dir: &Path, nodes: usize, flags: Vec<String>) -> Plan {
        Plan { server: server.into(), dir: dir.into(), nodes, spares: 0, proxied: false, flags }
    }
}

/// How one node differs from the others.
#[derive(Clone, Default)]
pub(crate) struct Role {
    /// The program of its next start, if not that of the plan.
    pub(crate) server: Option<PathBuf>,
    pub(crate) level_max: Option<u64>,
    pub(crate) is_replica: bool,
    /// The URLs of its sources, if it is an edge replica.
    pub(crate) follows: Option<String>,
}

/// A cluster; see the module.
pub struct Cluster {
    pub plan: Plan,
    pub members: Vec<Machine>,
    pub(crate) roles: Vec<Role>,
    pub network: Arc<Network>,
    /// Nodes that have ended unexpectedly.
    pub deaths: Vec<String>,
    /// The first node begins alone and the others join it, as after `ferrolite restore`.
    pub(crate) has_founder: bool,
}

impl Cluster {
    /// Reserves ports and directories. Starts no process.
    pub fn new(plan: Plan) -> Cluster {
        let count = plan.nodes + plan.spares;
        let network = Network::new(count);
        let mut members = Vec::from_iter((0..count).map(|at| Machine::new(&plan.dir, at)));
        fs::create_dir_all(&plan.dir).expect("the directory of the run can be made");
        if plan.proxied {
            (0..count).for_each(|at| members[at].put_behind(&network, at));
        }
        let roles = vec![Role::default(); count];
        Cluster { plan, members, roles, network, deaths: Vec::new(), has_founder: false }
    }

    /// Starts all nodes except the spares and waits until each is ready.
    pub fn form(plan: Plan, env: &Env) -> Result<Cluster, String> {
        let mut cluster = Cluster::new(plan);
        for at in 0..cluster.plan.nodes {
            cluster.start(at, env);
        }
        cluster.wait_ready(HEALTHY_LIMIT)?;
        cluster.leader(HEALTHY_LIMIT)?;
        Ok(cluster)
    }

    pub fn ports(&self) -> Vec<u16> {
        self.members.iter().map(|member| member.http_port).collect()
    }

    /// Starts a node. It always has the same flags, as in a unit file.
    pub fn start(&mut self, at: usize, env: &Env) {
        let role = &self.roles[at];
        let mut flags = vec![format!("-node-id={}", self.members[at].name)];
        flags.extend(self.role_flags(at));
        flags.extend(role.level_max.map(|level| format!("-feature-level-max={level}")));
        let mut command = Command::new(role.server.as_ref().unwrap_or(&self.plan.server));
        self.members[at].start(command.envs(env.iter().cloned()), &flags);
    }

    fn role_flags(&self, at: usize) -> Vec<String> {
        if let Some(sources) = &self.roles[at].follows {
            return vec![format!("-follow={sources}")];
        }
        let founders = Vec::from_iter(0..if self.has_founder { 1 } else { self.plan.nodes });
        let mut flags = match founders == [at] {
            true => Vec::new(),
            false => join_flags(&self.members, &founders, founders.contains(&at)),
        };
        flags.extend(self.plan.flags.iter().cloned());
        if self.roles[at].is_replica {
            // A read replica refuses this flag.
            flags.retain(|flag| !flag.starts_with("-cdc-config="));
            flags.push("-raft-non-voter".to_owned());
        }
        flags
    }

    /// The nodes that are running and not stopped by a signal, without edge replicas.
    pub fn awake(&self) -> Vec<usize> {
        let is_awake = |at: &usize| self.members[*at].runs() && !self.members[*at].paused;
        (0..self.members.len()).filter(is_awake).filter(|at| !self.edges().contains(at)).collect()
    }

    /// Sends SIGTERM and waits for the end. Returns how long it took, or what went wrong.
    pub fn terminate(&mut self, at: usize, limit: Duration) -> Result<Duration, String> {
        let began = Instant::now();
        match self.members[at].terminate(limit) {
            Some(status) if status.success() => Ok(began.elapsed()),
            Some(status) => Err(format!("n{} ended with {status} on SIGTERM", at + 1)),
            None => Err(format!("n{} still ran {limit:?} after SIGTERM", at + 1)),
        }
    }

    /// Records the nodes that have ended by themselves.
    pub fn record_dead_nodes(&mut self, when: &str) {
        for member in &mut self.members {
            if let Some(status) = member.wait_exit(Duration::ZERO) {
                self.deaths.push(format!("{} ended by itself with {status} ({when})", member.name));
            }
        }
    }

    pub fn status(&self, at: usize, key: &str) -> Option<Value> {
        self.members[at].status(key)
    }

    /// The leader with the highest term, if a node says that it leads.
    pub fn leader_now(&self) -> Option<usize> {
        let raft =
            self.awake().into_iter().filter_map(|at| Some((at, self.status(at, "store.raft")?)));
        let leaders = raft.filter(|(_, raft)| raft["state"] == "Leader");
        leaders.max_by_key(|(_, raft)| raft["term"].as_u64()).map(|(at, _)| at)
    }

    pub fn leader(&self, limit: Duration) -> Result<usize, String> {
        wait(limit, || self.leader_now()).ok_or_else(|| format!("no leader within {limit:?}"))
    }

    /// The highest term that any node reports.
    pub fn term(&self) -> u64 {
        let terms =
            self.awake().into_iter().filter_map(|at| self.status(at, "store.raft.term")?.as_u64());
        terms.max().unwrap_or(0)
    }

    /// Waits until every running node is ready and has applied the same index.
    pub fn wait_ready(&mut self, limit: Duration) -> Result<(), String> {
        for at in self.awake() {
            self.wait_node_ready(at, limit)?;
        }
        Ok(())
    }

    /// Waits until all nodes of the plan vote. One that has just joined does not yet.
    pub(crate) fn wait_voters(&self, limit: Duration) -> Result<(), String> {
        (0..self.plan.nodes).try_for_each(|at| {
            retry(limit, || match self.status(at, "store.raft.voter") {
                Some(Value::Bool(true)) => Ok(()),
                told => Err(format!("n{} does not vote after {limit:?}: {told:?}", at + 1)),
            })
        })
    }

    pub fn wait_node_ready(&mut self, at: usize, limit: Duration) -> Result<Duration, String> {
        let (began, member) = (Instant::now(), &mut self.members[at]);
        let (name, mut client) = (member.name.clone(), member.client(Duration::from_secs(5)));
        let mut last = String::new();
        // An error ends the waiting.
        let outcome = wait(limit, || {
            match client.get("/readyz?sync&timeout=2s") {
                Ok(reply) if reply.status == 200 => return Some(Ok(began.elapsed())),
                Ok(reply) => last = format!("{} {}", reply.status, reply.text()),
                Err(e) if last.is_empty() => last = e.to_string(),
                Err(_) => {}
            }
            let (status, words) = (member.wait_exit(Duration::ZERO)?, member.last_words());
            Some(Err(format!(
                "{name} ended with {status} before it was ready; last {last:?}; its log ends with {words:?}"
            )))
        });
        outcome.unwrap_or_else(|| Err(format!("{name} is not ready after {limit:?}: {last:?}")))
    }

    /// Waits until all running nodes have applied the same index and it no longer changes.
    pub fn wait_in_step(&self, limit: Duration) -> Result<u64, String> {
        let look = || common_index(&self.members, &self.awake());
        poll(limit, || {
            let first = look();
            std::thread::sleep(Duration::from_millis(200));
            match first? {
                index if index > 0 && look()? == index => Ok(index),
                index => Err(format!("applied {index}, which is not the end")),
            }
        })
        .map_err(|last| format!("the nodes are not in step after {limit:?}: {last}"))
    }

    /// The highest index that a running node has applied.
    pub(crate) fn newest_applied(&self) -> Option<u64> {
        self.awake().into_iter().filter_map(|at| self.members[at].applied()).max()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.network.stop();
    }
}

/// Repeats an attempt, with pauses that depend on the time so far. Returns the last error when the
/// time is over.
fn repeat<T, E>(
    limit: Duration,
    pause: fn(Duration) -> Duration,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let began = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || began.elapsed() >= limit {
            return result;
        }
        std::thread::sleep(pause(began.elapsed()));
    }
}

/// Repeats an attempt with growing pauses.
pub(crate) fn retry<T, E>(limit: Duration, attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    repeat(limit, |so_far| (so_far / 4).clamp(2 * POLL_PAUSE, 50 * POLL_PAUSE), attempt)
}

/// Repeats an attempt with short pauses, so that the next action follows its success at once.
pub(crate) fn poll<T, E>(limit: Duration, attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    repeat(limit, |_| POLL_PAUSE, attempt)
}

/// Calls `probe` until it returns something or the time is over.
pub fn wait<T>(limit: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    poll(limit, || probe().ok_or(())).ok()
}
