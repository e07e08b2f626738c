//! The inputs of the consensus machine.

use crate::node::handle::{
    AdminError, ApplyDone, ChangeDone, NodeError, ReadDone, SnapshotDone, TransferDone,
};
use crate::node::history::log_read::LogReadDone;
use ferrolite_base::command::Rejection;
use ferrolite_sql::Incoming;
use ferrolite_transport::net::LinkFigures;
use raft::{
    Change, Entry, Envelope, Incarnation, Index, LogId, LogRange, NodeId, SnapshotMeta, Term,
};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time of a round, on all clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    pub at: Instant,
    /// See `clock::boot_now`.
    pub boot: Instant,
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
    /// A transaction asks for the write lock, keeps it, or gives it back.
    TakeTurn(u64, ReadDone),
    RenewTurn(u64),
    HoldWriteLock(u64),
    EndTurn(u64),
    /// From the thread `validate`: whether each of the first transactions of its group commits.
    Validated(Vec<Result<(), Rejection>>),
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
    Snapshot {
        trailing: Option<u64>,
        done: SnapshotDone,
    },
    /// From the WAL thread: append `seq`, whose last entry is `last`, and all before it are on
    /// disk.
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
    /// From the WAL thread: entries that were asked for.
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
    /// From the applier: something was applied, and this thread waits for that.
    Applied,
    /// From a peer: it needs a snapshot of the database, even if the log would be enough.
    CopyWanted(NodeId),
    /// From a snapshot's thread: what it contains.
    CopyBegun {
        peer: NodeId,
        last: LogId,
    },
    /// From a snapshot's thread, at its end: the peer has taken the snapshot over, or the reason
    /// why not.
    CopyEnded {
        peer: NodeId,
        sent: Result<LogId, String>,
    },
    /// From a peer: a snapshot of its database.
    CopyArrived(Box<ReceivedSnapshot>),
    /// From the applier: the database is that snapshot now.
    CopyInstalled(SnapshotMeta),
    /// The database differs from the others.
    Distrust,
    /// Apply the entry that was withheld because it had ended this process.
    TryAgain,
    Stop,
}

impl RaftInput {
    /// Responds to an input that this thread did not take.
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

/// A complete snapshot of the database that has arrived. `done` hears whether it was taken over.
pub struct ReceivedSnapshot {
    pub meta: SnapshotMeta,
    pub incoming: Incoming,
    pub done: Box<dyn FnOnce(Result<(), String>) + Send>,
}
