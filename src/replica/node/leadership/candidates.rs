//! What a leader finds out about the voters that could succeed it. Any thread that may block.

use crate::node::{NodeHandle, PeerContact};
use ferrolite_base::config::Config;
use ferrolite_transport::net::{Fitness, NetHandle, Profile};
use raft::{Member, NodeId, Suffrage};
use std::cmp::Reverse;
use std::time::Duration;

const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Among equals the response matters little, so a frozen voter must hardly delay a stop.
const ASK_EQUAL_TIMEOUT: Duration = Duration::from_millis(300);
/// A voter that is silent for longer is not asked, so that a dead one delays nothing.
const SILENCE_MS_MAX: u64 = 2000;
const BEHIND_MS_MAX: u64 = 1000;
/// Part of the protocol: a leader knows a stopping voter by this text.
pub(super) const TEXT_STOPPING: &str = "is stopping";
const TEXT_SILENT: &str = "does not respond";

/// The profiles of the nodes. The simulator has them without handshakes.
pub trait Profiles: Send + Sync {
    fn own(&self) -> Option<Profile>;
    /// Returns what the node has said when this one last connected to it.
    fn known(&self, id: &NodeId) -> Option<Profile>;
    /// Asks the member now, and blocks until it responds.
    fn ask(&self, member: &Member, timeout: Duration) -> Option<Profile>;
}

impl Profiles for NetHandle {
    fn own(&self) -> Option<Profile> {
        self.builds().own()
    }

    fn known(&self, id: &NodeId) -> Option<Profile> {
        self.builds().of(id)
    }

    fn ask(&self, member: &Member, timeout: Duration) -> Option<Profile> {
        self.ask_profile(&member.id, &member.address, timeout)
    }
}

pub(crate) fn priority(profile: &Profile) -> u8 {
    profile.leader_priority.unwrap_or(Config::LEADER_PRIORITY_DEFAULT)
}

/// Which of the other voters a leader is interested in.
#[derive(Clone, Copy, Debug)]
pub enum Among {
    /// These have a higher priority than the leader.
    Better,
    /// These are all voters, or none if their priorities are equal.
    Unequal,
    All,
}

#[derive(Debug)]
pub struct Candidate {
    pub id: NodeId,
    pub priority: u8,
    pub fitness: Fitness,
}

impl Candidate {
    /// Whether it can follow a leader that must go. It need not have finished its wait for that.
    pub(crate) fn can_lead(&self) -> bool {
        !matches!(self.fitness, Fitness::Unfit(_))
    }

    pub(crate) fn is_stopping(&self) -> bool {
        matches!(&self.fitness, Fitness::Unfit(why) if why == TEXT_STOPPING)
    }

    pub(crate) fn is_silent(&self) -> bool {
        matches!(&self.fitness, Fitness::Unfit(why) if why == TEXT_SILENT)
    }
}

/// A new leader counts the silence only from its election, so the peer must have responded once.
pub(crate) fn responds(contact: &PeerContact) -> bool {
    contact.last_contact_ms <= SILENCE_MS_MAX && contact.matched.index.0 > 0
}

/// Asks voters for their fitness, and lists them from the highest priority down.
pub(crate) fn survey(node: &NodeHandle, profiles: &dyn Profiles, among: Among) -> Vec<Candidate> {
    let contacts = node.shared().raft.peers.lock().clone();
    let voter = |member: Member| {
        // The contacts lag behind a promotion.
        let is_voter = member.suffrage == Suffrage::Voter;
        let contact = contacts.iter().find(|it| is_voter && it.id == *member.id.0)?;
        Some((profiles.known(&member.id)?, contact, member))
    };
    let mut voters: Vec<_> = node.members().into_iter().filter_map(voter).collect();
    voters.sort_by_key(|(profile, contact, _)| Reverse((priority(profile), contact.matched.index)));
    let own = profiles.own().as_ref().map(priority);
    let are_equal = voters.windows(2).all(|pair| priority(&pair[0].0) == priority(&pair[1].0));
    voters.retain(|(profile, ..)| match among {
        Among::Better => own.is_some_and(|own| priority(profile) > own),
        Among::Unequal => !are_equal,
        Among::All => true,
    });
    let is_hurried = are_equal && matches!(among, Among::All);
    let candidates = voters.into_iter().map(|(profile, contact, member)| Candidate {
        priority: priority(&profile),
        fitness: fitness(node, profiles, &member, contact, is_hurried),
        id: member.id,
    });
    candidates.collect()
}

fn fitness(
    node: &NodeHandle,
    profiles: &dyn Profiles,
    member: &Member,
    contact: &PeerContact,
    is_hurried: bool,
) -> Fitness {
    let timeout = if is_hurried { ASK_EQUAL_TIMEOUT } else { ASK_TIMEOUT };
    // A leader that stops right after its election must not hand back to its stopping predecessor.
    let is_asked = responds(contact) || is_hurried && contact.last_contact_ms <= SILENCE_MS_MAX;
    let why = if !is_asked {
        TEXT_SILENT
    } else if node.shared().space.short_peers().contains(&member.id) {
        "is short of disk space"
    } else if contact.behind_ms > BEHIND_MS_MAX {
        "is catching up"
    } else if let Some(profile) = profiles.ask(member, timeout) {
        return profile.fitness.unwrap_or(Fitness::Fit);
    } else {
        TEXT_SILENT
    };
    Fitness::Unfit(why.to_owned())
}

/// Chooses the successor of a leader that must go at once. `None`: the priorities do not decide.
pub(crate) fn successor(candidates: Vec<Candidate>) -> Option<NodeId> {
    candidates.into_iter().find(Candidate::can_lead).map(|it| it.id)
}
