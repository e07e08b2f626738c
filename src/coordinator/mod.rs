//! The service layer between the fronts (HTTP, queued writes, other nodes) and the node. The fronts
//! ask here; only this module and `cluster` ask the node.
//!
//! Reading order: [`leader`](self) (who serves a request), `machine` (the decisions about writes
//! and reads), their drivers `write`, `submit` and `read`, then one file for each other kind of
//! request. `inbound` answers other nodes.
//!
//! A call that waits for the log or for another node takes a continuation and returns at once. The
//! continuation runs on the thread that has the answer. It must not block and must not do real
//! work: the HTTP front passes it on to a worker.

mod access;
pub(crate) mod activity;
pub mod admin;
mod alarms;
pub mod backup;
mod clock_skew;
mod conflicts;
mod decision_requests;
mod delegated_read;
mod edge;
pub mod error;
mod external_service;
mod grants;
pub(crate) mod idempotency;
pub mod inbound;
mod leader;
mod leaderless;
mod links;
pub mod load;
mod lock_queue;
mod log_fetch;
mod machine;
pub mod options;
mod peer_users;
pub mod peers;
mod pending;
pub mod queue;
pub mod read;
pub(crate) mod readiness;
pub(crate) mod relay;
mod restart;
mod session;
pub mod space;
mod statement_locks;
pub mod status;
mod submit;
mod temporary_tables;
pub mod timer;
pub(crate) mod upgrade;
pub mod verify;
pub mod write;

pub use crate::db::load::upload::LoadSource;
pub use crate::db::load::{
    ADVICE_JOINED, PACKED_START_BYTES, START_BYTES, UNPACKED_BYTES_MAX, has_magic, is_database,
    is_joined_database, is_joined_text, unpacked_start,
};
pub(crate) use crate::db::load::{file_bytes_max, is_dump, is_encrypted, is_packed};
pub use crate::db::split::statements as split_statements;
pub use crate::db::syntax::SyntaxChecker;
pub use admin::{AdminDone, AdminOptions, ServeAdmin};
pub use backup::{
    BackupDone, BackupRequest, BackupStart, BackupStream, LeaderBackup, ServeBackups,
};
pub(crate) use edge::EdgeView;
pub use error::Error;
pub use load::{BootStart, LoadDone, LoadRequest, LoadStart, ServeLoads};
pub use options::{Level, ReadOptions, ReadPurpose};
pub use peers::ReportNodes;
pub use read::{PermitDone, ReadPermit, ServeReads};
pub use session::{Answer, Progress, Ready, Session, Waiting, script_steps};
pub use status::{ReportStatus, Service, StoreStatus};
pub use verify::{ServeChecks, VerifyDone};
pub use write::{ServeWrites, WriteDone, Written};

use crate::auth::AccessControl;
use crate::command::Statement;
use crate::db;
use crate::net::call::{Call, CallAnswer};
use crate::net::{Calls, Claimant, NetHandle};
use crate::node::NodeHandle;
use crate::node::verify::VerifierHandle;
use crate::telemetry::alarms::{Alarm, Board};
use parking_lot::Mutex;
use raft::{ClusterId, LogId, Term};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::{Duration, SystemTime};
use timer::TimerHandle;

/// Called exactly once, on any thread.
pub type Done<T> = Box<dyn FnOnce(Result<T, Error>) + Send>;

/// Everything that the HTTP API asks of a node. The tests of the API replace the coordinator with a
/// fake.
pub trait Backend:
    ServeWrites
    + ServeReads
    + ServeLoads
    + ServeBackups
    + ServeChecks
    + ServeAdmin
    + ReportNodes
    + ReportStatus
    + Send
    + Sync
    + 'static
{
}

impl<T> Backend for T where
    T: ServeWrites
        + ServeReads
        + ServeLoads
        + ServeBackups
        + ServeChecks
        + ServeAdmin
        + ReportNodes
        + ReportStatus
        + Send
        + Sync
        + 'static
{
}

/// The service that answers questions about the members of the cluster.
pub trait Membership: Send + Sync + 'static {
    /// Answers a call of another node, or of this node's own API when it leads. `done` is called
    /// exactly once, perhaps after a long time.
    fn answer(&self, call: Call, done: Box<dyn FnOnce(CallAnswer) + Send>);

    /// Another cluster takes this node for its member. Does not wait.
    fn claimed(&self, claim: Claimant);
}

/// What the coordinator needs to know of the configuration.
#[derive(Clone, Debug)]
pub struct CoordinatorSettings {
    pub data_dir: PathBuf,
    /// Every read ends after this time, so that no snapshot is held for ever.
    pub read_timeout: Duration,
    /// Every write ends after so many steps of SQLite, so that none holds up the others for ever.
    /// `None`: there is no limit.
    pub write_steps_max: Option<u64>,
    /// How long a request that has lost its leader waits for the next one. If there is none then, a
    /// majority is out of reach, and new requests are refused at once.
    pub election_wait: Duration,
    /// The URL for clients of this node: `http://host:port`.
    pub api_url: String,
    pub node_id: String,
    pub version: String,
}

/// Routes each request to the node that can serve it. It answers from the first second, before the
/// store is open; the other parts are attached when they are started.
pub struct Coordinator {
    settings: CoordinatorSettings,
    timer: TimerHandle,
    node: OnceLock<NodeHandle>,
    /// The node has no data and searches for its cluster.
    seeking: AtomicBool,
    restart: restart::Restart,
    /// Why the store stays closed.
    barred: Mutex<Option<String>>,
    /// The log from which an operator recovers this node, for other nodes that are recovered too.
    recovering: Mutex<Option<(ClusterId, LogId)>>,
    /// If it is set, this coordinator asks nobody for anything in another term.
    term: OnceLock<Term>,
    /// The node while it gets the data with which its cluster begins. It serves nobody yet.
    preparing: OnceLock<NodeHandle>,
    access: OnceLock<Arc<AccessControl>>,
    /// Set on an edge replica.
    edge: OnceLock<Arc<dyn EdgeView>>,
    fleet: OnceLock<edge::ListFleet>,
    net: OnceLock<NetHandle>,
    calls: OnceLock<Box<dyn Calls>>,
    verifier: OnceLock<VerifierHandle>,
    membership: OnceLock<Arc<dyn Membership>>,
    log_server: OnceLock<log_fetch::LogServer>,
    relay: OnceLock<relay::RelayReceiver>,
    workers: OnceLock<delegated_read::Workers>,
    /// The number of threads that cancel an activity.
    cancellations: AtomicUsize,
    /// What else this node does, for `/status`, and the alarm that each raises.
    services: Mutex<Vec<(Arc<dyn Service>, Alarm)>>,
    board: Board,
    watches_leader: Once,
    lag: readiness::Lag,
    conflicts: conflicts::Conflicts,
    lock_queue: lock_queue::LockQueue,
    single_inserts: session::SingleInserts,
    statement_locks: statement_locks::StatementLocks,
    /// When a client of this node last received a whole backup.
    last_backup: Mutex<Option<SystemTime>>,
    /// For continuations, which outlive the call that made them.
    me: Weak<Coordinator>,
}

impl Coordinator {
    pub fn new(settings: CoordinatorSettings, timer: TimerHandle) -> Arc<Self> {
        Arc::new_cyclic(|me| Coordinator {
            settings,
            timer,
            node: OnceLock::new(),
            seeking: AtomicBool::new(false),
            restart: Default::default(),
            barred: Mutex::new(None),
            recovering: Mutex::default(),
            term: OnceLock::new(),
            preparing: OnceLock::new(),
            access: OnceLock::new(),
            edge: OnceLock::new(),
            fleet: OnceLock::new(),
            net: OnceLock::new(),
            calls: OnceLock::new(),
            verifier: OnceLock::new(),
            membership: OnceLock::new(),
            log_server: OnceLock::new(),
            relay: OnceLock::new(),
            workers: OnceLock::new(),
            cancellations: AtomicUsize::new(0),
            services: Mutex::default(),
            board: Board::default(),
            watches_leader: Once::new(),
            lag: readiness::Lag::default(),
            conflicts: Default::default(),
            lock_queue: Default::default(),
            single_inserts: Default::default(),
            statement_locks: Default::default(),
            last_backup: Mutex::default(),
            me: me.clone(),
        })
    }

    /// From now on other nodes can be asked.
    pub fn attach_net(&self, net: NetHandle) {
        let _ = self.net.set(net.clone());
        self.attach_calls(Box::new(net));
    }

    /// The part of the network that writes and reads need.
    pub(crate) fn attach_calls(&self, calls: Box<dyn Calls>) {
        assert!(self.calls.set(calls).is_ok(), "a network is attached once");
    }

    /// From now on the divergence check can be made.
    pub fn attach_verifier(&self, verifier: VerifierHandle) {
        assert!(self.verifier.set(verifier).is_ok(), "a verifier is attached once");
    }

    /// From now on questions about the members are answered.
    pub fn attach_membership(&self, membership: Arc<dyn Membership>) {
        assert!(self.membership.set(membership).is_ok(), "a membership service is attached once");
    }

    /// From now on `/status` shows the service, and its problems raise `alarm`.
    pub(crate) fn show(&self, service: Arc<dyn Service>, alarm: Alarm) {
        self.services.lock().push((service, alarm));
    }

    /// Where any part of this node raises alarms, also before the store is open.
    pub(crate) fn board(&self) -> &Board {
        &self.board
    }

    /// The store is open: from now on requests are served.
    pub fn attach_node(&self, node: NodeHandle) {
        self.send_reminders_of(&node);
        assert!(self.node.set(node).is_ok(), "a node is attached once");
        self.watch_leader();
        self.show_links();
    }

    /// Until a node is attached, this one is without a leader. Clients wait for one, and give up
    /// on a store that is not open.
    pub fn seeks_cluster(&self) {
        self.seeking.store(true, Ordering::Release);
        self.watch_leader();
    }

    /// The store stays closed until an operator has decided something. Every request is answered
    /// with `why`, which is also an alarm.
    pub fn bar(&self, why: String) {
        self.board.raise(Alarm::Barred, "", why.clone());
        *self.barred.lock() = Some(why);
    }

    /// Ends what [`Coordinator::bar`] has begun.
    pub(crate) fn unbar(&self) {
        *self.barred.lock() = None;
        self.board.clear(Alarm::Barred, "");
    }

    /// Until the store is open, other nodes can ask from which log it is recovered by hand.
    pub fn recovers(&self, cluster: ClusterId, log_end: LogId) {
        *self.recovering.lock() = Some((cluster, log_end));
    }

    /// The node takes part in its cluster, but serves nobody until it is attached.
    pub fn prepares(&self, node: NodeHandle) {
        let _ = self.preparing.set(node);
    }

    /// The node as a member of its cluster, also while it serves nobody.
    fn member(&self) -> Option<&NodeHandle> {
        self.node.get().or(self.preparing.get())
    }

    fn net(&self) -> Option<&NetHandle> {
        self.net.get()
    }

    pub(crate) fn timer(&self) -> &TimerHandle {
        &self.timer
    }

    pub(crate) fn shared_self(&self) -> Arc<Coordinator> {
        self.me.upgrade().expect("a coordinator is only ever made shared")
    }

    /// Another coordinator for `node`, for work on it before anybody else may ask it.
    pub fn apart(&self, node: NodeHandle) -> Arc<Coordinator> {
        let apart = Coordinator::new(self.settings.clone(), self.timer.clone());
        apart.attach_node(node);
        apart
    }

    /// From now on, whatever needs the leader fails unless this node leads in `term`.
    pub fn only_in(&self, term: Term) {
        let _ = self.term.set(term);
    }

    fn node(&self) -> Result<&NodeHandle, Error> {
        self.node.get().ok_or_else(|| match &*self.barred.lock() {
            Some(why) => Error::Barred(why.clone()),
            None if let Some(edge) = self.edge.get() => Error::Barred(edge.first_snapshot()),
            None if self.seeking.load(Ordering::Acquire) => Error::LeaderNotFound,
            None => Error::StoreNotOpen,
        })
    }

    /// Refuses statements that are never allowed. Call it before the leader is searched
    /// for.
    fn check_statements(statements: &[Statement]) -> Result<(), Error> {
        match statements.iter().any(|s| db::is_disallowed_pragma(&s.sql)) {
            true => Err(Error::DisallowedPragma),
            false => Ok(()),
        }
    }

    /// Checks the statements of one client before they are queued. If the whole batch were refused
    /// because of them, the statements of other clients would be lost too.
    ///
    /// # Errors
    /// The store stays closed, a statement is never allowed, or the disk is nearly full.
    pub fn check_queued(&self, statements: &[Statement]) -> Result<(), Error> {
        if let Err(barred @ Error::Barred(_)) = self.node() {
            return Err(barred);
        }
        Self::check_statements(statements)?;
        let refusal = self.node.get().and_then(|node| node.shared().space.refusal());
        match refusal.filter(|_| db::statements_may_grow(statements)) {
            Some(why) => Err(Error::NoSpace(why)),
            None => Ok(()),
        }
    }
}
