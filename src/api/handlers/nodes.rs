//! `GET /nodes`: the nodes of the cluster, and whether they can be reached. All nodes are asked at
//! the same time, and no worker waits for them.

use crate::engine::Response;
use crate::errors;
use crate::front::ApiCall;
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use ferrolite_base::text::duration;
use ferrolite_replica::coordinator::Error;
use ferrolite_replica::coordinator::routing::peers::NodeReport;
use ferrolite_sql::json::{self, ObjectWriter};

pub fn handle(call: ApiCall, reply: ApiReply) {
    let coordinator = call.api.coordinator.clone();
    let nonvoters = call.params.has(Flag::NonVoters);
    let timeout = call.params.timeout;
    let done = Box::new(move |reports| reply.send_with(move || nodes(&call, reports)));
    coordinator.nodes(nonvoters, timeout, done);
}

fn nodes(call: &ApiCall, reports: Result<Vec<NodeReport>, Error>) -> Response {
    let reports = match reports {
        Ok(reports) => reports,
        Err(error) => return errors::admin_endpoint(call, &error, "store nodes: "),
    };
    let with_index = call.params.has(Flag::RaftIndex);
    let mut out = Vec::new();
    let mut object = ObjectWriter::new(&mut out);
    if call.params.nodes_as_array {
        object.with("nodes", |out| {
            json::write_array(out, &reports, |out, report| write(report, with_index, out));
        });
    } else {
        for report in &reports {
            object.with(&report.id, |out| write(report, with_index, out));
        }
    }
    object.end();
    reply::json(finish(call, out))
}

/// Appends the report of a node as JSON. Empty texts and times of 0 are left out. `with_index` adds
/// how much of the log the node knows to be committed.
pub(super) fn write(report: &NodeReport, with_index: bool, out: &mut Vec<u8>) {
    let mut object = ObjectWriter::new(out);
    for (name, value) in
        [("id", &report.id), ("api_addr", &report.api_addr), ("addr", &report.addr)]
    {
        if !value.is_empty() {
            object.string(name, value);
        }
    }
    object.string("version", &report.version);
    object.bool("voter", report.voter);
    object.bool("reachable", report.reachable);
    object.bool("leader", report.leader);
    if !report.time.is_zero() {
        object.f64("time", report.time.as_secs_f64());
        object.string("time_s", &duration::format(report.time));
    }
    if with_index && report.reachable {
        object.u64("raft_index", report.commit_index);
    }
    if !report.error.is_empty() {
        object.string("error", &report.error);
    }
    object.end();
}

/// Indents the JSON if the client wants it.
pub(super) fn finish(call: &ApiCall, out: Vec<u8>) -> Vec<u8> {
    if call.params.has(Flag::Pretty) { json::indent(&out) } else { out }
}
