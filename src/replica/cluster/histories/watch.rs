//! Watches for other histories while the node runs, and raises the alarm about them.
//!
//! A healthy cluster pays a few calls for each change of the leader. Otherwise a node asks only
//! when it has a reason: it has no leader, it has fewer members than its flags suggest, or a node
//! of another history has called it.

use super::conflicts::{self, Conflict, Conflicts};
use super::neighbours::{HistoryRequest, Neighbour, inquire, inquire_with_leaders};
use super::superseded::Superseded;
use super::{HistoryDecision, Own, decide};
use crate::cluster::membership::changes::remove_member;
use crate::cluster::membership::reaped::ReapedList;
use crate::cluster::runtime::step::{Context, Step, look_up, read_entry};
use crate::node::NodeHandle;
use crate::node::history::epoch::Epoch;
use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::telemetry::alarms::Alarm;
use parking_lot::Mutex;
use raft::{Index, Member, Suffrage};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(500);
/// The pause between two surveys doubles up to this, as long as there is a reason for them.
const PAUSE_MAX: Duration = Duration::from_secs(8);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// An election is no reason to ask.
const LEADERLESS_TIME_MIN: Duration = Duration::from_secs(2);
/// How long a leader is asked for an entry that it does not name.
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);
const SUSPECTS_MAX: usize = 64;

/// The addresses of nodes that may have another history, for the next survey.
#[derive(Default)]
pub(in crate::cluster) struct Suspects(Mutex<BTreeSet<String>>);

impl Suspects {
    pub(in crate::cluster) fn insert(&self, address: String) {
        let mut suspects = self.0.lock();
        if suspects.len() < SUSPECTS_MAX {
            suspects.insert(address);
        }
    }

    fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.0.lock())
    }
}

/// `None`: the node does not run.
pub(super) fn own_history(cx: &Context) -> Option<Own> {
    let node = cx.control()?;
    let watched = cx.watched()?;
    let cluster = node.cluster();
    let members = node.configuration().members;
    Some(Own {
        epoch: Epoch::read(&cx.settings.data_dir, cluster),
        is_unused: watched.was_unused && members.len() == 1 && !cx.holds_writes(),
        leader: node.leader().map(|leader| leader.address),
        log_end: Index(watched.node.shared().raft_status().last_log_index),
        files: None,
        rivals: conflicts::rivals(&cx.settings.data_dir, cluster),
        cluster,
        members,
    })
}

pub(in crate::cluster) struct Watch {
    node: NodeHandle,
    suspects: Arc<Suspects>,
    reaped: Arc<ReapedList>,
    /// As of the last tick: the term of its leader, and what this node had applied and logged.
    term: Option<u64>,
    applied: Index,
    logged: Index,
    /// Applied entries to compare with those of the leader.
    unchecked: BTreeSet<Index>,
    check_until: Instant,
    led_at: Instant,
    is_first: bool,
    pause: Duration,
    next_survey: Instant,
    /// What the last survey found.
    seen: BTreeSet<String>,
    /// The conflicts that have an alarm, and those of them that are in the file.
    raised: Conflicts,
    saved: Conflicts,
}

impl Watch {
    pub fn start(
        cx: &Context,
        suspects: Arc<Suspects>,
        reaped: Arc<ReapedList>,
    ) -> Option<Step<()>> {
        let node = cx.watched()?.node.clone();
        let saved = conflicts::read(&cx.settings.data_dir, cx.node().cluster());
        let mut watch = Watch {
            applied: node.shared().facts.applied_at_start,
            logged: Index(node.shared().raft_status().last_log_index),
            node,
            suspects,
            reaped,
            term: None,
            unchecked: BTreeSet::new(),
            check_until: cx.now,
            led_at: cx.now,
            is_first: true,
            pause: TICK,
            next_survey: cx.now,
            seen: BTreeSet::new(),
            raised: Conflicts::new(),
            saved: saved.clone(),
        };
        watch.raise(cx, saved);
        Some(watch.wait(cx))
    }

    fn wait(self, cx: &Context) -> Step<()> {
        cx.after(TICK, |cx| self.tick(cx))
    }

    fn tick(mut self, cx: &Context) -> Step<()> {
        let leader = cx.node().leader();
        let term = leader.as_ref().map(|_| cx.node().term());
        let applied = self.node.applied();
        if term.is_some() {
            self.led_at = cx.now;
        }
        if term.is_some() && term != self.term {
            // The new leader may have added entries already, or the old one until just now.
            self.unchecked = BTreeSet::from([self.applied, self.logged.min(applied), applied]);
            self.check_until = cx.now + CHECK_TIME_MAX;
        }
        let logged = Index(self.node.shared().raft_status().last_log_index);
        self.term = term;
        self.applied = applied;
        self.logged = logged;
        if let Some(leader) = leader
            && *leader.id != *cx.settings.node.0
            && let Some(&index) = self.unchecked.first()
        {
            return self.compare(cx, leader.address, index);
        }
        self.survey_if_due(cx)
    }

    /// Raft trusts that an index and a term name one entry. That is wrong if the leader or this
    /// node was started from a clone or an old copy.
    fn compare(mut self, cx: &Context, leader: String, index: Index) -> Step<()> {
        let request = HistoryRequest { entry: Some(index), ..HistoryRequest::default() };
        let term = self.term;
        inquire(cx, vec![leader], request, ASK_TIMEOUT).then(cx, move |cx, mut responses| {
            let is_leader = |it: &Neighbour| {
                it.info.is_leader
                    && it.info.cluster == Some(cx.node().cluster())
                    && Some(it.info.term.0) >= term
            };
            let Some(leader) = responses.pop().filter(is_leader) else {
                if cx.now >= self.check_until + 6 * CHECK_TIME_MAX {
                    self.unchecked.clear();
                }
                return self.survey_if_due(cx);
            };
            learn_epoch(cx, &leader);
            read_entry(index).then(cx, move |cx, own| {
                let has_own = own.is_some();
                let differs = own.zip(leader.entry).is_some_and(|(a, b)| a.contradicts(b));
                if differs || leader.info.log_end.index < index {
                    let own = own_history(cx).expect("the node runs");
                    return self.leave(cx, &Superseded::by_leader(&cx.settings, &own, &leader));
                }
                // The leader may still have to apply the entry.
                let is_awaited = has_own && leader.entry.is_none() && leader.advertised.is_some();
                if !is_awaited || cx.now >= self.check_until {
                    self.unchecked.remove(&index);
                }
                self.survey_if_due(cx)
            })
        })
    }

    fn leave(self, cx: &Context, superseded: &Superseded) -> Step<()> {
        if let Err(error) = superseded.write(&cx.settings.data_dir) {
            log::error!(target: "cluster", "{error}");
            return self.wait(cx);
        }
        cx.restart();
        Step::Done(())
    }

    fn survey_if_due(mut self, cx: &Context) -> Step<()> {
        self.forget_cleared(cx);
        let members = cx.node().configuration().members;
        let known: BTreeSet<_> = self.seen.iter().chain(self.raised.keys()).cloned().collect();
        let is_leaderless = cx.now - self.led_at >= LEADERLESS_TIME_MIN;
        let is_short = members.len() < cx.settings.flags.bootstrap_expect.max(2);
        let seeks = cx.settings.seeks_peers() && (is_short || is_leaderless || self.is_first);
        let mut addresses = self.suspects.take();
        let is_news = !addresses.is_subset(&self.seen);
        let has_reason = seeks || is_leaderless || is_news || !known.is_empty();
        if !has_reason {
            self.pause = TICK;
            return self.wait(cx);
        }
        if cx.now < self.next_survey && !is_news {
            return self.wait(cx);
        }
        self.pause = if is_news { TICK } else { doubled(self.pause, 1, PAUSE_MAX) };
        self.is_first = false;
        self.next_survey = cx.now + self.pause;
        addresses.extend(known);
        // Before it removes a member, a leader must hear a quorum.
        let may_remove =
            cx.is_leader() && members.iter().any(|it| addresses.contains(&*it.address));
        let is_asked = |it: &&Member| is_leaderless || may_remove && it.suffrage == Suffrage::Voter;
        addresses.extend(members.iter().filter(is_asked).map(|it| it.address.to_string()));
        let targets = if seeks { look_up() } else { Step::Done(Ok(Vec::new())) };
        targets.then(cx, move |cx, targets| {
            let mut targets = targets.unwrap_or_default();
            targets.retain(|target| members.iter().all(|member| *member.address != **target));
            inquire_with_leaders(cx, targets, ASK_TIMEOUT).then(cx, move |cx, mut found| {
                // Only the nodes that the flags lead to can end an unused cluster.
                let own = own_history(cx).expect("the node runs");
                if matches!(decide(&cx.settings, &own, &found), HistoryDecision::Unite) {
                    cx.restart();
                    return Step::Done(());
                }
                addresses.retain(|address| found.iter().all(|it| it.address != *address));
                inquire_with_leaders(cx, Vec::from_iter(addresses), ASK_TIMEOUT).then(
                    cx,
                    move |cx, more| {
                        found.extend(more);
                        self.judge(cx, &found, members, is_leaderless)
                    },
                )
            })
        })
    }

    /// `members`: those from before the survey.
    fn judge(
        mut self,
        cx: &Context,
        found: &[Neighbour],
        members: Vec<Member>,
        is_leaderless: bool,
    ) -> Step<()> {
        let own = own_history(cx).expect("the node runs");
        let settings = &cx.settings;
        let by = |other| Superseded::by(settings, &own, other);
        let removal = match decide(settings, &own, found) {
            HistoryDecision::Follow(it) if is_leaderless => {
                return self.leave(cx, &by(it).followed());
            }
            HistoryDecision::RefuseRequests(it) if is_leaderless => return self.leave(cx, &by(it)),
            // An election may still end, and the members have not been asked.
            HistoryDecision::Follow(it) | HistoryDecision::RefuseRequests(it) => {
                self.suspects.insert(it.address.clone());
                return self.wait(cx);
            }
            HistoryDecision::Remove(member) => {
                remove(cx, Arc::clone(&self.reaped), member.clone(), members)
            }
            _ => Step::Done(()),
        };
        let unaware = self.note_conflicts(cx, &own, found);
        let notice = HistoryRequest { is_conflict: true, ..HistoryRequest::default() };
        removal
            .then(cx, move |cx, ()| inquire(cx, unaware, notice, ASK_TIMEOUT))
            .then(cx, |cx, _| self.wait(cx))
    }

    /// Returns the addresses of the nodes that may not know of their conflict with this one.
    fn note_conflicts(&mut self, cx: &Context, own: &Own, found: &[Neighbour]) -> Vec<String> {
        if self.forget_cleared(cx) {
            return Vec::new();
        }
        let before = std::mem::take(&mut self.seen);
        let mut unaware = Vec::new();
        let mut raised = self.raised.clone();
        raised.retain(|_, conflict| conflict.lasts);
        for other in found.iter().filter(|other| other.info.cluster.is_some()) {
            let address = &other.address;
            let earlier = raised.remove(&other.address);
            let Some(mut conflict) = Conflict::with(&cx.settings, own, other) else { continue };
            let earlier = earlier.filter(|it| it.cluster == conflict.cluster);
            conflict.has_outlived |= earlier.as_ref().is_some_and(|it| it.has_outlived);
            // Not for ever, or an operator could not clear the alarm there.
            if earlier.is_none() || other.lists(&cx.settings.node) {
                unaware.push(address.clone());
            }
            // Many conflicts end at once, because the other node gives way. Two leaders do not.
            let both_lead = conflict.lasts && other.info.is_leader && cx.is_leader();
            if before.contains(address) || earlier.is_some() || both_lead {
                raised.insert(address.clone(), conflict);
            }
            self.seen.insert(address.clone());
        }
        if !self.seen.is_subset(&before) {
            self.pause = TICK;
            self.next_survey = cx.now + 2 * TICK;
        }
        self.raise(cx, raised);
        unaware
    }

    /// Ends the lasting alarms if the operator has deleted their file. Returns whether it did.
    fn forget_cleared(&mut self, cx: &Context) -> bool {
        let is_cleared = !self.saved.is_empty() && conflicts::is_deleted(&cx.settings.data_dir);
        if is_cleared {
            self.seen.retain(|address| !self.saved.contains_key(address));
            let others = self.raised.clone().into_iter().filter(|(_, it)| !it.lasts);
            self.raise(cx, others.collect());
        }
        is_cleared
    }

    /// Makes these the conflicts that have an alarm.
    fn raise(&mut self, cx: &Context, now: Conflicts) {
        let lasting: Conflicts = now.clone().into_iter().filter(|(_, it)| it.lasts).collect();
        if lasting != self.saved {
            match conflicts::write(&cx.settings.data_dir, cx.node().cluster(), &lasting) {
                Ok(()) => self.saved = lasting,
                Err(error) => log::warn!(target: "cluster", "the alarm cannot be saved: {error}"),
            }
        }
        let alarms = &self.node.shared().alarms;
        for address in self.raised.keys().filter(|address| !now.contains_key(*address)) {
            alarms.clear(Alarm::OtherHistory, address);
        }
        for (address, Conflict { alarm, .. }) in &now {
            if alarms.raise(Alarm::OtherHistory, address, alarm) {
                log::error!(target: "cluster", "{alarm}");
            }
        }
        self.raised = now;
    }
}

/// Removes a member that responds from a successor. That commit proves to every later start that
/// the quorum has outlived the recovery. If it fails, the next survey tries again.
fn remove(
    cx: &Context,
    reaped: Arc<ReapedList>,
    member: Member,
    surveyed: Vec<Member>,
) -> Step<()> {
    let deadline = cx.now + ASK_TIMEOUT;
    let removal = cx.exclusively(deadline, move |cx| {
        // The node may have joined again since it responded.
        if cx.node().configuration().members != surveyed {
            return Step::Done(Ok(()));
        }
        let Member { id, address, .. } = member;
        log::warn!(target: "cluster", "removing node {id} at {address}, which now belongs to a cluster that was recovered or restored from this one");
        // No operator has removed it, so its original directory may come back.
        reaped.record_reaping(cx, &id.0).then(cx, move |cx, ()| remove_member(cx, id, deadline))
    });
    removal.map(cx, |_, _| ())
}

/// Every member must be able to name the ancestors of its cluster, not only its founder.
fn learn_epoch(cx: &Context, leader: &Neighbour) {
    let (dir, Some(epoch)) = (&cx.settings.data_dir, &leader.epoch) else { return };
    let own = Epoch::read(dir, epoch.cluster);
    let epoch = match own.clone().filter(Epoch::knows_source) {
        // A survivor that was behind has recorded the end of its own log as the fork.
        Some(own) => {
            Epoch { forks: own.forks.into_iter().chain(epoch.forks.clone()).collect(), ..own }
        }
        None => epoch.clone(),
    };
    if own.as_ref() != Some(&epoch)
        && let Err(error) = epoch.write(dir)
    {
        log::warn!(target: "cluster", "the epoch cannot be saved in {}: {error}", dir.display());
    }
}
