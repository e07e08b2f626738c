//! The state that a node's threads publish, so that nobody has to ask the raft thread for it. The
//! way in is `shared::SharedState`. `applied` lets callers wait for an index, `freshness` tracks
//! staleness, `status` has plain reports, and `role` warns if `-raft-non-voter` contradicts the
//! node's role.
//!
//! The fields are grouped by the thread that writes them. Where a field has other writers, its
//! comment says so.

pub mod applied;
pub(super) mod freshness;
mod role;
pub(crate) mod shared;
pub mod status;

use applied::AppliedIndex;
use ferrolite_base::sys::admission::Capacity;
use ferrolite_base::sys::clock;
use ferrolite_sql::InForce;
use parking_lot::{Condvar, Mutex};
use raft::{ClusterId, Index, LogId, Member};
use status::{PeerContact, RaftStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::time::{Duration, Instant};

/// Values that are fixed at startup.
#[derive(Default)]
pub struct Facts {
    pub cluster: ClusterId,
    pub started: Started,
    /// What the database held before this process applied anything.
    pub applied_at_start: Index,
    /// The pragmas of the applier's connection.
    pub pragmas_rw: Vec<(String, String)>,
}

/// Written by the raft thread.
#[derive(Default)]
pub struct RaftState {
    pub is_leader: AtomicBool,
    /// The first entry of the term in which this node leads. Until it is applied, the replica may
    /// lack what earlier leaders have acknowledged. 0: it lacks nothing.
    pub leads_from: AtomicU64,
    /// This node's term. It is written before anything that is committed in the term can be
    /// applied.
    pub term: AtomicU64,
    pub status: Mutex<RaftStatus>,
    /// (node id, raft address) of the leader.
    pub leader: Mutex<Option<(String, String)>>,
    /// When the leader was last heard, in milliseconds after `started`, a suspend included; 0 =
    /// never. It means nothing on the leader itself.
    pub leader_heard_ms: AtomicU64,
    /// The members in the newest configuration here, with the last address known of each. A node
    /// that catches up sees the past here: show it, but do not act on it.
    pub members: Mutex<Vec<Member>>,
    /// What a leader knows of the other nodes; empty elsewhere.
    pub peers: Mutex<Vec<PeerContact>>,
    /// Entries are on their way to the disk. New proposals go into the next batch and need not wake
    /// the raft thread.
    pub gathers: AtomicBool,
}

/// Written by the applier.
#[derive(Default)]
pub struct ApplierState {
    pub applied: AppliedIndex,
    pub applied_term: AtomicU64,
    pub applied_time_us: AtomicI64,
    pub last_entry_time_us: AtomicI64,
    /// Index of the last applied entry that could change data.
    pub changed_index: AtomicU64,
    /// Entry times of the last VACUUM and `PRAGMA optimize` by the maintenance thread; 0 = never.
    pub last_vacuum_us: AtomicI64,
    pub last_optimize_us: AtomicI64,
    /// Time of the first command; 0 before it.
    pub created_us: AtomicI64,
    /// The last entries that were skipped instead of applied, oldest first.
    pub skipped: Mutex<Vec<LogId>>,
    /// The extensions of SQLite that are in force.
    pub extensions: Mutex<InForce>,
    /// Wakes the thread `extensions` when the extensions change or the node stops.
    pub extensions_changed: Condvar,
    /// The extensions that the flags name may be in force in a moment, so clients should wait.
    pub extensions_pending: AtomicBool,
    /// Why the configured extensions are not in force yet. The thread `extensions` writes this.
    pub extensions_wait: Mutex<Option<String>>,
    /// The log that was there at the start is applied. Before that, reads would show the past. The
    /// raft thread sets it too, on a node that is the only voter.
    pub caught_up: AtomicBool,
}

/// Written by the threads that use a [`super::NodeHandle`].
#[derive(Default)]
pub struct CallerState {
    /// Counts the bytes of large payloads, from the proposal to the response.
    pub room: Arc<Capacity>,
    /// The highest commit index that other nodes have reported in their responses.
    pub commit_heard: AtomicU64,
    /// Term of the last strong read that completed.
    pub strong_read_term: AtomicU64,
}

/// Flags with which one thread asks another to act.
#[derive(Default)]
pub struct Signals {
    /// The raft thread waits until more is applied. The applier clears the flag and wakes it.
    pub wants_applied: AtomicBool,
    /// A node has installed a snapshot. The thread `verify` clears the flag and compares replicas.
    pub verify_wanted: AtomicBool,
    /// The node stops: long work in the background ends early.
    pub stopping: AtomicBool,
}

/// When the node was opened. Timestamps in milliseconds count from here.
#[derive(Clone, Copy, Debug)]
pub struct Started(pub Instant);

impl Default for Started {
    fn default() -> Self {
        Started(clock::now())
    }
}

impl Started {
    pub fn elapsed(self) -> Duration {
        clock::since(self.0)
    }
}
