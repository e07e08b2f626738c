//! `GET /licenses`: the licences of this server and of the libraries in it.

use crate::front::ApiCall;
use crate::reply::{self, ApiReply};
use crate::{headers, program};

pub fn handle(_: ApiCall, reply: ApiReply) {
    let text = [program::get().license, include_str!("../licenses.txt")].join("\n");
    reply.send(reply::body(200, headers::TEXT, text));
}
