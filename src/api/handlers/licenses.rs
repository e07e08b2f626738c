//! `GET /licenses`: the licences of this server and of the libraries in it.

use crate::front::ApiCall;
use crate::headers;
use crate::reply::{self, ApiReply};

pub fn handle(call: ApiCall, reply: ApiReply) {
    let text = [call.api.program.license, include_str!("../licenses.txt")].join("\n");
    reply.send(reply::body(200, headers::TEXT, text));
}
