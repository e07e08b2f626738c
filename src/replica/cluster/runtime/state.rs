//! What all state machines of one process share: its settings and its running node. Each field is
//! set at most once. State that changes belongs to one of the `jobs`.

use super::control::NodeControl;
use crate::cluster::ClusterSettings;
use crate::coordinator::Obstacles;
use crate::node::NodeHandle;
use crate::node::history::epoch::LogPoint;
use crate::node::leadership::candidates::{Among, Candidate, Profiles, survey};
use ferrolite_transport::net::call::CallAnswer;
use raft::Index;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

/// The running node, with what only its start knows.
pub struct Watched {
    pub node: NodeHandle,
    pub profiles: Box<dyn Profiles>,
    /// See [`Inventory`](crate::node::startup::inventory::Inventory).
    pub was_unused: bool,
}

/// The settings of a process, and its node once that runs.
pub struct ClusterState {
    pub(in crate::cluster) settings: ClusterSettings,
    /// Other nodes are found through a key-value service (`register`).
    pub(in crate::cluster) has_registry: bool,
    control: OnceLock<Arc<dyn NodeControl>>,
    watched: OnceLock<Watched>,
    /// Restarts the node, which is to leave its cluster.
    claimed: OnceLock<Box<dyn Fn() + Send + Sync>>,
    pub(super) obstacles: OnceLock<Obstacles>,
}

impl ClusterState {
    pub fn new(settings: ClusterSettings, has_registry: bool) -> ClusterState {
        let (control, watched, claimed, obstacles) = Default::default();
        ClusterState { settings, has_registry, control, watched, claimed, obstacles }
    }

    /// Lets `/status` say why this node has found no cluster.
    pub(in crate::cluster) fn note_obstacle(&self, source: &str, text: String) {
        if let Some(obstacles) = self.obstacles.get() {
            obstacles.lock().insert(source.to_owned(), text);
        }
    }

    pub(super) fn set_control(&self, control: Arc<dyn NodeControl>) {
        assert!(self.control.set(control).is_ok(), "a node is attached once");
    }

    /// Call it before the node is attached.
    pub(crate) fn watch_histories(&self, watched: Watched) {
        debug_assert!(self.control().is_none(), "the watches start when the node is attached");
        let _ = self.watched.set(watched);
    }

    /// See [`Cluster::when_claimed`](crate::cluster::Cluster::when_claimed).
    pub(crate) fn when_claimed(&self, act: impl Fn() + Send + Sync + 'static) {
        let _ = self.claimed.set(Box::new(act));
    }

    pub(in crate::cluster) fn control(&self) -> Option<&dyn NodeControl> {
        self.control.get().map(|control| &**control)
    }

    /// The running node, for machines that start only after it was attached.
    pub(in crate::cluster) fn node(&self) -> &dyn NodeControl {
        self.control().expect("the node is attached")
    }

    pub(in crate::cluster) fn watched(&self) -> Option<&Watched> {
        self.watched.get()
    }

    pub(in crate::cluster) fn is_leader(&self) -> bool {
        self.control().is_some_and(NodeControl::is_leader)
    }

    pub(in crate::cluster) fn not_leader(&self) -> CallAnswer {
        CallAnswer::NotLeader { leader: self.control().and_then(NodeControl::leader) }
    }

    /// Whether this node is the only member of its cluster.
    pub(in crate::cluster) fn is_alone(&self, control: &dyn NodeControl) -> bool {
        let members = control.configuration().members;
        matches!(members.as_slice(), [member] if member.id == self.settings.node)
    }

    pub(in crate::cluster) fn holds_writes(&self) -> bool {
        let changed = |it: &Watched| it.node.shared().applier.changed_index.load(Ordering::Acquire);
        self.watched().is_some_and(|watched| changed(watched) > 0)
    }

    /// Carries out `Effect::ReadEntry` for a driver.
    pub(in crate::cluster) fn read_entry(
        &self,
        index: Index,
        done: Box<dyn FnOnce(Option<LogPoint>) + Send>,
    ) {
        self.watched().expect("the node runs").node.point_at(index, done);
    }

    /// Performs `Effect::Survey` for a driver.
    pub(super) fn survey(&self, among: Among) -> Vec<Candidate> {
        self.watched().map(|it| survey(&it.node, &*it.profiles, among)).unwrap_or_default()
    }

    pub(in crate::cluster) fn can_restart(&self) -> bool {
        self.claimed.get().is_some()
    }

    pub(in crate::cluster) fn restart(&self) {
        if let Some(restart) = self.claimed.get() {
            restart();
        }
    }
}
