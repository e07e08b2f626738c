//! The routes of `/db/outbox`, by which the programs on a device use its outbox.

use super::body;
use crate::engine::Response;
use crate::front::ApiCall;
use crate::params::{self, Flag};
use crate::reply::{self, ApiReply};
use crate::router::{OUTBOX, OUTBOX_ID, OUTBOX_RETRY};
use crate::statements::has_blob_literal;
use crate::{handlers, headers};
use ferrolite_base::auth::Operation;
use ferrolite_base::telemetry::metrics::text::Text;
use ferrolite_base::text::time;
use ferrolite_services::edge::outbox::batch::BODY_BYTES_MAX;
use ferrolite_services::edge::outbox::{IdempotencyKey, Outbox, OutboxError, StoredWrite};
use ferrolite_sql::json as encoding;
use serde_json::{Value, json};

pub(crate) fn serve(mut call: ApiCall, reply: ApiReply) {
    let Some(outbox) = &call.api.outbox.clone() else {
        return reply.send(refusal(OutboxError::Off));
    };
    // The cluster runs the writes as the device's user, so it would not enforce a local role.
    if call.api.access.grants(&call.caller.clone().into(), Operation::Execute) != Ok(None) {
        let text = "permission denied: the outbox needs the permission \"execute\"";
        return reply.send(reply::text_error(401, text));
    }
    let response = match call.route.path {
        OUTBOX if call.request.method == "GET" => list(outbox, &call),
        OUTBOX => accept(outbox, &mut call),
        OUTBOX_RETRY => retry(outbox, &call),
        _ => delete(outbox, &call),
    };
    reply.send(response.unwrap_or_else(|refusal| refusal));
}

fn respond(call: &ApiCall, status: u16, value: &Value) -> Response {
    let text = value.to_string().into_bytes();
    let text = if call.params.has(Flag::Pretty) { encoding::indent(&text) } else { text };
    reply::body(status, headers::JSON, text)
}

fn refusal(error: OutboxError) -> Response {
    let status = match error {
        OutboxError::BadSql(_) => 400,
        OutboxError::Off | OutboxError::NoSuchWrite => 404,
        OutboxError::StillWaiting => 409,
        OutboxError::KeyReused => 422,
        OutboxError::Full | OutboxError::DiskFull => 507,
        // The write may be stored, and clients would send it again after 503.
        OutboxError::DiskFailed(_) | OutboxError::Sqlite(_) | OutboxError::Io(_) => 500,
        _ => 503,
    };
    reply::text_error(status, error)
}

fn accept(outbox: &Outbox, call: &mut ApiCall) -> Result<Response, Response> {
    if call.request.body.len() > BODY_BYTES_MAX as u64 {
        return Err(reply::text_error(413, body::BadBody::TooLarge));
    }
    let json = if handlers::is_plain_text(call) {
        let script = handlers::json_or_plain_statements(call)?;
        Value::from_iter(script.into_iter().map(|it| it.sql)).to_string().into_bytes()
    } else {
        handlers::body(call)?
    };
    let refusal_of = |error| crate::explain::bad_list(reply::text_error(400, error), &json);
    let statements = body::parse(&json).map_err(refusal_of)?;
    // This only checks the headers: the keys of an outbox have no lifetime.
    handlers::idempotency_key(call)?;
    let key = call.request.headers.get("idempotency-key").map(|name| {
        IdempotencyKey::new(name, call.api.access.key_owner(&call.caller.clone().into()), &json)
    });
    let is_text = call.params.is_strict && has_blob_literal(&statements);
    let json = if is_text { body::prefixed(&json) } else { json };
    if json.len() > BODY_BYTES_MAX {
        return Err(reply::text_error(413, body::BadBody::TooLarge));
    }
    let id = outbox.accept(&json, &statements, key.as_ref()).map_err(refusal)?;
    Ok(respond(call, 202, &json!({"id": id})))
}

fn list(outbox: &Outbox, call: &ApiCall) -> Result<Response, Response> {
    let after = params::pairs(&call.request.query).find(|(name, _)| name == "after");
    let after = after.map_or(Ok(0), |(_, id)| id.parse());
    let after = after.map_err(|_| reply::text_error(400, "after must be the id of a write"))?;
    let writes = outbox.list(after).map_err(refusal)?;
    let mut page = json!(outbox.counts());
    page["writes"] = writes.into_iter().map(listed).collect();
    Ok(respond(call, 200, &page))
}

/// The body is shown as a string, because a damaged one may be no JSON.
fn listed(write: StoredWrite) -> Value {
    let mut item = json!({
        "id": write.id,
        "state": if write.error.is_some() { "rejected" } else { "waiting" },
        "time": time::utc_us(write.time_us),
        "body": String::from_utf8_lossy(&body::as_sent(&write.body)),
    });
    if let Some(error) = write.error {
        item["error"] = error.into();
    }
    item
}

fn retry(outbox: &Outbox, call: &ApiCall) -> Result<Response, Response> {
    let queued = outbox.retry().map_err(refusal)?;
    Ok(respond(call, 200, &json!({"queued": queued})))
}

fn delete(outbox: &Outbox, call: &ApiCall) -> Result<Response, Response> {
    let id = call.request.path.strip_prefix(OUTBOX_ID).and_then(|id| id.parse().ok());
    id.ok_or(OutboxError::NoSuchWrite).and_then(|id| outbox.delete(id)).map_err(refusal)?;
    Ok(respond(call, 200, &json!({"deleted": true})))
}

/// The metrics from the part `outbox` of `/status`.
pub(crate) fn metrics(text: &mut Text, status: &Value) {
    let name = "ferrolite_outbox_writes";
    text.family(name, "gauge", "Writes in the outbox of this edge replica, by state.");
    for state in ["waiting", "rejected"] {
        text.sample(name, &[("state", state)], &status[state]);
    }
    text.gauge("ferrolite_outbox_bytes", "The part of -outbox that is in use.", &status["bytes"]);
}
