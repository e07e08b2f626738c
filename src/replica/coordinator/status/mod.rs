//! What a node knows about itself, as plain data for `/status`, `/nodes` and `/readyz`. The HTTP
//! API asks for it.
//!
//! `services` holds each [`Service`] that adds a part to `/status`, such as `leadership`, `links`
//! and `upgrade`. `alarms` collects the alarms, `clock_skew` and `follower_links` watch clocks and
//! connections, `users` compares the members' users, and `fleet` lists the edge replicas.

pub(super) mod alarms;
pub mod clock_skew;
pub(super) mod fleet;
pub mod follower_links;
pub mod leadership;
pub(super) mod links;
pub(super) mod services;
pub mod upgrade;
pub mod users;

use super::routing::leaderless;
use super::space::write_limits;
use super::{Coordinator, Error, space};
use crate::node::NodeHandle;
use crate::node::history::epoch::Epoch;
use crate::node::space::DiskState;
pub use crate::node::{PeerContact, RaftStatus};
use ferrolite_base::command::Extensions;
use ferrolite_base::telemetry::alarms::ActiveAlarm;
use ferrolite_base::tls::NodeTls;
use ferrolite_sql::DbStatus;
use raft::{Index, Member};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

const TEXT_SEEKING: &str = "this node has not found its cluster yet";

/// The id of the cluster, and of those from which it was restored or recovered.
fn lineage(node: &NodeHandle, dir: &Path) -> Value {
    let facts = &node.shared().facts;
    let ancestors = Epoch::read(dir, facts.cluster).map(|it| it.ancestors).unwrap_or_default();
    json!({"cluster": facts.cluster.to_string(), "ancestors": Vec::from_iter(ancestors.keys())})
}

/// The `store` part of `/status`, without the configuration. Times are microseconds since the Unix
/// epoch; 0 = never.
#[derive(Clone, Debug, Default)]
pub struct StoreStatus {
    pub dir: PathBuf,
    pub dir_bytes: u64,
    pub ready: bool,
    /// Why this node serves nothing: its replica differs from the majority's.
    pub quarantine: Option<String>,
    /// The leader's node id and Raft address.
    pub leader: Option<(String, String)>,
    /// Why no leader is known.
    pub no_leader: Option<String>,
    pub members: Vec<Member>,
    /// The last applied entry. "fsm" is rqlite's name for the state machine.
    pub fsm_index: u64,
    pub fsm_term: u64,
    pub fsm_update_time_us: i64,
    /// Index of the last applied entry that could change data.
    pub db_applied_index: u64,
    /// The term of the last strong read that completed.
    pub strong_read_term: u64,
    /// The time that the leader gave to the last applied entry.
    pub leader_appended_at_us: i64,
    pub last_vacuum_us: i64,
    /// Time of the first write. The interval before the first VACUUM starts here.
    pub created_us: i64,
    pub raft: RaftStatus,
    /// What the leader knows of the others; empty elsewhere.
    pub peers: Vec<PeerContact>,
    pub disk: DiskStatus,
    pub db: DbStatus,
    pub extensions: ExtensionsStatus,
}

/// The extensions of SQLite.
#[derive(Clone, Debug, Default)]
pub struct ExtensionsStatus {
    /// The extensions that reads use.
    pub used: Arc<Extensions>,
    /// The entry from which on all nodes use them; 0: they are not agreed on yet.
    pub since: Index,
    /// Why the extensions that this node's flags name are not in use yet.
    pub wait: Option<String>,
}

/// The disk of the data directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskStatus {
    pub free_bytes: u64,
    /// `-disk-min-free`.
    pub min_bytes: u64,
    pub is_short: bool,
}

/// Something that a node does beside its main work, such as automatic backups.
pub trait Service: Send + Sync {
    /// The service's key in `/status`.
    fn name(&self) -> &'static str;

    /// What `/status` shows under the name. Must not block.
    fn status(&self) -> Value;

    /// What an operator must attend to. Must not block.
    fn alarms(&self) -> Vec<String>;
}

impl Coordinator {
    /// Everything that `/status` shows under `store`. `None`: the store is not open.
    pub fn store_status(&self) -> Option<StoreStatus> {
        let node = match self.replica.node() {
            Ok(node) => node,
            Err(Error::LeaderNotFound) => return Some(seeker_status(self)),
            Err(_) => return None,
        };
        let state = node.shared();
        let mut raft = state.raft_status();
        raft.applied_index = node.applied().0;
        raft.last_contact_ms = match node.is_leader() {
            true => None,
            false => Some(state.leader_heard()),
        };
        raft.fsm_pending = raft.commit_index.saturating_sub(raft.applied_index);
        // These were read at startup, and the cluster's `-fk` may have changed since.
        let mut pragmas_rw = state.facts.pragmas_rw.clone();
        if let Some((_, value)) = pragmas_rw.iter_mut().find(|(name, _)| name == "foreign_keys") {
            *value = u8::from(node.settings().foreign_keys).to_string();
        }
        Some(StoreStatus {
            dir: self.settings.data_dir.clone(),
            dir_bytes: directory_bytes(&self.settings.data_dir),
            ready: self.is_ready(),
            quarantine: state.copy.quarantine.why(),
            leader: self.leader(),
            no_leader: self.why_no_leader(),
            members: node.members(),
            fsm_index: raft.applied_index,
            fsm_term: state.applier.applied_term.load(Ordering::Relaxed),
            fsm_update_time_us: state.applier.applied_time_us.load(Ordering::Relaxed),
            db_applied_index: state.applier.changed_index.load(Ordering::Relaxed),
            strong_read_term: state.callers.strong_read_term.load(Ordering::Relaxed),
            leader_appended_at_us: state.applier.last_entry_time_us.load(Ordering::Relaxed),
            last_vacuum_us: state.applier.last_vacuum_us.load(Ordering::Relaxed),
            created_us: state.applier.created_us.load(Ordering::Relaxed),
            raft,
            peers: state.raft.peers.lock().clone(),
            disk: DiskStatus {
                free_bytes: state.space.disk().free_bytes().unwrap_or(0),
                min_bytes: state.space.disk().min_bytes(),
                is_short: state.space.level() >= DiskState::Low,
            },
            db: node.readers().database_status(pragmas_rw).unwrap_or_default(),
            extensions: ExtensionsStatus {
                used: node.readers().extensions(),
                since: state.applier.extensions.lock().since,
                wait: state.applier.extensions_wait.lock().clone(),
            },
        })
    }

    /// (node id, Raft address) of the leader that this node knows.
    pub fn leader(&self) -> Option<(String, String)> {
        self.replica.opened()?.known_leader()
    }

    /// Whether the leadership is being transferred, so that a new leader will soon be known.
    pub fn expects_transfer(&self) -> bool {
        self.replica.expects_transfer()
    }

    /// The names of the services of this node, and what `/status` shows of each.
    pub fn services(&self) -> Vec<(&'static str, Value)> {
        let alarms = alarms::status(self.raised());
        let names = || self.replica.opened().and_then(|node| node.readers().names().ok());
        let conflicts =
            self.contention.conflicts.list_without_values(ferrolite_base::sys::clock::now(), names);
        let lineage = self.replica.opened().map(|node| lineage(node, &self.settings.data_dir));
        let warning = self.replica.member().and_then(|node| node.shared().role.warning());
        let mut parts = self.services.statuses();
        parts.push(("alarms", alarms));
        let limits = |node| write_limits::status(node, self.settings.write_steps_max);
        parts.extend(self.replica.member().and_then(limits).map(|it| ("write_limits", it)));
        let memory = self.replica.opened().and_then(|node| node.settings().write_memory);
        let memory = memory.map(|it| json!({"bytes": it.bytes(), "set_by": it.member}));
        parts.extend(memory.map(|it| ("write_memory", it)));
        if !conflicts.is_empty() {
            parts.push(("conflicts", conflicts.into()));
        }
        parts.extend(warning.map(|text| ("warnings", json!([text]))));
        parts.extend(lineage.map(|lineage| ("lineage", lineage)));
        parts
    }

    /// What an operator must attend to, one line for each problem.
    pub fn alarms(&self) -> Vec<String> {
        self.raised().iter().map(ActiveAlarm::line).collect()
    }

    /// Why no leader is known, for operators. `None`: a leader is known, or the store is not open.
    pub fn why_no_leader(&self) -> Option<String> {
        let node = match self.replica.node() {
            Ok(node) => node,
            Err(Error::LeaderNotFound) => {
                let obstacles = Vec::from_iter(self.replica.obstacles.lock().values().cloned());
                let colon = if obstacles.is_empty() { "" } else { ": " };
                return Some(format!("{TEXT_SEEKING}{colon}{}", obstacles.join("; ")));
            }
            Err(_) => return None,
        };
        if self.leader().is_some() || self.replica.is_edge() {
            return None;
        }
        let links = self.parts.net.get().map(|net| net.status()).unwrap_or_default();
        Some(leaderless::reason(&self.settings.node_id, &node.members(), &links))
    }

    /// Whether clients should move to another node, because this one has had no leader for longer
    /// than an election takes. Never on a read replica or an edge replica.
    pub fn has_lost_cluster(&self) -> bool {
        self.is_cut_off.load(std::sync::atomic::Ordering::Relaxed) && self.leader().is_none()
    }

    /// Whether this member must serve nothing, because only it has no users.
    pub fn lacks_users(&self) -> bool {
        self.replica.member().is_some_and(|node| node.lacks_users())
    }

    /// What encrypts the traffic between nodes; `None` if nothing does.
    pub fn node_tls(&self) -> Option<&NodeTls> {
        self.parts.net.get()?.tls()
    }

    /// Why only reads and deletes are accepted, or soon may be: the disk of this node is nearly
    /// full.
    pub fn shortage(&self) -> Option<String> {
        let node = self.replica.opened()?;
        space::shortage(node).or_else(|| node.shared().space.refusal())
    }

    /// Whether this node can serve: its store is open, a leader is known, the log that was there at
    /// the start is applied, the nodes had time to agree on extensions, and it is not known to be
    /// further behind than a read would wait.
    pub fn is_ready(&self) -> bool {
        self.can_serve()
    }
}

/// The status of a node that has not found its cluster yet.
fn seeker_status(coordinator: &Coordinator) -> StoreStatus {
    let dir = &coordinator.settings.data_dir;
    StoreStatus {
        dir: dir.to_owned(),
        dir_bytes: directory_bytes(dir),
        no_leader: coordinator.why_no_leader(),
        raft: RaftStatus {
            state: "Follower",
            last_contact_ms: Some(None),
            ..RaftStatus::default()
        },
        ..StoreStatus::default()
    }
}

/// Bytes of all files below a directory, without those that cannot be read. It must not open the
/// files: closing the database file here would drop SQLite's locks on it.
fn directory_bytes(dir: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(dir) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(meta) if meta.is_dir() => directory_bytes(&entry.path()),
            Ok(meta) => meta.len(),
            Err(_) => 0,
        })
        .sum()
}
