//! Plain data about a node, which the raft thread makes and every layer above shows.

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
    /// `None` on the leader. Otherwise the milliseconds since the leader was last heard, or `None`
    /// if it never was.
    pub last_contact_ms: Option<Option<u64>>,
}

/// When a peer last responded to this leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerContact {
    pub id: String,
    /// It votes, or will vote when it has caught up.
    pub voter: bool,
    pub last_contact_ms: u64,
    /// The last entry of the log that it has acknowledged to this leader. The term is 0 when that
    /// entry has left the log.
    pub matched: LogId,
    /// Milliseconds since the oldest entry that it lacks was written; 0: it has all.
    pub behind_ms: u64,
}
