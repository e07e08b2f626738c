//! The membership configuration, its bytes in the log, and the configurations that may still come
//! into force.
//!
//! A configuration is in force as soon as it is appended, committed or not (thesis, section 4.1).
//! If another leader overwrites its entry, the configuration before it is in force again.

use crate::bytes::{Malformed, Reader};
use crate::config::{ADDRESS_BYTES_MAX, Incarnation, MEMBERS_MAX, NODE_ID_BYTES_MAX};
use crate::{Index, NodeId};
use std::sync::Arc;

const FORMAT_VERSION: u8 = 1;

/// The kind of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suffrage {
    /// Votes and counts for quorums.
    Voter,
    /// Receives the log but does not vote yet. The leader makes it a voter when it has caught up
    /// (thesis, section 4.2.1).
    Learner,
    /// Receives the log and never votes.
    NonVoter,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id, unique in the cluster.
    pub id: NodeId,
    /// The incarnation of its data directory; 0 if it is not known yet.
    pub incarnation: Incarnation,
    /// Whether it votes.
    pub suffrage: Suffrage,
    /// Where peers reach it. The replica does not interpret the address.
    pub address: Arc<str>,
}

/// A configuration: the members ordered by id, each id once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    members: Vec<Member>,
}

/// Bytes or members that are not a valid configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MembershipError(pub &'static str);

impl Membership {
    /// Creates a configuration from members in any order.
    ///
    /// # Errors
    /// An id occurs twice, an id or address is empty or too long, there are more than `MEMBERS_MAX`
    /// members, or there is no voter.
    pub fn new(mut members: Vec<Member>) -> Result<Membership, MembershipError> {
        members.sort_by(|a, b| a.id.cmp(&b.id));
        if members.len() > MEMBERS_MAX {
            return Err(MembershipError("too many members"));
        }
        if members.windows(2).any(|pair| pair[0].id == pair[1].id) {
            return Err(MembershipError("a node id occurs twice"));
        }
        if members.iter().any(|m| m.id.0.is_empty() || m.id.0.len() > NODE_ID_BYTES_MAX) {
            return Err(MembershipError("a node id is empty or too long"));
        }
        if members.iter().any(|m| m.address.len() > ADDRESS_BYTES_MAX) {
            return Err(MembershipError("an address is too long"));
        }
        if !members.iter().any(|m| m.suffrage == Suffrage::Voter) {
            return Err(MembershipError("need at least one voter"));
        }
        Ok(Membership { members })
    }

    /// All members, ordered by id.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The member with this id.
    pub fn get(&self, id: &NodeId) -> Option<&Member> {
        self.members.binary_search_by(|m| m.id.cmp(id)).ok().map(|at| &self.members[at])
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|m| m.suffrage == Suffrage::Voter)
    }

    /// The number of voters in a majority.
    pub fn quorum(&self) -> usize {
        if mutant!("half_is_a_majority") {
            return self.voters().count().div_ceil(2);
        }
        self.voters().count() / 2 + 1
    }

    /// Whether this node is a voter in this incarnation.
    pub fn is_voter(&self, id: &NodeId, incarnation: Incarnation) -> bool {
        self.get(id)
            .is_some_and(|m| m.suffrage == Suffrage::Voter && m.incarnation.matches(incarnation))
    }

    /// Whether this node is the only voter.
    pub fn is_sole_voter(&self, id: &NodeId, incarnation: Incarnation) -> bool {
        self.is_voter(id, incarnation) && self.voters().count() == 1
    }

    /// The payload of a membership entry: version (1 byte), number of members (2), then for each
    /// member its suffrage (1), incarnation (8), length of the id (2), id, length of the address
    /// (2), address. Integers are little-endian.
    pub fn encode(&self) -> Arc<[u8]> {
        let mut out = vec![FORMAT_VERSION];
        out.extend_from_slice(
            &u16::try_from(self.members.len()).expect("members are bounded").to_le_bytes(),
        );
        for m in &self.members {
            out.push(match m.suffrage {
                Suffrage::Voter => 1,
                Suffrage::Learner => 2,
                Suffrage::NonVoter => 3,
            });
            out.extend_from_slice(&m.incarnation.0.to_le_bytes());
            for text in [&m.id.0, &m.address] {
                out.extend_from_slice(
                    &u16::try_from(text.len()).expect("texts are bounded").to_le_bytes(),
                );
                out.extend_from_slice(text.as_bytes());
            }
        }
        out.into()
    }

    /// Reads the payload of a membership entry. Allocates only in proportion to `bytes`.
    ///
    /// # Errors
    /// The bytes are not what `encode` writes.
    pub fn decode(bytes: &[u8]) -> Result<Membership, MembershipError> {
        let mut rest = Reader::<MembershipError>::new(bytes);
        if rest.u8()? != FORMAT_VERSION {
            return Err(MembershipError("unknown version of the membership format"));
        }
        let count = usize::from(rest.u16()?);
        if count > MEMBERS_MAX {
            return Err(MembershipError("too many members"));
        }
        let mut members = Vec::with_capacity(count);
        for _ in 0..count {
            let suffrage = match rest.u8()? {
                1 => Suffrage::Voter,
                2 => Suffrage::Learner,
                3 => Suffrage::NonVoter,
                _ => return Err(MembershipError("unknown suffrage")),
            };
            let incarnation = Incarnation(rest.u64()?);
            let id = NodeId(rest.short_text()?.into());
            let address = rest.short_text()?.into();
            members.push(Member { id, incarnation, suffrage, address });
        }
        rest.end()?;
        Membership::new(members)
    }
}

impl Malformed for MembershipError {
    const TRUNCATED: Self = MembershipError("the membership is truncated");
    const TRAILING: Self = MembershipError("bytes after the last member");
    const NOT_UTF8: Self = MembershipError("a text is not UTF-8");
}

/// The configurations that may still be in force some time: the newest one that is known to be
/// committed, and all after it.
///
/// Invariant: indexes rise strictly. The last one is in force.
#[derive(Clone, Debug)]
pub(crate) struct MembershipHistory {
    entries: Vec<(Index, Arc<Membership>)>,
}

impl MembershipHistory {
    /// `entries` are ordered by index. They are empty for a node that belongs to no cluster yet.
    pub(crate) fn new(
        entries: Vec<(Index, Membership)>,
    ) -> Result<MembershipHistory, MembershipError> {
        if entries.windows(2).any(|pair| pair[0].0 >= pair[1].0) {
            return Err(MembershipError("memberships must come in the order of the log"));
        }
        let entries: Vec<_> = entries.into_iter().map(|(index, m)| (index, Arc::new(m))).collect();
        Ok(MembershipHistory { entries })
    }

    pub(crate) fn current(&self) -> Option<&Arc<Membership>> {
        let in_force = if mutant!("configuration_used_at_commit") {
            self.entries.first()
        } else {
            self.entries.last()
        };
        in_force.map(|(_, m)| m)
    }

    pub(crate) fn current_index(&self) -> Index {
        self.entries.last().map_or(Index(0), |(index, _)| *index)
    }

    /// Whether `test` holds for any of the configurations.
    pub(crate) fn any(&self, test: impl Fn(&Membership) -> bool) -> bool {
        self.entries.iter().any(|(_, m)| test(m))
    }

    /// All configurations, oldest first.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn in_play(&self) -> impl Iterator<Item = &Arc<Membership>> {
        self.entries.iter().map(|(_, m)| m)
    }

    /// The configuration that is in force at `index`, with its own index.
    pub(crate) fn at(&self, index: Index) -> Option<(Index, &Arc<Membership>)> {
        self.entries.iter().rev().find(|(at, _)| *at <= index).map(|(at, m)| (*at, m))
    }

    pub(crate) fn push(&mut self, index: Index, membership: Arc<Membership>) {
        if mutant!("configuration_not_rolled_back") {
            self.entries.retain(|(at, _)| *at < index);
        }
        assert!(
            self.entries.is_empty() || index > self.current_index(),
            "memberships come in the order of the log"
        );
        self.entries.push((index, membership));
    }

    /// Forgets the configurations after `index`, whose entries were overwritten. Returns whether
    /// there were any. If none is left, the node belongs to no cluster again: it had only heard of
    /// its first configuration.
    pub(crate) fn truncate_after(&mut self, index: Index) -> bool {
        if mutant!("configuration_not_rolled_back") {
            return false;
        }
        let before = self.entries.len();
        self.entries.retain(|(at, _)| *at <= index);
        before != self.entries.len()
    }

    /// Forgets configurations that can never come into force again.
    pub(crate) fn committed(&mut self, commit: Index) {
        let keep_from = self.entries.iter().rposition(|(at, _)| *at <= commit).unwrap_or(0);
        self.entries.drain(..keep_from);
    }

    /// Replaces all configurations by that of an installed snapshot.
    pub(crate) fn reset(&mut self, index: Index, membership: Arc<Membership>) {
        if mutant!("membership_of_snapshot_ignored") && !self.entries.is_empty() {
            return;
        }
        self.entries.clear();
        self.entries.push((index, membership));
    }
}
