//! Leadership transfer (thesis, section 3.10). The leader takes no new proposals, brings the target
//! up to date and tells it to start an election at once. If the target has not won within an
//! election timeout, the leader continues as before.

use crate::message::Message;
use crate::replica::{PeerIdentity, Replica};
use crate::role::Role;
use crate::{Index, NodeId};

#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) target: NodeId,
    /// When the transfer is given up.
    pub(crate) until_ms: u64,
    /// The target was sent TimeoutNow.
    is_notified: bool,
}

/// Why no transfer was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferError {
    /// This node does not lead.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// The target is this node, which leads already.
    AlreadyLeader,
    /// The target is not a voter of the configuration in force.
    NotVoter,
    /// No target was given, and no other voter was heard recently.
    NoTarget,
    /// Another transfer is running.
    InProgress {
        /// Its target.
        to: NodeId,
    },
}

impl Replica {
    /// Starts a leadership transfer to `target`, or to the voter with the longest log. Returns the
    /// target. If the transfer succeeds, the role changes; if it fails, `Effects::transfer_failed`
    /// says so.
    ///
    /// # Errors
    /// Nothing was started; see `TransferError`.
    pub fn transfer(&mut self, target: Option<&NodeId>) -> Result<NodeId, TransferError> {
        let now_ms = self.clock.now_ms;
        let timing = &self.config.timing;
        let leader_known = self.leader().cloned();
        let Role::Leader(leader) = &mut self.role else {
            return Err(TransferError::NotLeader { leader: leader_known });
        };
        if let Some(transfer) = &leader.transfer {
            return Err(TransferError::InProgress { to: transfer.target.clone() });
        }
        if target == Some(&self.config.id) {
            return Err(TransferError::AlreadyLeader);
        }
        let voters = leader.peers.iter().filter(|peer| peer.is_voter());
        let chosen = match target {
            Some(id) => {
                voters.into_iter().find(|peer| peer.id == *id).ok_or(TransferError::NotVoter)?
            }
            None => voters
                .filter(|peer| now_ms - peer.answers.contact_ms <= timing.leader_lease_ms)
                .max_by_key(|peer| (peer.matched, leader.declined.as_ref() != Some(&peer.id)))
                .ok_or(TransferError::NoTarget)?,
        };
        let target = chosen.id.clone();
        let until_ms = now_ms + timing.election_timeout_ms;
        leader.transfer = Some(Transfer { target: target.clone(), until_ms, is_notified: false });
        Ok(target)
    }

    /// Sends TimeoutNow to the target when its log equals this one.
    pub(crate) fn advance_transfer(&mut self) {
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };
        let target = leader.peers.iter().find(|peer| peer.id == transfer.target && peer.is_voter());
        let Some(to) = target
            .filter(|peer| {
                (peer.matched == last || mutant!("transfer_to_who_lags")) && !transfer.is_notified
            })
            .map(|peer| peer.identity())
        else {
            return;
        };
        transfer.is_notified = true;
        self.release_voters();
        self.send(&to, Message::TimeoutNow { term: self.hard.term });
    }

    /// Gives up a transfer that takes too long. The target may still win later, in an ordinary
    /// election.
    pub(crate) fn tick_transfer(&mut self) {
        let now_ms = self.clock.now_ms;
        let Role::Leader(leader) = &mut self.role else { return };
        if let Some(transfer) = leader.transfer.take_if(|transfer| now_ms >= transfer.until_ms) {
            leader.lease.is_released = false;
            leader.declined = Some(transfer.target.clone());
            self.out.effects.transfer_failed = Some(transfer.target);
        }
    }

    /// A leader that steps down asks the best successor to start an election, so that the cluster
    /// need not wait for a timeout. The successor's log must reach `at_least`, and everything that
    /// was in the leader's log when its term started. Until an entry of its term is committed, the
    /// leader does not know which of those entries are committed.
    pub(crate) fn nominate_successor(&mut self, at_least: Index) {
        let Role::Leader(leader) = &self.role else { return };
        let at_least = at_least.max(leader.term_start);
        let successor = leader
            .peers
            .iter()
            .filter(|p| p.is_voter() && p.matched >= at_least)
            .max_by_key(|p| p.matched);
        let Some(to) = successor
            .map(|peer| PeerIdentity { id: peer.id.clone(), incarnation: peer.incarnation })
        else {
            return;
        };
        self.release_voters();
        self.send(&to, Message::TimeoutNow { term: self.hard.term });
    }
}
