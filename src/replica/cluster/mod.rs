//! The membership of the cluster: how a node finds or forms its cluster, how nodes are added and
//! removed, and what happens when members fail.
//!
//! The decisions are state machines without clock, thread or socket. Read `step` first: it is the
//! protocol between them and their driver. `state` is the little that all of them share, and
//! `control` their view of the running node. All other state belongs to one job each, and `jobs`
//! connects those. Then, in this order:
//!
//! - A node starts: `open` (what its directory holds, and what an operator has decided), `identity`
//!   (which node a directory belongs to), `form` (how it finds its cluster), `join` (`-join`),
//!   `bootstrap` and `bootstrap_state` (`-bootstrap-expect`), `register` (a key-value service),
//!   `announce`, `lookup` (where a running node finds others).
//! - The leader changes the membership: `service` (calls from other nodes), `changes` (one change
//!   at a time), `admit`, `readmit` (removes nodes and keeps them out), `reaper` (removes dead
//!   members), `reaped` (brings them back), `leave` (a graceful stop).
//! - Recovery: `peers_json` (by hand), `survivors` (which log is used then), `recovery` (the new
//!   epoch), `claimed` (a member that has lost its data and forgot its cluster), `rejoin`.
//! - Other histories: `neighbours` (how nodes ask each other), `histories` (who gives way),
//!   `superseded` (a node that has), `watch` (the same while the node runs), `conflicts` (the
//!   alarm).
//!
//! `driver` runs a machine on the calling thread and performs its effects, with the help of `ask`
//! (calls to other nodes), `disco` (discovery) and `probe` (finds wrong `-join` addresses). In
//! tests, `tasks` runs the same machines in virtual time. `report` keeps the key of a key-value
//! service up to date, and `lan_address` finds the address and name of a node that was given
//! neither.
//!
//! Threads: `open` and `leave` run on the main thread. `join` and `announce` run once after a
//! start, `reaper`, `report` and `histories` always. Each call that must wait runs on its own
//! thread `cluster-admin`; their number is limited.

pub mod addresses;
pub mod disco;
mod formation;
mod histories;
pub mod identity;
mod membership;
pub mod open;
pub mod recovery;
pub(crate) mod runtime;
#[cfg(test)]
mod testing;

pub use formation::form::{FormError, Formation};
pub use formation::join::JoinError;
pub(crate) use membership::changes::step_down;
pub use membership::leave::LEAVE_TIME_MAX;
pub use recovery::survivors::SurvivorStanding;
pub(crate) use recovery::survivors::{Epochs, survey};
pub use runtime::ask::{Ask, Asked, NetAsk};
pub use runtime::control::{CurrentMembership, NodeControl};
pub use runtime::driver::Cluster;
pub use runtime::state::Watched;

#[doc(hidden)]
pub use crate::released::cluster::place;

use ferrolite_base::config::{ClusterConfig, Config};
use raft::NodeId;
use std::path::PathBuf;
use std::time::Duration;

/// See [`ClusterSettings::silent_after`]. A busy machine may need this long to respond.
const SILENT_TIME_MIN: Duration = Duration::from_secs(2);

/// The part of the configuration that this module needs.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    pub data_dir: PathBuf,
    pub node: NodeId,
    /// The Raft address for other nodes, host:port.
    pub address: String,
    pub flags: ClusterConfig,
    /// A member that the leader has not heard for this time may be gone, and a node with its id may
    /// replace it.
    pub silent_after: Duration,
    /// After this time without contact a voter is removed; `None`: never.
    pub reap_after: Option<Duration>,
    /// The same for read replicas.
    pub reap_read_only_after: Option<Duration>,
    /// The node leaves the cluster when it stops (`-raft-cluster-remove-shutdown`).
    pub leaves_at_stop: bool,
}

impl ClusterSettings {
    pub fn from_config(config: &Config) -> ClusterSettings {
        ClusterSettings {
            data_dir: config.data_dir.clone(),
            node: NodeId(config.node_id.as_str().into()),
            address: config.raft.adv_addr.clone(),
            flags: config.cluster.clone(),
            silent_after: config.timing.heartbeat_timeout.max(SILENT_TIME_MIN),
            reap_after: config.raft.reap_timeout,
            reap_read_only_after: config.raft.reap_read_only_timeout,
            leaves_at_stop: config.raft.cluster_remove_shutdown,
        }
    }
}
