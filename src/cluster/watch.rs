//! Watches for other histories while the node runs, and raises the alarm about them.
//!
//! A healthy cluster pays a few calls for each change of the leader. Otherwise a node asks only
//! when it has a reason: it has no leader, it has fewer members than its flags suggest, or a node
//! of another history has called it.

use super::histories::Own;
use super::neighbours::{Neighbour, Question};
use super::state::ClusterState;
use super::step::{Context, Step, look_up, read_entry};
use super::superseded::Superseded;
use crate::node::NodeHandle;
use crate::node::epoch::Epoch;
use crate::telemetry::alarms::Alarm;
use raft::{Index, Member};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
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

/// The running node, with what only its start knows.
pub(crate) struct Watched {
    pub node: NodeHandle,
    /// See [`Inventory`](crate::node::inventory::Inventory).
    pub was_unused: bool,
    /// It has `-auto-restore`.
    pub restores: bool,
}

impl ClusterState {
    /// Call it before the node is attached.
    pub(crate) fn watch_histories(&self, watched: Watched) {
        let _ = self.watched.set(watched);
    }

    /// The node at this address may have another history.
    pub(super) fn suspect(&self, address: String) {
        let mut suspects = self.suspects.lock();
        if suspects.len() < SUSPECTS_MAX {
            suspects.insert(address);
        }
    }

    pub(super) fn holds_writes(&self) -> bool {
        let changed = |it: &Watched| it.node.shared().applier.changed_index.load(Ordering::Acquire);
        self.watched.get().is_some_and(|watched| changed(watched) > 0)
    }

    /// `None`: the node does not run.
    pub(super) fn own_history(&self) -> Option<Own> {
        let (node, watched) = (self.control()?, self.watched.get()?);
        let (cluster, members) = (node.cluster(), node.configuration().members);
        Some(Own {
            epoch: Epoch::read(&self.settings.data_dir, cluster),
            is_unused: watched.was_unused && members.len() == 1 && !self.holds_writes(),
            leader: node.leader().map(|leader| leader.address),
            cluster,
            members,
        })
    }
}

pub(super) struct Watch {
    node: NodeHandle,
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
    /// The addresses at which the last survey found another history.
    conflicts: BTreeSet<String>,
}

impl Watch {
    pub fn start(cx: &Context) -> Option<Step<()>> {
        let node = cx.watched.get()?.node.clone();
        let watch = Watch {
            applied: node.shared().facts.applied_at_start,
            logged: Index(node.shared().raft_status().last_log_index),
            node,
            term: None,
            unchecked: BTreeSet::new(),
            check_until: cx.now,
            led_at: cx.now,
            is_first: true,
            pause: TICK,
            next_survey: cx.now,
            conflicts: BTreeSet::new(),
        };
        Some(watch.wait(cx))
    }

    fn wait(self, cx: &Context) -> Step<()> {
        cx.after(TICK, |cx| self.tick(cx))
    }

    fn tick(mut self, cx: &Context) -> Step<()> {
        let leader = cx.node().leader();
        let (term, applied) = (leader.as_ref().map(|_| cx.node().term()), self.node.applied());
        if term.is_some() {
            self.led_at = cx.now;
        }
        if term.is_some() && term != self.term {
            // The new leader may have added entries already, or the old one until just now.
            self.unchecked = BTreeSet::from([self.applied, self.logged.min(applied), applied]);
            self.check_until = cx.now + CHECK_TIME_MAX;
        }
        let logged = Index(self.node.shared().raft_status().last_log_index);
        (self.term, self.applied, self.logged) = (term, applied, logged);
        match leader.filter(|leader| *leader.id != *cx.settings.node.0).zip(self.unchecked.first())
        {
            Some((leader, &index)) => self.compare(cx, leader.address, index),
            None => self.survey_if_due(cx),
        }
    }

    /// Raft trusts that an index and a term name one entry. That is wrong if the leader or this
    /// node was started from a clone or an old copy.
    fn compare(mut self, cx: &Context, leader: String, index: Index) -> Step<()> {
        let (question, term) = (Question { entry: Some(index), ..Question::default() }, self.term);
        cx.inquire(vec![leader], question, ASK_TIMEOUT).then(cx, move |cx, mut answers| {
            let is_leader = |it: &Neighbour| {
                it.info.is_leader
                    && it.info.cluster == Some(cx.node().cluster())
                    && Some(it.info.term.0) >= term
            };
            let Some(leader) = answers.pop().filter(is_leader) else {
                self.unchecked.retain(|_| cx.now < self.check_until + 6 * CHECK_TIME_MAX);
                return self.survey_if_due(cx);
            };
            learn_epoch(cx, &leader);
            read_entry(index).then(cx, move |cx, own| {
                let has_own = own.is_some();
                let differs = own.zip(leader.entry).is_some_and(|(a, b)| a.contradicts(b));
                if differs || leader.info.log_end.index < index {
                    let own = cx.own_history().expect("the node runs");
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
        let members = cx.node().configuration().members;
        let is_leaderless = cx.now - self.led_at >= LEADERLESS_TIME_MIN;
        let is_short = members.len() < cx.settings.flags.bootstrap_expect.max(2);
        let seeks = cx.settings.seeks_peers() && (is_short || is_leaderless || self.is_first);
        let mut addresses = std::mem::take(&mut *cx.suspects.lock());
        let is_news = !addresses.is_subset(&self.conflicts);
        if !(seeks || is_leaderless || is_news || !self.conflicts.is_empty()) {
            self.pause = TICK;
            return self.wait(cx);
        }
        if cx.now < self.next_survey && !is_news {
            return self.wait(cx);
        }
        self.pause = if is_news { TICK } else { PAUSE_MAX.min(2 * self.pause) };
        (self.is_first, self.next_survey) = (false, cx.now + self.pause);
        addresses.extend(self.conflicts.iter().cloned());
        let address = |member: &Member| member.address.to_string();
        addresses.extend(members.iter().filter(|_| is_leaderless).map(address));
        let targets = if seeks { look_up() } else { Step::Done(Ok(Vec::new())) };
        targets.then(cx, move |cx, targets| {
            let mut targets = targets.unwrap_or_default();
            targets.retain(|target| members.iter().all(|member| *member.address != **target));
            cx.inquire_with_leaders(targets, ASK_TIMEOUT).then(cx, move |cx, mut found| {
                if cx.own_history().is_some_and(|own| own.unites(&cx.settings, &found)) {
                    cx.restart();
                    return Step::Done(());
                }
                addresses.retain(|address| found.iter().all(|it| it.address != *address));
                cx.inquire_with_leaders(Vec::from_iter(addresses), ASK_TIMEOUT).then(
                    cx,
                    move |cx, more| {
                        found.extend(more);
                        self.judge(cx, &found, is_leaderless)
                    },
                )
            })
        })
    }

    fn judge(mut self, cx: &Context, neighbours: &[Neighbour], is_leaderless: bool) -> Step<()> {
        let (own, settings) = (cx.own_history().expect("the node runs"), &cx.settings);
        if let Some(successor) = own.successor(settings, neighbours).filter(|_| is_leaderless) {
            return self.leave(cx, &Superseded::by(settings, &own, successor));
        }
        let (alarms, before) = (&self.node.shared().alarms, std::mem::take(&mut self.conflicts));
        for other in neighbours {
            let Some(text) = own.conflict(settings, other) else { continue };
            self.conflicts.insert(other.address.clone());
            // Many conflicts end at once, because the other node gives way.
            if before.contains(&other.address)
                && alarms.raise(Alarm::OtherHistory, &other.address, &text)
            {
                log::error!(target: "cluster", "{text}");
            }
        }
        before.difference(&self.conflicts).for_each(|it| alarms.clear(Alarm::OtherHistory, it));
        if !self.conflicts.is_subset(&before) {
            (self.pause, self.next_survey) = (TICK, cx.now + 2 * TICK);
        }
        let notice = Question { is_conflict: true, ..Question::default() };
        cx.inquire(self.conflicts.iter().cloned().collect(), notice, ASK_TIMEOUT)
            .then(cx, |cx, _| self.wait(cx))
    }
}

/// Every member must be able to name the ancestors of its cluster, not only its founder.
fn learn_epoch(cx: &Context, leader: &Neighbour) {
    let (dir, Some(epoch)) = (&cx.settings.data_dir, &leader.epoch) else { return };
    let own = Epoch::read(dir, epoch.cluster);
    if own.is_none_or(|own| own.ancestors.is_empty() && own != *epoch)
        && let Err(error) = epoch.write(dir)
    {
        log::warn!(target: "cluster", "the epoch cannot be saved in {}: {error}", dir.display());
    }
}
