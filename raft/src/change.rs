//! Membership changes: one server at a time (thesis, sections 4.1 and 4.2). New voters first join
//! as learners.

use crate::membership::{Member, Membership, MembershipError, Suffrage};
use crate::progress::{CatchUp, PeerProgress, Removal};
use crate::replica::{PeerIdentity, Replica};
use crate::role::Role;
use crate::{EntryKind, Incarnation, Index, LogId, NodeId};
use std::sync::Arc;

/// One change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a member. With `Suffrage::Voter` it is added as a learner, and the leader makes it a
    /// voter when it has caught up; so a new member never weakens the quorum (thesis, section
    /// 4.2.1). An id that is already a member is refused: remove it first.
    Add(Member),
    /// Removes a member of any kind. It may be the leader.
    Remove(NodeId),
    /// Changes the address of a member.
    SetAddress {
        /// The member.
        id: NodeId,
        /// Where peers reach it from now on.
        address: Arc<str>,
    },
}

/// Why a membership change was refused. Nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeError {
    /// This node does not lead.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// Try again soon: the change before is not committed, the leader has not committed an entry of
    /// its term yet, or its disk hangs.
    NotReady,
    /// A leadership transfer is running.
    Transferring {
        /// The node that should lead next.
        to: NodeId,
    },
    /// A member with this id exists.
    AlreadyMember,
    /// There is no member with this id.
    NotMember,
    /// The last voter cannot be removed.
    LastVoter,
    /// The new membership would not be valid.
    Invalid(MembershipError),
}

impl Replica {
    /// Appends a new configuration. It is in force at once, and is final when its entry comes out
    /// of `Effects::committed`.
    ///
    /// # Errors
    /// Nothing was appended; see `ChangeError`.
    pub fn change_membership(&mut self, change: Change) -> Result<LogId, ChangeError> {
        let leader_known = self.leader().cloned();
        let Role::Leader(leader) = &self.role else {
            return Err(ChangeError::NotLeader { leader: leader_known });
        };
        if let Some(transfer) = &leader.transfer {
            return Err(ChangeError::Transferring { to: transfer.target.clone() });
        }
        if !self.change_is_allowed() {
            return Err(ChangeError::NotReady);
        }
        let current = self.memberships.current().ok_or(ChangeError::NotReady)?;
        let next = changed(current, change)?;
        Ok(self.append_membership(next))
    }

    /// Whether the leader may append a new configuration now. Three conditions:
    ///
    /// 1. The change before is committed. Two open changes together could allow two disjoint
    ///    majorities.
    /// 2. An entry of the current term is committed. Otherwise two leaders of different terms could
    ///    each add one change to the same configuration. (This is the bug in the thesis' algorithm
    ///    that was found in 2015.)
    /// 3. The leader's disk does not hang. A single voter keeps leading with a hanging disk,
    ///    because nobody else can lead. It must not add a second voter that would then wait for it.
    fn change_is_allowed(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let change_settled =
            self.memberships.current_index() <= self.commit || mutant!("two_changes_at_once");
        let term_settled =
            self.commit >= leader.term_start || mutant!("change_before_the_term_commits");
        change_settled && term_settled && !self.disk_holds_others_back()
    }

    fn append_membership(&mut self, membership: Membership) -> LogId {
        let before = self.log.last().index;
        let id = self.append_own(EntryKind::Membership, membership.encode());
        self.memberships.push(id.index, Arc::new(membership));
        self.membership_changed();
        self.sync_peers(before);
        id
    }

    /// Updates the leader's list of peers to the configuration in force. Removed peers stay in the
    /// list until they know that they were removed.
    pub(crate) fn sync_peers(&mut self, last: Index) {
        let now_ms = self.clock.now_ms;
        let until_ms = now_ms + 2 * self.config.timing.election_timeout_ms;
        let removed_at = self.memberships.current_index();
        let Some(membership) = self.memberships.current() else { return };
        let Role::Leader(leader) = &mut self.role else { return };
        for peer in &mut leader.peers {
            let member =
                membership.get(&peer.id).filter(|m| m.incarnation.matches(peer.incarnation));
            match member {
                Some(member) => {
                    peer.suffrage = member.suffrage;
                    // The peer has not answered yet, so nothing was counted for it.
                    if peer.incarnation == Incarnation(0) {
                        peer.incarnation = member.incarnation;
                    }
                }
                None => {
                    peer.removal.get_or_insert(Removal { removed_at, until_ms, notified_ms: None });
                }
            }
        }
        // A new incarnation of a known id is a new peer. What the old one acknowledged does not
        // count for it.
        leader.peers.retain(|peer| {
            membership.get(&peer.id).is_none_or(|m| m.incarnation.matches(peer.incarnation))
        });
        for member in membership.members().iter().filter(|m| m.id != self.config.id) {
            if !leader.peers.iter().any(|peer| peer.id == member.id) {
                leader.peers.push(PeerProgress::new(member, last, now_ms));
            } else if let Some(peer) = leader.peers.iter_mut().find(|peer| peer.id == member.id)
                && peer.removal.take().is_some()
            {
                // The peer was removed and added again. The time in between does not count as
                // silence.
                peer.answers.contact_ms = now_ms;
            }
        }
    }

    /// A peer has acknowledged more entries. If it is a learner that has caught up, it becomes a
    /// voter.
    pub(crate) fn after_acknowledgement(&mut self, sender: &PeerIdentity) {
        let now_ms = self.clock.now_ms;
        let last = self.log.last().index;
        let round_ms_max = self.config.timing.election_timeout_ms;
        let Role::Leader(leader) = &mut self.role else { return };
        let transferring = leader.transfer.is_some();
        let Some(peer) = leader.peers.iter_mut().find(|peer| peer.id == sender.id) else { return };
        if peer.suffrage != Suffrage::Learner
            || peer.removal.is_some()
            || peer.matched < peer.catch_up.goal
        {
            return;
        }
        // Catching up goes in rounds (thesis, section 4.2.1): each round replicates what was
        // appended during the one before. If a round takes less than an election timeout, the
        // cluster will not wait for this peer longer than for the election of a leader.
        let round_ms = now_ms - peer.catch_up.began_ms;
        peer.catch_up = CatchUp { goal: last, began_ms: now_ms };
        if round_ms <= round_ms_max && !transferring {
            self.promote(&sender.id);
        }
    }

    /// Makes a learner a voter, if a change is allowed now. Otherwise a later acknowledgement or
    /// heartbeat tries again.
    fn promote(&mut self, id: &NodeId) {
        if !self.change_is_allowed() {
            return;
        }
        let Some(current) = self.memberships.current() else { return };
        let mut members = current.members().to_vec();
        for member in members.iter_mut().filter(|m| m.id == *id) {
            member.suffrage = Suffrage::Voter;
        }
        let next = Membership::new(members).expect("a promotion keeps a membership valid");
        self.append_membership(next);
    }

    /// Fills in what the configuration does not know yet: incarnations and new addresses.
    ///
    /// **Incarnations.** A membership that an operator wrote by hand (recovery after the loss of a
    /// quorum) has the incarnation 0 for its members. The leader replaces it by its own
    /// incarnation, and by those of the peers that have answered it in its term. After that, other
    /// incarnations with the same ids are no longer accepted.
    ///
    /// One entry may do this for several members at once, under the same conditions as any other
    /// change. The set of voters does not change, so a majority before the entry and a majority
    /// after it have a node in common. That node also has the same incarnation in both:
    /// - The leader has counted only one incarnation of each node in its term
    ///   (`LeaderState::peer`).
    /// - A node without a log does not answer messages to incarnation 0
    ///   (`must_ignore_unknown_incarnation`).
    /// - A node with a log of this cluster was added under its incarnation, so the membership knew
    ///   it.
    ///
    /// The only case left is two copies of one data directory. They have the same incarnation, and
    /// no membership change can tell them apart.
    ///
    /// A member that does not answer keeps incarnation 0 until it does. A crash or a new leader
    /// loses nothing: if the entry is overwritten, its incarnations are gone too, and the next
    /// leader fills them in again.
    ///
    /// **Addresses.** The same entry records the new addresses of members that have moved (see
    /// `contacts`), also the leader's own. So the other nodes learn them from the log. An address
    /// has no influence on votes.
    pub(crate) fn complete_members(&mut self) {
        let Some(current) = self.memberships.current() else { return };
        let Role::Leader(leader) = &self.role else { return };
        let life_of = |member: &Member| {
            if member.incarnation != Incarnation(0) {
                return member.incarnation;
            }
            let peer = leader.peers.iter().find(|peer| peer.id == member.id);
            if member.id == self.config.id {
                self.config.incarnation
            } else {
                peer.map_or(Incarnation(0), |p| p.incarnation)
            }
        };
        let settled = |member: &Member| {
            let incarnation = life_of(member);
            let address = self
                .address_proved(&member.id, incarnation)
                .unwrap_or_else(|| Arc::clone(&member.address));
            Member { incarnation, address, ..member.clone() }
        };
        if current.members().iter().all(|member| settled(member) == *member) {
            return;
        }
        if self.change_is_allowed() && leader.transfer.is_none() {
            let members = current.members().iter().map(settled).collect();
            self.append_membership(
                Membership::new(members).expect("who is settled stays a valid member"),
            );
        }
    }

    /// The commit index has risen. A leader that is no longer in the configuration stays in office
    /// until its removal is committed, and then steps down (thesis, section 4.2.2). Before that it
    /// tells all peers the new commit index.
    pub(crate) fn after_commit(&mut self) {
        let removed_at = self.memberships.current_index();
        let removed = !self.is_voter() && self.commit >= removed_at;
        // A leader with peers does this with its heartbeats.
        if matches!(&self.role, Role::Leader(leader) if leader.peers.is_empty()) {
            self.complete_members();
        }
        self.promote_waiting();
        if !removed {
            return;
        }
        let Role::Leader(leader) = &self.role else { return };
        for at in 0..leader.peers.len() {
            self.heartbeat(at);
        }
        self.nominate_successor(removed_at);
        self.update_standing();
        self.step_down();
    }

    /// Makes a learner a voter that had caught up while another change was running.
    pub(crate) fn promote_waiting(&mut self) {
        let now_ms = self.clock.now_ms;
        let lease_ms = self.config.timing.leader_lease_ms;
        let Role::Leader(leader) = &self.role else { return };
        if leader.transfer.is_some() || !self.is_voter() {
            return;
        }
        let last = self.log.last().index;
        let ready = leader.peers.iter().find(|peer| {
            peer.suffrage == Suffrage::Learner
                && peer.removal.is_none()
                && peer.matched == last
                && now_ms - peer.answers.contact_ms <= lease_ms
        });
        if let Some(id) = ready.map(|peer| peer.id.clone()) {
            self.promote(&id);
        }
    }

    /// Forgets removed peers that know of their removal, or had enough time to hear of it.
    pub(crate) fn forget_removed_peers(&mut self) {
        let now_ms = self.clock.now_ms;
        let heartbeat_ms = self.config.timing.heartbeat_interval_ms;
        let Role::Leader(leader) = &mut self.role else { return };
        let before = leader.peers.len();
        leader.peers.retain(|peer| {
            peer.removal.is_none_or(|removal| {
                // The connection is closed when the peer is forgotten, so give the message time to
                // arrive.
                let is_notified = removal
                    .notified_ms
                    .is_some_and(|notified_ms| now_ms > notified_ms + heartbeat_ms);
                !is_notified && now_ms < removal.until_ms
            })
        });
        if leader.peers.len() != before {
            self.contacts.changed();
        }
    }
}

fn changed(current: &Membership, change: Change) -> Result<Membership, ChangeError> {
    let mut members = current.members().to_vec();
    match change {
        Change::Add(mut member) => {
            if current.get(&member.id).is_some() {
                return Err(ChangeError::AlreadyMember);
            }
            if member.incarnation == Incarnation(0) {
                return Err(ChangeError::Invalid(MembershipError(
                    "a new member must have an incarnation",
                )));
            }
            if member.suffrage == Suffrage::Voter {
                member.suffrage = Suffrage::Learner;
            }
            members.push(member);
        }
        Change::Remove(id) => {
            let member = current.get(&id).ok_or(ChangeError::NotMember)?;
            if member.suffrage == Suffrage::Voter && current.voters().count() == 1 {
                return Err(ChangeError::LastVoter);
            }
            members.retain(|m| m.id != id);
        }
        Change::SetAddress { id, address } => {
            let member = members.iter_mut().find(|m| m.id == id).ok_or(ChangeError::NotMember)?;
            member.address = address;
        }
    }
    Membership::new(members).map_err(ChangeError::Invalid)
}
