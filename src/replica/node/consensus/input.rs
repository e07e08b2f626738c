//! The inputs of the consensus machine: the time, and the messages that other threads send to the
//! raft thread. In the names of the variants, a *turn* is the write lock and a *copy* a snapshot.

use crate::node::handle::{
    AdminError, ApplyDone, ChangeDone, NodeError, ReadDone, SnapshotDone, TransferDone,
};
use crate::node::history::log_read::LogReadDone;
use ferrolite_sql::Incoming;
use ferrolite_sql::session::validation::ValidationResult;
use ferrolite_transport::net::LinkFigures;
use raft::{
    Change, Entry, Envelope, Incarnation, Index, LogId, LogRange, NodeId, SnapshotMeta, Term,
};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time of a round (one pass over the inputs), on all clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    pub at: Instant,
    /// Unlike `at`, this clock also advances while the machine is suspended.
    pub boot: Instant,
    /// The clock of `at` once more, when the inputs of the round had all arrived.
    pub received: Instant,
    /// Microseconds since the Unix epoch.
    pub wall_us: i64,
}

/// What the transport has measured.
pub(crate) trait Links {
    fn figures(&self, peer: &NodeId) -> LinkFigures;
    /// The pause between heartbeats that this node asks for while it is a read replica.
    fn heartbeat_pause(&self) -> Duration;
}

pub enum RaftInput {
    Propose {
        payload: Vec<u8>,
        done: ApplyDone,
    },
    ReadIndex(ReadDone),
    /// The transaction with this id asks for the write lock.
    TakeTurn(u64, ReadDone),
    RenewTurn(u64),
    /// Like `RenewTurn`, for a migration, which does not lose the lock to waiting writes.
    HoldWriteLock(u64),
    EndTurn(u64),
    /// From the thread `validate`: whether each of the first transactions of its group commits.
    Validated(Vec<ValidationResult>),
    ChangeMembership {
        change: Change,
        done: ChangeDone,
    },
    Transfer {
        target: Option<NodeId>,
        done: TransferDone,
    },
    /// From a peer, with its address.
    Message(Envelope, Arc<str>),
    /// A node of this cluster has called from this address.
    HeardOf {
        id: NodeId,
        incarnation: Incarnation,
        address: Arc<str>,
    },
    /// From the network: another node reported its commit index in a response.
    HearCommit {
        term: Term,
        index: Index,
    },
    /// From the network: a peer's connection has ended.
    LostContact(NodeId),
    /// Sync the database, and drop the log except for `trailing` entries.
    Snapshot {
        trailing: Option<u64>,
        done: SnapshotDone,
    },
    /// From the Raft log's WAL thread: append `seq`, whose last entry is `last`, and all before it
    /// are on disk.
    Durable {
        seq: u64,
        last: LogId,
        log_bytes: u64,
    },
    /// Read entries that are applied, for the archive of the log.
    ReadLog {
        range: LogRange,
        done: LogReadDone,
    },
    /// From the WAL thread: entries that were read back for the applier.
    Entries(Vec<Entry>),
    /// From the WAL thread: entries for a peer that is behind.
    PeerEntries {
        peer: NodeId,
        entries: Vec<Entry>,
    },
    /// From the WAL thread: the log now starts after this entry.
    Purged {
        purged_to: LogId,
        log_bytes: u64,
    },
    /// From the applier: the database alone holds everything up to here, even after a power cut.
    DatabaseDurable {
        durable: LogId,
        trailing: Option<u64>,
    },
    /// Only wakes the raft thread, for example because the applier has advanced.
    Applied,
    /// From a peer: it needs a snapshot of the database, even if the log would be enough.
    CopyWanted(NodeId),
    /// From the thread that sends a snapshot: `last` is the last entry in it.
    CopyBegun {
        peer: NodeId,
        last: LogId,
    },
    /// From the same thread: the peer has installed the snapshot, or the transfer has failed.
    CopyEnded {
        peer: NodeId,
        sent: Result<LogId, String>,
    },
    /// From a peer: a snapshot of its database.
    CopyArrived(Box<ReceivedSnapshot>),
    /// From the applier: this snapshot has replaced the database.
    CopyInstalled(SnapshotMeta),
    /// The database differs from the other replicas, so this node must not be elected.
    Distrust,
    /// Apply the entry that was withheld because it had ended this process.
    TryAgain,
    Stop,
}

impl RaftInput {
    /// Fails the caller of an input that the raft thread will not process.
    pub fn refuse(self, error: NodeError) {
        match self {
            RaftInput::Propose { done, .. } => done(Err(error)),
            RaftInput::ReadIndex(done) | RaftInput::TakeTurn(_, done) => done(Err(error)),
            RaftInput::ChangeMembership { done, .. } => {
                done(Err(AdminError::Failed(error.to_string())))
            }
            RaftInput::Transfer { done, .. } => done(Err(AdminError::Failed(error.to_string()))),
            RaftInput::Snapshot { done, .. } => done(Err(error)),
            RaftInput::CopyArrived(snapshot) => (snapshot.done)(Err(error.to_string())),
            _ => {}
        }
    }
}

/// A snapshot that has arrived completely. `done` is told whether it was installed.
pub struct ReceivedSnapshot {
    pub meta: SnapshotMeta,
    pub incoming: Incoming,
    pub done: Box<dyn FnOnce(Result<(), String>) + Send>,
}
