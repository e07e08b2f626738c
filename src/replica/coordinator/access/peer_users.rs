//! The users in whose name another node calls: their rate limit, and their audit lines. Runs on the
//! thread of the connection.

use super::Needs;
use ferrolite_base::auth::{
    AccessControl, AccessDecision, Callers, Credentials, Operation, Origin, Permission,
};
use ferrolite_transport::net::call::{Call, CallAnswer, CallFailure, FailureKind};
use ferrolite_transport::net::{AnswerSender, calling_address};

fn origin() -> Option<Origin> {
    calling_address().map(Origin::of_node)
}

/// As `AccessControl::permits_all`, but wrong passwords count for the calling node.
pub(in crate::coordinator) fn permits(
    access: &AccessControl,
    callers: &Callers,
    operation: Operation,
) -> bool {
    let permits = |caller: &Credentials| {
        let verdict = access.authorize(caller, origin(), operation.needs());
        if let (AccessDecision::Refused, Some(origin)) = (verdict, origin()) {
            access.audit_refusal(caller, origin);
        }
        verdict == AccessDecision::Permitted
    };
    match callers.as_slice() {
        [] => permits(&Credentials::anonymous()),
        callers => callers.iter().all(permits),
    }
}

/// Whether the callers have what a request needs.
pub(in crate::coordinator) fn have(
    access: &AccessControl,
    callers: &Callers,
    needs: Needs,
) -> bool {
    let first = callers.as_slice().first();
    // Checks that do not know the calling node must first pass its rate limit on wrong passwords.
    // A name without a password is no guess.
    let may_guess = |needed: &'static [Permission]| {
        first.filter(|caller| !caller.password().is_empty()).is_none_or(|caller| {
            !matches!(access.authorize(caller, origin(), needed), AccessDecision::Later(_))
        })
    };
    match needs {
        Needs::Voter | Needs::Nothing => true,
        Needs::Operation(operation) => permits(access, callers, operation),
        Needs::PerStatement => may_guess(Operation::Request.needs()),
        _ if !may_guess(&[Permission::Activity]) => false,
        Needs::Activity { is_vouched: true } => {
            access.permits_activity_by_name(first.map_or("", Credentials::username))
        }
        Needs::Activity { is_vouched: false } => access.permits_activity(callers),
        Needs::ActivityOrExecute => {
            access.permits_activity(callers) || access.permits_all(callers, Operation::Execute)
        }
        Needs::SameCredentials => true,
    }
}

/// Logs a change of membership with its response, if this node decides about it.
pub(in crate::coordinator) fn audited(
    access: &AccessControl,
    call: &Call,
    callers: &Callers,
    reply: AnswerSender,
) -> AnswerSender {
    let (event, node) = match call {
        Call::Join(request) => ("join", &request.id),
        Call::Remove { id } | Call::ForceRemove { id } => ("remove", id),
        _ => return reply,
    };
    let Some(origin) = origin() else { return reply };
    let caller = callers.as_slice().first().cloned().unwrap_or_default();
    let line = access.audit(event, &caller, origin).text("node", node);
    AnswerSender::to_function(move |response| {
        match &response {
            CallAnswer::NotLeader { .. }
            | CallAnswer::Failed(CallFailure { kind: FailureKind::NotReady, .. }) => {}
            // A node repeats its call, perhaps for days.
            CallAnswer::Failed(_) => line.word("status", "failed").log_refusal(),
            _ => line.word("status", "done").log(),
        }
        reply.send(response);
    })
}
