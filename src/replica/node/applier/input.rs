//! The inputs of the applier.

use crate::node::consensus::ReceivedSnapshot;
use crate::node::handle::{ApplyDone, NodeError, SnapshotDone};
use raft::{Entry, LogId};
use std::time::Instant;

/// A committed entry, and the client that waits for it here.
pub struct Committed {
    pub entry: Entry,
    pub done: Option<ApplyDone>,
    /// When it was handed over.
    pub since: Instant,
}

pub enum ApplierInput {
    /// In log order, without gaps. Some are committed only once the gate opens (`early_apply`).
    Committed(Vec<Committed>),
    /// The log that was there at start has been handed over.
    CaughtUp,
    /// This entry, which comes later, fails instead of being applied.
    Skip(LogId),
    /// Replace the database with a snapshot from a peer.
    Install(Box<ReceivedSnapshot>),
    Snapshot {
        trailing: Option<u64>,
        done: SnapshotDone,
    },
    Stop,
}

impl ApplierInput {
    /// Responds to an input that this thread did not take.
    pub fn refuse(self, error: &NodeError) {
        match self {
            // The next start applies them.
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
