//! `GET /status` and `GET /nodes` for a user who may run SQL, but lacks the permission `status`.
//! gorqlite asks both when it connects. They have only what it needs to find the nodes.

use crate::errors;
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};
use ferrolite_replica::coordinator::Error;
use ferrolite_replica::coordinator::routing::peers::NodeReport;
use ferrolite_sql::json::to_json;
use serde_json::{Value, json};
use std::time::Duration;

/// A frozen member must not outlast the timeout of the client, which can do without it.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

pub fn status(call: ApiCall, reply: ApiReply) {
    let (id, _) = call.api.coordinator.leader().unwrap_or_default();
    let note = "the rest needs the permission status";
    let document = json!({"note": note, "store": {"leader": {"node_id": id}}});
    reply.send(reply::json(to_json(&document, false)));
}

pub fn nodes(call: ApiCall, reply: ApiReply) {
    let coordinator = call.api.coordinator.clone();
    let entry = |NodeReport { id, api_addr, leader, reachable, .. }: NodeReport| {
        (id, json!({"api_addr": api_addr, "leader": leader, "reachable": reachable}))
    };
    let done = Box::new(move |reports: Result<Vec<NodeReport>, Error>| {
        reply.send_with(move || match reports {
            Ok(reports) => {
                let nodes = Value::Object(reports.into_iter().map(entry).collect());
                reply::json(to_json(&nodes, false))
            }
            Err(error) => errors::admin_endpoint(&call, &error, "store nodes: "),
        })
    });
    coordinator.nodes(false, ASK_TIMEOUT, done);
}
