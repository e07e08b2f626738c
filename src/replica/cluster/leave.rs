//! What a node does for its cluster at a graceful stop: it leaves the cluster, or transfers the
//! leadership. This runs before the network and the node are stopped, for a limited time.

use super::ask::RequestError;
use super::step::{Answer, Context, Step, pause, transfer};
use super::survivors::voters;
use crate::net::call::{Call, CallAnswer};
use raft::Member;
use std::time::{Duration, Instant};

/// The number of attempts to leave, the pause between two, and the time for all of them.
const LEAVE_TRIES: u32 = 5;
const LEAVE_PAUSE: Duration = Duration::from_millis(250);
pub const LEAVE_TIME_MAX: Duration = Duration::from_secs(10);
/// The timeout of each step of an attempt, so that a failed step leaves time for another attempt.
/// The steps are: find the leader, ask it, see that the removal is done.
const STEP_TIME_MAX: Duration = Duration::from_secs(3);
/// How long the leadership transfer may take. A target that has not taken over by then will not.
const HAND_OVER_TIME_MAX: Duration = Duration::from_secs(3);
/// How long the node waits to see its removal in its own log.
const SEEN_TIME_MAX: Duration = Duration::from_secs(1);

const REMOVE: &str = "cluster-remove";

/// The error says why the node is still a member.
type Left = Result<(), RequestError>;

impl Context<'_> {
    /// See [`Cluster::leave`](super::Cluster::leave).
    pub(crate) fn leave(&self) -> Step<Left> {
        log::info!(target: "rqlited", "initiating removal of this node from cluster before shutdown");
        self.leave_by(self.now + LEAVE_TIME_MAX, LEAVE_TRIES)
    }

    fn leave_by(&self, deadline: Instant, tries: u32) -> Step<Left> {
        if self.is_last_voter() {
            log::info!(target: "rqlited", "no other voter is left: this node stays in its cluster, and keeps the data for it");
            return Step::Done(Ok(()));
        }
        if let Some(control) = self.control() {
            self.removals.stay_out(control.cluster());
        }
        self.try_to_leave(deadline).then(self, move |cx, left| {
            let Err(why) = left else {
                log::info!(target: "rqlited", "removed this node successfully from cluster before shutdown");
                return Step::Done(Ok(()));
            };
            log::warn!(target: REMOVE, "failed to remove this node: {why}");
            if tries == 1 {
                return Step::Done(Err(why));
            }
            pause(LEAVE_PAUSE).then(cx, move |cx, ()| match cx.now < deadline {
                true => cx.leave_by(deadline, tries - 1),
                false => Step::Done(Err(why)),
            })
        })
    }

    fn members(&self) -> Vec<Member> {
        self.control().map(|control| control.configuration().members).unwrap_or_default()
    }

    fn is_last_voter(&self) -> bool {
        voters(&self.members()).map(|voter| &voter.id).eq([&self.settings.node])
    }

    fn try_to_leave(&self, deadline: Instant) -> Step<Left> {
        let step_end = move |cx: &Context| deadline.min(cx.now + STEP_TIME_MAX);
        let leader = self.poll(step_end(self), |cx| cx.control()?.leader());
        let removed = leader.then(self, move |cx, leader| match leader {
            Some(leader) if leader.id == *cx.settings.node.0 => {
                cx.remove(cx.settings.node.clone(), step_end(cx)).map(cx, |_, it| is_done(Ok(it)))
            }
            Some(leader) => cx.ask_to_remove(leader.address),
            // A node that was already removed may not hear who leads. The other members know.
            None => cx.ask_any_to_remove(cx.members().into_iter()),
        });
        // The leader says that the removal is committed. Wait a moment until this node sees it too,
        // which is good for its log. But a removed node no longer gets every entry, so this
        // may not happen.
        removed.and_then(self, move |cx, ()| {
            let is_gone = |cx: &Context| {
                cx.members().iter().all(|it| it.id != cx.settings.node).then_some(())
            };
            cx.poll(deadline.min(cx.now + SEEN_TIME_MAX), is_gone).map(cx, |_, _| Ok(()))
        })
    }

    /// Asks a node, and then the leader that it names.
    fn ask_to_remove(&self, address: String) -> Step<Left> {
        let call = Call::Remove { id: self.settings.node.to_string() };
        self.ask(&address, call.clone(), STEP_TIME_MAX).then(self, move |cx, answer| match answer {
            Ok(CallAnswer::NotLeader { leader: Some(leader) }) if leader.address != address => {
                cx.ask(&leader.address, call, STEP_TIME_MAX).map(cx, |_, answer| is_done(answer))
            }
            answer => Step::Done(is_done(answer)),
        })
    }

    fn ask_any_to_remove(&self, mut members: std::vec::IntoIter<Member>) -> Step<Left> {
        let Some(other) = members.find(|member| member.id != self.settings.node) else {
            return Step::Done(Err(RequestError::NoLeader("leader not found")));
        };
        self.ask_to_remove(other.address.to_string()).then(self, |cx, left| match left {
            Ok(()) => Step::Done(Ok(())),
            Err(_) => cx.ask_any_to_remove(members),
        })
    }

    /// See [`Cluster::hand_over`](super::Cluster::hand_over).
    pub(crate) fn hand_over(&self) -> Step<()> {
        if !self.is_leader() || self.members().len() < 2 {
            return Step::Done(());
        }
        log::info!(target: "rqlited", "stepping down as Leader before shutdown");
        transfer(None, HAND_OVER_TIME_MAX).map(self, |_, outcome| match outcome {
            Some(Ok(leader)) => log::info!(target: "store", "node {leader} is now the leader"),
            Some(Err(error)) => {
                log::warn!(target: "store", "the leadership transfer failed: {error}")
            }
            None => log::warn!(target: "store", "the leadership transfer timed out"),
        })
    }
}

fn is_done(answer: Answer) -> Left {
    match answer {
        Ok(CallAnswer::Done) => Ok(()),
        other => Err(other.into()),
    }
}
