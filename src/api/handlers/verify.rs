//! `POST /verify`: checks whether all nodes have the same data. Any node can be asked; the leader
//! does the check.

use super::nodes::finish;
use crate::errors;
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};

pub fn handle(call: ApiCall, reply: ApiReply) {
    let coordinator = call.api.coordinator.clone();
    let caller = call.caller.clone();
    let timeout = call.params.timeout;
    let done = Box::new(move |report: Result<String, _>| {
        reply.send_with(move || match report {
            Ok(report) => reply::json(finish(&call, report.into_bytes())),
            Err(error) => errors::admin_endpoint(&call, &error, "verify: "),
        });
    });
    coordinator.verify(caller, timeout, done);
}
