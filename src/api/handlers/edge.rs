//! The routes that edge replicas ask (`/db/edge/`), and those of `/edges`, for their operator.

use crate::engine::{Bell, Body, Feed, FeedStep, Response, ResponseBody};
use crate::front::ApiCall;
use crate::headers;
use crate::params::{self, Flag};
use crate::reply::{self, ApiReply};
use ferrolite_base::sys::random;
use ferrolite_base::telemetry::metrics::text::Text;
use ferrolite_services::changes::Wake;
use ferrolite_services::edge::{
    Frames, LOG_PATH, Report, ScanPermit, Step, Unavailable, outbox_names,
};
use ferrolite_sql::json as encoding;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::{BufReader, Seek};
use std::sync::Arc;

/// What an edge replica asks for.
enum EdgeRequest {
    Log(Report),
    /// From this page on.
    Pages(u64, Option<Report>),
    /// The pages that differ from the hashes in the body, which have this key. It takes a scan.
    Differences(u128),
}

fn asked(call: &ApiCall) -> Result<EdgeRequest, &'static str> {
    let query: HashMap<String, String> = params::pairs(&call.request.query).collect();
    let report = Report::parse(&query, call.caller.username(), call.request.peer.ip());
    if call.route.path == LOG_PATH {
        let mut report = report.ok_or("cluster and after must name an entry of the log")?;
        if let Body::Memory(followers) = &call.request.body {
            report.read_followers(followers);
        }
        return Ok(EdgeRequest::Log(report));
    }
    if call.request.method == "GET" {
        let from = query.get("from").map_or(Ok(u64::MAX), |from| from.parse());
        return Ok(EdgeRequest::Pages(
            from.map_err(|_| "from must be the number of a page")?,
            report,
        ));
    }
    let key = query.get("key").and_then(|key| u128::from_str_radix(key, 16).ok());
    key.map(EdgeRequest::Differences).ok_or("key must be the hexadecimal key of the hashes")
}

pub(crate) fn serve(call: ApiCall, reply: ApiReply) {
    let source = Arc::clone(&call.api.edges);
    match asked(&call) {
        Err(invalid) => reply.send(reply::text_error(400, invalid)),
        Ok(EdgeRequest::Log(report)) => reply.send(frames_response(source.log(report))),
        Ok(EdgeRequest::Pages(from, report)) => {
            reply.send(frames_response(source.pages(from, report)))
        }
        Ok(EdgeRequest::Differences(key)) => {
            let body_bytes = call.request.body.len();
            let scan = move |permit| frames_response(differences(permit, key, &call));
            let start = move |permit| reply.resume(move |reply| reply.send(scan(permit)));
            source.scans.enter(body_bytes, Box::new(start));
        }
    }
}

fn frames_response(frames: Result<Box<dyn Frames>, Unavailable>) -> Response {
    match frames {
        Err(Unavailable(why)) => {
            reply::with(reply::text_error(503, why), headers::RETRY_AFTER, "1")
        }
        Ok(frames) => {
            let response =
                Response { body: ResponseBody::Feed(Box::new(Sent(frames))), ..reply::empty(200) };
            let response = reply::with(response, headers::CONTENT_TYPE, "application/octet-stream");
            reply::unbuffered(reply::with(response, headers::CACHE_CONTROL, "no-store"))
        }
    }
}

fn differences(
    permit: Option<ScanPermit>,
    key: u128,
    call: &ApiCall,
) -> Result<Box<dyn Frames>, Unavailable> {
    let source = &call.api.edges;
    match &call.request.body {
        Body::Memory(hashes) => source.differences(permit, key, &mut &hashes[..]),
        Body::File { file, .. } => {
            let mut file: &std::fs::File = file;
            let rewound = file.rewind().map_err(|error| Unavailable(error.to_string()));
            rewound.and_then(|()| source.differences(permit, key, &mut BufReader::new(file)))
        }
    }
}

struct Sent(Box<dyn Frames>);

impl Feed for Sent {
    fn next(&mut self, out: &mut Vec<u8>, bell: &Bell) -> FeedStep {
        let wake = || -> Wake {
            let bell = bell.clone();
            Box::new(move || bell.ring())
        };
        match self.0.next(out, &wake) {
            Step::More => FeedStep::Piece,
            Step::Wait(time) => FeedStep::Wait(time),
            Step::End => FeedStep::End,
        }
    }
}

pub(crate) fn list(call: ApiCall, reply: ApiReply) {
    let is_pretty = call.params.has(Flag::Pretty);
    call.api.coordinator.gather_fleet(
        None,
        Box::new(move |fleet| {
            reply.send_with(move || {
                let text = fleet.to_string().into_bytes();
                reply::json(if is_pretty { encoding::indent(&text) } else { text })
            });
        }),
    );
}

/// Orders the connected devices, or those of one name, to retry their rejected writes.
pub(crate) fn retry(call: ApiCall, reply: ApiReply) {
    // A misspelt `name` must not reach the whole fleet.
    if let Some((key, _)) = params::pairs(&call.request.query).find(|(key, _)| key != "name") {
        let text = format!("unknown URL parameter {key:?}: the only one is name");
        return reply.send(reply::text_error(400, text));
    }
    if params::pairs(&call.request.query).count() > 1 {
        return reply.send(reply::text_error(400, "name is given twice: send a request for each"));
    }
    let name = params::pairs(&call.request.query).next().map(|it| it.1);
    let order = match random::u128() {
        Ok(id) => name.as_ref().map_or(format!("{id:x}"), |name| format!("{id:x} {name}")),
        Err(error) => return reply.send(reply::text_error(500, error)),
    };
    let respond = move |fleet: Value| {
        let mut asked = outbox_names(&fleet["edges"]);
        asked.retain(|it| name.as_ref().is_none_or(|name| name == it));
        let unreachable = &fleet["unreachable"];
        match name.filter(|_| asked.is_empty() && *unreachable == json!([])) {
            Some(name) => reply::text_error(
                404,
                format!("no connected device with an outbox is named {name:?}"),
            ),
            None => reply::json(
                json!({"asked": asked, "unreachable": unreachable}).to_string().into_bytes(),
            ),
        }
    };
    call.api
        .coordinator
        .gather_fleet(Some(&order), Box::new(move |it| reply.send_with(move || respond(it))));
}

/// The metrics of a source, from the part `edges` of `/status`.
pub(super) fn fleet_metrics(text: &mut Text, status: &Value) {
    let name = "ferrolite_edge_replicas";
    text.family(name, "gauge", "Edge replicas that have followed this node, by state.");
    for state in ["connected", "away"] {
        text.sample(name, &[("state", state)], &status[state]);
    }
    let help = "Rejected writes that the connected edge replicas hold, also behind relays.";
    text.gauge("ferrolite_edge_rejected_writes", help, &status["rejected_writes"]);
    let help = "Writes of outboxes that this member has reported to their devices as rejected.";
    text.counter("ferrolite_edge_rejections_total", help, &status["rejections"]);
    let help = "The most entries that a connected edge replica lacked at its last report.";
    text.gauge("ferrolite_edge_lag_entries_max", help, &status["lag_entries_max"]);
    let help = "The longest time since the last report of an edge replica to this node.";
    text.gauge(
        "ferrolite_edge_last_contact_seconds_max",
        help,
        &status["last_contact_seconds_max"],
    );
}

/// The metrics of an edge replica, from the part `edge` of `/status`.
pub(super) fn own_metrics(text: &mut Text, status: &Value) {
    if let Some(age) = status["age_seconds"].as_f64() {
        let help = "How long ago the leader had nothing that this edge replica lacks.";
        text.gauge("ferrolite_edge_age_seconds", help, age);
    }
    let number = |key: &str| status[key].as_u64().unwrap_or(0);
    let behind = number("source_index").saturating_sub(number("applied_index"));
    let help = "Entries that the source has named, and this edge replica has not applied.";
    text.gauge("ferrolite_edge_behind_entries", help, behind);
    let help = "Bytes of the log and of snapshots from the sources.";
    text.counter("ferrolite_edge_received_bytes_total", help, number("received_bytes"));
}
