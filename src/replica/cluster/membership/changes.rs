//! What all membership changes on the leader have in common, and the transfer of the leadership.
//! Each has a deadline. Changes wait for each other, because Raft makes one at a time.

use super::quorum;
use crate::cluster::leadership::hand_over;
use crate::cluster::recovery::peers_json::shown;
use crate::cluster::runtime::step::{self, Context, POLL_INTERVAL, Step, detach, pause};
use crate::node::handle::AdminError;
use ferrolite_base::config::address::split_host_port;
use ferrolite_transport::net::call::{CallAnswer, CallFailure, FailureKind, refused};
use raft::{Change, NodeId};
use std::time::Instant;

/// The result of a change or of a check before it.
pub(in crate::cluster) type Changed = Result<(), AdminError>;

/// Makes changes when no others run, if this node still leads then.
pub(super) fn as_leader(
    cx: &Context,
    deadline: Instant,
    changes: impl FnOnce(&Context) -> Step<Changed> + Send + 'static,
) -> Step<Changed> {
    let body = |cx: &Context| match cx.is_leader() {
        true => changes(cx),
        false => Step::Done(Err(AdminError::NotLeader)),
    };
    cx.exclusively(deadline, body).map(cx, |_, it| it.unwrap_or(Err(AdminError::NotReady)))
}

/// Checks that the host of an address can be resolved before the deadline. An empty host means
/// the own machine and is allowed.
pub(in crate::cluster) fn resolve(cx: &Context, address: &str, deadline: Instant) -> Step<Changed> {
    let host = split_host_port(address).map_or(address, |(host, _)| host).to_owned();
    if host.is_empty() {
        return Step::Done(Ok(()));
    }
    step::resolve(address.to_owned(), deadline).map(cx, move |_, found| {
        found.map_err(|why| AdminError::Invalid(format!("failed to resolve {host}: {why}")))
    })
}

/// Transfers the leadership to a node, or to any voter. Without `wait`, the transfer is only
/// started and a failure is not reported. But a target that cannot lead is refused at once.
pub(crate) fn step_down(cx: &Context, target: Option<NodeId>, wait: bool) -> Step<CallAnswer> {
    if !cx.is_leader() {
        return Step::Done(cx.not_leader());
    }
    if let Some(target) = &target {
        if *target == cx.settings.node {
            return Step::Done(refused("cannot step down to the current Leader"));
        }
        if !cx.node().configuration().members.iter().any(|member| member.id == *target) {
            return Step::Done(refused("node not found in cluster"));
        }
    }
    let transfer = hand_over::on_request(cx, target)
        .map(cx, |cx, leader| leader.map_or_else(|error| failed(cx, error), |_| CallAnswer::Done));
    if wait { transfer } else { detach(transfer).map(cx, |_, ()| CallAnswer::Done) }
}

/// Removes a node, unless that would end the quorum. Succeeds if it is not a member.
pub(in crate::cluster) fn remove_member(
    cx: &Context,
    id: NodeId,
    deadline: Instant,
) -> Step<Changed> {
    quorum::check_without(cx, &id, deadline)
        .and_then(cx, move |cx, ()| remove_unchecked(cx, id, deadline))
}

pub(super) fn remove_unchecked(cx: &Context, id: NodeId, deadline: Instant) -> Step<Changed> {
    let mut left = cx.node().configuration().members;
    left.retain(|member| member.id != id);
    let removal = change(cx, Change::Remove(id.clone()), deadline);
    removal.then(cx, move |cx, outcome| match outcome {
        Err(AdminError::NotMember) => Step::Done(Ok(())),
        Err(AdminError::LastVoter) => Step::Done(Err(AdminError::Invalid(format!(
            "need at least one voter in configuration: {}",
            shown(&left)
        )))),
        Err(AdminError::NotLeader) if id != cx.settings.node => Step::Done(outcome),
        // A leader that removes itself may step down before it sees the entry committed.
        Err(error @ (AdminError::Unknown | AdminError::NotLeader)) => {
            let is_removed = move |cx: &Context| {
                let now = cx.node().configuration();
                now.committed && now.members.iter().all(|it| it.id != id)
            };
            cx.wait_until(deadline, is_removed)
                .map(cx, |_, is_removed| if is_removed { Ok(()) } else { Err(error) })
        }
        outcome => Step::Done(outcome),
    })
}

/// Makes a change and waits until it is committed. Tries again while another change is running.
pub(in crate::cluster) fn change(cx: &Context, wanted: Change, deadline: Instant) -> Step<Changed> {
    step::change(wanted.clone(), deadline).then(cx, move |cx, outcome| match outcome {
        Err(AdminError::NotReady) if cx.now + POLL_INTERVAL < deadline => {
            pause(POLL_INTERVAL).then(cx, move |cx, ()| change(cx, wanted, deadline))
        }
        outcome => Step::Done(outcome),
    })
}

/// Waits until the current membership is committed. Before that it may still change back.
pub(super) fn wait_committed(cx: &Context, deadline: Instant) -> Step<Changed> {
    let outcome = |cx: &Context| {
        if !cx.is_leader() {
            return Some(Err(AdminError::NotLeader));
        }
        if cx.node().configuration().committed { Some(Ok(())) } else { None }
    };
    cx.poll(deadline, outcome).map(cx, |_, it| it.unwrap_or(Err(AdminError::NotReady)))
}

pub(in crate::cluster) fn failed(cx: &Context, error: AdminError) -> CallAnswer {
    let kind = match error {
        AdminError::NotLeader => return cx.not_leader(),
        AdminError::NotReady => FailureKind::NotReady,
        AdminError::Unknown => FailureKind::Unknown,
        AdminError::AlreadyMember
        | AdminError::NotMember
        | AdminError::LastVoter
        | AdminError::Invalid(_)
        | AdminError::Failed(_) => FailureKind::Refused,
    };
    CallAnswer::Failed(CallFailure { kind, text: error.to_string() })
}
