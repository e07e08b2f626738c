//! The errors of the log.
//!
//! All except `Purged` and `TooLarge` are fatal: the log refuses all later calls and the process
//! must stop. A fatal error must never be reported to a client as the result of a write, because
//! the write may still become durable.

use std::io;
use std::sync::Arc;

use crate::{ClusterId, LogId};

/// Why the log refused a call. It can be cloned, because the first fatal error also answers all
/// later calls.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WalError {
    /// A disk operation failed.
    #[error(
        "the log cannot go on: {op} of {file} failed: {source}; restart the node once the disk works"
    )]
    Io {
        /// The name of the system call.
        op: &'static str,
        /// The file's name in the log's directory.
        file: String,
        /// The error of the system call.
        source: Arc<io::Error>,
    },
    /// There is no free space, or the quota is reached.
    #[error(
        "the log cannot go on: no space left for {op} of {file}; free some space and restart the node"
    )]
    DiskFull {
        /// The name of the system call.
        op: &'static str,
        /// The file's name in the log's directory.
        file: String,
    },
    /// Data that was durable cannot be read back. The log does not repair this: the entries are
    /// lost on this node and must come from another one.
    #[error(
        "the log is damaged: {file} at byte {offset}: {reason}. Nothing was cut or repaired. Keep a copy of \
         the directory, check the disk, then remove this node from the cluster and let it join again as a \
         new one with an empty directory"
    )]
    Corrupt {
        /// The damaged or missing file.
        file: String,
        /// Where the damage starts, in bytes.
        offset: u64,
        /// What is wrong.
        reason: String,
    },
    /// The file has a format version that this program does not know.
    #[error(
        "{file} has log format {found}, which this version does not know; run the version that wrote it"
    )]
    Version {
        /// The file's name in the log's directory.
        file: String,
        /// Its format version.
        found: u32,
    },
    /// The log belongs to another cluster.
    #[error(
        "the log belongs to cluster {found}, not to {expected}: this is another node's directory"
    )]
    ForeignCluster {
        /// The cluster in the options.
        expected: ClusterId,
        /// The cluster in the files.
        found: ClusterId,
    },
    /// There is no log in the directory, and none was to be created.
    #[error("there is no log in the directory")]
    NoLog,
    /// There is already a log in the directory, but a new one was to be created.
    #[error("there is a log in the directory already")]
    Exists,
    /// The entries were purged from the log.
    #[error("entries up to {first} are no longer in the log")]
    Purged {
        /// The entry before the oldest one in the log.
        first: LogId,
    },
    /// The payload or the name in a vote is too large for a record. Nothing was written.
    #[error("{bytes} bytes do not fit one record of the log, which holds {bytes_max}")]
    TooLarge {
        /// The size that was refused.
        bytes: u64,
        /// The largest size that fits.
        bytes_max: u64,
    },
}

impl WalError {
    /// Whether the process must stop. The other errors concern only one call.
    pub fn is_fatal(&self) -> bool {
        !matches!(self, WalError::Purged { .. } | WalError::TooLarge { .. })
    }

    pub(super) fn io(op: &'static str, file: &str, source: io::Error) -> WalError {
        let file = file.to_string();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                WalError::DiskFull { op, file }
            }
            _ => WalError::Io { op, file, source: Arc::new(source) },
        }
    }

    pub(super) fn corrupt(file: &str, offset: u64, reason: impl Into<String>) -> WalError {
        WalError::Corrupt { file: file.to_string(), offset, reason: reason.into() }
    }
}
