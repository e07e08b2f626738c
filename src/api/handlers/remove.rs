//! `DELETE /remove`: removes a node from the cluster.

use super::{SMALL_BODY_BYTES_MAX, admin_options};
use crate::engine::Response;
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};
use crate::{errors, headers, params};
use ferrolite_base::text::quote;
use ferrolite_replica::coordinator::Error;
use serde_json::Value;

pub fn handle(mut call: ApiCall, mut reply: ApiReply) {
    let Some(id) = node_id(&mut call) else {
        return reply.send(reply::empty(400));
    };
    reply.audit.add("node", &id);
    let coordinator = call.api.coordinator.clone();
    let options = admin_options(&call);
    let is_forced = params::is_on(&call.request.query, "force");
    let named = id.clone();
    let done = Box::new(move |outcome| reply.send_with(move || removed(&call, &named, outcome)));
    match is_forced {
        true => coordinator.force_removal(&id, &options, done),
        false => coordinator.remove_node(&id, &options, done),
    }
}

fn removed(call: &ApiCall, id: &str, outcome: Result<Option<String>, Error>) -> Response {
    match outcome {
        Ok(leader) => {
            let served_by = leader.as_deref().unwrap_or(&call.api.config.http.adv_addr);
            reply::with(reply::empty(200), headers::SERVED_BY, served_by)
        }
        Err(error @ Error::NodeNotFound) => reply::text_error(
            404,
            format_args!("{error}: {} is no member, or was removed already", quote(id)),
        ),
        Err(error) => errors::admin_endpoint(call, &error, ""),
    }
}

/// The id of the node. The body must be a JSON object whose only member is the string `id`.
fn node_id(call: &mut ApiCall) -> Option<String> {
    if call.request.body.len() > SMALL_BODY_BYTES_MAX {
        return None;
    }
    let body: Value = serde_json::from_slice(&call.take_body().ok()?).ok()?;
    let members = body.as_object().filter(|members| members.len() == 1)?;
    members.get("id")?.as_str().map(str::to_owned)
}
