//! The calls between nodes (everything except Raft messages), as plain data. `codec` defines the
//! bytes.
//!
//! Every call gets exactly one response. A node never passes a call on: if it does not lead, it
//! responds with the leader. So a request needs at most one hop.

use ferrolite_base::auth::{Callers, Operation};
use ferrolite_base::command::Extensions;
use raft::{ClusterId, Incarnation, Index, LogId, Membership, NodeId, Term};
use std::time::Duration;

pub use super::session_call::{ANY_LOCK_HOLDER, ReadCall, StatementLockStep, WriteLockStep};

/// A call, with the credentials of the users for whom it is made. The receiving node checks their
/// permissions.
#[derive(Clone, Debug, PartialEq)]
pub struct CallWithCredentials {
    pub call: Call,
    pub callers: Callers,
}

/// Without any credentials.
impl From<Call> for CallWithCredentials {
    fn from(call: Call) -> CallWithCredentials {
        CallWithCredentials { call, callers: Callers::default() }
    }
}

impl Call {
    /// Adds the credentials of the users for whom the call is made.
    pub fn in_name_of(self, callers: impl Into<Callers>) -> CallWithCredentials {
        CallWithCredentials { call: self, callers: callers.into() }
    }
}

/// A call to another node.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// Asks which node this is. Every node responds, even one that belongs to no cluster yet.
    Meta,
    /// Add this node to the cluster. For the leader.
    Join(JoinRequest),
    /// This node waits for a cluster to be formed (`-bootstrap-expect`).
    Notify(Candidate),
    /// Asks for the promise to become a member of the cluster that `founder` is about to form with
    /// exactly these voters. A node gives this promise to one founder at a time.
    Promise { founder: NodeId, cluster: ClusterId, membership: Membership },
    /// All nodes have promised: the cluster is formed with this membership.
    Formed { cluster: ClusterId, membership: Membership },
    /// Remove a node from the cluster. For the leader.
    Remove { id: String },
    /// Tells or asks a node about its removal.
    Readmit(Readmission),
    /// Transfer the leadership. For the leader.
    StepDown { target: Option<String>, wait: bool },
    /// Write this command to the log and respond with its outcome. For the leader.
    Write(WriteCall),
    /// Asks which index a database must have applied, so that a read on it is as fresh as `level`
    /// requires. For the leader.
    ReadIndex { level: ReadLevel, purpose: ReadPurpose },
    /// The database of node `id` is wrong: send it a snapshot, even if it could get everything from
    /// the log. For the leader.
    SendCopy { id: String },
    /// Compare the databases of all nodes now, and respond within `timeout`. For the leader.
    Verify { timeout: Duration },
    /// Asks for the logical hash of the database at this index, if the node has computed it.
    Hash { index: Index },
    /// Asks for the result digests at the entry `since`, and at or before `index`. From feature
    /// level 5 on. The response is a `Stream` with JSON; see `node::repair::verify`.
    Digests { since: Index, index: Index },
    /// The verdict about this index is against the caller. For the leader.
    Outvoted { index: Index },
    /// Asks whether the node has applied this entry of the log.
    Fate { entry: Index },
    /// The caller waits for a decision about a long statement of this entry. For the leader.
    Remind { entry: Index },
    /// The disk of this node is nearly full. For the leader.
    ShortOfSpace,
    /// Asks which extensions of SQLite the node was started with.
    Extensions,
    /// A client's request for a stream or a transaction that the node holds (`api::streams`).
    Stream(Vec<u8>),
    /// About the write lock of an interactive transaction. For the leader.
    /// With the id 0, `End` ends the write lock of any transaction if writes wait for it.
    Turn { id: u64, step: WriteLockStep },
    /// Renews the write lock of a migration, which gives way to no write until its next renewal.
    HoldWriteLock { id: u64 },
    /// About the locks of a transaction's hot statements. For the leader.
    StatementLock { id: u64, step: StatementLockStep },
    /// Asks which history the node has. Both texts are JSON; see `coordinator::messages`.
    History(String),
    /// Carries several requests, such as what the node runs; see `coordinator::messages`.
    Activity(String),
    /// Runs a read for a follower. For the leader. The response is a
    /// `Stream` with an encoded `sql::Outcome`.
    Read(ReadCall),
    /// As `Remove`, even if that ends the quorum.
    ForceRemove { id: String },
}

/// A request to become a member.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinRequest {
    pub id: String,
    /// Raft address, host:port.
    pub address: String,
    pub voter: bool,
    pub incarnation: Incarnation,
    /// Whether the node has a log. Without one, it no longer has the data that an earlier member
    /// with this id had promised to keep.
    pub has_log: bool,
}

/// From a leader to the process of a node that it removes or adds.
#[derive(Clone, Debug, PartialEq)]
pub struct Readmission {
    pub id: NodeId,
    pub cluster: ClusterId,
    /// The incarnation that is removed or added; 0 if it is not known.
    pub incarnation: Incarnation,
    /// `true`: an operator removes the node now. The process notes it and responds with `Done`.
    /// `false`: the node is no member. Was it removed while this process was running?
    pub removed: bool,
}

/// A node that waits for a cluster to be formed.
#[derive(Clone, Debug, PartialEq)]
pub struct Candidate {
    pub id: String,
    pub address: String,
    pub incarnation: Incarnation,
    /// Clusters that this node will never join in its current incarnation, because it waited for
    /// their founders in vain.
    pub refused: Vec<ClusterId>,
}

/// A command for the log.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteCall {
    /// An encoded `command::Command` without a time stamp.
    pub payload: Vec<u8>,
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadLevel {
    Weak,
    Linearizable,
    Strong,
}

/// What the read is for. It decides which permission is needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadPurpose {
    #[default]
    Query,
    /// A `/db/request` that only reads.
    Request,
    Backup,
}

impl From<ReadPurpose> for Operation {
    fn from(purpose: ReadPurpose) -> Operation {
        match purpose {
            ReadPurpose::Query => Operation::Query,
            ReadPurpose::Request => Operation::Request,
            ReadPurpose::Backup => Operation::Backup,
        }
    }
}

/// The response to a call.
#[derive(Clone, Debug, PartialEq)]
pub enum CallAnswer {
    /// Done, without further information.
    Done,
    Meta(NodeInfo),
    /// The node is now a member of this cluster, or was one already.
    Joined {
        cluster: ClusterId,
    },
    /// The node was not removed while its process was running, as far as the process knows. It has
    /// been running for this time.
    Readmissible {
        running: Duration,
    },
    /// The entry was applied. `outcome` is an encoded `sql::Outcome`.
    Written {
        id: LogId,
        outcome: Vec<u8>,
    },
    /// A database that has applied `index` may be read. If the read has an entry in the log,
    /// `logged` is its index. Everything up to `index` is committed, as the leader knew in `term`
    /// at the latest.
    Readable {
        term: Term,
        index: Index,
        logged: Option<Index>,
    },
    /// The result of the comparison, as JSON.
    Verified {
        report: String,
    },
    /// `None`: the hash was not computed yet, or is no longer stored.
    Hash(Option<[u8; 32]>),
    Fate(Fate),
    Extensions(Extensions),
    /// The response for the client of a stream.
    Stream(Vec<u8>),
    /// To the renewal of the write lock: writes wait for the lock,
    /// and can do so for this time.
    WritesWait {
        left: Duration,
    },
    /// The transaction may go on with a snapshot that has `index`, which is committed as the leader
    /// knew in `term` at the latest.
    StatementLock {
        term: Term,
        index: Index,
        was_contended: bool,
    },
    /// See [`Call::History`].
    History(String),
    NotLeader {
        leader: Option<LeaderHint>,
    },
    /// Refused or failed. Nothing was done, unless the failure says so.
    Failed(CallFailure),
}

/// Whether a node has applied an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Not applied yet.
    Open,
    /// Applied: the database has the entry or its result.
    Past,
    /// The entry has crashed the node. It will not be applied again before the other nodes were
    /// asked.
    Withheld,
}

/// The leader, as far as the responding node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderHint {
    pub id: String,
    /// Raft address, host:port.
    pub address: String,
}

/// What a node says about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeInfo {
    pub id: String,
    /// With scheme: `http://host:port`.
    pub api_url: String,
    pub version: String,
    pub commit_index: Index,
    pub is_leader: bool,
    /// `None`: this node belongs to no cluster yet.
    pub cluster: Option<ClusterId>,
    /// The node is not running yet. It is being recovered by hand from a log of this cluster, whose
    /// last entry is `log_end`.
    pub recovering: Option<ClusterId>,
    /// The node's current term.
    pub term: Term,
    /// The last entry of its log when it responded. In `term`, it has acknowledged nothing after
    /// this entry.
    pub log_end: LogId,
}

/// Why a node did not carry out a call. It can be sent to other nodes and keeps its meaning for the
/// client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallFailure {
    pub kind: FailureKind,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The request is wrong or was refused. Nothing was done.
    Refused,
    /// It is not known whether the request was or will be carried out.
    Unknown,
    /// The node is not ready. Nothing was done; try again soon.
    NotReady,
    /// The users for whom the call was made do not have the permission. Nothing was done.
    Unauthorized,
    /// The disk is nearly full, and the write may make the database larger. Nothing was done.
    NoSpace,
}

impl CallFailure {
    /// A missing permission. The text is the same on all nodes and in all versions.
    pub fn unauthorized() -> CallFailure {
        CallFailure { kind: FailureKind::Unauthorized, text: UNAUTHORIZED.to_owned() }
    }
}

pub fn not_ready(text: &str) -> CallAnswer {
    CallAnswer::Failed(CallFailure { kind: FailureKind::NotReady, text: text.to_owned() })
}

pub fn refused(text: &str) -> CallAnswer {
    CallAnswer::Failed(CallFailure { kind: FailureKind::Refused, text: text.to_owned() })
}

/// The complete text for a missing permission.
pub const UNAUTHORIZED: &str = "unauthorized";
