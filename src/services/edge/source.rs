//! What a node offers to the edge replicas that follow it. Runs on HTTP workers.

use super::contact::LeaderContact;
use super::fleet::Fleet;
use super::report::{self, Edge};
use super::scans::Scans;
use super::segment_cache::{self, SegmentCache};
use crate::changes::Wake;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_replica::coordinator::{Coordinator, Service};
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::epoch::LogPoint;
use ferrolite_replica::node::startup::open::DATABASE_FILE;
use ferrolite_sql::delta::HASH_BYTES;
use parking_lot::Mutex;
use raft::ClusterId;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The most that one step of a response adds to the memory of its connection.
pub(super) const PIECE_BYTES: usize = 32 * 1024;

/// A response that is made step by step, so that no thread waits for its client.
pub trait Frames: Send {
    /// Adds the next bytes to `out`. `wake` makes what is called when a wait can end early.
    fn next(&mut self, out: &mut Vec<u8>, wake: &dyn Fn() -> Wake) -> Step;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    More,
    Wait(Duration),
    End,
}

impl Step {
    /// Postpones a response that has found the source busy. Jitter spreads the retries.
    pub(super) fn later() -> Step {
        Step::Wait(Duration::from_millis(
            50 + ferrolite_base::sys::random::u64().unwrap_or(0) % 200,
        ))
    }
}

/// Why a source cannot serve now. The client should ask again, or ask another one.
#[derive(Debug)]
pub struct Unavailable(pub String);

pub struct Source {
    pub(super) dir: PathBuf,
    node: OnceLock<NodeHandle>,
    /// An edge replica may come to follow another cluster while it runs.
    cluster: Mutex<ClusterId>,
    /// `-adopt-edges`. A relay passes on what its source has said.
    adopted: Mutex<Vec<ClusterId>>,
    /// It hears of the leader through a metered link.
    pub(super) is_metered: AtomicBool,
    /// As last described, or the least that is possible.
    pub(super) page_bytes: AtomicU32,
    /// An edge replica has no log but `segment_cache`.
    pub(super) has_log: bool,
    pub(super) contact: Arc<LeaderContact>,
    pub(super) segment_cache: SegmentCache,
    pub(super) fleet: Fleet,
    /// Held for work that serves only one follower, so that all of them take one processor.
    pub(super) turn: Mutex<()>,
    pub scans: Arc<Scans>,
    /// The size of the pages that wait on disk for their followers.
    pub(super) staged_bytes: AtomicU64,
}

impl Source {
    /// It serves nobody until it has a node.
    pub fn new(coordinator: &Coordinator, dir: &Path, node_id: &str, has_log: bool) -> Arc<Source> {
        let source = Arc::new(Source {
            dir: dir.to_owned(),
            node: OnceLock::new(),
            cluster: Mutex::default(),
            adopted: Mutex::default(),
            is_metered: AtomicBool::new(false),
            page_bytes: AtomicU32::new(512),
            has_log,
            contact: LeaderContact::new(coordinator),
            segment_cache: SegmentCache::default(),
            fleet: Fleet::new(node_id),
            turn: Mutex::new(()),
            scans: Scans::new(),
            staged_bytes: AtomicU64::new(0),
        });
        let listed = Arc::clone(&source);
        coordinator.parts.fleet.attach(Box::new(move |order| {
            if let Some(order) = order {
                listed.pass_on(order);
            }
            listed.fleet.list()
        }));
        coordinator.services.show(Arc::clone(&source) as _, Alarm::EdgeStopped);
        source
    }

    pub fn attach(&self, node: NodeHandle) {
        self.set_cluster(node.shared().facts.cluster);
        let _ = self.node.set(node);
    }

    /// Tells the edge replicas of these clusters to follow this one.
    pub fn adopt(&self, clusters: Vec<ClusterId>) {
        *self.adopted.lock() = clusters;
    }

    /// A cluster without a write adopts nobody: devices keep no copy of their data.
    pub(super) fn adopted(&self) -> Vec<ClusterId> {
        let is_blank =
            |node: &NodeHandle| node.shared().applier.changed_index.load(Ordering::Relaxed) == 0;
        if self.node.get().is_some_and(is_blank) {
            return Vec::new();
        }
        let own = self.cluster();
        let adopted = self.adopted.lock();
        adopted.iter().map(|it| if *it == ClusterId::default() { own } else { *it }).collect()
    }

    /// Whether a device that has applied this entry would follow this member. `None`: the member
    /// has not come so far, because it lags or is an old copy.
    pub fn has_history(&self, node: &NodeHandle, at: LogPoint) -> Option<bool> {
        if self.adopted().contains(&self.cluster()) {
            return Some(true);
        }
        // A device that is behind the start of the log follows by a snapshot.
        let differs =
            || segment_cache::point_at(node, at.id.index).is_some_and(|it| it.contradicts(at));
        (at.id.index <= node.applied()).then(|| !differs())
    }

    pub fn count_rejection(&self) {
        self.fleet.rejections.fetch_add(1, Ordering::Relaxed);
    }

    /// Sends the followers an order to retry. False: it has come before, by another way.
    pub(super) fn pass_on(&self, order: &str) -> bool {
        let is_new = self.fleet.order(order);
        self.segment_cache.wake_followers();
        is_new
    }

    /// The size of a follower's list of pages, with a margin for sources that lag.
    pub fn hashes_bytes_max(&self) -> u64 {
        let size = |suffix| self.dir.join(format!("{DATABASE_FILE}{suffix}")).metadata();
        let bytes: u64 = ["", "-wal"].into_iter().flat_map(size).map(|file| file.len()).sum();
        let pages = bytes / u64::from(self.page_bytes.load(Ordering::Relaxed));
        (pages + pages / 8) * HASH_BYTES as u64
    }

    pub(super) fn cluster(&self) -> ClusterId {
        *self.cluster.lock()
    }

    pub(super) fn set_cluster(&self, cluster: ClusterId) {
        *self.cluster.lock() = cluster;
    }

    /// The node, if others may copy what it has.
    pub(super) fn node(&self) -> Result<&NodeHandle, Unavailable> {
        match self.node.get() {
            None => Err(Unavailable("store not open".to_owned())),
            Some(node) if node.is_quarantined() => {
                Err(Unavailable("this replica is being repaired".to_owned()))
            }
            Some(node) => Ok(node),
        }
    }
}

/// The names of the devices in a list of `GET /edges` that have an outbox and get orders.
pub fn outbox_names(edges: &Value) -> BTreeSet<String> {
    let edges = Vec::<Edge>::deserialize(edges).unwrap_or_default();
    report::outboxes(&edges).into_iter().map(|(name, _)| name.to_owned()).collect()
}

impl Service for Source {
    fn name(&self) -> &'static str {
        "edges"
    }

    fn status(&self) -> Value {
        self.fleet.summary()
    }

    /// Devices come and go, and none of them concerns the cluster.
    fn alarms(&self) -> Vec<String> {
        Vec::new()
    }
}
