//! Why an incoming connection was refused or has ended. The texts are lines of the log.

use super::handshake::HelloError;
use ferrolite_base::command::FeatureLevel;
use std::io;

/// An error of the framing, of a decoder or of the socket, or a reason in words.
pub(super) type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error("connection refused: {0}")]
    Refused(Cause),
    #[error("connection closed: {0}")]
    Closed(Cause),
    #[error("a {0} has an invalid header")]
    BadOpening(&'static str),
    #[error("{0} broken off: {1}")]
    BrokenOff(&'static str, Cause),
    #[error("fetch aborted by the peer: {0}")]
    Unconfirmed(io::Error),
    #[error("snapshot not installed: {0}")]
    NotInstalled(String),
}

/// Why a hello is refused. The other node gets the text.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Refusal {
    #[error(transparent)]
    Unreadable(#[from] HelloError),
    /// The hello is for another node, cluster or build.
    #[error("{0}")]
    Mismatch(String),
    #[error(
        "the cluster is at feature level {in_force}, and the build of node {node} knows only level {known}: upgrade that node to Ferrolite {}",
        env!("CARGO_PKG_VERSION")
    )]
    OldBuild { node: String, known: FeatureLevel, in_force: FeatureLevel },
    #[error(
        "node {node} runs a release before {}, which is too old to be a peer: {}",
        FeatureLevel::SERVED_MIN_RELEASE,
        FeatureLevel::way_to_upgrade()
    )]
    OldRelease { node: String },
    /// Another process speaks for that node.
    #[error("{0}")]
    Clone(String),
}
