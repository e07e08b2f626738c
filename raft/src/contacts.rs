//! Which nodes this node talks to, at which addresses, and whether it is still a member itself. The
//! caller must act only on the results of this module, never on the configuration in the log.
//!
//! The newest configuration in the log is in force for votes and quorums, however old it is
//! (thesis, section 4.1). But a node that catches up reads old configurations one after the other.
//! They name members that are long gone, addresses that are no longer used, and perhaps its own
//! removal before it was added again. A node that acted on these would disconnect from the leader
//! that sends it the log.
//!
//! - **Which configuration is the newest** is what a leader says. Every heartbeat has the index of
//!   the configuration that the leader uses. If that is the newest one here, and this log agrees
//!   with the leader's up to it, then it is known to be the newest. Only then does this node
//!   believe that it was removed.
//! - **Addresses.** The transport has verified the id and incarnation of a sender before its
//!   message arrives here. So the message proves the sender's address, whatever the log says. A
//!   follower that hears a leader does not use such an address itself. It reports it to the leader
//!   (`Message::Moved`), which writes it to the configuration (`Replica::complete_members`), and
//!   all nodes learn it from the log. A node without a leader uses the address at once. So two
//!   nodes find each other although one of them has moved.
//! - **One address at a time** for each node. If two processes run on copies of one data directory,
//!   only one of them is ever contacted. The later information counts: an address that was heard is
//!   used until a configuration that is known to be the newest has a new address for the node.

use crate::membership::{Member, Membership};
use crate::message::{Envelope, Message};
use crate::replica::{PeerIdentity, Replica, StepError};
use crate::role::Role;
use crate::{Incarnation, Index, LogId, NodeId, Suffrage};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many nodes outside of the configuration are answered. If there are more, the one that was
/// silent for longest is forgotten.
const NON_MEMBERS_MAX: usize = crate::config::MEMBERS_MAX;
/// A node outside of the configuration is forgotten when it was silent for this many election
/// timeouts.
const NON_MEMBER_TIMEOUTS: u64 = 10;

/// A node to keep a connection to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The node's id.
    pub id: NodeId,
    /// Where it is reached.
    pub address: Arc<str>,
}

/// The configuration in force, and whether it is known to be the newest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    /// The index of its entry.
    pub index: Index,
    /// The configuration.
    pub membership: Arc<Membership>,
    /// It is known to be the newest of the cluster. If not, it may be an old one: show it, but do
    /// not act on it.
    pub is_present: bool,
}

/// Whether this node (in this incarnation) is a member of its cluster, as the newest information
/// from a leader says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// No leader has said so since the process started. The configuration in the log may be an old
    /// one.
    #[default]
    Unknown,
    /// It is a member of this kind.
    Member(Suffrage),
    /// It was removed by the entry at this index, which is committed.
    Removed(Index),
}

#[derive(Debug, Default)]
pub(crate) struct Contacts {
    /// Nodes that were heard from an address that the configuration does not have for them, or that
    /// are not in the configuration.
    heard: BTreeMap<NodeId, HeardAddress>,
    /// The last configuration that was known to be the newest.
    present: Option<(Index, Arc<Membership>)>,
    standing: Standing,
    /// What was last reported in `Effects::contacts`.
    reported: Vec<Contact>,
    /// Something has changed since `reported` was made.
    is_stale: bool,
}

#[derive(Clone, Debug)]
struct HeardAddress {
    incarnation: Incarnation,
    address: Arc<str>,
    heard_ms: u64,
    /// The node has answered this leader from the address, so messages pass in both directions.
    answers: bool,
}

impl Contacts {
    pub(crate) fn new() -> Contacts {
        Contacts { is_stale: true, ..Contacts::default() }
    }

    pub(crate) fn changed(&mut self) {
        self.is_stale = true;
    }
}

impl Replica {
    /// As `step`, for a message whose sender is reached at `address`. The transport must have
    /// verified the sender's id and incarnation.
    ///
    /// # Errors
    /// As `step`.
    pub fn step_from(&mut self, address: &Arc<str>, envelope: Envelope) -> Result<(), StepError> {
        let sender =
            PeerIdentity { id: envelope.from.clone(), incarnation: envelope.from_incarnation };
        let log_end = match &envelope.message {
            Message::PreVote { last, .. } | Message::Vote { last, .. } => Some(*last),
            _ => None,
        };
        let answers = matches!(
            envelope.message,
            Message::AppendReply { .. }
                | Message::AppendReject { .. }
                | Message::HeartbeatReply { .. }
        );
        if mutant!("history_taken_for_the_present")
            && matches!(self.standing(), Standing::Removed(_))
        {
            return Ok(());
        }
        self.step(envelope)?;
        self.note_address(&sender, address, log_end, answers);
        if let Some(last) = log_end {
            self.report_move(&sender, address, last);
        }
        Ok(())
    }

    /// A node of this cluster was heard from `address`, but not with a Raft message. The transport
    /// must have verified its id and incarnation.
    pub fn heard_of(&mut self, id: &NodeId, incarnation: Incarnation, address: &Arc<str>) {
        if *id != self.config.id && incarnation != Incarnation(0) {
            self.note_address(&PeerIdentity { id: id.clone(), incarnation }, address, None, false);
        }
    }

    /// The address of a node, if it is known.
    pub fn address_of(&self, id: &NodeId) -> Option<&Arc<str>> {
        let heard = self.contacts.heard.get(id).map(|heard| &heard.address);
        let listed = || Some(&self.memberships.current()?.get(id)?.address);
        let before = || {
            self.contacts
                .reported
                .iter()
                .find(|contact| contact.id == *id)
                .map(|contact| &contact.address)
        };
        heard.or_else(listed).or_else(before)
    }

    /// Whether this node is still a member; see [`Standing`].
    pub fn standing(&self) -> Standing {
        self.contacts.standing
    }

    /// The configuration in force; `None` if this node has never had one.
    pub fn roster(&self) -> Option<Roster> {
        let membership = Arc::clone(self.memberships.current()?);
        Some(Roster {
            index: self.memberships.current_index(),
            membership,
            is_present: self.is_present(),
        })
    }

    fn is_present(&self) -> bool {
        match (&self.contacts.present, self.memberships.current()) {
            // Another leader may have written another configuration to the same index.
            (Some((index, known)), Some(current)) => {
                *index == self.memberships.current_index() && Arc::ptr_eq(known, current)
            }
            _ => false,
        }
    }

    /// A heartbeat said which configuration its leader uses. Late heartbeats do not lower the
    /// index.
    pub(crate) fn on_leader_membership(&mut self, index: Index) {
        if let Role::Follower(following) = &mut self.role {
            following.leader_membership = following.leader_membership.max(index);
        }
    }

    fn note_address(
        &mut self,
        sender: &PeerIdentity,
        address: &Arc<str>,
        log_end: Option<LogId>,
        answers: bool,
    ) {
        let heard_ms = self.clock.now_ms;
        let heard = self.contacts.heard.get_mut(&sender.id);
        if let Some(heard) = heard.filter(|heard| heard.address == *address) {
            *heard = HeardAddress {
                incarnation: sender.incarnation,
                heard_ms,
                answers: heard.answers || answers,
                ..heard.clone()
            };
            return;
        }
        let listed = self
            .memberships
            .current()
            .and_then(|m| m.get(&sender.id))
            .map(|member| &member.address);
        let is_listed = listed == Some(address);
        let is_expected = is_listed && !self.contacts.heard.contains_key(&sender.id);
        if is_expected || address.is_empty() || !self.accepts_address(sender, log_end) {
            return;
        }
        let heard = HeardAddress {
            incarnation: sender.incarnation,
            address: Arc::clone(address),
            heard_ms,
            answers: false,
        };
        self.contacts.heard.remove(&sender.id);
        if !is_listed {
            self.forget_non_members();
            self.contacts.heard.insert(sender.id.clone(), heard);
        }
        self.contacts.changed();
    }

    /// Tells the leader that a member has moved. That member may know the addresses of followers
    /// only, because the configuration in its log is as old as the log.
    fn report_move(&mut self, sender: &PeerIdentity, address: &Arc<str>, last: LogId) {
        let Role::Follower(following) = &self.role else { return };
        let Some(leader) = following.leader.clone().filter(|_| self.protects_other_leader(sender))
        else {
            return;
        };
        let incarnation = following.leader_incarnation;
        let member = self.memberships.current().and_then(|m| m.get(&sender.id));
        let has_moved =
            |m: &Member| m.incarnation.matches(sender.incarnation) && m.address != *address;
        if address.is_empty() || !member.is_some_and(has_moved) || mutant!("moves_not_passed_on") {
            return;
        }
        let message = Message::Moved {
            term: self.hard.term,
            id: sender.id.clone(),
            incarnation: sender.incarnation,
            last,
            address: Arc::clone(address),
        };
        self.send(&PeerIdentity { id: leader, incarnation }, message);
    }

    pub(crate) fn on_moved(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
        last: LogId,
        address: &Arc<str>,
    ) {
        let is_member = self.memberships.current().is_some_and(|m| m.get(&id).is_some());
        if self.is_leader() && is_member && id != self.config.id {
            self.note_address(&PeerIdentity { id, incarnation }, address, Some(last), false);
        }
    }

    /// Whether to use the new address from which a node has spoken.
    ///
    /// The leader knows which entries the node has acknowledged. A process on an older copy of the
    /// node's data directory lacks some of them and must not replace the node. A follower
    /// leaves the decision to its leader as long as it hears one.
    fn accepts_address(&self, sender: &PeerIdentity, log_end: Option<LogId>) -> bool {
        let Some(member) = self.memberships.current().and_then(|m| m.get(&sender.id)) else {
            return true;
        };
        if mutant!("moved_members_not_believed") {
            return false;
        }
        let is_other_life = !member.incarnation.matches(sender.incarnation);
        if is_other_life && self.is_present() {
            return false;
        }
        let Role::Leader(leader) = &self.role else {
            return self.leader() == Some(&sender.id) || !self.protects_other_leader(sender);
        };
        let matched = leader
            .peers
            .iter()
            .find(|peer| peer.id == sender.id)
            .map_or(Index(0), |peer| peer.matched);
        log_end.is_some_and(|end| match self.log.term_at(matched) {
            Some(term) => end >= LogId { term, index: matched },
            None => end.index >= matched,
        })
    }

    /// Forgets nodes that are not in the configuration and have been silent for too long, or that
    /// are too many.
    pub(crate) fn forget_non_members(&mut self) {
        if self.contacts.heard.is_empty() {
            return;
        }
        let silent_since_ms = self
            .clock
            .now_ms
            .saturating_sub(NON_MEMBER_TIMEOUTS * self.config.timing.election_timeout_ms);
        let leader = self.leader().cloned();
        let current = self.memberships.current();
        let is_non_member = |id: &NodeId| {
            Some(id) != leader.as_ref() && current.is_none_or(|m| m.get(id).is_none())
        };
        let before = self.contacts.heard.len();
        self.contacts
            .heard
            .retain(|id, heard| heard.heard_ms >= silent_since_ms || !is_non_member(id));
        let non_members = || self.contacts.heard.iter().filter(|(id, _)| is_non_member(id));
        if non_members().count() >= NON_MEMBERS_MAX
            && let Some(silent) =
                non_members().min_by_key(|(_, heard)| heard.heard_ms).map(|(id, _)| id.clone())
        {
            self.contacts.heard.remove(&silent);
        }
        self.contacts.is_stale |= self.contacts.heard.len() != before;
    }

    /// Finds out whether the configuration in force is the newest one, and if so, whether this node
    /// is a member.
    pub(crate) fn update_standing(&mut self) {
        let index = self.memberships.current_index();
        let Some(current) = self.memberships.current() else { return };
        let is_present = match &self.role {
            Role::Leader(_) => true,
            Role::Follower(following) => {
                following.leader_membership == index && following.verified.max(self.commit) >= index
            }
            Role::PreCandidate(_) | Role::Candidate(_) => false,
        };
        if !is_present && !mutant!("history_taken_for_the_present") {
            return;
        }
        let current = Arc::clone(current);
        let own = current
            .get(&self.config.id)
            .filter(|member| member.incarnation.matches(self.config.incarnation));
        match own {
            Some(member) => self.contacts.standing = Standing::Member(member.suffrage),
            // An uncommitted removal may be taken back, and then this node may be needed.
            None if self.commit < index => {}
            None if mutant!("history_taken_for_the_present")
                && self.contacts.standing == Standing::Unknown => {}
            None => self.contacts.standing = Standing::Removed(index),
        }
        if !self.is_present() {
            self.present_changed(index, current);
        }
    }

    /// A newer configuration is known to be the newest. Members whose address it has changed or
    /// added are reached there from now on.
    fn present_changed(&mut self, index: Index, current: Arc<Membership>) {
        let before = self.contacts.present.take();
        if let Some((_, before)) = &before {
            let is_new =
                |m: &&Member| before.get(&m.id).is_none_or(|listed| listed.address != m.address);
            for member in current.members().iter().filter(is_new) {
                self.contacts.heard.remove(&member.id);
            }
        }
        self.contacts.heard.retain(|id, heard| {
            current.get(id).is_none_or(|member| member.address != heard.address)
        });
        self.contacts.present = Some((index, current));
        self.contacts.changed();
        self.out.effects.membership = self.roster();
    }

    /// The address that the configuration should have for a member, if a proved one is known. It
    /// may be the one that is already there.
    pub(crate) fn address_proved(&self, id: &NodeId, incarnation: Incarnation) -> Option<Arc<str>> {
        if *id == self.config.id {
            let own = &self.config.address;
            return (!own.is_empty() && !mutant!("own_move_not_told")).then(|| Arc::clone(own));
        }
        let heard = self.contacts.heard.get(id)?;
        (heard.answers && incarnation.matches(heard.incarnation))
            .then(|| Arc::clone(&heard.address))
    }

    /// Tells the caller which nodes to keep connections to, if that has changed: all members, and
    /// the other nodes that are to be answered.
    pub(crate) fn report_contacts(&mut self) {
        self.update_standing();
        if !std::mem::take(&mut self.contacts.is_stale) {
            return;
        }
        let mut ids: Vec<&NodeId> = Vec::new();
        if let Some(current) = self.memberships.current() {
            ids.extend(current.members().iter().map(|member| &member.id));
        }
        if !mutant!("history_names_the_contacts") || ids.is_empty() {
            ids.extend(self.leader());
            ids.extend(self.contacts.heard.keys());
        }
        // A removed peer must hear that it was removed.
        if let Role::Leader(leader) = &self.role {
            ids.extend(leader.peers.iter().map(|peer| &peer.id));
        }
        ids.sort();
        ids.dedup();
        let contact = |id: &NodeId| {
            Some(Contact { id: id.clone(), address: Arc::clone(self.address_of(id)?) })
        };
        let contacts: Vec<Contact> =
            ids.into_iter().filter(|id| **id != self.config.id).filter_map(contact).collect();
        if contacts != self.contacts.reported {
            self.contacts.reported.clone_from(&contacts);
            self.out.effects.contacts = Some(contacts);
        }
    }
}
