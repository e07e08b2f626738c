//! The users in whose name another node calls: their rate limit, and their audit lines. Runs on the
//! thread of the connection.

use ferrolite_base::auth::{
    AccessControl, AccessDecision, Callers, Credentials, Operation, Origin, Permission,
};
use ferrolite_transport::net::call::{
    Call, CallAnswer, CallFailure, CallWithCredentials, FailureKind,
};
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

/// Whether a call passes the rate limit on wrong passwords. Some calls are authorized only later,
/// where the calling node is not known, so the limit is applied here.
pub(in crate::coordinator) fn may_guess(
    access: &AccessControl,
    call: &CallWithCredentials,
) -> bool {
    let Some(caller) = call.callers.as_slice().first() else { return true };
    let check = |operation: Operation| access.authorize(caller, origin(), operation.needs());
    let verdict = match call.call {
        // Only the name is sent, which is no guess.
        _ if caller.password().is_empty() => return true,
        Call::Stream(_) => check(Operation::Request),
        Call::Activity(_) => access.authorize(caller, origin(), &[Permission::Activity]),
        _ => return true,
    };
    !matches!(verdict, AccessDecision::Later(_))
}

/// Logs a change of membership with its response, if this node decides about it.
pub(in crate::coordinator) fn audited(
    access: &AccessControl,
    call: &CallWithCredentials,
    reply: AnswerSender,
) -> AnswerSender {
    let (event, node) = match &call.call {
        Call::Join(request) => ("join", &request.id),
        Call::Remove { id } | Call::ForceRemove { id } => ("remove", id),
        _ => return reply,
    };
    let Some(origin) = origin() else { return reply };
    let caller = call.callers.as_slice().first().cloned().unwrap_or_default();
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
