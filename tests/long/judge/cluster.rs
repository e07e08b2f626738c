//! A leader and a follower that run one program after the other.

use crate::judge::answer::list;
use crate::judge::release;
use crate::judge::trial::{Check, Finding};
use crate::support::group::{Group, LIMIT, PATIENT};
use crate::support::{Client, Node, Reply, Settings, TempDir, poll};
use ferrolite_base::command::FeatureLevel;
use ferrolite_base::sys::mutant::CHOSEN;
use serde_json::{Value as Json, json};
use std::path::PathBuf;

pub const LEADER: usize = 0;
pub const FOLLOWER: usize = 1;

/// Idempotency keys and the log outlive a program, and slow down the replays of later ones.
pub const PROGRAMS_MAX: usize = 40;

const DATA_ALARMS: [&str; 5] =
    ["replicas_differ", "deviation", "damaged", "quarantine", "repaired"];

pub struct Cluster {
    pub settings: Settings,
    /// `None`: the newest feature level.
    level_max: Option<u8>,
    /// The deliberate fault of the nodes, or nothing.
    mutant: &'static str,
    /// The node that runs the release.
    old_node: Option<usize>,
    /// The cluster in which the release leads.
    pub mirror: Option<Box<Cluster>>,
    pub group: Group,
    clients: [Client; 2],
    scratch: TempDir,
    empty_database: Vec<u8>,
    programs_left: usize,
    keys: u64,
}

impl Cluster {
    pub fn start(settings: Settings, level_max: Option<u8>, mutant: &'static str) -> Cluster {
        Cluster::start_nodes(settings, level_max, mutant, None)
    }

    /// The follower runs the release, and so does the leader of the mirror.
    pub fn start_with_release(settings: Settings, level: u8) -> Cluster {
        let start = |old| Cluster::start_nodes(settings.clone(), Some(level), "", Some(old));
        Cluster { mirror: Some(Box::new(start(LEADER))), ..start(FOLLOWER) }
    }

    fn start_nodes(
        settings: Settings,
        level_max: Option<u8>,
        mutant: &'static str,
        old_node: Option<usize>,
    ) -> Cluster {
        // The replays need this allocator, which must precede the first connection.
        assert!(ferrolite_sqlite::memory::install());
        // The replays run on this thread.
        CHOSEN.set(mutant);
        let level = format!("-feature-level-max={}", level_max.unwrap_or(0));
        let mut flags = vec![
            &level,
            "-busy-poll=0",
            "-write-queue-batch-size=1",
            "-write-lock-wait=100ms",
            "-raft-snap=1000000",
            "-raft-snap-wal-size=0",
        ];
        flags.extend(PATIENT);
        // The replays read the whole log.
        let mut group = Group::plan("judge")
            .with_settings(&settings, &["raft-snap", "raft-wal"])
            .with_mutant(mutant);
        for at in [LEADER, FOLLOWER] {
            let launch = group.next_launch(&flags);
            group.add_launch(if old_node == Some(at) { release::instead(launch) } else { launch });
        }
        group.wait_voters(2);
        let mut clients = [LEADER, FOLLOWER].map(|at| group.node(at).client());
        for client in &mut clients {
            poll("the feature level", LIMIT, || {
                let metrics = client.get("/metrics").ok()?.text();
                let level =
                    metrics.lines().find_map(|it| it.strip_prefix("ferrolite_feature_level "));
                (level?.parse::<u8>().ok()? >= level_max.unwrap_or(FeatureLevel::NEWEST.0))
                    .then_some(())
            });
        }
        let empty_database = clients[LEADER].get("/db/backup").expect("a backup").body;
        let scratch = TempDir::new("judge");
        Cluster {
            settings,
            level_max,
            mutant,
            old_node,
            mirror: None,
            group,
            clients,
            scratch,
            empty_database,
            programs_left: PROGRAMS_MAX,
            keys: 0,
        }
    }

    pub fn level(&self) -> u8 {
        self.level_max.unwrap_or(FeatureLevel::NEWEST.0)
    }

    pub fn is_mode_concurrent(&self) -> bool {
        self.group.has_drawn("-transaction-mode=concurrent")
    }

    /// Empties the database. Both nodes then have new connections to it.
    pub fn reset(&mut self) -> Result<(), Finding> {
        if self.programs_left == 0 {
            let (settings, mirror) = (self.settings.clone(), self.mirror.take());
            *self = Cluster::start_nodes(settings, self.level_max, self.mutant, self.old_node);
            self.mirror = mirror;
        }
        self.programs_left -= 1;
        let reply = self.send(LEADER, "POST", "/db/load", &[], &self.empty_database.clone())?;
        assert!(reply.status == 200 && !reply.text().contains("error"), "{}", reply.text());
        self.settle().map(drop)
    }

    /// Makes a write without effect, and returns its index.
    pub fn write_nothing(&mut self) -> Result<u64, Finding> {
        let answer = self.post(LEADER, "/db/execute?raft_index", &json!(["SELECT 1"]))?;
        answer["raft_index"].as_u64().ok_or_else(|| self.broken(&answer.to_string()))
    }

    /// Waits until both nodes have applied the whole log, and returns its last index.
    pub fn settle(&mut self) -> Result<u64, Finding> {
        let index = self.write_nothing()?;
        // At the default level, a follower that lags has the leader run the read.
        let path = format!("/db/query?level=none&min_index={index}");
        self.post(FOLLOWER, &path, &json!(["SELECT 1"]))?;
        [LEADER, FOLLOWER].into_iter().try_for_each(|node| self.check_alarms(node))?;
        Ok(index)
    }

    fn check_alarms(&mut self, node: usize) -> Result<(), Finding> {
        let alarms = json_of(&self.send(node, "GET", "/status?key=alarms", &[], b"")?);
        let is_about_data = |alarm: &&Json| DATA_ALARMS.iter().any(|name| alarm["name"] == *name);
        let raised = list(&alarms).iter().find(is_about_data).map(Json::to_string);
        // A check soon ends a false alarm, but its line stays in the log.
        let log = self.group.node(node).log();
        let logged = log.lines().find(|line| line.contains("may have diverged"));
        let Some(alarm) = raised.as_deref().or(logged) else { return Ok(()) };
        self.retire();
        Err(Finding::new(Check::Health, "an alarm", alarm.to_owned()))
    }

    /// The next program gets new nodes.
    pub fn retire(&mut self) {
        self.programs_left = 0;
    }

    pub fn post(&mut self, node: usize, path: &str, body: &Json) -> Result<Json, Finding> {
        let reply = self.send(node, "POST", path, &[], body.to_string().as_bytes())?;
        Ok(json_of(&reply))
    }

    pub fn send(
        &mut self,
        node: usize,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Reply, Finding> {
        let reply = self.clients[node].call(method, path, headers, body);
        let reply = reply.map_err(|error| self.broken(&format!("{path}: {error}")))?;
        match self.group.nodes.iter_mut().flatten().find_map(Node::try_exit) {
            Some(status) => Err(self.broken(&status.to_string())),
            None => Ok(reply),
        }
    }

    fn broken(&mut self, what: &str) -> Finding {
        self.retire();
        let logs = [LEADER, FOLLOWER].map(|at| self.group.node(at).log());
        let ends: Vec<_> = logs.iter().flat_map(|log| log.lines().rev().take(3)).collect();
        Finding::new(Check::Health, "a node has failed", format!("{what}\n{}", ends.join("\n")))
    }

    pub fn new_key(&mut self) -> String {
        self.keys += 1;
        format!("key-{}", self.keys)
    }

    pub fn database(&self, node: usize) -> PathBuf {
        self.group.data(node).join("db.sqlite")
    }

    /// An empty directory, which replaces the last one of this name.
    pub fn directory(&self, name: &str) -> PathBuf {
        let path = self.scratch.path().join(name);
        if path.exists() {
            std::fs::remove_dir_all(&path).expect("our directory");
        }
        std::fs::create_dir(&path).expect("a new directory");
        path
    }
}

/// Some errors come as plain text.
pub fn json_of(reply: &Reply) -> Json {
    serde_json::from_slice(&reply.body).unwrap_or_else(|_| json!({"error": reply.text()}))
}
