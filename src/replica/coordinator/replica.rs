//! Gives the coordinator this node's replica, or the error for clients while the store (log and
//! database) is not open. The error depends on how far the start has come. Any thread.
//!
//! An edge replica is no Raft member: it follows a source node, and refuses requests that need the
//! leader. A quarantined replica is damaged or differs from the others, and serves no reads.

use super::timer::TimerHandle;
use super::timer::pending::Pending;
use super::{Done, Error, ReadPermit};
use crate::node::NodeHandle;
use parking_lot::Mutex;
use raft::{ClusterId, Index, LogId, Term};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// What an edge replica tells its clients about itself.
pub trait EdgeView: Send + Sync {
    /// The URL of the node that the edge replica follows.
    fn source(&self) -> String;

    /// Why the edge replica has no database yet.
    fn first_snapshot(&self) -> String;
}

/// Why a node has found no cluster yet: the latest text of each source, such as an address.
pub(crate) type Obstacles = Arc<Mutex<BTreeMap<String, String>>>;

pub struct LocalReplica {
    timer: TimerHandle,
    node: OnceLock<NodeHandle>,
    /// The node while it loads the initial data of its cluster. It serves no clients yet.
    preparing: OnceLock<NodeHandle>,
    /// The node has no data and searches for its cluster.
    seeking: AtomicBool,
    pub(crate) obstacles: Obstacles,
    /// The node restores a backup before it opens its store.
    restoring: AtomicBool,
    /// Why the store stays closed.
    barred: Mutex<Option<String>>,
    /// The cluster and last log entry of a manual recovery. Other recovering nodes ask for them.
    recovering: Mutex<Option<(ClusterId, LogId)>>,
    /// If set, requests that need the leader fail unless this node leads in this term.
    term: OnceLock<Term>,
    /// Set on an edge replica.
    edge: OnceLock<Arc<dyn EdgeView>>,
}

impl LocalReplica {
    pub(super) fn new(timer: TimerHandle) -> LocalReplica {
        LocalReplica {
            timer,
            node: OnceLock::new(),
            preparing: OnceLock::new(),
            seeking: AtomicBool::new(false),
            obstacles: Obstacles::default(),
            restoring: AtomicBool::new(false),
            barred: Mutex::default(),
            recovering: Mutex::default(),
            term: OnceLock::new(),
            edge: OnceLock::new(),
        }
    }

    pub(super) fn attach(&self, node: NodeHandle) {
        assert!(self.node.set(node).is_ok(), "a node is attached once");
    }

    pub(super) fn prepare(&self, node: NodeHandle) {
        let _ = self.preparing.set(node);
    }

    pub(super) fn seek(&self) {
        self.seeking.store(true, Ordering::Release);
    }

    pub(super) fn set_barred(&self, why: Option<String>) {
        *self.barred.lock() = why;
    }

    pub(super) fn recover(&self, cluster: ClusterId, log_end: LogId) {
        *self.recovering.lock() = Some((cluster, log_end));
    }

    pub(super) fn fence(&self, term: Term) {
        let _ = self.term.set(term);
    }

    /// Whether the start waits for an operator, or for a cluster.
    pub(super) fn is_start_blocked(&self) -> bool {
        self.barred.lock().is_some() || self.seeking.load(Ordering::Acquire)
    }

    pub(super) fn restore(&self) {
        self.restoring.store(true, Ordering::Release);
    }

    pub(super) fn is_restoring(&self) -> bool {
        self.restoring.load(Ordering::Acquire) && self.member().is_none()
    }

    pub(super) fn recovering(&self) -> Option<(ClusterId, LogId)> {
        *self.recovering.lock()
    }

    /// Whether requests are restricted to one term, and `node` does not lead in that term.
    pub(super) fn is_fenced_off(&self, node: &NodeHandle) -> bool {
        self.term.get().is_some_and(|term| !node.is_leader() || node.term() != *term)
    }

    /// The node, if its store is open.
    pub fn opened(&self) -> Option<&NodeHandle> {
        self.node.get()
    }

    /// The node, or the error for a client if the store is not open.
    pub(super) fn node(&self) -> Result<&NodeHandle, Error> {
        self.node.get().ok_or_else(|| match &*self.barred.lock() {
            Some(why) => Error::Barred(why.clone()),
            None if let Some(edge) = self.edge.get() => Error::Barred(edge.first_snapshot()),
            None if self.seeking.load(Ordering::Acquire) => Error::LeaderNotFound,
            None => Error::StoreNotOpen,
        })
    }

    /// Fails while the feature level is too low for writes and new transactions.
    pub(super) fn level_hold(&self) -> Result<(), Error> {
        let why = self.node.get().and_then(NodeHandle::level_hold);
        why.map_or(Ok(()), |why| Err(Error::Rising(why)))
    }

    /// The node as a member of its cluster, also while it serves nobody.
    pub fn member(&self) -> Option<&NodeHandle> {
        self.node.get().or(self.preparing.get())
    }

    /// Whether the leadership is being transferred, so that requests wait for the next leader.
    pub(super) fn expects_transfer(&self) -> bool {
        self.member().is_some_and(|node| node.shared().expects_transfer())
    }

    pub(super) fn readable_node(&self) -> Result<&NodeHandle, Error> {
        let node = self.node()?;
        if node.is_quarantined() { Err(Error::Quarantined) } else { Ok(node) }
    }

    /// The node, for a read that has already found the store open.
    pub(super) fn reading_node(&self) -> &NodeHandle {
        self.node.get().expect("a read begins only when the store is open")
    }

    /// How far this node has applied the log; 0 if it is not open.
    pub fn applied_index(&self) -> Index {
        self.node().map_or(Index(0), |node| node.applied())
    }

    /// Runs `done` when this node has applied `index`, or with `Error::FsmTimeout` when `timeout`
    /// is over. On any thread.
    pub(super) fn when_applied(&self, index: Index, timeout: Duration, done: Done<()>) {
        let node = match self.node() {
            Ok(node) => node,
            Err(error) => return done(Err(error)),
        };
        if node.applied() >= index {
            return done(Ok(()));
        }
        let pending = Pending::new(&self.timer, done);
        let reached = Arc::clone(&pending);
        let key =
            node.shared().applier.applied.when(index, Box::new(move || reached.finish(Ok(()))));
        // `None`: `done` has run already.
        let Some(key) = key else { return };
        let node = node.clone();
        pending.after(timeout, move |pending| {
            node.shared().applier.applied.forget(key);
            pending.finish(Err(Error::FsmTimeout { index: index.0 }));
        });
    }

    /// `Some`: the leader must run this read, and see that index. `None`: this replica serves it.
    pub(crate) fn leaves_to_leader(&self, permit: &ReadPermit) -> Option<Index> {
        permit.raft_index.filter(|index| {
            self.applied_index() < *index
                || self.is_under_repair()
                || permit.served_by.is_some() && self.is_unverified(*index)
        })
    }

    /// Whether this replica has yet to be matched against the leader's digest up to `index`.
    pub(super) fn is_unverified(&self, index: Index) -> bool {
        self.opened().is_some_and(|it| it.stamps_reads() && !it.shared().agreement.covers(index))
    }

    pub(super) fn is_under_repair(&self) -> bool {
        self.node.get().is_some_and(NodeHandle::is_quarantined)
    }

    /// Makes this node an edge replica. Call it before the first request.
    pub fn attach_edge(&self, edge: Arc<dyn EdgeView>) {
        assert!(self.edge.set(edge).is_ok(), "it becomes an edge replica once");
    }

    pub(crate) fn is_edge(&self) -> bool {
        self.edge.get().is_some()
    }

    /// Whether this is an edge replica with a database that was not up to date within `span`.
    pub fn is_stale_edge(&self, span: Duration) -> bool {
        let age = |node: &NodeHandle| node.shared().leader_silence();
        self.is_edge() && self.node.get().is_some_and(|node| age(node).is_none_or(|it| it > span))
    }

    /// On an edge replica, the response to a request that needs the leader.
    pub fn edge_refusal(&self, redirect: bool) -> Option<Error> {
        let leader_url = self.edge.get()?.source();
        Some(match redirect {
            true => Error::Redirect { leader_url },
            false => Error::Request(format!(
                "this node is an edge replica and only serves local reads: send this request to {leader_url}"
            )),
        })
    }
}
