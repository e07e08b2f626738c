//! Plain reports of a node's Raft state. The raft thread publishes them for `/status` and metrics.

use raft::LogId;

/// The state of Raft on this node.
#[derive(Clone, Debug, Default)]
pub struct RaftStatus {
    /// `Leader`, `Follower`, `Candidate` or `Shutdown`.
    pub state: &'static str,
    pub voter: bool,
    pub term: u64,
    pub last_log_index: u64,
    pub last_log_term: u64,
    pub commit_index: u64,
    pub applied_index: u64,
    pub fsm_pending: u64,
    /// The log starts after this entry: the database file alone is known to hold it durably.
    pub last_snapshot_index: u64,
    pub last_snapshot_term: u64,
    pub configuration_index: u64,
    pub num_peers: u64,
    pub log_bytes: u64,
    /// Milliseconds since the leader was last heard. `Some(None)`: never. `None`: this node leads.
    pub last_contact_ms: Option<Option<u64>>,
}

/// What the leader knows of one follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerContact {
    pub id: String,
    /// Whether the peer is a voter in the newest membership.
    pub voter: bool,
    pub last_contact_ms: u64,
    /// The last entry that the peer has acknowledged. Its term is 0 if it has left the log.
    pub matched: LogId,
    /// The age of the oldest entry that the peer lacks, or 0 if it lacks none.
    pub behind_ms: u64,
}
