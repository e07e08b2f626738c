//! What this module needs from the running node. Tests replace it, so they need no node.

use crate::node::handle::{ChangeDone, TransferDone};
use crate::node::{NodeHandle, PeerContact};
use ferrolite_base::command::Extensions;
use ferrolite_base::sys::clock;
use ferrolite_transport::net::call::LeaderHint;
use raft::{Change, ClusterId, Member, NodeId, Suffrage};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The result of `contacts` may be this old.
pub const CONTACTS_AGE_MAX: Duration = Duration::from_millis(300);

/// Called with whether this node leads. It must return at once.
pub type LeadershipDone = Box<dyn FnOnce(bool) + Send>;

/// The membership configuration in force on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentMembership {
    pub members: Vec<Member>,
    /// Whether it is committed. Before that it may still change back.
    pub committed: bool,
}

/// The running node. None of these calls blocks for long.
pub trait NodeControl: Send + Sync + 'static {
    fn cluster(&self) -> ClusterId;
    fn configuration(&self) -> CurrentMembership;
    /// The time since the first command in this cluster, or since the start of the process if there
    /// was none.
    fn age(&self) -> Duration;
    fn is_leader(&self) -> bool;
    fn term(&self) -> u64;
    /// The leader, if it is known. It may be this node.
    fn leader(&self) -> Option<LeaderHint>;
    /// On a leader: when each of the other members last responded. May be out of date by
    /// `CONTACTS_AGE_MAX`.
    fn contacts(&self) -> Vec<PeerContact>;
    fn change(&self, change: Change, done: ChangeDone);
    fn transfer(&self, target: Option<NodeId>, done: TransferDone);
    /// Asks a majority whether this node leads.
    fn confirm_leadership(&self, done: LeadershipDone);
    /// The extensions of SQLite that the cluster uses.
    fn extensions(&self) -> Extensions {
        Extensions::default()
    }
}

impl NodeControl for NodeHandle {
    fn cluster(&self) -> ClusterId {
        self.shared().facts.cluster
    }

    fn configuration(&self) -> CurrentMembership {
        let members = self.members();
        let raft = self.shared().raft.status.lock();
        let committed = raft.configuration_index <= raft.commit_index;
        CurrentMembership { members, committed }
    }

    fn age(&self) -> Duration {
        match self.shared().applier.created_us.load(Ordering::Relaxed) {
            ..=0 => self.shared().facts.started.elapsed(),
            // A clock that is far behind must not make an old cluster look new.
            created_us => Duration::from_micros(clock::wall_us().abs_diff(created_us)),
        }
    }

    fn is_leader(&self) -> bool {
        NodeHandle::is_leader(self)
    }

    fn term(&self) -> u64 {
        self.shared().raft.status.lock().term
    }

    fn leader(&self) -> Option<LeaderHint> {
        self.shared().raft.leader.lock().clone().map(|(id, address)| LeaderHint { id, address })
    }

    fn contacts(&self) -> Vec<PeerContact> {
        let members = self.members();
        let mut contacts = self.shared().raft.peers.lock().clone();
        // The leader still sends to removed nodes for a while, so leave them out. A learner that
        // will vote counts as a voter, not as a read replica.
        contacts.retain_mut(|contact| {
            match members.iter().find(|member| *member.id.0 == *contact.id) {
                Some(member) => {
                    contact.voter = member.suffrage != Suffrage::NonVoter;
                    true
                }
                None => false,
            }
        });
        contacts
    }

    fn change(&self, change: Change, done: ChangeDone) {
        self.change_membership(change, done);
    }

    fn transfer(&self, target: Option<NodeId>, done: TransferDone) {
        NodeHandle::transfer(self, target, done);
    }

    fn confirm_leadership(&self, done: LeadershipDone) {
        self.read_index(Box::new(|index| done(index.is_ok())));
    }

    fn extensions(&self) -> Extensions {
        self.shared().applier.extensions.lock().extensions.clone()
    }
}
