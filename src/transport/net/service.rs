//! The interface between the transport and the rest of the node: the options, the `Service` that
//! handles incoming messages, and the results.

use super::call::{CallAnswer, CallFailure, CallWithCredentials, FailureKind, UNAUTHORIZED};
use super::responses::ResponseQueue;
use ferrolite_base::auth::Callers;
use ferrolite_base::tls::NodeTls;
use raft::{ClusterId, Envelope, Incarnation, NodeId};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The options of the transport.
#[derive(Clone)]
pub struct NetOptions {
    /// The longest connection attempt (`-cluster-connect-timeout`).
    pub connect_timeout: Duration,
    /// Whether to compress the snapshots that this node sends (`-compress-snap-transport`). It can
    /// receive both kinds.
    pub compress_snapshots: bool,
    /// Identifies everything on which the result of an entry may depend: the version and options of
    /// SQLite, and the version of this program. Nodes with different fingerprints exchange no Raft
    /// messages. At most 1024 bytes.
    pub fingerprint: String,
    /// The address where other nodes reach this one, host:port.
    pub advertised: String,
    pub node_id: String,
    /// Encrypts all connections. `None`: the traffic is not encrypted.
    pub tls: Option<Arc<NodeTls>>,
}

/// The cluster of this node, and the incarnation of its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetIdentity {
    pub cluster: ClusterId,
    pub incarnation: Incarnation,
}

/// A node of another cluster has called this node, by its id and at its address, as a member of
/// its own cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimant {
    pub cluster: ClusterId,
    pub by: NodeId,
    /// The address that this other node has announced.
    pub address: String,
}

/// Handles what arrives. The threads of connections call it, many at the same time.
pub trait Service: Send + Sync + 'static {
    /// A Raft message for this node, from a member of its cluster that has announced `address`.
    /// Must not block for long; may drop the message.
    fn message(&self, envelope: Envelope, address: &Arc<str>);

    /// A node of this cluster that wants to join has announced `address`. Must not block.
    fn heard_of(&self, node: NodeId, incarnation: Incarnation, address: &Arc<str>) {
        let _ = (node, incarnation, address);
    }

    /// The last connection for small Raft messages from the node `from` has ended, so its process
    /// has probably ended. Must not block.
    fn disconnected(&self, from: NodeId);

    /// Another cluster believes that this node is its member. Must not block.
    fn claimed(&self, claim: Claimant) {
        let _ = claim;
    }

    /// A call from the node `from`. The reply may be sent later from any thread. Must not block for
    /// long, because other calls of the same node wait.
    fn call(&self, from: Option<NodeId>, call: CallWithCredentials, reply: AnswerSender);

    /// A snapshot that starts with `header`. Runs on the connection's own thread until the snapshot
    /// is installed. Returns the response for the sender.
    ///
    /// # Errors
    /// Why it was not installed. The text is sent to the sender.
    fn snapshot(
        &self,
        from: NodeId,
        header: Vec<u8>,
        source: &mut dyn SnapshotSource,
    ) -> Result<Vec<u8>, String>;

    /// Sends the stream that the node `from` has requested for the users `callers`. Runs on the
    /// connection's own thread until everything is sent.
    ///
    /// # Errors
    /// Why the stream cannot start or continue. The text is sent to the requester.
    fn fetch(
        &self,
        from: NodeId,
        callers: &Callers,
        wanted: &[u8],
        feed: &mut dyn Feed,
    ) -> Result<(), String> {
        let _ = (from, callers, wanted, feed);
        Err("this node does not serve fetches".to_owned())
    }
}

/// The destination of a stream that another node has requested. Data is sent while it is written. A
/// write waits while too much is unacknowledged. Now and then it returns `Interrupted`, so that the
/// caller can check whether to go on.
pub trait Feed: io::Write {
    /// Starts the stream. A failure before this is sent as the response; after it, the stream
    /// is cut off. Call it once, before anything is written.
    ///
    /// # Errors
    /// The connection is lost.
    fn begin(&mut self) -> io::Result<()>;
}

/// A snapshot that is being received.
pub trait SnapshotSource {
    /// How much of the snapshot is not zeros, at most. Release 0.7.0 does not tell.
    fn data_bytes(&self) -> Option<u64>;

    /// Accepts the snapshot from byte `resume_from` on; the bytes before are already here. Call it
    /// once, before `read_chunk`.
    ///
    /// # Errors
    /// The connection is lost.
    fn accept(&mut self, resume_from: u64) -> io::Result<()>;

    /// Returns the next chunk, or `None` after the last one.
    ///
    /// # Errors
    /// The connection is lost, or the sender has become silent.
    fn read_chunk(&mut self) -> io::Result<Option<Vec<u8>>>;

    /// Tells the sender that this node is still working. Call it every few seconds while the
    /// snapshot is not being read. More frequent calls are cheap.
    fn keep_alive(&mut self);

    /// Responds to the sender between two chunks.
    ///
    /// # Errors
    /// The connection is lost, or the sender takes no replies.
    fn reply(&mut self, bytes: &[u8]) -> io::Result<()> {
        let _ = bytes;
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// The destination for the response to a call. If it is dropped without a response, the caller
/// hears that the outcome is unknown.
pub struct AnswerSender {
    to: Option<ReplyTo>,
}

enum ReplyTo {
    Connection { responses: Arc<ResponseQueue>, tag: u64 },
    Function(Box<dyn FnOnce(CallAnswer) + Send>),
}

impl AnswerSender {
    /// Makes the sender for a call that was registered with `responses`.
    pub(super) fn new(responses: Arc<ResponseQueue>, tag: u64) -> AnswerSender {
        AnswerSender { to: Some(ReplyTo::Connection { responses, tag }) }
    }

    /// Passes the response to a function of this process.
    pub fn to_function(function: impl FnOnce(CallAnswer) + Send + 'static) -> AnswerSender {
        AnswerSender { to: Some(ReplyTo::Function(Box::new(function))) }
    }

    /// Sends the response. Never blocks. If the connection is lost, so is the response.
    pub fn send(mut self, response: CallAnswer) {
        self.deliver(response);
    }

    fn deliver(&mut self, response: CallAnswer) {
        match self.to.take() {
            Some(ReplyTo::Connection { responses, tag }) => responses.push(tag, response),
            Some(ReplyTo::Function(function)) => function(response),
            None => {}
        }
    }
}

impl Drop for AnswerSender {
    fn drop(&mut self) {
        if self.to.is_some() {
            let text = "the node dropped this call without an answer".to_owned();
            self.deliver(CallAnswer::Failed(CallFailure { kind: FailureKind::Unknown, text }));
        }
    }
}

/// Why there is no response to a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The call has certainly not reached the other node.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The call was sent. It is not known whether it was or will be carried out.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

impl CallError {
    /// The error text, for callers that do not distinguish the two.
    pub fn into_text(self) -> String {
        match self {
            CallError::NotSent(text) | CallError::Unknown(text) => text,
        }
    }
}

/// Why a snapshot was not sent, or a stream was not fetched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetError {
    /// The other node has refused the connection, for this reason.
    #[error("refused: {0}")]
    Refused(String),
    /// There is no connection, or it was lost.
    #[error("connection lost: {0}")]
    Lost(String),
    /// The other node has sent nothing for too long.
    #[error("the other node has stopped responding")]
    Silent,
    /// The other node has reported an error.
    #[error("the other node failed: {0}")]
    Failed(String),
    /// The users for whom the stream was requested do not have the permission.
    #[error("{UNAUTHORIZED}")]
    Unauthorized,
}

/// One outgoing connection of this node, for status pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerLink {
    /// The id of the peer. Calls go to addresses, so it is not known for them.
    pub id: Option<String>,
    pub address: String,
    /// `control`, `bulk` or `calls`.
    pub lane: &'static str,
    pub connected: bool,
    /// Counts only the current connection, like `received_bytes`.
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// Messages or calls that wait to be written.
    pub queued: usize,
    /// Messages that were dropped since the peer was added, because its queue was full or it could
    /// not be reached.
    pub dropped: u64,
    pub last_error: Option<String>,
}
