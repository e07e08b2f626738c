//! The service layer between the front ends (HTTP, queued writes, calls of other nodes) and the
//! node, which holds the store: the Raft log and the database. The way in is [`Coordinator`].
//! Front ends never call the node directly.
//!
//! | module, in reading order | what it does |
//! |---|---|
//! | [`routing`] | who serves a request, and the responses to other nodes |
//! | `machine` | state machines that decide where a write or read goes, and when it is retried |
//! | [`mod@write`], [`read`], [`queue`] | carry those decisions out; batch queued writes |
//! | `session`, `contention` | transactions, and their conflicts and locks |
//! | `messages` | the requests and responses between nodes, and their bytes |
//! | `access` | permissions and grants |
//! | [`space`] | whether the disks of the cluster have room for a write |
//! | [`backup`] | backups and loads |
//! | [`admin`], [`activity`] | what operators ask for, and what they can list and cancel |
//! | [`status`] | what a node reports about itself, and its alarms |
//! | [`stop`] | what a graceful stop means for requests and for other members |
//!
//! Each job keeps its state in a field of [`Coordinator`]. Two are used throughout: `replica` gives
//! the node once its store is open, and `parts` holds what else starts later, such as the network.
//!
//! A call that waits for the log or for another node takes a continuation and returns at once. The
//! continuation runs on the thread that has the response. It must not block and must not do real
//! work: the HTTP front passes it on to a worker.

mod access;
pub mod activity;
pub mod admin;
pub mod backup;
mod contention;
pub mod error;
mod machine;
pub(crate) mod messages;
mod parts;
pub mod queue;
pub mod read;
mod replica;
pub(crate) mod request_options;
pub mod routing;
mod session;
pub mod space;
pub mod status;
pub mod stop;
pub mod timer;
pub mod write;

pub use admin::verify::VerifyDone;
pub use admin::{AdminDone, AdminOptions};
pub use backup::load::{BootStart, LoadDone, LoadRequest, LoadStart};
pub use backup::{BackupDone, BackupRequest, BackupStart, BackupStream, LeaderBackup};
pub use error::Error;
pub use ferrolite_sql::language::split::each as split_statements;
pub use ferrolite_sql::load::upload::LoadSource;
pub use ferrolite_sql::load::{
    ADVICE_JOINED, PACKED_START_BYTES, START_BYTES, UNPACKED_BYTES_MAX, file_bytes_max, has_magic,
    is_database, is_joined_database, is_joined_text, is_packed, is_sql, unpacked_start,
};
pub use ferrolite_sqlite::syntax::SyntaxChecker;
pub use ferrolite_transport::net::call::ReadPurpose;
pub use read::{PermitDone, ReadPermit};
pub use replica::EdgeView;
pub(crate) use replica::Obstacles;
pub use request_options::{Consistency, NO_TIMEOUT, RequestOptions};
pub use session::{Answer, Progress, Ready, Session, Waiting, script_steps};
pub use status::{Service, StoreStatus};
pub use write::returned::Returned;
pub use write::{WriteDone, Written};

use crate::node::NodeHandle;
use crate::node::repair::verify::VerifierHandle;
use contention::statement_locks::StatementLocks;
use ferrolite_base::command::Statement;
use ferrolite_base::telemetry::alarms::{Alarm, AlarmRegistry};
use ferrolite_transport::net::call::{Call, CallAnswer};
use ferrolite_transport::net::{Claimant, NetHandle};
use parking_lot::Mutex;
use raft::{ClusterId, LogId, Term};
use replica::LocalReplica;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once, Weak};
use std::time::{Duration, SystemTime};
use timer::TimerHandle;

/// A continuation: the callback for a result. Called exactly once, on any thread.
pub type Done<T> = Box<dyn FnOnce(Result<T, Error>) + Send>;

/// The service that responds to questions about the members of the cluster.
pub trait Membership: Send + Sync + 'static {
    /// Responds to a call of another node, or of this node's own API when it leads. `done` is
    /// called exactly once, perhaps after a long time.
    fn answer(&self, call: Call, done: Box<dyn FnOnce(CallAnswer) + Send>);

    /// Reports that another cluster regards this node as its member. Does not block.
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

/// Routes each request to the node that can serve it. It exists before the store is open, so that
/// clients get a response during the start. The other parts are attached as they start.
pub struct Coordinator {
    settings: CoordinatorSettings,
    timer: TimerHandle,
    pub replica: Arc<LocalReplica>,
    pub restart: routing::restart::Restart,
    pub parts: parts::Parts,
    pub permissions: access::grants::Permissions,
    pub services: status::services::Services,
    pub demands: backup::backup_now::Demands,
    alarm_registry: AlarmRegistry,
    users_reports: Arc<status::users::Reports>,
    watches_leader: Once,
    /// This node is no read replica, and has had no leader for longer than an election takes.
    is_cut_off: AtomicBool,
    lag: read::readiness::Lag,
    cancellers: activity::Cancellers,
    contention: Contention,
    /// When a client of this node last received a whole backup.
    last_backup: Mutex<Option<SystemTime>>,
    /// For continuations, which outlive the call that made them.
    me: Weak<Coordinator>,
}

/// State that this node's transactions share in order to avoid conflicts.
struct Contention {
    conflicts: contention::conflicts::Conflicts,
    lock_queue: contention::lock_queue::LockQueue,
    single_inserts: session::SingleInserts,
    statement_locks: Arc<StatementLocks>,
}

impl Coordinator {
    pub fn new(settings: CoordinatorSettings, timer: TimerHandle) -> Arc<Self> {
        let replica = Arc::new(LocalReplica::new(timer.clone()));
        Arc::new_cyclic(|me| Coordinator {
            restart: routing::restart::Restart::new(Arc::clone(&replica), settings.election_wait),
            parts: Default::default(),
            permissions: Default::default(),
            services: Default::default(),
            demands: Default::default(),
            alarm_registry: AlarmRegistry::default(),
            users_reports: Arc::default(),
            watches_leader: Once::new(),
            is_cut_off: AtomicBool::new(false),
            lag: read::readiness::Lag::default(),
            cancellers: activity::Cancellers::new(Arc::clone(&replica)),
            contention: Contention {
                conflicts: Default::default(),
                lock_queue: Default::default(),
                single_inserts: Default::default(),
                statement_locks: StatementLocks::new(Arc::clone(&replica), timer.clone()),
            },
            last_backup: Mutex::default(),
            settings,
            timer,
            replica,
            me: me.clone(),
        })
    }

    /// Enables calls to other nodes.
    pub fn attach_net(&self, net: NetHandle) {
        self.parts.net.attach(net.clone());
        self.parts.calls.attach(Box::new(net));
    }

    /// Enables the divergence check, which compares the replicas.
    pub fn attach_verifier(&self, verifier: VerifierHandle) {
        self.parts.verifier.attach(verifier);
    }

    /// Enables membership calls, such as joins and removals.
    pub fn attach_membership(&self, membership: Arc<dyn Membership>) {
        self.parts.membership.attach(membership);
    }

    /// Where any part of this node raises alarms, also before the store is open.
    pub fn alarm_registry(&self) -> &AlarmRegistry {
        &self.alarm_registry
    }

    /// The store is open: from now on requests are served.
    pub fn attach_node(&self, node: NodeHandle) {
        write::decision_requests::send_reminders(self, &node);
        self.replica.attach(node.clone());
        self.watch_leader();
        if let Some(net) = self.parts.net.get().cloned() {
            self.services.show(Arc::new(status::links::Links { node, net }), Alarm::PeerStalled);
        }
    }

    fn watch_leader(&self) {
        self.watches_leader.call_once(|| routing::leaderless::Watch::default().poll_later(self));
    }

    /// Notes that this node is searching for its cluster. Until the store opens, clients get
    /// "leader not found", which they retry, instead of "store not open", on which they give up.
    pub fn seeks_cluster(&self) {
        self.replica.seek();
        self.watch_leader();
    }

    /// Adds a reason to those for which this node has found no cluster.
    pub fn explain_search(&self, why: String) {
        self.replica.obstacles.lock().insert(String::new(), why);
    }

    /// The store stays closed until an operator has decided something. Every request is refused
    /// with `why`, which is also an alarm.
    pub(crate) fn refuse_requests(&self, why: String) {
        self.alarm_registry.raise(Alarm::Barred, "", why.clone());
        self.replica.set_barred(Some(why));
    }

    /// Undoes [`Coordinator::refuse_requests`].
    pub(crate) fn clear_barred(&self) {
        self.replica.set_barred(None);
        self.alarm_registry.clear(Alarm::Barred, "");
    }

    /// Notes a manual recovery from this log. Other nodes can ask about it until the store opens.
    pub fn recovers(&self, cluster: ClusterId, log_end: LogId) {
        self.replica.recover(cluster, log_end);
    }

    /// Notes that a backup is being restored. Until the store opens, joining nodes must wait.
    pub fn restores(&self) {
        self.replica.restore();
    }

    /// Lets `node` take part in Raft. It serves no clients before [`Coordinator::attach_node`].
    pub fn prepares(&self, node: NodeHandle) {
        self.replica.prepare(node);
    }

    pub fn timer(&self) -> &TimerHandle {
        &self.timer
    }

    pub fn shared_self(&self) -> Arc<Coordinator> {
        self.me.upgrade().expect("a coordinator is only ever made shared")
    }

    /// A temporary second coordinator, for work on `node` before clients may use it.
    pub fn private_for(&self, node: NodeHandle) -> Arc<Coordinator> {
        // The first coordinator to register sends the reminders, so the lasting one goes first.
        write::decision_requests::send_reminders(self, &node);
        let coordinator = Coordinator::new(self.settings.clone(), self.timer.clone());
        coordinator.attach_node(node);
        coordinator
    }

    /// From now on, whatever needs the leader fails unless this node leads in `term`.
    pub fn only_in(&self, term: Term) {
        self.replica.fence(term);
    }

    /// Refuses statements that are never allowed. Call it before routing the request.
    fn check_statements(statements: &[Statement]) -> Result<(), Error> {
        match statements.iter().any(|s| ferrolite_sql::is_disallowed_pragma(&s.sql)) {
            true => Err(Error::DisallowedPragma),
            false => Ok(()),
        }
    }

    /// Checks the statements of one client before they are queued. If the whole batch were refused
    /// because of them, the statements of other clients would be lost too.
    ///
    /// # Errors
    /// The store stays closed, the feature level is too low, a statement is never allowed, or the
    /// disk is nearly full.
    pub fn check_queued(&self, statements: &[Statement]) -> Result<(), Error> {
        if let Err(barred @ Error::Barred(_)) = self.replica.node() {
            return Err(barred);
        }
        self.replica.level_hold()?;
        Self::check_statements(statements)?;
        let refusal = self.replica.opened().and_then(|node| node.shared().space.refusal());
        match refusal.filter(|_| ferrolite_sql::statements_may_grow(statements)) {
            Some(why) => Err(Error::NoSpace(why)),
            None => Ok(()),
        }
    }
}
