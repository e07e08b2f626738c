//! Detects a *blocked* leader: its heartbeats arrive but its entries do not, as on a link with a
//! wrong MTU. It would lead for ever and commit nothing. So it reconnects, and if that does not
//! help it *gives way*: it steps down and sits out the election. Each round calls `check_blockage`.

use super::{Consensus, Effect, Links};
use raft::{Envelope, Index, Message, NodeId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The least time between checks. Timeouts count checks, so a pause of this node triggers none.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A voter is blocked after so many checks without a sign that data reaches it.
const QUIET_CHECKS: u32 = 10;
/// If the voters are blocked again within so many checks, the new connections have not helped.
const RELAPSE_CHECKS: u32 = 3 * QUIET_CHECKS;
/// How long a node that gave way reports itself unfit to lead. It cannot test its links meanwhile.
const SUSPICION_TIME: Duration = Duration::from_secs(300);
/// A leader that gives way has the longest log, and would win again. So it leaves this many
/// election timeouts to the other voters.
const ABSTAINED_TIMEOUTS: u32 = 6;

#[derive(Default)]
pub(super) struct Blockage {
    check_at: Option<Instant>,
    /// This is `None` while nothing waits to be committed.
    standstill: Option<Standstill>,
    gave_way_at: Option<Instant>,
}

impl Blockage {
    pub(super) fn is_suspected(&self, now: Instant) -> bool {
        self.gave_way_at.is_some_and(|at| now < at + SUSPICION_TIME)
    }
}

/// What the leader has seen since its commit index last rose.
#[derive(Default)]
struct Standstill {
    commit: Index,
    checks: u32,
    /// Each voter's acknowledged index and count of receipts, and the check of its last progress.
    /// The count rises while a large message is reaching the voter.
    progress: BTreeMap<NodeId, ((Index, u64), u32)>,
    reconnected_at: Option<u32>,
}

impl Consensus {
    /// Whether this node is giving way, and so must not stand for election.
    pub(super) fn abstains(&self) -> bool {
        let until = |at| at + self.state.election_timeout * ABSTAINED_TIMEOUTS;
        self.blockage.gave_way_at.is_some_and(|at| self.now.at < until(at))
    }

    /// A transfer needs a voter with the whole log. So a blocked leader gives way by ignoring its
    /// followers, until Raft makes it step down for lack of a quorum.
    pub(super) fn ignores(&self, message: &Message) -> bool {
        self.abstains() && self.replica.is_leader() && message.term() <= self.replica.term()
    }

    /// A voter that has received entries, and still syncs them, is not blocked.
    pub(super) fn note_syncing(&mut self, envelope: &Envelope) {
        if let Message::HeartbeatReply { accepted, matched, .. } = envelope.message
            && accepted > matched
            && let Some(standstill) = &mut self.blockage.standstill
        {
            standstill.progress.remove(&envelope.from);
        }
    }

    pub(super) fn check_blockage(&mut self, links: &dyn Links) {
        if self.blockage.check_at.is_some_and(|at| self.now.at < at) {
            return;
        }
        // Raft repeats lost entries at a pace that follows the election timeout.
        let timeout_ms = self.state.election_timeout.as_millis() as u64;
        let interval = INTERVAL_MIN.max(Duration::from_millis(timeout_ms / 3));
        self.blockage.check_at = Some(self.now.at + interval);
        let commit = self.replica.commit();
        let earlier = self.blockage.standstill.take().filter(|it| it.commit == commit);
        let waits = self.replica.is_leader() && commit < self.replica.last().index;
        let Some((_, membership)) = self.replica.membership().filter(|_| waits) else { return };
        let mut standstill = earlier.unwrap_or(Standstill { commit, ..Standstill::default() });
        standstill.checks += 1;
        let check = standstill.checks;

        let mut responding = 0;
        let mut blocked = Vec::new();
        for peer in self.replica.status().peers {
            let delivery = self.replica.delivery(&peer.id).unwrap_or_default();
            if delivery.silent_ms > timeout_ms || membership.voters().all(|it| it.id != peer.id) {
                standstill.progress.remove(&peer.id);
                continue;
            }
            responding += 1;
            // A voter without disk space is not blocked: another leader would wait for it too.
            let is_busy = self.state.space.short_peers().contains(&peer.id);
            let signs = (peer.matched, links.figures(&peer.id).receipts);
            let (seen, since) =
                standstill.progress.entry(peer.id.clone()).or_insert((signs, check));
            if *seen != signs || is_busy || peer.matched > commit {
                *seen = signs;
                *since = check;
            } else if check >= *since + QUIET_CHECKS {
                blocked.push(peer.id);
            }
        }

        let quorum = membership.quorum();
        // A voter that installs a snapshot shows no progress either, so it alone proves nothing.
        let is_proven = blocked.iter().any(|peer| !self.snapshots.is_sent_to(peer));
        if is_proven && 1 + responding - blocked.len() < quorum {
            let is_relapse =
                standstill.reconnected_at.is_some_and(|at| check <= at + RELAPSE_CHECKS);
            // This node votes for no shorter log, so the others need a quorum of their own.
            if is_relapse && responding >= quorum {
                log::error!(target: "store", "entries still reach no quorum: stepping down as leader");
                self.blockage.gave_way_at = Some(self.now.at);
                return;
            }
            standstill.reconnected_at = Some(check);
            for peer in blocked {
                log::warn!(target: "store", "heartbeats reach node {peer}, but entries do not: reconnecting. Check the MTU of the link");
                standstill.progress.remove(&peer);
                self.effects.push(Effect::Reconnect(peer));
            }
        }
        self.blockage.standstill = Some(standstill);
    }
}
