//! Why the outbox cannot do something. Clients and alarms show the texts.

use super::file::FILE;
use ferrolite_base::sys::machine::disk;
use ferrolite_sqlite::{SqliteError, code};
use raft::ClusterId;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum OutboxError {
    #[error("this node takes no writes for an outbox: that needs -follow and -outbox")]
    Off,
    #[error("{0}")]
    BadSql(String),
    #[error("this Idempotency-Key was used with another body, or by another user")]
    KeyReused,
    #[error("the outbox is full: let it deliver, delete rejected writes, or raise -outbox")]
    Full,
    #[error("the outbox has no write with this id")]
    NoSuchWrite,
    #[error("this write is not rejected, and the cluster may already have it")]
    StillWaiting,
    #[error(
        "the outbox's writes are for cluster {0}, and this node follows an unrelated one: start \
         its members with -adopt-edges {0}, or stop this node and move {FILE} away"
    )]
    OtherCluster(ClusterId),
    #[error("{FILE} cannot be written: the disk is full")]
    DiskFull,
    #[error("{FILE} cannot be written until the node restarts, because its disk has failed: {0}")]
    DiskFailed(String),
    #[error(
        "{FILE} is damaged: wait until /status counts no waiting write, then stop this node, and \
         move the file away to begin an empty outbox. Keep it: it may hold undelivered writes"
    )]
    Damaged,
    #[error("{FILE} has format {0}, which needs a later release")]
    LaterFormat(u64),
    #[error("{FILE}: {0}")]
    Sqlite(SqliteError),
    #[error("{FILE}: {0}")]
    Io(io::Error),
}

impl OutboxError {
    /// Whether the file has a fault that a person must mend.
    pub(super) fn is_lasting(&self) -> bool {
        matches!(self, OutboxError::DiskFailed(_) | OutboxError::Damaged)
    }
}

impl From<SqliteError> for OutboxError {
    fn from(error: SqliteError) -> OutboxError {
        match error.primary() {
            code::SQLITE_FULL => OutboxError::DiskFull,
            code::SQLITE_CORRUPT | code::SQLITE_NOTADB => OutboxError::Damaged,
            _ => OutboxError::Sqlite(error),
        }
    }
}

impl From<io::Error> for OutboxError {
    fn from(error: io::Error) -> OutboxError {
        if disk::is_full(&error) { OutboxError::DiskFull } else { OutboxError::Io(error) }
    }
}
