//! Compares the logs of several nodes that are recovered by hand (`peers.json`). The logs of the
//! remaining nodes end at different entries, and perhaps only one of them has the last acknowledged
//! entries.
//!
//! Before it runs, each node compares the last entry of its log with those of all others in the
//! file. The node with the longest log treats all of its entries as committed. The others keep
//! their logs and may vote, but start no election until they have a snapshot from the
//! leader. What they have applied was committed in the old cluster. The longest log has all of
//! that, because every leader of the old cluster had it.
//!
//! A node that comes when the others already run without it has nothing to add. It joins them like
//! a node that has lost its directory.
//!
//! So does a node of the file that has no data. It never votes in the recovery, and it does not
//! count towards the majority that may go on without the rest: a missing node may be the only one
//! with the last writes.
//!
//! A node that was started on a lost volume may have founded a cluster of its own. As long as
//! nobody has written to it, it waits for all voters, and gives way to a node of another cluster.
//! Any node gives way to one of a later epoch.
//!
//! A read replica takes no part. It waits for a leader, and joins.

use crate::cluster::formation::form::FormError;
use crate::cluster::histories::neighbours::{HistoryRequest, Neighbour, inquire};
use crate::cluster::runtime::step::{Context, Step, sleep};
use crate::node::history::epoch::Epoch;
use raft::{ClusterId, LogId, Member, NodeId, Suffrage};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The result of the comparison for this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SurvivorStanding {
    /// No other log is longer.
    Furthest,
    /// The log of that node is longer.
    Behind(NodeId),
    /// The others already have a leader, at this address.
    Late(String),
}

/// What a node without data names as the cluster that it recovers.
pub(super) const NO_DATA: ClusterId = ClusterId(u128::MAX);

/// The cluster that is recovered, and the one that begins.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Epochs {
    pub old: ClusterId,
    pub new: ClusterId,
}

/// What a survivor has learned from the others.
pub(crate) struct Survey {
    pub standing: SurvivorStanding,
    /// The voters of the file that have data.
    pub survivors: BTreeSet<NodeId>,
    /// The node that goes first among those with the same log as this one, unless this one does.
    pub senior: Option<NodeId>,
    /// Voters without data that must be left out, because no leader could be elected otherwise.
    pub left_out: BTreeSet<NodeId>,
    /// This node retires its files for the history of that one. Only `standing` is valid then.
    pub(in crate::cluster) yields_to: Option<Neighbour>,
}

impl Survey {
    fn cut_short(standing: SurvivorStanding, other: Neighbour) -> Survey {
        let survivors = BTreeSet::new();
        let left_out = BTreeSet::new();
        Survey { standing, survivors, senior: None, left_out, yields_to: Some(other) }
    }
}

/// When a majority is present, the other nodes are awaited for this long.
const MINORITY_WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause between two rounds of calls. Every other node must have had a round before this node
/// continues.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// What is known about the other nodes.
#[derive(Default)]
struct SurveyState {
    /// The last log entry of each node that is being recovered.
    ends: BTreeMap<NodeId, LogId>,
    /// The same for nodes that were already running when they first responded; `None` if that is in
    /// the old cluster.
    running: BTreeMap<NodeId, Option<LogId>>,
    /// Nodes that led when they last responded.
    leaders: BTreeMap<NodeId, Neighbour>,
    /// Nodes that have the file and no data.
    empty: BTreeSet<NodeId>,
    /// A node of the file that belongs to another cluster.
    stranger: Option<Neighbour>,
    /// One that belongs to a later epoch of this cluster.
    successor: Option<Neighbour>,
    /// A node of this cluster runs.
    has_gone_on: bool,
}

impl SurveyState {
    fn hear(&mut self, Epochs { old, new }: Epochs, other: Neighbour) {
        let id = &NodeId(other.info.id.as_str().into());
        let meta = &other.info;
        self.empty.remove(id);
        self.leaders.remove(id);
        if meta.recovering == Some(NO_DATA) {
            self.running.remove(id);
            self.ends.remove(id);
            self.empty.insert(id.clone());
        } else if meta.recovering == Some(old) {
            self.running.remove(id);
            self.ends.insert(id.clone(), meta.log_end);
        } else if meta.cluster == Some(old) || meta.cluster == Some(new) {
            self.has_gone_on = true;
            if !self.ends.contains_key(id) {
                self.running
                    .insert(id.clone(), (meta.cluster == Some(new)).then_some(meta.log_end));
            }
            if meta.is_leader {
                self.leaders.insert(id.clone(), other.clone());
            }
        } else if meta.recovering.or(meta.cluster).is_some() {
            let succeeds = |epoch: &Epoch| epoch.is_decided() && epoch.descends_from(old);
            match other.epoch.as_ref().is_some_and(succeeds) {
                true => self.successor = Some(other),
                false => self.stranger = Some(other),
            }
        }
    }

    /// A running node that does not lead, and whose log equals this node's, was recovered a moment
    /// earlier. It counts like the others.
    fn settle_equal(&mut self, own: LogId) {
        let ends = &mut self.ends;
        self.running.retain(|id, end| {
            let is_equal = *end == Some(own) && !self.leaders.contains_key(id);
            if is_equal {
                ends.insert(id.clone(), own);
            }
            !is_equal
        });
    }

    fn standing(&self, own: LogId) -> SurvivorStanding {
        match self.ends.iter().max_by_key(|(_, end)| **end) {
            Some((id, end)) if *end > own => SurvivorStanding::Behind(id.clone()),
            _ => SurvivorStanding::Furthest,
        }
    }
}

fn other_voters(cx: &Context, members: &[Member]) -> Vec<Member> {
    voters(members).filter(|it| it.id != cx.settings.node).cloned().collect()
}

/// What those of `others` that respond say about themselves.
fn hear_from(cx: &Context, others: Vec<Member>) -> Step<Vec<Neighbour>> {
    let addresses = others.iter().map(|it| it.address.to_string()).collect();
    inquire(cx, addresses, HistoryRequest::default(), ASK_TIMEOUT).map(cx, move |_, mut heard| {
        heard.retain(|it| {
            others.iter().any(|other| *other.id.0 == *it.info.id && *other.address == *it.address)
        });
        heard
    })
}

/// Waits for this many rounds. Fails if the process stops.
fn wait_rounds(cx: &Context, count: u32) -> Step<Result<(), FormError>> {
    sleep(count * ROUND_INTERVAL)
        .map(cx, |cx, ()| if cx.is_cancelled { Err(FormError::BootCancelled) } else { Ok(()) })
}

/// Waits until another node of the file leads, and returns its address. `None`: no other voter
/// has data.
pub(super) fn await_survivors(
    cx: &Context,
    members: &[Member],
) -> Step<Result<Option<String>, FormError>> {
    let others = other_voters(cx, members);
    hear_from(cx, others.clone()).then(cx, move |cx, heard| {
        if let Some(leader) = heard.iter().find(|other| other.info.is_leader) {
            return Step::Done(Ok(Some(leader.address.clone())));
        }
        let empty = heard.iter().filter(|other| other.info.recovering == Some(NO_DATA));
        if empty.count() == others.len() {
            // The others must hear this node before it ends.
            return wait_rounds(cx, 2).map(cx, |_, _| Ok(None));
        }
        wait_rounds(cx, 1).and_then(cx, move |cx, ()| await_survivors(cx, &others))
    })
}

/// Compares the log of this node, whose last entry is `own`, with those of the others in the
/// file, once a majority of them is present. Meanwhile this node must give the others the same
/// information (`Coordinator::recovers`).
/// `is_blank`: this node holds no write.
pub(crate) fn survey(
    cx: &Context,
    members: &[Member],
    epochs: Epochs,
    own: LogId,
    is_blank: bool,
) -> Step<Result<Survey, FormError>> {
    let others = other_voters(cx, members);
    let voters = voters(members).count();
    let comparison = Comparison {
        epochs,
        own,
        is_blank,
        quorum: voters / 2 + 1,
        votes: voters > others.len(),
        others,
        peers: SurveyState::default(),
        majority_since: None,
        is_logged: false,
    };
    comparison.round(cx)
}

/// A survivor that compares its log with those of the others.
struct Comparison {
    epochs: Epochs,
    /// The last entry of this node's log.
    own: LogId,
    is_blank: bool,
    quorum: usize,
    /// This node is a voter in the file.
    votes: bool,
    /// The other voters in the file.
    others: Vec<Member>,
    peers: SurveyState,
    majority_since: Option<Instant>,
    /// The missing nodes were named in the log.
    is_logged: bool,
}

impl Comparison {
    fn round(mut self, cx: &Context) -> Step<Result<Survey, FormError>> {
        if !self.votes {
            self.peers.ends.clear();
        } else if self.peers.ends.len() + self.peers.empty.len() >= self.others.len() {
            return self.finish(cx);
        }
        hear_from(cx, self.others.clone()).then(cx, |cx, heard| {
            for other in heard {
                self.peers.hear(self.epochs, other);
            }
            self.end_round(cx)
        })
    }

    fn end_round(mut self, cx: &Context) -> Step<Result<Survey, FormError>> {
        let successor = self.peers.successor.take();
        let stranger = self.peers.stranger.take();
        let yields_to = if self.is_blank { successor.or(stranger) } else { successor };
        if let Some(other) = yields_to {
            let standing = SurvivorStanding::Behind(NodeId(other.info.id.as_str().into()));
            return Step::Done(Ok(Survey::cut_short(standing, other)));
        }
        self.peers.settle_equal(self.own);
        let peers = &self.peers;
        debug_assert!(
            peers
                .ends
                .keys()
                .all(|id| !peers.empty.contains(id) && !peers.running.contains_key(id)),
            "a node that runs or has no data does not count as a survivor"
        );
        // With a running node the comparison cannot end, even if the leader itself took part in it.
        if !peers.running.is_empty()
            && let Some(leader) = peers.leaders.values().next()
        {
            let standing = SurvivorStanding::Late(leader.address.clone());
            return Step::Done(Ok(Survey::cut_short(standing, leader.clone())));
        }
        let is_enough =
            peers.ends.len() + 1 >= self.quorum && (!self.is_blank || peers.has_gone_on);
        if peers.running.is_empty() && is_enough && self.votes {
            let since = *self.majority_since.get_or_insert(cx.now);
            if cx.now - since >= MINORITY_WAIT_MAX {
                return self.finish(cx);
            }
        }
        if !self.is_logged {
            self.is_logged = true;
            let missing = self.others.iter().filter(|other| {
                !peers.ends.contains_key(&other.id) && !peers.empty.contains(&other.id)
            });
            let missing: Vec<String> =
                missing.map(|other| format!("{} at {}", other.id, other.address)).collect();
            log::info!(
                target: "store",
                "[recovery] comparing logs with the other nodes of the file; still waiting for: \
                 {}. Each needs the same file and a restart",
                missing.join(", ")
            );
        }
        wait_rounds(cx, 1).and_then(cx, |cx, ()| self.round(cx))
    }

    fn finish(self, cx: &Context) -> Step<Result<Survey, FormError>> {
        debug_assert!(self.votes, "a read replica takes no part in a recovery");
        let Comparison { own, quorum, peers, .. } = self;
        let survivors: BTreeSet<_> =
            peers.ends.keys().chain([&cx.settings.node]).cloned().collect();
        let has_quorum = survivors.len() >= quorum;
        debug_assert!(
            has_quorum || peers.ends.len() + peers.empty.len() >= self.others.len(),
            "a minority goes on only when it has heard every voter"
        );
        let first_equal = peers.ends.iter().find(|(_, end)| **end == own).map(|(id, _)| id.clone());
        let survey = Survey {
            standing: peers.standing(own),
            survivors,
            senior: first_equal.filter(|id| *id < cx.settings.node),
            // Without a majority of survivors, all voters have responded: each finds the same set.
            left_out: if has_quorum { BTreeSet::new() } else { peers.empty },
            yields_to: None,
        };
        if self.others.is_empty() {
            return Step::Done(Ok(survey));
        }
        // The last of the others may have responded before it could ask this node.
        wait_rounds(cx, 2).map(cx, |_, waited| waited.map(|()| survey))
    }
}

pub(in crate::cluster) fn voters(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|member| member.suffrage == Suffrage::Voter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::{FakePeers, TempDir, cluster_among};
    use ferrolite_transport::net::call::NodeInfo;
    use raft::{Incarnation, Index, Term};
    use std::sync::Arc;

    const EPOCHS: Epochs = Epochs { old: ClusterId(7), new: ClusterId(8) };

    fn at(term: u64, index: u64) -> LogId {
        LogId { term: Term(term), index: Index(index) }
    }

    fn member(n: u16) -> Member {
        let (id, address) = (NodeId(format!("n{n}").into()), format!("127.0.0.1:{n}").into());
        Member { id, incarnation: Incarnation(0), suffrage: Suffrage::Voter, address }
    }

    /// The result for n1, whose log ends at 5@2, with these responses from the other nodes.
    fn standing(others: &[Option<NodeInfo>]) -> SurvivorStanding {
        let (dir, fake_peers) = (TempDir::new("survivors"), Arc::new(FakePeers::default()));
        let members: Vec<Member> = (1..=others.len() as u16 + 1).map(member).collect();
        for (member, meta) in members[1..].iter().zip(others) {
            if let Some(meta) = meta {
                fake_peers
                    .open(&member.address, NodeInfo { id: member.id.to_string(), ..meta.clone() });
            }
        }
        let cluster = cluster_among(fake_peers, "n1", dir.path(), None);
        let survey = cluster.run(|cx, _| survey(cx, &members, EPOCHS, at(2, 5), false));
        survey.expect("nobody cancels it").standing
    }

    #[test]
    fn the_longest_log_is_found_although_nodes_are_missing() {
        let survivor = |end| {
            Some(NodeInfo { recovering: Some(ClusterId(7)), log_end: end, ..NodeInfo::default() })
        };
        let running = |end, is_leader| {
            Some(NodeInfo {
                cluster: Some(EPOCHS.new),
                log_end: end,
                is_leader,
                ..NodeInfo::default()
            })
        };
        let behind = |n: u16| SurvivorStanding::Behind(member(n).id);
        assert_eq!(standing(&[]), SurvivorStanding::Furthest);
        assert_eq!(standing(&[survivor(at(2, 5)), survivor(at(2, 4))]), SurvivorStanding::Furthest);
        assert_eq!(standing(&[survivor(at(2, 6)), survivor(at(2, 7))]), behind(3));
        assert_eq!(
            standing(&[survivor(at(1, 900)), survivor(at(3, 1))]),
            behind(3),
            "a later leader knew all that was committed"
        );
        assert_eq!(standing(&[None, survivor(at(2, 6))]), behind(3), "a majority is there");
        assert_eq!(
            standing(&[running(at(3, 9), true), None]),
            SurvivorStanding::Late("127.0.0.1:2".to_owned())
        );
        assert_eq!(
            standing(&[running(at(2, 5), false), survivor(at(2, 5))]),
            SurvivorStanding::Furthest,
            "it was a moment faster"
        );
    }

    #[test]
    fn a_node_waits_without_a_majority_and_while_others_run() {
        let other = Some(NodeInfo {
            cluster: Some(ClusterId(7)),
            log_end: at(3, 9),
            ..NodeInfo::default()
        });
        for others in [vec![None, None], vec![other, None]] {
            let (dir, fake_peers) = (TempDir::new("survivors-few"), Arc::new(FakePeers::default()));
            if let Some(meta) = &others[0] {
                fake_peers.open("127.0.0.1:2", NodeInfo { id: "n2".to_owned(), ..meta.clone() });
            }
            let cluster = cluster_among(fake_peers, "n1", dir.path(), None);
            let members: Vec<Member> = (1..=3).map(member).collect();
            cluster.cancel_after(3 * MINORITY_WAIT_MAX);
            assert!(cluster.run(|cx, _| survey(cx, &members, EPOCHS, at(2, 5), false)).is_err());
        }
    }
}
