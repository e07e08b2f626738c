//! `GET /openapi.json`: the description of this API. The router's test keeps it true.

use crate::front::ApiCall;
use crate::reply::{self, ApiReply};

#[cfg(test)]
pub const DOCUMENT: &str = include_str!("../../../docs/openapi.json");

pub fn handle(call: ApiCall, reply: ApiReply) {
    reply.send(reply::json(call.api.program.openapi));
}
