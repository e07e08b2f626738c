//! The roles of a replica, each with the state that belongs only to that role.

use crate::effects::RoleKind;
use crate::lease::Lease;
use crate::progress::PeerProgress;
use crate::quorum::{self, Tally};
use crate::reads::Reads;
use crate::transfer::Transfer;
use crate::{Index, Membership, NodeId};

#[derive(Debug)]
pub(crate) enum Role {
    Follower(FollowerState),
    /// Asks whether it would win an election, without raising the term (thesis, section 9.6).
    PreCandidate(Votes),
    Candidate(Votes),
    Leader(Box<LeaderState>),
}

impl Role {
    pub(crate) fn kind(&self) -> RoleKind {
        match self {
            Role::Follower(_) => RoleKind::Follower,
            Role::PreCandidate(_) => RoleKind::PreCandidate,
            Role::Candidate(_) => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }
}

/// State of a follower. All of it is about the leader of the current term.
#[derive(Debug, Default)]
pub(crate) struct FollowerState {
    pub(crate) leader: Option<NodeId>,
    /// The leader's incarnation, from its messages.
    pub(crate) leader_incarnation: crate::Incarnation,
    /// This log equals the leader's up to this index.
    pub(crate) verified: Index,
    /// The highest commit index heard of, from the leader or from other nodes. It may be higher
    /// than `verified`.
    pub(crate) committed: Index,
    /// The highest index that was acknowledged to this leader.
    pub(crate) acknowledged: Index,
    /// The index of the configuration that the leader uses, from its last heartbeat.
    pub(crate) leader_membership: Index,
    /// An Append was not answered yet. The answer is sent when its entries are durable.
    pub(crate) answer_owed: bool,
}

/// The answers to a candidate. Each voter counts once.
#[derive(Debug, Default)]
pub(crate) struct Votes {
    granted: Vec<NodeId>,
    refused: Vec<NodeId>,
}

impl Votes {
    pub(crate) fn record(&mut self, voter: &NodeId, granted: bool) {
        if self.granted.contains(voter) || self.refused.contains(voter) {
            return;
        }
        if granted { self.granted.push(voter.clone()) } else { self.refused.push(voter.clone()) }
    }

    /// Counts only the voters of `membership`.
    pub(crate) fn tally(&self, membership: &Membership) -> Tally {
        let count =
            |names: &[NodeId]| membership.voters().filter(|m| names.contains(&m.id)).count();
        quorum::tally(membership.voters().count(), count(&self.granted), count(&self.refused))
    }
}

/// State of a leader. It starts empty in each term (paper, figure 2: volatile state on leaders).
#[derive(Debug)]
pub(crate) struct LeaderState {
    /// All other members, and removed members that were not notified of their removal yet.
    pub(crate) peers: Vec<PeerProgress>,
    /// Index of the term's first entry. Until it is committed, the leader does not know the true
    /// commit index (paper, sections 5.4.2 and 8).
    pub(crate) term_start: Index,
    pub(crate) heartbeat_due_ms: u64,
    /// When the commit index last rose. Idle followers are notified `Timing::commit_notify_ms`
    /// later.
    pub(crate) commit_rose_ms: u64,
    pub(crate) reads: Reads,
    pub(crate) lease: Lease,
    pub(crate) transfer: Option<Transfer>,
    /// The target of the last transfer that failed; the next one prefers another voter.
    pub(crate) declined: Option<NodeId>,
    /// When the last append was issued for which `Alarm::DiskStalled` was raised.
    pub(crate) stalled_ms: Option<u64>,
}
