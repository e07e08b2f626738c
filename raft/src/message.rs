//! The messages between replicas. `wire` turns them into bytes.
//!
//! | message | from | to | answer | section |
//! |---|---|---|---|---|
//! | PreVote | a node that wants to be a candidate | voters | PreVoteReply | thesis 9.6 |
//! | Vote | candidate | voters | VoteReply | paper 5.2 |
//! | Append | leader | members | AppendReply, AppendReject | paper 5.3 |
//! | Heartbeat | leader | members | HeartbeatReply | paper 5.2, thesis 6.4 |
//! | TimeoutNow | leader | the voter that should lead next | (a Vote) | thesis 3.10 |
//! | Moved | follower | leader | | |

use crate::{Entry, Incarnation, Index, LogId, NodeId, Term};
use std::sync::Arc;

/// A message with its sender and receiver. The cluster id is not part of it: the transport's frame
/// carries that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The sender's node id.
    pub from: NodeId,
    /// The sender's incarnation; never 0.
    pub from_incarnation: Incarnation,
    /// The receiver's node id.
    pub to: NodeId,
    /// The incarnation that the sender expects at the receiver. A node whose data directory was
    /// emptied therefore does not answer messages that were meant for its old data.
    pub to_incarnation: Incarnation,
    /// The contents.
    pub message: Message,
}

/// A message. Each carries the sender's current term, with two exceptions: PreVote has the term in
/// which the sender would campaign, and a granted PreVoteReply repeats that term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender in `term`. Changes nothing at the
    /// receiver.
    PreVote {
        /// The term in which the sender would campaign: its current one plus 1.
        term: Term,
        /// The last entry of the sender's log.
        last: LogId,
    },
    /// Answers PreVote.
    PreVoteReply {
        /// The asked term if granted, otherwise the sender's current term.
        term: Term,
        /// The sender would vote for the receiver.
        granted: bool,
    },
    /// Asks for the receiver's vote in `term` (RequestVote).
    Vote {
        /// The candidate's new term.
        term: Term,
        /// The last entry of the candidate's log.
        last: LogId,
        /// The old leader asked for this election (TimeoutNow). The receiver then answers although
        /// it still hears that leader.
        transfer: bool,
    },
    /// Answers Vote.
    VoteReply {
        /// The sender's current term.
        term: Term,
        /// The receiver has the sender's vote. The vote is durable.
        granted: bool,
    },
    /// The entries after `prev` (AppendEntries). A probe may have none.
    Append {
        /// The leader's term.
        term: Term,
        /// The entry before the first of `entries`.
        prev: LogId,
        /// Entries with consecutive indexes.
        entries: Vec<Entry>,
        /// The leader's commit index. It may lie beyond the last of `entries`.
        commit: Index,
    },
    /// Accepts an Append, once its entries are durable at the sender.
    AppendReply {
        /// The sender's current term.
        term: Term,
        /// The sender's log durably equals the leader's up to this index.
        matched: Index,
    },
    /// Rejects an Append: the sender's log has no entry `prev`.
    AppendReject {
        /// The sender's current term.
        term: Term,
        /// `prev` of the rejected Append.
        prev: LogId,
        /// The conflict hint: the last entry of the sender's log that may still agree with the
        /// leader's log.
        hint: LogId,
    },
    /// The leader is alive. Also confirms leadership for reads, and renews the lease.
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The newest round; 0 before the first. `lease` defines the three highest bits.
        round: u64,
        /// The last entry that the receiver has acknowledged.
        matched: LogId,
        /// The leader's commit index, which tells the receiver how far behind it is. Releases up to
        /// 0.4.0 send at most `matched`.
        commit: Index,
        /// The index of the configuration that the leader uses. It tells the receiver whether its
        /// own configuration is the newest.
        membership: Index,
    },
    /// Answers a Heartbeat.
    HeartbeatReply {
        /// The sender's current term.
        term: Term,
        /// `round` of the heartbeat, perhaps with a promise (see `lease`).
        round: u64,
        /// The last index that agrees with the leader's log, durable or not.
        accepted: Index,
        /// As in AppendReply; repeated here in case that message was lost.
        matched: Index,
    },
    /// Tells the receiver to start an election now, without waiting for a timeout and without a
    /// pre-vote.
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
    /// A member has sent a message to this follower from an address that is not the one in the
    /// membership.
    Moved {
        /// The sender's current term.
        term: Term,
        /// The member that has moved.
        id: NodeId,
        /// The incarnation of that member.
        incarnation: Incarnation,
        /// The last entry of that member's log.
        last: LogId,
        /// The address from which it spoke.
        address: Arc<str>,
    },
}

impl Message {
    /// The term that the message carries; see [`Message`] for what it means.
    pub fn term(&self) -> Term {
        match self {
            Message::PreVote { term, .. }
            | Message::PreVoteReply { term, .. }
            | Message::Vote { term, .. }
            | Message::VoteReply { term, .. }
            | Message::Append { term, .. }
            | Message::AppendReply { term, .. }
            | Message::AppendReject { term, .. }
            | Message::Heartbeat { term, .. }
            | Message::HeartbeatReply { term, .. }
            | Message::Moved { term, .. }
            | Message::TimeoutNow { term } => *term,
        }
    }

    /// Whether only the leader of its term sends this message.
    pub fn is_from_leader(&self) -> bool {
        matches!(
            self,
            Message::Append { .. } | Message::Heartbeat { .. } | Message::TimeoutNow { .. }
        )
    }

    /// The message's name, for logs and traces.
    pub fn name(&self) -> &'static str {
        match self {
            Message::PreVote { .. } => "PreVote",
            Message::PreVoteReply { .. } => "PreVoteReply",
            Message::Vote { .. } => "Vote",
            Message::VoteReply { .. } => "VoteReply",
            Message::Append { .. } => "Append",
            Message::AppendReply { .. } => "AppendReply",
            Message::AppendReject { .. } => "AppendReject",
            Message::Heartbeat { .. } => "Heartbeat",
            Message::HeartbeatReply { .. } => "HeartbeatReply",
            Message::TimeoutNow { .. } => "TimeoutNow",
            Message::Moved { .. } => "Moved",
        }
    }
}
