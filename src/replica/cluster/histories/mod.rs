//! Prevents a split brain between *histories* of the database. A recovery or a restore starts a
//! *successor*, a cluster with a new id. A *clone* runs on a copy of a data directory. A node
//! *gives way* by joining the other cluster, or by being *barred* from serving (`superseded`).
//!
//! `open` calls [`decide`] before the node serves, and `watch` while it runs. `neighbours` asks the
//! other nodes, and `conflicts` keeps the alarms. A node gives way only on proof, and an address, a
//! list of members or the word of a read replica is not enough.
//!
//! The proof is a voter of a successor that has the id of one of this node's members. A read
//! replica also accepts an unknown voter, if half of its own voters have joined that one, or if
//! that one was recovered from a longer log than its own. A cluster from `-auto-restore`, or from a
//! file without a cluster id, is a successor only for read replicas, and only if its voter has the
//! id of their only voter.
//!
//! Two cases cannot be decided. A mistaken promotion that no leader saw leaves the same files as a
//! real failover, so the old voters are barred. And an old voter that is cut off from its successor
//! serves, and takes writes if it has a quorum.

pub(super) mod conflicts;
pub(super) mod neighbours;
pub(super) mod superseded;
pub(super) mod watch;

use super::ClusterSettings;
use super::recovery::survivors::voters;
use crate::node::history::epoch::{Cause, Epoch};
use crate::node::startup::inventory::Inventory;
use neighbours::Neighbour;
use raft::{ClusterId, Index, Member, Suffrage};

/// The history of this node.
#[derive(Clone, Debug)]
pub(super) struct Own {
    pub cluster: ClusterId,
    pub epoch: Option<Epoch>,
    pub members: Vec<Member>,
    pub log_end: Index,
    /// The node has founded its cluster alone, and nobody has joined it or written to it.
    pub is_unused: bool,
    /// The address of this node's leader.
    pub leader: Option<String>,
    /// What the data directory holds at startup. `None` once the node runs.
    pub files: Option<Inventory>,
    /// The clusters that have already run beside this one (`conflicts`).
    pub rivals: Vec<ClusterId>,
}

/// What a node does, and because of which other node.
#[derive(Debug)]
pub(super) enum HistoryDecision<'a> {
    /// Nothing is proven. Other histories only raise an alarm.
    Serve,
    /// The node's cluster has outlived any recovery, so even a barred node serves again.
    Resume,
    /// The node leads, and removes this member, which now belongs to a successor.
    Remove(&'a Member),
    /// The node gives up its unused cluster to join another.
    Unite,
    /// The node sets its data aside, and joins the successor.
    Follow(&'a Neighbour),
    /// The node keeps its files and serves nobody, even after a restart.
    RefuseRequests(&'a Neighbour),
    /// The node does not serve in this run, because it is a clone of this neighbour.
    CloneOf(&'a Neighbour),
    /// As `CloneOf`: the node has a new address, and would join this clone of a running member.
    ClonedWith(&'a Neighbour),
    /// As `CloneOf`: the node is the sole voter, but lacks what this neighbour has committed.
    Behind(&'a Neighbour),
}

/// Decides what this node does about `found`, the nodes that have just responded.
pub(super) fn decide<'a>(
    settings: &ClusterSettings,
    own: &'a Own,
    found: &'a [Neighbour],
) -> HistoryDecision<'a> {
    let view = View { settings, own, found };
    let verdict = view
        .among_clones()
        .or_else(|| view.with_quorum())
        .or_else(|| view.without_leader())
        .or_else(|| view.as_old_copy())
        .unwrap_or(HistoryDecision::Serve);
    match verdict {
        HistoryDecision::Follow(other) | HistoryDecision::RefuseRequests(other) => {
            debug_assert!(own.leader.is_none(), "a cluster with a leader gives way to nobody");
            debug_assert!(other.voters.contains(&other.info.id), "only a voter is proof");
            debug_assert_ne!(
                other.info.cluster,
                Some(own.cluster),
                "a successor is another cluster"
            );
        }
        HistoryDecision::Remove(member) => {
            debug_assert_eq!(own.leader.as_ref(), Some(&settings.address), "only a leader removes");
            debug_assert_ne!(
                member.id, settings.node,
                "a leader never removes itself for a successor"
            );
        }
        HistoryDecision::Unite => debug_assert!(own.is_unused, "a used cluster is never given up"),
        _ => {}
    }
    verdict
}

/// The arguments of [`decide`]. The first four methods are its rules; `None` defers to the next.
#[derive(Clone, Copy)]
struct View<'a, 's> {
    settings: &'s ClusterSettings,
    own: &'a Own,
    found: &'a [Neighbour],
}

impl<'a> View<'a, '_> {
    fn among_clones(self) -> Option<HistoryDecision<'a>> {
        let View { settings, own, found } = self;
        let me = &self.settings.node;
        // Of two unused clusters that seek each other, the one with the lower address stays.
        let stays = |it: &Neighbour| !it.seeks || it.advertised.as_ref() < Some(&settings.address);
        if own.seeks(settings) && found.iter().any(|it| own.is_foreign(settings, it) && stays(it)) {
            let clone = found.iter().find(|it| own.is_clone(settings, it));
            let original = clone.filter(|it| it.lists(me) && own.files.is_some());
            return Some(original.map_or(HistoryDecision::Unite, HistoryDecision::CloneOf));
        }
        let originals = || self.ours().filter(|it| self.member_at(it).is_some());
        if let Some(original) = originals().find(|it| it.has_id(me) && own.members.len() > 1) {
            return Some(HistoryDecision::CloneOf(original));
        }
        // This node's original may be restarting, so also look for clones of other members.
        let has_moved =
            own.members.iter().any(|it| it.id == *me && *it.address != *settings.address);
        if !has_moved {
            return None;
        }
        let is_clone = |other: &&Neighbour| {
            other.info.cluster.is_none()
                && other.advertised.is_some()
                && originals()
                    .any(|it| it.info.id == other.info.id && it.advertised != other.advertised)
        };
        found.iter().find(is_clone).map(HistoryDecision::ClonedWith)
    }

    /// A cluster that has kept its quorum gives way to nobody.
    fn with_quorum(self) -> Option<HistoryDecision<'a>> {
        let View { settings, own, found } = self;
        if own.leader.is_none() && !self.ours().any(|it| it.info.is_leader) {
            // This node may have missed the removal of a recovered member.
            let is_removed = |it: &Neighbour| {
                it.outlived_by.contains(&own.cluster) && self.member_named(it).is_some()
            };
            return found.iter().any(is_removed).then_some(HistoryDecision::Resume);
        }
        // A removal shrinks the quorum at once, so the voters must have one before it.
        let (present, absent): (Vec<_>, Vec<_>) =
            voters(&own.members).partition(|it| self.responds(it));
        let may_remove =
            own.leader.as_ref() == Some(&settings.address) && present.len() > absent.len();
        let gone =
            found.iter().filter(|it| it.succeeds(own.cluster)).find_map(|it| self.member_at(it));
        match gone {
            Some(member) if may_remove && !self.responds(member) => {
                Some(HistoryDecision::Remove(member))
            }
            _ => Some(HistoryDecision::Resume),
        }
    }

    /// Given a proven successor, voters refuse all requests and read replicas follow.
    fn without_leader(self) -> Option<HistoryDecision<'a>> {
        let View { settings, own, found } = self;
        let me = &self.settings.node;
        // The leader knows best how much of this history its cluster has.
        let rank = |it: &&Neighbour| (it.info.is_leader, it.leader.is_some());
        let other = found.iter().filter(|it| self.proves_successor(it)).max_by_key(rank)?;
        let loses_nothing = |it: &Inventory| !it.has_more_than(other.epoch.as_ref(), own.cluster);
        let is_expected = other.lists(me) && own.files.as_ref().is_some_and(loses_nothing);
        // A node that was removed stays out, until it is started with `-join`.
        let is_wanted = own.members.iter().any(|it| it.id == *me)
            || own.files.is_some() && settings.seeks_peers();
        // A read replica may have the last sound copy, and a damaged successor can send no other.
        let is_replica = own.is_replica(settings);
        let is_spare = other.is_damaged && is_replica;
        let can_join = is_wanted && other.leader.is_some() && !other.has_id(me) && !is_spare;
        Some(if can_join && (is_replica || is_expected) {
            HistoryDecision::Follow(other)
        } else if is_replica {
            HistoryDecision::Serve
        } else {
            HistoryDecision::RefuseRequests(other)
        })
    }

    /// A sole voter that starts behind another member must be running on an old copy of its files.
    fn as_old_copy(self) -> Option<HistoryDecision<'a>> {
        let starts_alone = self.own.files.is_some() && self.own.is_only_voter(self.settings);
        if !starts_alone {
            return None;
        }
        let ahead = self.ours().find(|it| it.info.commit_index > self.own.log_end);
        ahead.map(HistoryDecision::Behind)
    }

    /// Whether `other` is a voter of a cluster that has taken the place of this one.
    fn proves_successor(self, other: &Neighbour) -> bool {
        let View { settings, own, found } = self;
        let may_succeed = other.voters.contains(&other.info.id)
            && other.info.cluster.is_some_and(|it| it != own.cluster && !own.descends_from(it));
        if !may_succeed {
            return false;
        }
        let Some(epoch) = &other.epoch else { return false };
        let is_taken = |member: &Member| {
            found.iter().any(|it| it.info.cluster == other.info.cluster && it.responds_as(member))
        };
        let is_rival =
            own.rivals.contains(&epoch.cluster) || other.outlived_by.contains(&own.cluster);
        let Some(member) = self.member_named(other) else {
            let (gone, left): (Vec<_>, Vec<_>) = voters(&own.members).partition(|it| is_taken(it));
            // `other` may have become a member in entries that this node has missed.
            let is_missed = matches!(epoch.cause, Cause::Recovery { parent, .. } if parent == own.cluster)
                && epoch.ancestors.get(&own.cluster.to_string()) > Some(&own.log_end.0);
            return own.is_replica(settings)
                && other.succeeds(own.cluster)
                && (gone.len() >= left.len().max(1) || is_missed && !is_rival);
        };
        let is_sibling = is_taken(member) && own.shares_ancestor_with(epoch);
        // No operator's command has named this cluster, so the node id must prove it.
        let replaces_only_voter = own.is_replica(settings)
            && (epoch.ancestors.is_empty() || epoch.descends_from(own.cluster) || is_sibling)
            && own.only_voter() == Some(member)
            && *member.id.0 != *member.address
            && !other.is_blank;
        // A clone that was recovered for a test has a member's id too, but has replaced no member.
        (other.succeeds(own.cluster) || replaces_only_voter)
            && (own.members.iter().any(is_taken) || !self.responds(member) && !is_rival)
    }

    /// The neighbours that are in this node's cluster.
    fn ours(self) -> impl Iterator<Item = &'a Neighbour> {
        self.found.iter().filter(move |it| it.info.cluster == Some(self.own.cluster))
    }

    fn responds(self, member: &Member) -> bool {
        member.id == self.settings.node || self.ours().any(|it| it.has_id(&member.id))
    }

    fn member_named(self, other: &Neighbour) -> Option<&'a Member> {
        self.own.members.iter().find(|it| other.has_id(&it.id))
    }

    fn member_at(self, other: &Neighbour) -> Option<&'a Member> {
        self.own.members.iter().find(|it| other.responds_as(it))
    }
}

impl Own {
    /// Whether this node would give up its cluster for one that it finds.
    pub fn seeks(&self, settings: &ClusterSettings) -> bool {
        self.is_unused && settings.seeks_peers()
    }

    pub fn is_replica(&self, settings: &ClusterSettings) -> bool {
        let own = self.members.iter().find(|member| member.id == settings.node);
        own.map_or(settings.flags.non_voter, |own| own.suffrage == Suffrage::NonVoter)
    }

    fn only_voter(&self) -> Option<&Member> {
        let mut voters = voters(&self.members);
        match (voters.next(), voters.next()) {
            (Some(only), None) => Some(only),
            _ => None,
        }
    }

    fn is_only_voter(&self, settings: &ClusterSettings) -> bool {
        self.only_voter().is_some_and(|voter| voter.id == settings.node)
    }

    pub fn descends_from(&self, cluster: ClusterId) -> bool {
        self.epoch.as_ref().is_some_and(|epoch| epoch.descends_from(cluster))
    }

    fn shares_ancestor_with(&self, other: &Epoch) -> bool {
        let mut ancestors = self.epoch.iter().flat_map(|epoch| epoch.ancestors.keys());
        ancestors.any(|it| other.ancestors.contains_key(it))
    }

    /// Whether `other` leads this same cluster, although only one of the two can. A leader that has
    /// just removed itself does not count.
    pub fn is_clone(&self, settings: &ClusterSettings, other: &Neighbour) -> bool {
        let is_known = |it: &Member| Some(&*it.address) == other.advertised.as_deref();
        let is_alone_there = other.voters.len() == 1 && !self.members.iter().any(is_known);
        other.info.cluster == Some(self.cluster)
            && other.info.is_leader
            && other.voters.contains(&other.info.id)
            // A node that still waits for its snapshot knows no members, or early ones.
            && self.leader != other.advertised
            && (self.is_only_voter(settings) || is_alone_there && self.leader.is_some())
    }

    pub fn is_foreign(&self, settings: &ClusterSettings, other: &Neighbour) -> bool {
        other.info.cluster.is_some_and(|it| it != self.cluster) || self.is_clone(settings, other)
    }
}

#[cfg(test)]
mod tests;
