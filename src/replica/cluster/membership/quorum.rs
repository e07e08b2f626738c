//! Decides on the leader whether the cluster keeps its quorum without a member.
//!
//! A new membership is in force as soon as it is in the log. If its voters cannot commit it, nobody
//! can take it back either.

use super::changes::Changed;
use crate::cluster::runtime::step::{CallResult, Context, Step, ask_all, pause};
use crate::coordinator::messages::PeerRequest;
use crate::coordinator::messages::response::HistoryReport;
use crate::node::PeerContact;
use crate::node::handle::AdminError;
use ferrolite_transport::net::call::{Call, CallAnswer};
use raft::{Member, NodeId, Suffrage};
use std::time::{Duration, Instant};

/// How long the voters have to respond. A node that leaves waits only a little longer for the
/// leader, and must still hear the refusal.
const CHECK_TIME_MAX: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Whether an operator has switched the check off.
#[derive(Clone, Copy)]
pub(crate) enum Removal {
    Checked,
    Forced,
}

/// Fails unless a majority of the voters other than `id` works now. The caller holds the lock for
/// changes.
pub(super) fn check_without(cx: &Context, id: &NodeId, deadline: Instant) -> Step<Changed> {
    let mut voters = cx.node().configuration().members;
    voters.retain(|member| member.suffrage == Suffrage::Voter);
    if voters.iter().all(|voter| voter.id != *id) {
        return Step::Done(Ok(()));
    }
    voters.retain(|voter| voter.id != *id);
    let missing_max = voters.len().saturating_sub(1) / 2;
    voters.retain(|voter| voter.id != cx.settings.node);
    let check = QuorumCheck {
        removed: id.clone(),
        missing: voters.clone(),
        voters,
        missing_max,
        began: cx.now,
        deadline: deadline.min(cx.now + CHECK_TIME_MAX),
    };
    check.ask(cx)
}

struct QuorumCheck {
    removed: NodeId,
    /// These voters remain beside the leader.
    voters: Vec<Member>,
    /// These remaining voters have not shown yet that they work.
    missing: Vec<Member>,
    missing_max: usize,
    began: Instant,
    deadline: Instant,
}

impl QuorumCheck {
    /// Calls the voters, because heartbeats do not show one that died a moment ago.
    fn ask(mut self, cx: &Context) -> Step<Changed> {
        let mut asked = self.missing.clone();
        // A call to a machine that is known to be dead would only use up the time.
        asked.retain(|voter| contact(cx, voter).is_none_or(|it| is_recent(cx, it.last_contact_ms)));
        if asked.is_empty() {
            return self.decide(cx);
        }
        let calls = asked.iter().map(|voter| (voter.address.to_string(), Call::Meta)).collect();
        ask_all(calls, cx.time_until(self.deadline)).then(cx, move |cx, responses| {
            for (voter, response) in asked.iter().zip(responses) {
                if is_from(cx, voter, response) && self.replicates(cx, voter) {
                    self.missing.retain(|other| other.id != voter.id);
                }
            }
            self.decide(cx)
        })
    }

    /// A voter may respond to calls and still take no entries, as when its disk is full.
    fn replicates(&self, cx: &Context, voter: &Member) -> bool {
        let (Some(contact), Some(watched)) = (contact(cx, voter), cx.watched()) else {
            return true;
        };
        let advanced_at = watched.node.shared().advanced_at.lock().get(&voter.id).copied();
        // The leader notices progress a little late, so its first sign may predate the check.
        contact.matched.index >= watched.node.applied()
            || advanced_at.is_some_and(|at| at > self.began + RETRY_INTERVAL)
    }

    fn decide(self, cx: &Context) -> Step<Changed> {
        if self.missing.len() <= self.missing_max {
            let needs_election = self.removed == cx.settings.node && self.voters.len() > 1;
            return if needs_election { self.check_election(cx) } else { Step::Done(Ok(())) };
        }
        if !cx.is_leader() {
            return Step::Done(Err(AdminError::NotLeader));
        }
        if cx.now + RETRY_INTERVAL < self.deadline {
            return pause(RETRY_INTERVAL).then(cx, |cx, ()| self.ask(cx));
        }
        let names: Vec<&str> = self.missing.iter().map(|voter| &*voter.id.0).collect();
        Step::Done(Err(AdminError::Invalid(format!(
            "removing node {} would end the quorum, because these voters are unreachable or \
             stalled: {}. Start or remove them first, or send /remove?force to the leader",
            self.removed,
            names.join(", ")
        ))))
    }

    /// Fails if the alarms `link_blocked` show that no voter could succeed this leader.
    fn check_election(self, cx: &Context) -> Step<Changed> {
        let QuorumCheck { removed, mut voters, missing, missing_max, deadline, .. } = self;
        voters.retain(|voter| !missing.contains(voter));
        let question = |it: &Member| (it.address.to_string(), PeerRequest::Links.encode());
        let responses = ask_all(voters.iter().map(question).collect(), cx.time_until(deadline));
        responses.map(cx, move |_, responses| {
            let blocked_peers = |it: &CallResult| HistoryReport::decode(it.as_ref().ok()).blocked;
            let blocked: Vec<_> = responses.iter().map(blocked_peers).collect();
            let is_blocked =
                |from: usize, to: usize| blocked[from].iter().any(|id| *id == *voters[to].id.0);
            let can_win = |at| {
                let lost =
                    (0..voters.len()).filter(|it| is_blocked(at, *it) || is_blocked(*it, at));
                missing.len() + lost.count() <= missing_max
            };
            if (0..voters.len()).any(can_win) {
                return Ok(());
            }
            Err(AdminError::Invalid(format!(
                "removing node {removed} would end the quorum, because the other voters cannot \
                 connect to each other. See their alarms, or send /remove?force to the leader"
            )))
        })
    }
}

/// A leader that was just elected has no contacts yet.
fn contact(cx: &Context, voter: &Member) -> Option<PeerContact> {
    cx.node().contacts().into_iter().find(|contact| *contact.id == *voter.id.0)
}

fn is_recent(cx: &Context, age_ms: u64) -> bool {
    Duration::from_millis(age_ms) < cx.settings.silent_after
}

/// Another node may have the voter's address by now, or the voter may have lost its data.
fn is_from(cx: &Context, voter: &Member, response: CallResult) -> bool {
    let Ok(CallAnswer::Meta(node)) = response else { return false };
    *node.id == *voter.id.0 && node.cluster == Some(cx.node().cluster())
}
