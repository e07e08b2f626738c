//! `GET /db/activity` lists what runs in the cluster. `DELETE /db/activity/ID` cancels one of it,
//! and `DELETE /db/activity` the caller's own request with the same `Idempotency-Key`.
//!
//! It never blocks: while all workers are busy, the spare one runs it.

use super::idempotency_key;
use super::nodes::finish;
use crate::engine::Response;
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};
use crate::router::ACTIVITY_ID;
use crate::{errors, params};
use ferrolite_base::auth::{Callers, Origin};
use ferrolite_replica::coordinator::activity::{CancelOutcome, CancelTarget, RESPONSE_TIME};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT_MAX: Duration = Duration::from_secs(60);

const TEXT_WAITING: &str = "this write cannot be cancelled yet: it waits for the write lock or for \
                            earlier writes, and will be applied. Cancel those, or cancel it once \
                            it is being applied";

pub(crate) fn handle(call: ApiCall, mut reply: ApiReply) {
    if call.request.method == "GET" {
        return list(call, reply);
    }
    let path = params::decode_path(&call.request.path).unwrap_or_default();
    let wanted = match (path.strip_prefix(ACTIVITY_ID), idempotency_key(&call).map(|(key, _)| key))
    {
        (Some(id), _) => {
            reply.audit.add("id", id);
            CancelTarget::Id(id.to_owned())
        }
        (None, Ok(Some(key))) if has_wrong_password(&call) => CancelTarget::KeyOnThisNode(key),
        (None, Ok(Some(key))) => CancelTarget::OwnKey(key),
        (None, Ok(None)) => {
            let text = "name an id in the path, or send the Idempotency-Key of your own request";
            return reply.send(reply::text_error(400, text));
        }
        (None, Err(response)) => return reply.send(response),
    };
    let callers = match wanted {
        CancelTarget::Id(_) => vouched(&call),
        _ => call.caller.clone().into(),
    };
    call.api
        .coordinator
        .cancel_activity(wanted, callers, move |verdict| reply.send(response(verdict)));
}

fn list(call: ApiCall, reply: ApiReply) {
    let has_timeout = call.request.query.split('&').any(|pair| pair.starts_with("timeout="));
    let timeout = if has_timeout { call.params.timeout.min(TIMEOUT_MAX) } else { RESPONSE_TIME };
    let callers = vouched(&call);
    let coordinator = call.api.coordinator.clone();
    let done = Box::new(move |document: Result<Value, _>| {
        reply.send_with(move || match document {
            Ok(document) => reply::json(finish(&call, document.to_string().into_bytes())),
            Err(error) => errors::admin_endpoint(&call, &error, "activity: "),
        });
    });
    coordinator.activity(&callers, timeout, done);
}

/// The user `*` lets such a client in.
fn has_wrong_password(call: &ApiCall) -> bool {
    let access = &call.api.access;
    let origin = Origin::new(call.request.peer.ip());
    access.is_on() && !call.caller.is_anonymous() && !access.knows(&call.caller, origin)
}

/// Other nodes get only the name, and believe it.
fn vouched(call: &ApiCall) -> Callers {
    let is_known = call.api.access.is_on() && !has_wrong_password(call);
    if is_known { call.caller.clone().into() } else { Callers::default() }
}

fn response(verdict: CancelOutcome) -> Response {
    match verdict {
        CancelOutcome::Cancelled => reply::json(r#"{"cancelled":true}"#),
        CancelOutcome::NotRunning => {
            reply::text_error(404, "no such statement or transaction is running")
        }
        CancelOutcome::Waiting(_) => reply::text_error(409, TEXT_WAITING),
        CancelOutcome::Impossible(why) => reply::text_error(409, why),
        CancelOutcome::Unavailable(why) => reply::text_error(503, why),
    }
}
