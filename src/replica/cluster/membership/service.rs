//! Responds to the calls of other nodes about the membership.

use super::changes::{failed, step_down, wait_committed};
use super::quorum::Removal;
use crate::cluster::histories::neighbours::on_history;
use crate::cluster::identity::ClusterPlan;
use crate::cluster::leadership::successor::on_probe;
use crate::cluster::runtime::jobs::Jobs;
use crate::cluster::runtime::step::{Context, Step};
use crate::coordinator::messages::{HistoryQuestion, PeerRequest};
use crate::node::handle::AdminError;
use ferrolite_transport::net::call::{Call, CallAnswer, refused};
use raft::NodeId;
use std::time::Duration;

/// How long the leader tries to add a node. The node asks again every second.
const JOIN_TIME_MAX: Duration = Duration::from_secs(3);
/// How long the leader tries to remove a node.
const REMOVE_TIME_MAX: Duration = Duration::from_secs(5);

/// Responds to a call from another node, or from this node's own API if it leads.
pub(in crate::cluster) fn handle_call(cx: &Context, jobs: &Jobs, call: Call) -> Step<CallAnswer> {
    match PeerRequest::decode(call) {
        Some(PeerRequest::Plain(call)) => handle_plain_call(cx, jobs, call),
        Some(PeerRequest::History(question)) => on_history(cx, &jobs.suspects, &question),
        Some(PeerRequest::Probe(members)) => on_probe(cx, &members),
        Some(PeerRequest::Links) => on_history(cx, &jobs.suspects, &HistoryQuestion::default()),
        Some(PeerRequest::Reaped(question)) => jobs.reaped.on_reaped(cx, &question),
        Some(PeerRequest::Removable(id)) => on_removable(cx, jobs, &id),
        _ => Step::Done(refused("not a membership request")),
    }
}

/// Refuses unless a removal would change something. That of a node which was removed for its
/// silence keeps it from coming back.
fn on_removable(cx: &Context, jobs: &Jobs, id: &str) -> Step<CallAnswer> {
    if !cx.is_leader() {
        return Step::Done(cx.not_leader());
    }
    let is_member = cx.node().configuration().members.iter().any(|it| *it.id.0 == *id);
    if is_member || jobs.reaped.may_return(cx, id) {
        return Step::Done(CallAnswer::Done);
    }
    // Until then, an earlier removal of the node may be undone.
    wait_committed(cx, cx.now + REMOVE_TIME_MAX)
        .map(cx, |cx, committed| failed(cx, committed.err().unwrap_or(AdminError::NotMember)))
}

fn handle_plain_call(cx: &Context, jobs: &Jobs, call: Call) -> Step<CallAnswer> {
    match call {
        Call::Notify(candidate) => {
            jobs.bootstrapper.on_notify(cx, candidate, cx.now + JOIN_TIME_MAX)
        }
        Call::Promise { founder, cluster, membership } => {
            let plan = ClusterPlan { cluster, membership };
            Step::Done(
                jobs.bootstrapper
                    .handle_bootstrap_call(cx, |state| state.on_promise_request(&founder, plan)),
            )
        }
        Call::Formed { cluster, membership } => Step::Done(match cx.control() {
            Some(control) if control.cluster() == cluster => CallAnswer::Done,
            Some(_) => refused("belongs to another cluster"),
            None => jobs
                .bootstrapper
                .handle_bootstrap_call(cx, |state| state.on_formed(cluster, &membership)),
        }),
        Call::Join(_) if !cx.is_leader() => Step::Done(cx.not_leader()),
        Call::Join(request) => jobs.admission.admit(cx, request, cx.now + JOIN_TIME_MAX),
        Call::Readmit(request) => Step::Done(jobs.removals.on_readmission(&request, cx.now)),
        Call::Remove { id } => {
            jobs.removals.remove(cx, NodeId(id.into()), Removal::Checked, cx.now + REMOVE_TIME_MAX)
        }
        Call::ForceRemove { id } => {
            jobs.removals.remove(cx, NodeId(id.into()), Removal::Forced, cx.now + REMOVE_TIME_MAX)
        }
        Call::StepDown { target, wait } => step_down(cx, target.map(|id| NodeId(id.into())), wait),
        _ => Step::Done(refused("not a membership request")),
    }
}
