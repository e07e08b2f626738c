//! `POST /snapshot` and `POST /reap`: maintenance of the node that gets the request. They are never
//! forwarded, and they block the worker.

use crate::errors;
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};

/// Writes all applied entries into the database file and shortens the log. The status is 204 if
/// there is nothing to do.
pub fn snapshot(call: ApiCall, reply: ApiReply) {
    let response = match call.api.coordinator.snapshot(call.params.trailing_logs) {
        Ok(true) => reply::empty(200),
        Ok(false) => reply::empty(204),
        Err(error) => errors::admin_endpoint(&call, &error, ""),
    };
    reply.send(response);
}

/// Always reports 0 removed snapshots: the database file is the only snapshot.
pub fn reap(call: ApiCall, reply: ApiReply) {
    let response = match call.api.coordinator.store_status() {
        Some(_) => reply::json("{\"snapshots_reaped\":0,\"wals_checkpointed\":0}\n"),
        None => reply::text_error(500, ferrolite_replica::coordinator::Error::StoreNotOpen),
    };
    reply.send(response);
}
