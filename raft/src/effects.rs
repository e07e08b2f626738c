//! What the replica asks its caller to do. These are plain values; nothing here does any IO.
//!
//! **Rules for the caller.** All parts of one `Effects` value may be carried out at once. Only two
//! orders matter:
//! 1. `append`s go to the write-ahead log in the order of their `seq`. The caller reports them with
//!    `Replica::durable` when they are on disk, never earlier. The replica itself holds back
//!    messages that must wait for that (votes, acknowledgements, and everything in a term that is
//!    not durable yet), and returns them in a later `Effects`. So every message in `messages` may
//!    be sent at once (thesis, section 3.8).
//! 2. Committed entries go to the state machine in the order in which the replica returned them:
//!    first `committed_in_log`, then `committed`.

use crate::contacts::{Contact, Roster};
use crate::message::Envelope;
use crate::{Entry, HardState, Index, LogId, NodeId, Term};

/// Identifies a waiting read. The caller chooses the number; the replica returns it unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadToken(pub u64);

/// The things to do after a batch of inputs. Empty parts mean nothing to do.
#[derive(Debug, Default)]
pub struct Effects {
    /// Messages to send. They may be lost, delayed or reordered.
    pub messages: Vec<Envelope>,
    /// Changes to write to the log.
    pub append: Option<Append>,
    /// Committed entries that are no longer in memory. Read them back from the log and apply them
    /// before `committed`.
    pub committed_in_log: Option<LogRange>,
    /// Committed entries with consecutive indexes. Each entry comes only once while the process
    /// runs.
    pub committed: Vec<Entry>,
    /// Reads that may run as soon as the state machine has applied the index.
    pub readable: Vec<(ReadToken, Index)>,
    /// Reads that this node can no longer serve. The caller may repeat them here or at another
    /// node.
    pub failed_reads: Vec<ReadToken>,
    /// The role, the term or the known leader has changed.
    pub role: Option<RoleChange>,
    /// A new configuration is in force (perhaps not committed yet), or the current one is now known
    /// to be the newest. This is for display only. Use `contacts` and `Replica::standing` to decide
    /// what to do.
    pub membership: Option<Roster>,
    /// The nodes to keep connections to from now on, with their addresses. Handle this before
    /// `messages`, which go only to these nodes.
    pub contacts: Option<Vec<Contact>>,
    /// Entries to read from the log for slow peers. Answer with `Replica::log_read`.
    pub log_reads: Vec<LogRead>,
    /// Peers that need entries which are no longer in the log. Send them a snapshot, then call
    /// `snapshot_sent` or `snapshot_failed`.
    pub snapshots_needed: Vec<NodeId>,
    /// The target of a leadership transfer that failed. This node still leads and takes proposals
    /// again.
    pub transfer_failed: Option<NodeId>,
    /// Problems that an operator should know of.
    pub alarms: Vec<Alarm>,
}

impl Effects {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.append.is_none()
            && self.committed_in_log.is_none()
            && self.committed.is_empty()
            && self.readable.is_empty()
            && self.failed_reads.is_empty()
            && self.role.is_none()
            && self.membership.is_none()
            && self.contacts.is_none()
            && self.log_reads.is_empty()
            && self.snapshots_needed.is_empty()
            && self.transfer_failed.is_none()
            && self.alarms.is_empty()
    }
}

/// One write to the write-ahead log.
///
/// A crash may keep all of it or a prefix, in this order: hard state, reset or truncation, entries.
/// The hard state is first because the log must never hold an entry of a term that the hard state
/// has not reached. Call `Replica::durable` only when all parts are on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// Rises by one with each append.
    pub seq: u64,
    /// The new term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// Discard the whole log. It now starts after this entry (a snapshot was installed).
    pub reset_to: Option<LogId>,
    /// Discard the entries after this index. This must be one atomic step with writing the first of
    /// `entries`.
    pub truncate_after: Option<Index>,
    /// Entries to add, with consecutive indexes.
    pub entries: Vec<Entry>,
    /// The last entry of the log after this append. The caller passes it back to `Replica::durable`
    /// with `seq`.
    pub last: LogId,
}

/// A range of entries. Both ends are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// The first entry.
    pub first: Index,
    /// The last entry.
    pub last: Index,
}

/// Entries to read back from the log for a peer: from `range.first` up to `range.last`, or until
/// `bytes_max` payload bytes are reached, but at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// The peer that needs the entries.
    pub peer: NodeId,
    /// The entries that are not in memory.
    pub range: LogRange,
    /// Stop at this many payload bytes.
    pub bytes_max: u64,
}

/// The role of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether it would win an election (thesis, section 9.6).
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads the current term.
    Leader,
}

/// The new role, term and leader of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The current term.
    pub term: Term,
    /// The role in that term.
    pub role: RoleKind,
    /// The leader of the term if it is known; this node itself if it leads.
    pub leader: Option<NodeId>,
}

/// A problem that an operator should know of. The simulator also checks for these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// This leader's disk did not finish a write in `Timing::disk_stall_ms`. The node steps down,
    /// unless the disks of the other voters are slow too.
    DiskStalled,
    /// A peer no longer has entries that it had acknowledged: its data was rolled back, or the end
    /// of its log was damaged. The leader sends them again.
    PeerLostEntries {
        /// The peer.
        peer: NodeId,
        /// What it had acknowledged.
        acknowledged: Index,
        /// The last entry of its log that may agree with this one.
        has: Index,
    },
    /// Another node claims to lead the term that this node leads. That cannot happen unless the
    /// files of the cluster were changed from outside.
    TwoLeaders {
        /// The term with two leaders.
        term: Term,
        /// The other leader.
        other: NodeId,
    },
}
