//! The membership of the cluster: how a node finds or forms its cluster, how nodes are added and
//! removed, and what happens when members fail.
//!
//! Reading order: `identity` (which node a directory belongs to), `lobby` (the rules for forming a
//! cluster), `form` and `join` (the node that looks for its cluster), `service` (calls from other
//! nodes), `admit` (changes on the leader), `readmit` (keeps removed nodes out), `reaper` (removal
//! of dead members), `leave` (a graceful stop), `peers_json` (recovery by hand) and `survivors`
//! (which log is used then), `claimed` (a member that has lost its data and forgot its cluster),
//! `register` (a cluster that is found through a key-value service), `place` (the address and name
//! of a node that was given neither), `probe` (finds wrong `-join` addresses). `ask` and `control`
//! are the interfaces to the network and to the node.
//!
//! Threads: `form` blocks the main thread. `join` and `announce` run once after a start. `reaper`
//! runs always. Each request for a membership change runs on its own thread `cluster-admin`; their
//! number is limited. The locks of this module are held only for a moment, never while another node
//! is being called. The one exception is the lock that makes membership changes wait for each
//! other.

mod admin_threads;
mod admit;
mod announce;
mod ask;
pub mod claimed;
mod control;
pub mod disco;
mod form;
pub mod identity;
mod join;
mod leave;
mod lobby;
pub mod peers_json;
pub mod place;
mod probe;
mod readmit;
mod reaper;
mod register;
mod service;
mod survivors;
#[cfg(test)]
mod testing;

pub use ask::{Ask, Asked, NetAsk};
pub use control::{CurrentMembership, NodeControl};
pub use form::{FormError, Formation};
pub use join::JoinError;
pub use leave::LEAVE_TIME_MAX;
pub(crate) use survivors::NO_DATA;
pub use survivors::SurvivorStanding;

use crate::cluster::disco::Source;
use crate::config::{ClusterConfig, Config};
use crate::net::Hosts;
use crate::sys::cancel::Cancel;
use admin_threads::AdminThreads;
use lobby::Lobby;
use parking_lot::{Condvar, Mutex};
use raft::{Incarnation, NodeId};
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// See [`ClusterSettings::silent_after`]. A busy machine may need this long to answer.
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
    /// take its place.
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

/// The cluster as this node sees it. It answers calls of other nodes from the start of the process.
pub struct Cluster {
    settings: ClusterSettings,
    ask: Arc<dyn Ask>,
    /// Where to look for other nodes.
    source: Arc<dyn Source>,
    /// Why the last request to `source` failed.
    source_error: Mutex<Option<String>>,
    hosts: Hosts,
    /// Exists until the database is opened, on a node without a cluster.
    lobby: Mutex<Option<Lobby>>,
    lobby_changed: Condvar,
    control: OnceLock<Arc<dyn NodeControl>>,
    /// Membership changes wait for each other here.
    changes: Mutex<()>,
    removals: readmit::Removals,
    /// Nodes that had to give a place back to the member that had it before. While that one
    /// answers, they do not get it again. Otherwise each start of one would throw out the other.
    displaced: Mutex<HashSet<Incarnation>>,
    announced: Mutex<reaper::Announced>,
    admin_threads: AdminThreads,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// What to do when another cluster claims this node; see `claimed`.
    claimed: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// A claim is being checked.
    is_checking_claim: AtomicBool,
    cancel: Cancel,
    started: Instant,
    /// For the threads of this module, which may outlive the call that starts them.
    me: Weak<Cluster>,
}

impl Cluster {
    pub fn new(
        settings: ClusterSettings,
        ask: Arc<dyn Ask>,
        source: Arc<dyn Source>,
    ) -> Arc<Cluster> {
        Arc::new_cyclic(|me| Cluster {
            settings,
            ask,
            source,
            source_error: Mutex::default(),
            hosts: Hosts::default(),
            lobby: Mutex::new(None),
            lobby_changed: Condvar::new(),
            control: OnceLock::new(),
            changes: Mutex::new(()),
            removals: readmit::Removals::default(),
            displaced: Mutex::default(),
            announced: Mutex::default(),
            admin_threads: AdminThreads::default(),
            threads: Mutex::default(),
            claimed: OnceLock::new(),
            is_checking_claim: AtomicBool::new(false),
            cancel: Cancel::default(),
            started: Instant::now(),
            me: me.clone(),
        })
    }

    /// Ends everything that waits, `form` included. For the thread that handles signals.
    pub fn canceller(&self) -> Cancel {
        self.cancel.clone()
    }

    /// Call this when the database is open. From now on this node answers for its cluster,
    /// announces itself, tells the other members of a newly formed cluster, and removes dead
    /// members if it leads.
    pub fn attach(&self, control: Arc<dyn NodeControl>, formation: &Formation) {
        assert!(self.control.set(control).is_ok(), "a node is attached once");
        *self.lobby.lock() = None;
        self.announce(formation);
        self.watch();
        if self.source.registry().is_some() {
            self.spawn("report", Cluster::report_leader);
        } else if self.settings.flags.disco.is_some() {
            self.spawn("report", Cluster::retry_lookups);
        }
    }

    /// Why the discovery service cannot be used. Members do without it, but new nodes cannot.
    pub(crate) fn discovery_error(&self) -> Option<String> {
        self.source_error.lock().clone()
    }

    /// Ends the threads of this module. Calls from other nodes are still answered.
    pub fn stop(&self) {
        self.cancel.cancel();
        self.lobby_changed.notify_all();
        self.source.stop();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            let _ = thread.join();
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn control(&self) -> Option<&Arc<dyn NodeControl>> {
        self.control.get()
    }

    /// Starts a thread that ends when [`Cluster::stop`] is called.
    fn spawn(&self, name: &str, work: impl FnOnce(&Cluster) + Send + 'static) {
        let me = self.me.upgrade().expect("a cluster is only ever made shared");
        let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || work(&me));
        match spawned {
            Ok(thread) => self.threads.lock().push(thread),
            Err(error) => {
                log::error!(target: "cluster", "the thread {name} cannot be started: {error}")
            }
        }
    }
}
