//! The membership of the cluster: how a node finds or forms its cluster, how nodes are added and
//! removed, and what happens when members fail.
//!
//! The server enters through [`open`] and [`Cluster`]. The decisions are state machines without
//! clock, thread or socket, so that the simulator can run them. Read `runtime` first.
//!
//! | module, in reading order | what it does |
//! |---|---|
//! | `runtime` | the protocol of the state machines, and their driver |
//! | [`open`], [`identity`] | a node starts: what its directory holds, and to which node it belongs |
//! | `formation` | a new node finds its cluster: `-join`, `-bootstrap-expect` or a key-value service |
//! | [`addresses`], [`disco`] | a node's own address, and the discovery of other nodes |
//! | `membership` | the leader adds and removes members, and *reaps* (removes) silent ones |
//! | `leadership` | a leader hands over to another voter |
//! | [`recovery`] | `peers.json`, `-rejoin`, and a member that has lost its data |
//! | `histories` | which node stops serving when a recovery, restore or copy has forked the data |
//!
//! Threads: `open` and `leave` run on the main thread. `join` and `announce` run once after a
//! start, `reaper`, `report` and `histories` always. Each call that must wait runs on its own
//! thread `cluster-admin`; their number is limited.

pub mod addresses;
pub mod disco;
mod formation;
mod histories;
pub mod identity;
mod leadership;
mod membership;
pub mod open;
pub mod recovery;
pub(crate) mod runtime;
#[cfg(test)]
mod testing;

pub use formation::form::{FormError, Formation};
pub use formation::join::JoinError;
pub(crate) use leadership::hand_over::before_stop;
pub use membership::leave::LEAVE_TIME_MAX;
pub use recovery::survivors::SurvivorStanding;
pub use runtime::ask::{Ask, Asked, NetAsk};
pub use runtime::control::{CurrentMembership, NodeControl};
pub use runtime::driver::Cluster;
pub use runtime::state::Watched;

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
    /// Like `reap_after`, for read replicas.
    pub reap_read_only_after: Option<Duration>,
    /// The node leaves the cluster when it stops (`-raft-cluster-remove-shutdown`).
    pub leaves_at_stop: bool,
    /// It has `-auto-restore`.
    pub restores: bool,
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
            restores: config.services.auto_restore.is_some(),
        }
    }
}
