//! What the state machines of one process share. Each lock is held only within one step.

use super::ClusterSettings;
use super::bootstrap_state::BootstrapState;
use super::control::NodeControl;
use super::readmit::Removals;
use super::reaper::Announced;
use super::watch::Watched;
use crate::node::epoch::Mark;
use parking_lot::Mutex;
use raft::{Incarnation, Index};
use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The settings and mutable state that all membership state machines of a process share.
pub struct ClusterState {
    pub(super) settings: ClusterSettings,
    /// Other nodes are found through a key-value service (`register`).
    pub(super) has_registry: bool,
    /// Why the last request to the discovery service failed.
    pub(super) discovery_error: Mutex<Option<String>>,
    /// Exists until the database is opened, on a node without a cluster.
    pub(super) bootstrap_state: Mutex<Option<BootstrapState>>,
    pub(super) control: OnceLock<Arc<dyn NodeControl>>,
    pub(super) removals: Removals,
    /// Nodes that had to give their id back to the member that had it before. While that one
    /// answers, they do not get it again. Otherwise each start of one would throw out the other.
    pub(super) displaced: Mutex<HashSet<Incarnation>>,
    pub(super) announced: Mutex<Announced>,
    pub(super) watched: OnceLock<Watched>,
    /// Addresses for `watch` to ask.
    pub(super) suspects: Mutex<BTreeSet<String>>,
    /// Restarts the node, which is to leave its cluster.
    pub(super) claimed: OnceLock<Box<dyn Fn() + Send + Sync>>,
    pub(super) is_checking_claim: AtomicBool,
    pub(super) started: Instant,
}

impl ClusterState {
    /// The state of a process that starts `now`.
    pub fn new(settings: ClusterSettings, has_registry: bool, now: Instant) -> ClusterState {
        ClusterState {
            settings,
            has_registry,
            discovery_error: Mutex::default(),
            bootstrap_state: Mutex::new(None),
            control: OnceLock::new(),
            removals: Removals::default(),
            displaced: Mutex::default(),
            announced: Mutex::default(),
            watched: OnceLock::new(),
            suspects: Mutex::default(),
            claimed: OnceLock::new(),
            is_checking_claim: AtomicBool::new(false),
            started: now,
        }
    }

    pub(super) fn control(&self) -> Option<&dyn NodeControl> {
        self.control.get().map(|control| &**control)
    }

    /// The running node, for machines that start only after it was attached.
    pub(super) fn node(&self) -> &dyn NodeControl {
        self.control().expect("the node is attached")
    }

    /// For the driver of `Effect::ReadEntry`.
    pub(super) fn read_entry(&self, index: Index, done: Box<dyn FnOnce(Option<Mark>) + Send>) {
        self.watched.get().expect("the node runs").node.mark_at(index, done);
    }

    pub(super) fn restart(&self) {
        self.claimed.get().inspect(|restart| restart());
    }

    /// The time as `BootstrapState` counts it.
    pub(super) fn bootstrap_ms(&self, now: Instant) -> u64 {
        u64::try_from(now.duration_since(self.started).as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn with_bootstrap_state<T>(&self, act: impl FnOnce(&mut BootstrapState) -> T) -> T {
        act(self
            .bootstrap_state
            .lock()
            .as_mut()
            .expect("a node without a cluster is bootstrapping"))
    }

    /// Whether a cluster was formed with this node, or enough other nodes are known to form one.
    pub(super) fn can_end_bootstrap(&self, now: Instant) -> bool {
        self.with_bootstrap_state(|state| {
            state.formed_cluster().is_some() || state.may_start_forming(self.bootstrap_ms(now))
        })
    }
}
