//! No message promises anything that a crash can undo: terms, votes and acknowledged entries are on
//! disk before the message is sent (thesis, section 3.8). And committed entries are on the disks of
//! a majority.

use super::shadow::Shadow;
use super::violated;
use crate::{Envelope, Incarnation, Index, LogId, Membership, Message, NodeId, Replica, Term};
use std::sync::Arc;

const CHECKER: &str = "promises are durable";

/// Checks a message that is being sent. `shadow` is what the sender's disk holds, `installed` the
/// last entry in its state machine, and `now` its term at the end of the iteration.
pub(in crate::sim) fn check(envelope: &Envelope, shadow: &Shadow, installed: LogId, now: Term) {
    let disk = &shadow.durable;
    let from = &envelope.from;
    let speaks_of_own_term = !matches!(
        envelope.message,
        Message::PreVote { .. } | Message::PreVoteReply { granted: true, .. }
    );
    let term = envelope.message.term();
    if speaks_of_own_term && term > disk.hard.term {
        violated(
            CHECKER,
            format!("{from} speaks in term {term}, its disk knows {}", disk.hard.term),
        );
    }
    let matched = match &envelope.message {
        Message::VoteReply { granted: true, .. } => {
            // If a later term is on disk, the node can never vote in this term again, even if it
            // has forgotten the vote.
            if disk.hard.term == term && disk.hard.voted_for.as_ref() != Some(&envelope.to) {
                violated(
                    CHECKER,
                    format!(
                        "{from} votes for {} in term {term} before its disk knows",
                        envelope.to
                    ),
                );
            }
            return;
        }
        Message::AppendReply { matched, .. } | Message::HeartbeatReply { matched, .. } => *matched,
        _ => return,
    };
    if matched <= installed.index {
        return;
    }
    if term < now {
        // The acknowledgement is for the leader of a term that ended in the same iteration. Entries
        // may have been replaced since then, and that is not on disk yet.
        if matched > disk.last().index {
            violated(
                CHECKER,
                format!(
                    "{from} acknowledges {matched} in term {term}, its disk ends at {}",
                    disk.last()
                ),
            );
        }
        return;
    }
    // The disk must hold exactly the entries that are in the log now, not only as many.
    let held = shadow.issued_at(matched).map(|print| print.id);
    if held.is_none_or(|id| !disk.holds(id)) {
        let on_disk = disk.id_at(matched);
        violated(
            CHECKER,
            format!(
                "{from} acknowledges {held:?}, its disk has {on_disk:?} there and ends at {}",
                disk.last()
            ),
        );
    }
}

/// The node that a leader asks to lead next must hold all committed entries. Otherwise it cannot
/// win and the cluster loses time (thesis, section 3.10).
pub(in crate::sim) fn check_successor(envelope: &Envelope, commit: LogId, holds: bool) {
    if matches!(envelope.message, Message::TimeoutNow { .. }) && !holds {
        violated("transfer", format!("{} is to lead next without {commit}", envelope.to));
    }
}

/// A leader raises its commit index only with an entry of its own term (paper, figure 2 and section
/// 5.4.2).
pub(in crate::sim) fn check_commit_rule(replica: &Replica, rose: bool) {
    if rose && replica.log.term_at(replica.commit()).is_some_and(|term| term != replica.term()) {
        let (id, term, commit) = (replica.id(), replica.term(), replica.commit());
        violated(
            "commit rule",
            format!("{id} leads term {term} and commits {commit}, of an older term, by counting"),
        );
    }
}

/// A leader must notice in this time that its disk hangs. Its heartbeats would hide that from the
/// others.
pub(in crate::sim) const DISK_HANG_US_MAX: u64 = 2_000_000;

/// A log that has waited for so long is slow.
pub(in crate::sim) const DISK_SLOW_US: u64 = 80_000;

/// `is_slow`: whether the log of a node was slow too during that wait. The leader may stay only if
/// that leaves no quorum of fast voters.
pub(in crate::sim) fn check_disk(
    replica: &Replica,
    waiting_us: u64,
    is_slow: impl Fn(&NodeId) -> bool,
) {
    let has_no_successor = |(_, membership): (Index, &Arc<Membership>)| {
        let others = membership.voters().filter(|voter| voter.id != *replica.id());
        let (slow, fast): (Vec<_>, Vec<_>) = others.partition(|voter| is_slow(&voter.id));
        !slow.is_empty() && fast.len() < membership.quorum()
    };
    if replica.is_leader()
        && waiting_us > DISK_HANG_US_MAX
        && !replica.is_sole_voter()
        && !replica.membership().is_some_and(has_no_successor)
    {
        violated(
            "dead disks are noticed",
            format!("{} leads though its log hangs for {waiting_us} us", replica.id()),
        );
    }
}

/// `id` is committed for the first time. A majority of a configuration in force must hold it on
/// disk.
pub(in crate::sim) fn check_commit<'a>(
    id: LogId,
    mut memberships: impl Iterator<Item = &'a Arc<Membership>>,
    holds: impl Fn(&NodeId, Incarnation) -> bool,
) {
    let enough = memberships.any(|membership| super::membership::has_quorum(membership, &holds));
    if !enough && id.index > Index(0) {
        violated(
            "committed is durable",
            format!("{id} is committed, but no majority holds it on disk"),
        );
    }
}
