//! `POST /backups`: responds when all acknowledged writes are at the destination of `-auto-backup`.

use crate::errors;
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};

pub fn handle(call: ApiCall, reply: ApiReply) {
    let coordinator = call.api.coordinator.clone();
    let caller = call.caller.clone();
    let timeout = call.params.timeout;
    let done = Box::new(move |index: Result<u64, _>| {
        reply.send_with(move || match index {
            Ok(index) => reply::json(format!("{{\"index\":{index}}}\n")),
            Err(error) => errors::admin_endpoint(&call, &error, "no backup: "),
        });
    });
    coordinator.back_up_now(caller, timeout, done);
}
