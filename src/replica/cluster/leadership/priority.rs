//! A leader hands over to the fit voter with the highest `-raft-leader-priority` above its own.
//! While it knows no voter of higher priority, it sends nothing. Thread `priority`.

use super::hand_over::{TRANSFER_TIME_MAX, between_transactions, transfer_to};
use super::successor::first_connected;
use crate::cluster::Watched;
use crate::cluster::runtime::step::{Context, Step, sleep, survey};
use crate::node::leadership::candidates::{Among, Candidate};
use crate::node::leadership::{Backoff, Leadership};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_transport::net::Fitness;
use raft::{Member, NodeId, Suffrage};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
const LOCK_WAIT_MAX: Duration = Duration::from_secs(2);
/// A load is taken to go on for this long after each of its parts.
const LOAD_PAUSE_MAX: Duration = Duration::from_secs(10);
const LONG_WRITE: Duration = Duration::from_millis(500);
const TEXT_LOCKED: &str = "a transaction holds the write lock";

#[derive(Default)]
pub(in crate::cluster) struct PriorityWatch {
    /// A voter waits here after a failed transfer.
    backoffs: BTreeMap<NodeId, Backoff>,
    /// The holder of the write lock at the last check, or 0.
    holder: u64,
}

impl PriorityWatch {
    pub fn wait(self, cx: &Context) -> Step<()> {
        sleep(INTERVAL).then(cx, |cx, ()| {
            if cx.is_cancelled {
                leadership(cx).is_stopping.store(true, Ordering::Release);
                return Step::Done(());
            }
            survey(Among::Better).then(cx, |cx, candidates| self.check(cx, candidates))
        })
    }

    fn wait_because(self, cx: &Context, reason: Option<String>) -> Step<()> {
        *leadership(cx).reason.lock() = reason;
        self.wait(cx)
    }

    fn check(mut self, cx: &Context, candidates: Vec<Candidate>) -> Step<()> {
        let holder = watched(cx).node.shared().write_lock.holder.load(Ordering::Relaxed);
        let is_held_long = std::mem::replace(&mut self.holder, holder) == holder && holder != 0;
        let objections: Vec<_> = candidates.iter().map(|it| self.objection(cx, it)).collect();
        let eligible = candidates.into_iter().zip(&objections).filter(|(_, it)| it.is_none());
        let eligible: Vec<_> = eligible.map(|(candidate, _)| candidate).collect();
        let Some(best) = eligible.first() else {
            let reason = objections.into_iter().flatten().reduce(|all, it| format!("{all}; {it}"));
            return self.wait_because(cx, reason);
        };
        // An idle transaction would lose the lock if this node kept waiting in its queue.
        if let Some(why) = obstacle(cx).or(is_held_long.then_some(TEXT_LOCKED)) {
            return self.wait_because(cx, Some(format!("node {} is fit, but {why}", best.id)));
        }
        first_connected(cx, eligible).then(cx, |cx, found| match found {
            Ok(best) => self.attempt(cx, best),
            Err(why) => self.wait_because(cx, Some(why)),
        })
    }

    fn attempt(mut self, cx: &Context, best: Candidate) -> Step<()> {
        yield_to(cx, best.id.clone()).then(cx, move |cx, attempt| {
            if attempt.as_ref().is_ok_and(|new| new.as_ref() != Some(&best.id)) {
                self.backoffs.entry(best.id.clone()).or_default().fail(cx.now);
            }
            let reason = attempt.err().map(|why| format!("node {} is fit, but {why}", best.id));
            self.wait_because(cx, reason)
        })
    }

    /// Says why the candidate is not to lead yet.
    fn objection(&mut self, cx: &Context, candidate: &Candidate) -> Option<String> {
        let Candidate { id, fitness, .. } = candidate;
        let backoff = self.backoffs.entry(id.clone()).or_default();
        let wait = match fitness {
            Fitness::Fit => backoff.left(cx.now),
            Fitness::Waiting(wait) => backoff.left(cx.now).max(*wait),
            Fitness::Unfit(why) => return Some(format!("node {id} {why}")),
        };
        let seconds = wait.as_millis().div_ceil(1000);
        (seconds > 0).then(|| format!("node {id} must stay fit for another {seconds}s"))
    }
}

/// Returns the new leader, if there is one. The error says why no transfer was begun.
fn yield_to(cx: &Context, target: NodeId) -> Step<Result<Option<NodeId>, &'static str>> {
    between_transactions(cx, cx.now + LOCK_WAIT_MAX, Cancel::default(), |cx, has_lock| {
        if let Some(why) = obstacle(cx).or((!has_lock).then_some(TEXT_LOCKED)) {
            return Step::Done(Err(why));
        }
        log::info!(target: "store", "node {target} has a higher -raft-leader-priority");
        leadership(cx).is_yielding.store(true, Ordering::Release);
        transfer_to(cx, Some(target), TRANSFER_TIME_MAX).map(cx, |cx, leader| {
            leadership(cx).is_yielding.store(false, Ordering::Release);
            Ok(leader.ok())
        })
    })
}

/// Says what a change of the leader would disturb now.
fn obstacle(cx: &Context) -> Option<&'static str> {
    let Watched { node, profiles, .. } = watched(cx);
    let state = node.shared();
    let membership = cx.node().configuration();
    // A learner that has died must not hold the leadership here for ever.
    let is_joining =
        |it: &Member| it.suffrage == Suffrage::Learner && !state.stalled.lock().contains(&it.id);
    let engine = profiles.own()?.engine;
    let has_other_engine =
        |it: &Member| profiles.known(&it.id).is_some_and(|it| it.engine != engine);
    if cx.is_cancelled {
        Some("the leader is stopping")
    } else if !membership.committed || membership.members.iter().any(is_joining) {
        Some("the membership is changing")
    } else if membership.members.iter().any(has_other_engine) {
        // The leader's results win while the versions are mixed.
        Some("the nodes run different versions of SQLite")
    } else if state.leadership.loaded_at.lock().is_some_and(|at| cx.now < at + LOAD_PAUSE_MAX) {
        Some("a load is running")
    } else {
        let is_long = state.applying.undecided_statement().is_some()
            || state.applying.current().is_some_and(|it| cx.now > it.entry_since + LONG_WRITE);
        is_long.then_some("a long write is running")
    }
}

fn watched<'a>(cx: &'a Context) -> &'a Watched {
    cx.watched().expect("the watch starts only with a running node")
}

fn leadership<'a>(cx: &'a Context) -> &'a Leadership {
    &watched(cx).node.shared().leadership
}
