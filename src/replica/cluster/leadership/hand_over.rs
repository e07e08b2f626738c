//! The one path of every planned change of the leader: `POST /leader`, a voter of higher priority,
//! a stop, and the removal of the leader. Each runs [`between_transactions`].
//!
//! A leader in trouble does not come here. It calls `NodeHandle::transfer` at once.

use super::successor::{Successor, choose};
use crate::cluster::recovery::survivors::voters;
use crate::cluster::runtime::step::{Context, Step, pause, random, transfer};
use crate::node::NodeHandle;
use crate::node::handle::{AdminError, URGENT_LOCK_IDS};
use ferrolite_base::sys::cancel::Cancel;
use raft::NodeId;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How long an operator's request waits for open transactions.
const TRANSACTION_WAIT_MAX: Duration = Duration::from_secs(5);
/// A removal that has used up that time still waits this long for the write lock.
const LOCK_WAIT_MIN: Duration = Duration::from_secs(1);
/// How long a transfer may take. A target that has not taken over by then is unlikely to.
pub(super) const TRANSFER_TIME_MAX: Duration = Duration::from_secs(3);
/// An operator wants to know the outcome, and waits longer for it.
const OUTCOME_WAIT_MAX: Duration = Duration::from_secs(10);
/// A free lock is granted within this time, which is far less than the interval of a poll.
const GRANT_TIME: Duration = Duration::from_millis(1);

/// The new leader.
type Transferred = Result<NodeId, AdminError>;

/// Hands over to `target`, or to the best voter, because an operator has asked for it.
pub(in crate::cluster) fn on_request(cx: &Context, target: Option<NodeId>) -> Step<Transferred> {
    let until = cx.now + TRANSACTION_WAIT_MAX;
    let successor = target.map_or_else(|| choose(cx, cx.now), |it| Step::Done(Successor::Node(it)));
    successor.then(cx, move |cx, successor| {
        between_transactions(cx, until, Cancel::default(), |cx, _| {
            transfer_to(cx, successor.id(), OUTCOME_WAIT_MAX)
        })
    })
}

/// Hands over before this node stops. If all other voters are stopping too, it stays the leader,
/// unless the caller knows a `fallback` that will outlast it.
pub(crate) fn before_stop(
    cx: &Context,
    until: Instant,
    skip: Cancel,
    fallback: Option<NodeId>,
) -> Step<()> {
    if !can_hand_over(cx) {
        return Step::Done(());
    }
    log::info!(target: "rqlited", "stepping down as Leader before shutdown");
    // In a rolling restart, the best voter has only just become ready, and may not be fit yet.
    choose(cx, cx.now + cx.settings.silent_after / 2).then(cx, move |cx, successor| {
        let successor = match (successor, fallback) {
            (Successor::AllStop, Some(voter)) => Successor::Node(voter),
            (Successor::AllStop, None) => {
                log::info!(target: "store", "the other voters are stopping too: this node stays the leader");
                return Step::Done(());
            }
            (successor, _) => successor,
        };
        between_transactions(cx, until, skip, |cx, _| {
            let is_named = successor != Successor::Any;
            transfer_to(cx, successor.id(), TRANSFER_TIME_MAX).then(cx, move |cx, leader| {
                match leader.is_err() && is_named {
                    true => transfer_to(cx, None, TRANSFER_TIME_MAX).map(cx, |_, _| ()),
                    false => Step::Done(()),
                }
            })
        })
    })
}

/// Runs the `removal` of this leader, at whose end Raft names a successor. A removed node reaches
/// no leader, so it first waits for all its open transactions, also those without the write lock.
pub(in crate::cluster) fn by_removal<T: 'static>(
    cx: &Context,
    deadline: Instant,
    removal: impl FnOnce(&Context) -> Step<T> + Send + 'static,
) -> Step<T> {
    let Some(node) = leader_with_peers(cx) else { return removal(cx) };
    let until = deadline.min(cx.now + TRANSACTION_WAIT_MAX);
    let (open, watched) = (open_transactions(&node), node.clone());
    let ended = cx.wait_until(until, move |_| open_transactions(&watched).is_disjoint(&open));
    let removed = ended.then(cx, move |cx, _| {
        let until = until.max(cx.now + LOCK_WAIT_MIN);
        between_transactions(cx, until, Cancel::default(), |cx, _| removal(cx))
    });
    removed.map(cx, move |_, result| {
        node.shared().expect_no_transfer();
        result
    })
}

fn open_transactions(node: &NodeHandle) -> BTreeSet<u64> {
    node.shared().activity.transactions().iter().map(|it| it.serial).collect()
}

/// Whether this node leads, and there is another voter.
fn can_hand_over(cx: &Context) -> bool {
    cx.is_leader() && voters(&cx.node().configuration().members).count() > 1
}

fn leader_with_peers(cx: &Context) -> Option<NodeHandle> {
    cx.watched().filter(|_| can_hand_over(cx)).map(|it| it.node.clone())
}

/// Transfers the leadership to `target`, or to the voter with the longest log.
pub(super) fn transfer_to(
    cx: &Context,
    target: Option<NodeId>,
    timeout: Duration,
) -> Step<Transferred> {
    transfer(target, timeout).map(cx, |_, outcome| {
        match &outcome {
            Some(Ok(leader)) => log::info!(target: "store", "node {leader} is now the leader"),
            Some(Err(error)) => {
                log::warn!(target: "store", "the leadership transfer failed: {error}")
            }
            None => log::warn!(target: "store", "the leadership transfer timed out"),
        }
        outcome.unwrap_or(Err(AdminError::Unknown))
    })
}

/// Runs `body` when this node holds the write lock, or has given up at `until` or for `skip`. Its
/// argument says whether the node holds the lock.
///
/// A change of the leader takes the write lock from its holder, whose commit may then conflict. So
/// a leader first takes the lock itself. From the start, requests expect the change: they wait for
/// the next leader, and writes get a request id so that they can be sent there.
pub(super) fn between_transactions<T: 'static>(
    cx: &Context,
    until: Instant,
    skip: Cancel,
    body: impl FnOnce(&Context, bool) -> Step<T> + Send + 'static,
) -> Step<T> {
    let Some(node) = leader_with_peers(cx) else { return body(cx, false) };
    log::info!(target: "store", "waiting for the write lock, to transfer the leadership");
    let leader = node.clone();
    let announced = cx.wait_until(until, move |_| {
        leader.shared().expect_transfer();
        leader.shared().leadership.unrepeatable_writes.try_write().is_some()
    });
    announced.then(cx, |_, _| random()).then(cx, move |cx, random| {
        let id = random.unwrap_or_default() as u64 | URGENT_LOCK_IDS;
        let response = Arc::new(OnceLock::new());
        let responded = Arc::clone(&response);
        node.acquire_write_lock(id, Box::new(move |_| _ = responded.set(())));
        let leader = node.clone();
        let is_granted = move |_: &Context| {
            leader.shared().expect_transfer();
            leader.hold_write_lock(id);
            let has_lock = response.get().map(|()| leader.is_write_lock_of(id));
            has_lock.or(skip.is_cancelled().then_some(false))
        };
        let granted = pause(GRANT_TIME).then(cx, move |cx, ()| cx.poll(until, is_granted));
        let done = granted.then(cx, |cx, it| body(cx, it == Some(true)));
        done.map(cx, move |_, result| {
            node.keep_write_lock(id, false);
            result
        })
    })
}
