//! What a node does about neighbours that have another history of the database. `open` asks this
//! before the node serves, and `watch` while it runs.
//!
//! - An operator's recovery or restore wins over the cluster that it replaces, unless that one has
//!   a leader: clients depend on it, and the operator may have made the new one only for a test.
//! - A cluster that was never used gives way to any that its flags name.
//! - In all other cases both go on, and raise an alarm.

use super::ClusterSettings;
use super::neighbours::Neighbour;
use super::survivors::voters;
use crate::node::epoch::Epoch;
use raft::{ClusterId, Index, Member, Suffrage};

const WITH_DISCOVERY: &str = " (only -rejoin with -disco-mode)";

/// The history of this node.
#[derive(Clone, Debug)]
pub(super) struct Own {
    pub cluster: ClusterId,
    pub epoch: Option<Epoch>,
    pub members: Vec<Member>,
    /// See [`Inventory`](crate::node::inventory::Inventory).
    pub is_unused: bool,
    /// The address of its leader.
    pub leader: Option<String>,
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
        voters.next().filter(|_| voters.next().is_none())
    }

    fn is_only_voter(&self, settings: &ClusterSettings) -> bool {
        self.only_voter().is_some_and(|voter| voter.id == settings.node)
    }

    fn is_ancestor(&self, cluster: ClusterId) -> bool {
        self.epoch.as_ref().is_some_and(|epoch| epoch.descends_from(cluster))
    }

    /// Whether `other` runs in an epoch that has replaced this cluster.
    fn is_superseded_by(&self, other: &Neighbour) -> bool {
        let (Some(cluster), Some(epoch)) = (other.info.cluster, &other.epoch) else { return false };
        if cluster == self.cluster || self.is_ancestor(cluster) {
            return false;
        }
        match epoch.descends_from(self.cluster) {
            true if epoch.is_decided() => true,
            false if !epoch.ancestors.is_empty() => false,
            // A weaker sign is enough if this cluster cannot go on anyway.
            _ => self.only_voter().is_some_and(|voter| other.stands_for(voter)),
        }
    }

    /// The node to follow, or to stop serving for.
    pub fn successor<'a>(
        &self,
        settings: &ClusterSettings,
        neighbours: &'a [Neighbour],
    ) -> Option<&'a Neighbour> {
        let leads = |it: &Neighbour| it.info.is_leader && it.info.cluster == Some(self.cluster);
        if self.leader.is_some() || neighbours.iter().any(leads) {
            return None;
        }
        // A node that was removed before its recovery may still be among the `-join` addresses.
        // And a clone that was recovered for a test has the id of a member that still answers.
        let answers = |member: &Member| {
            let is_it =
                |it: &Neighbour| it.stands_for(member) && it.info.cluster == Some(self.cluster);
            member.id == settings.node || neighbours.iter().any(is_it)
        };
        let was_member =
            |other: &Neighbour| self.members.iter().any(|it| other.stands_for(it) && !answers(it));
        let counts = |other: &&Neighbour| was_member(other);
        neighbours.iter().filter(counts).find(|other| self.is_superseded_by(other))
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

    fn is_foreign(&self, settings: &ClusterSettings, other: &Neighbour) -> bool {
        other.info.cluster.is_some_and(|it| it != self.cluster) || self.is_clone(settings, other)
    }

    /// Whether to give up an unused cluster. `found` are the nodes that the flags lead to. Of two
    /// unused clusters that seek each other, the one with the lower address stays.
    pub fn unites(&self, settings: &ClusterSettings, found: &[Neighbour]) -> bool {
        let stays = |it: &Neighbour| !it.seeks || it.advertised.as_ref() < Some(&settings.address);
        self.seeks(settings) && found.iter().any(|it| self.is_foreign(settings, it) && stays(it))
    }

    /// A replica that has committed entries which its only voter lacks.
    pub fn ahead_of<'a>(
        &self,
        settings: &ClusterSettings,
        log_end: Index,
        neighbours: &'a [Neighbour],
    ) -> Option<&'a Neighbour> {
        neighbours.iter().filter(|_| self.is_only_voter(settings)).find(|other| {
            other.info.cluster == Some(self.cluster) && other.info.commit_index > log_end
        })
    }

    /// The text of the alarm, if `other` has another history.
    pub fn conflict(&self, settings: &ClusterSettings, other: &Neighbour) -> Option<String> {
        let cluster = other.info.cluster.filter(|_| self.is_foreign(settings, other))?;
        let (here, there) = (&settings.address, &other.address);
        let is_decided = self.epoch.as_ref().is_some_and(Epoch::is_decided);
        let cause_and_remedy = if is_decided && self.is_ancestor(cluster) {
            format!(
                "it belongs to the cluster that this one was recovered or restored from. Stop all nodes of the old cluster, and \
                 start them with -rejoin -join {here}, which sets their data aside{WITH_DISCOVERY}"
            )
        } else if self.is_superseded_by(other) {
            format!(
                "it was recovered or restored from this cluster. To go on with that one, stop all nodes of this cluster, and start \
                 them with -rejoin -join {there}, which sets their data aside{WITH_DISCOVERY}. \
                 To go on with this one, stop that node, move its \
                 directory away, and start it with -join {here}"
            )
        } else {
            let cause = match cluster == self.cluster {
                true => "one of the two runs on a clone or an old copy of a data directory",
                false => "the two belong to different clusters",
            };
            format!(
                "{cause}. Decide which database to keep. Then stop the nodes with the other one, move their directories away, and \
                 start each with -join and a -node-id of its own. If both are to stay, take each out of the other's members and \
                 -join addresses"
            )
        };
        Some(format!("{} has another history of the database: {cause_and_remedy}", other.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::settings;
    use super::*;
    use crate::net::call::NodeInfo;

    #[test]
    fn a_replica_that_waits_for_its_first_snapshot_does_not_take_its_leader_for_a_clone() {
        let (cluster, address) = (ClusterId(1), "a:1".to_owned());
        let id = "a".to_owned();
        let info = NodeInfo { id, cluster: Some(cluster), is_leader: true, ..NodeInfo::default() };
        let (advertised, voters) = (Some(address.clone()), vec![info.id.clone()]);
        let other = Neighbour { address, info, advertised, voters, ..Neighbour::default() };
        let has_conflict = |leader: &str| {
            let leader = Some(leader.to_owned());
            let own = Own { cluster, epoch: None, members: Vec::new(), is_unused: false, leader };
            own.conflict(&settings("b", "data".as_ref(), &[]), &other).is_some()
        };
        assert!(!has_conflict("a:1") && has_conflict("c:1"));
    }
}
