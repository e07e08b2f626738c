//! `/leader`: shows the leader (`GET`), or makes it hand over its leadership (`POST`).

use super::nodes::{finish, write};
use super::{SMALL_BODY_BYTES_MAX, admin_options};
use crate::engine::Response;
use crate::front::ApiCall;
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use crate::{errors, headers};
use ferrolite_base::text::quote;
use ferrolite_replica::coordinator::Error;
use ferrolite_replica::coordinator::routing::peers::NodeReport;
use serde_json::Value;

pub fn handle(call: ApiCall, reply: ApiReply) {
    if call.request.method == "GET" { show(call, reply) } else { step_down(call, reply) }
}

fn show(call: ApiCall, reply: ApiReply) {
    let coordinator = call.api.coordinator.clone();
    let timeout = call.params.leader_timeout();
    let done = Box::new(move |report: Result<NodeReport, Error>| {
        reply.send_with(move || match report {
            Ok(report) => {
                let mut out = Vec::new();
                write(&report, false, &mut out);
                reply::json(finish(&call, out))
            }
            Err(error) => errors::admin_endpoint(&call, &error, ""),
        });
    });
    coordinator.leader_report(timeout, done);
}

fn step_down(mut call: ApiCall, reply: ApiReply) {
    let target = match target(&mut call) {
        Ok(target) => target,
        Err(response) => return reply.send(response),
    };
    let coordinator = call.api.coordinator.clone();
    let wait = call.params.has(Flag::Wait);
    let options = admin_options(&call);
    let done = Box::new(move |outcome| reply.send_with(move || stepped_down(&call, outcome)));
    coordinator.step_down(target.as_deref(), wait, &options, done);
}

fn stepped_down(call: &ApiCall, outcome: Result<Option<String>, Error>) -> Response {
    match outcome {
        Ok(leader) => {
            let served_by = leader.as_deref().unwrap_or(&call.api.config.http.adv_addr);
            let response = reply::with(reply::empty(200), headers::CONTENT_TYPE, headers::JSON);
            reply::with(response, headers::SERVED_BY, served_by)
        }
        Err(error @ Error::Redirect { .. }) => reply::with(
            errors::admin_endpoint(call, &error, ""),
            headers::CONTENT_TYPE,
            headers::JSON,
        ),
        Err(error) => errors::admin_endpoint(call, &error, "stepdown: "),
    }
}

fn invalid(why: impl std::fmt::Display) -> Response {
    reply::text_error(400, format_args!("invalid JSON: {why}"))
}

/// The node that should become leader, from the body. That is JSON, whatever its content type.
fn target(call: &mut ApiCall) -> Result<Option<String>, Response> {
    if call.request.body.len() > SMALL_BODY_BYTES_MAX {
        return Err(invalid(format_args!("more than {SMALL_BODY_BYTES_MAX} bytes")));
    }
    let body = call.take_body().map_err(invalid)?;
    if body.trim_ascii().is_empty() {
        return Ok(None);
    }
    match &serde_json::from_slice::<Value>(&body).map_err(invalid)? {
        Value::Object(members) if let Some(other) = members.keys().find(|it| *it != "id") => {
            Err(invalid(format_args!("unknown member {}: the only one is id", quote(other))))
        }
        Value::Object(members) => match members.get("id") {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(id)) => Ok((!id.is_empty()).then(|| id.clone())),
            Some(_) => Err(invalid("id is not a string")),
        },
        Value::Null => Ok(None),
        _ => Err(invalid("not an object")),
    }
}
