//! The messages from the raft thread to the applier, which executes log entries in SQLite.

use crate::node::consensus::ReceivedSnapshot;
use crate::node::handle::{ApplyDone, NodeError, SnapshotDone};
use raft::{Entry, LogId};
use std::time::Instant;

/// A committed entry, and the client that waits for it here.
pub struct Committed {
    pub entry: Entry,
    pub done: Option<ApplyDone>,
    /// When the raft thread sent the entry to the applier.
    pub since: Instant,
}

pub enum ApplierInput {
    /// Entries in log order, without gaps. A sole voter may send them before their sync.
    Committed(Vec<Committed>),
    /// All entries that the log held at startup have been sent.
    CaughtUp,
    /// This entry, which comes later, fails instead of being applied.
    Skip(LogId),
    /// Replace the database with a snapshot from a peer.
    Install(Box<ReceivedSnapshot>),
    /// Sync the database, so that the log can be dropped except for `trailing` entries.
    Snapshot {
        trailing: Option<u64>,
        done: SnapshotDone,
    },
    Stop,
}

impl ApplierInput {
    /// Fails the callers of an input that the applier will not process.
    pub fn refuse(self, error: &NodeError) {
        match self {
            // The next start applies these entries, so report an unknown outcome, not a failure.
            ApplierInput::Committed(entries) => {
                entries
                    .into_iter()
                    .filter_map(|c| c.done)
                    .for_each(|done| done(Err(NodeError::LeadershipLost)));
            }
            ApplierInput::Snapshot { done, .. } => done(Err(error.clone())),
            ApplierInput::Install(snapshot) => (snapshot.done)(Err(error.to_string())),
            ApplierInput::CaughtUp | ApplierInput::Skip(_) | ApplierInput::Stop => {}
        }
    }
}
