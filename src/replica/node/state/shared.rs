//! The state that the threads of a node share with each other and with the rest of the process.
//! Other modules reach it through `NodeHandle::shared`. The *applier* is the thread that executes
//! log entries in SQLite. Most fields have a type of their own, whose module explains it.

use super::freshness::Freshness;
use super::role::RoleCheck;
use super::status::RaftStatus;
use super::{ApplierState, CallerState, Facts, RaftState, Signals};
use crate::activity::Registry;
use crate::node::consensus::RowidCache;
use crate::node::history::change_list::ChangeList;
use crate::node::leadership::Leadership;
use crate::node::repair::crash_note::Suspect;
use crate::node::repair::damage::Damage;
use crate::node::repair::quarantine::Quarantine;
use crate::node::repair::replica_mismatch::ReplicaMismatch;
use crate::node::repair::result_mismatch::ResultMismatch;
use crate::node::repair::verify::{
    Agreement, Digests, Hashes, LastRepair, LeaderHistory, OpenWrites, Origin,
};
use crate::node::snapshots::pins::Pins;
use crate::node::space::Space;
use crate::node::space::free_space::VoterSpace;
use crate::node::threads::early_apply::Gate;
use crate::node::upgrade::UpgradeState;
use ferrolite_base::config::{TransactionMode, WriteLockTimes};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::telemetry::alarms::AlarmRegistry;
use ferrolite_sql::KeyRetention;
use ferrolite_sql::monitor::applying::Applying;
use parking_lot::Mutex;
use raft::{Index, NodeId, Term};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::time::Instant;

/// All shared state.
#[derive(Default)]
pub struct SharedState {
    pub facts: Facts,
    pub raft: RaftState,
    pub applier: ApplierState,
    pub callers: CallerState,
    pub copy: ReplicaState,
    pub signals: Signals,
    pub space: Space,
    /// Continuous backups still need the log from this index on; 0: there are none. Their thread
    /// writes it.
    pub archive_needs_from: AtomicU64,
    /// The change stream holds undelivered changes, but this node's flags name no receiver. The
    /// maintenance thread writes this.
    pub changes_stuck: AtomicBool,
    /// Ends the threads that poll this node, and that nobody joins.
    pub(crate) stopped: Cancel,
    pub upgrade: UpgradeState,
    pub change_list: ChangeList,
    /// Set at startup if the database may lack data that this node has served, so reads must wait
    /// until it has caught up. That applies to a sole voter after a power cut, to a node that has
    /// set its data aside, and to one whose damaged `-wal` file has lost commits.
    pub is_set_back: AtomicBool,
    /// Statistics of the stored idempotency keys. The applier writes this.
    pub key_retention: Mutex<KeyRetention>,
    /// The peers that lack entries and do not advance. The raft thread writes it.
    pub stalled: Mutex<Vec<NodeId>>,
    /// When the leader last saw each peer advance, if only by a part of an entry or a snapshot.
    pub advanced_at: Mutex<BTreeMap<NodeId, Instant>>,
    /// The last entry that was made durable in the database file, and the bytes of the file then.
    pub database_size: Mutex<(Index, u64)>,
    pub(crate) rowid_cache: Mutex<RowidCache>,
    pub gate: Gate,
    /// How stale the data may be. The raft thread writes this.
    pub freshness: Freshness,
    /// The indexes of writes that were lost in a recovery or a restore. The applier writes them.
    pub lost_indexes: Mutex<Vec<Range<Index>>>,
    pub damage: Damage,
    pub leadership: Arc<Leadership>,
    pub write_lock: WriteLockState,
    /// `-transaction-mode`, set at startup.
    pub transaction_mode: Mutex<TransactionMode>,
    /// `-metered-link`, set at startup.
    pub is_metered: AtomicBool,
    pub role: RoleCheck,
    /// An edge replica has followed this node since its start.
    pub is_followed: AtomicBool,
    /// The last entries from outboxes that were not committed, each with a word that says why.
    pub outbox_labels: Mutex<VecDeque<(Index, &'static str)>>,
    /// What the leader of a term has said of its limits for a write, as JSON.
    pub leader_limits: Mutex<(Term, Vec<u8>)>,
    pub result_mismatch: ResultMismatch,
    pub replica_mismatch: ReplicaMismatch,
    /// Hashes of recent write results, by which replicas are compared. The applier writes them.
    pub digests: Digests,
    pub agreement: Agreement,
    /// The skipped entries that had committed some statements, and how many. The applier writes
    /// this before `applier.skipped`.
    pub kept_statements: Mutex<Vec<(raft::Index, u64)>>,
    pub origin: Origin,
    pub(crate) leader_history: LeaderHistory,
    pub(crate) open_writes: OpenWrites,
    pub last_repair: LastRepair,
    /// Whether the applier is executing entries, as opposed to idle or stuck.
    pub is_applying: AtomicBool,
    /// Any thread may raise and clear alarms.
    pub alarms: AlarmRegistry,
    /// The statement that the applier runs, and the decisions about long ones.
    pub applying: Arc<Applying>,
    /// The lowest index from which the log before the start was searched for cancellations.
    pub cancellations_from: Mutex<Option<Index>>,
    pub(crate) free_space: VoterSpace,
    /// The running requests of clients, for `/db/activity`.
    pub activity: Arc<Registry>,
    pub(crate) election_timeout: Duration,
}

impl SharedState {
    /// The raft thread's status, raised to the applied index, which can be ahead on a sole voter.
    pub fn raft_status(&self) -> RaftStatus {
        let mut status = self.raft.status.lock().clone();
        status.commit_index = status.commit_index.max(self.applier.applied.get().0);
        status.last_log_index = status.last_log_index.max(status.commit_index);
        status
    }

    pub fn is_stopping(&self) -> bool {
        self.signals.stopping.load(Ordering::Acquire)
    }

    /// [`Self::leader_heard`] as a duration. On an edge replica, it is the age of the data.
    pub fn leader_silence(&self) -> Option<Duration> {
        self.leader_heard().map(Duration::from_millis)
    }

    /// Milliseconds since the leader was last heard; `None`: never.
    pub fn leader_heard(&self) -> Option<u64> {
        match self.raft.leader_heard_ms.load(Ordering::Relaxed) {
            0 => None,
            heard_ms => Some(self.age_of(heard_ms).as_millis() as u64),
        }
    }
}

/// The leader's lock for transactions. The raft thread writes all but `times` and `withdrawals`.
#[derive(Default)]
pub struct WriteLockState {
    /// The lock's timeouts, set at startup.
    pub times: Mutex<WriteLockTimes>,
    /// The transaction that has the lock; 0: none.
    pub holder: AtomicU64,
    /// When a write or transaction that waits for the lock cannot wait any longer.
    pub writes_wait_until: Mutex<Option<Instant>>,
    /// Other transactions wait for the lock.
    pub has_queue: AtomicBool,
    /// The names of waiting writes to cancel. Each sender gets a message if its write was
    /// cancelled, and is dropped otherwise.
    pub(crate) withdrawals: Mutex<Vec<(String, crossbeam_channel::Sender<()>)>>,
}

/// Whether this node's replica is sound, and who reads it. Every part of it may be
/// changed by any thread.
#[derive(Default)]
pub struct ReplicaState {
    /// On while this replica differs from the others.
    pub quarantine: Quarantine,
    /// How many snapshots this process has installed.
    pub taken_over: AtomicU64,
    /// Hashes of this replica, where the log asked for them.
    pub hashes: Hashes,
    /// The entry at which this node has crashed, while it is withheld from the applier.
    pub suspect: Mutex<Option<Suspect>>,
    /// The long-lived read snapshots of backups, transfers and hashes.
    pub pins: Arc<Pins>,
}
