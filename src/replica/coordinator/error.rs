//! Why the coordinator did not serve a request. The SQL error of a statement is a result instead.
//! "Store" means this node's log and database, and "fsm" the state machine that applies the log.

use crate::node::NodeError;
use ferrolite_base::auth::Operation;
use ferrolite_base::command::request_id::{self, KeyError};
use std::fmt::Display;

/// `src/api/errors.rs` maps each variant to a status code. Clients match on the `Display` texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No leader is known.
    #[error("leader not found")]
    LeaderNotFound,
    /// Another node leads, and the client asked for a redirect to its API.
    #[error("leader is at {leader_url}")]
    Redirect { leader_url: String },
    #[error("not leader")]
    NotLeader,
    #[error("store not open")]
    StoreNotOpen,
    /// The store stays closed until an operator has decided something. The text says what.
    #[error("store not open: {0}")]
    Barred(String),
    /// The store is open, but cannot serve yet: for example, it still applies its log.
    #[error("store not ready")]
    StoreNotReady,
    /// The feature level is too low for writes and new transactions. The text says what is missing.
    #[error("store not ready: {0}")]
    Rising(String),
    /// This node's replica differs from the others and is being replaced.
    #[error("store not ready: this node's replica differs from the others and is being replaced")]
    Quarantined,
    /// The replica is older than the read's `freshness` allows.
    #[error("stale read")]
    StaleRead,
    #[error("disallowed pragma")]
    DisallowedPragma,
    /// Leadership was lost while the entry was on its way. The entry may or may not be applied.
    #[error("leadership lost while committing log")]
    LeadershipLost,
    /// The inbox of the raft thread stayed full for the whole `-raft-apply-timeout`.
    #[error("timed out enqueuing operation")]
    EnqueueTimeout,
    /// This node did not apply this index in time.
    #[error("index {index}: timeout waiting for fsm")]
    FsmTimeout { index: u64 },
    /// The deadline passed before a statement ran.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// The cluster cannot store the write (status 507). The text says why: usually a full disk.
    #[error("{0}")]
    NoSpace(String),
    #[error("queue wait timeout")]
    QueueWaitTimeout,
    #[error("queue is closed")]
    QueueClosed,
    #[error("cannot find peer")]
    NotEnoughNodes,
    /// The client asked for a new leader, and that node leads already.
    #[error("cannot step down to the current Leader")]
    AlreadyLeader,
    /// The client named a node that is not a member.
    #[error("node not found in cluster")]
    NodeNotFound,
    /// The client asked for a redirect, and no leader is known.
    #[error("leader not found")]
    RedirectUnknown,
    /// This node permits the operation to the caller, but the leader does not: their credentials
    /// files differ.
    #[error("remote {} not authorized", .0.name())]
    Unauthorized(Operation),
    /// The request may or may not have been applied. With the key the client can send it again, and
    /// it is applied once.
    #[error("{why} (outcome unknown{})", how_to_ask(.key.as_deref()))]
    OutcomeUnknown { why: String, key: Option<String> },
    /// A database that a client sent cannot be loaded. The text says why.
    #[error("{0}")]
    UnfitDatabase(String),
    /// The operation needs a cluster of one node, but there are other members.
    #[error("not single-node")]
    NotSingleNode,
    /// `COMMIT` failed, or the whole request failed in another way. The text is SQLite's or ours.
    #[error("{0}")]
    Request(String),
}

impl Error {
    pub fn stopping() -> Error {
        Error::Request("the node is stopping".to_owned())
    }

    /// The body of a load cannot be decoded.
    pub fn no_sql(why: impl Display) -> Error {
        Error::Request(format!("the body is neither a SQLite database nor SQL in UTF-8: {why}"))
    }

    /// A file that was cut off or never written must not look like a restored backup.
    pub fn empty_load() -> Error {
        Error::Request("nothing was loaded: the file is empty, or has no statement".to_owned())
    }

    pub(crate) fn no_random_numbers(why: impl Display) -> Error {
        Error::Request(format!("cannot generate random numbers: {why}"))
    }

    pub(crate) fn invalid_key(why: KeyError) -> Error {
        Error::Request(why.to_string())
    }

    pub(crate) fn unexpected_answer() -> Error {
        Error::Request("unexpected answer".to_owned())
    }

    /// Whether the request id is older than what the cluster remembers. The text is a result of the
    /// state machine, so it never changes.
    pub(crate) fn is_expired(&self) -> bool {
        matches!(self, Error::OutcomeUnknown { why, .. } if request_id::is_expired(why))
    }
}

fn how_to_ask(key: Option<&str>) -> String {
    key.map(|key| format!(": ask again with Idempotency-Key {key}")).unwrap_or_default()
}

impl From<NodeError> for Error {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::NotLeader | NodeError::Overwritten | NodeError::RetryToLookUp => {
                Error::NotLeader
            }
            NodeError::LeadershipLost => Error::LeadershipLost,
            NodeError::EnqueueTimeout => Error::EnqueueTimeout,
            NodeError::NoSpace(why) | NodeError::NoMemory(why) | NodeError::Damaged(why) => {
                Error::NoSpace(why)
            }
            NodeError::Stopped | NodeError::TooLarge { .. } => Error::Request(error.to_string()),
        }
    }
}
