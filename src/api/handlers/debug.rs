//! `/debug/vars`: the counters. `/debug/pprof`: the command line; there are no Go profiles.

use crate::front::ApiCall;
use crate::headers;
use crate::reply::{self, ApiReply};
use ferrolite_base::telemetry::vars;
use ferrolite_sql::json::to_json;
use serde_json::Value;

pub fn vars(call: ApiCall, reply: ApiReply) {
    let words = call.api.launch.words.iter().cloned().map(Value::String).collect();
    let extras =
        [("cmdline", to_json(&Value::Array(words), false)), ("memstats", vars::memstats())];
    reply.send(reply::json(vars::render(&extras, call.params.key.as_deref())));
}

pub fn pprof(call: ApiCall, reply: ApiReply) {
    let text = match call.request.path.as_str() {
        "/debug/pprof/cmdline" => call.api.launch.words.join("\0"),
        _ => "this server has no built-in profiler: use perf\n".to_owned(),
    };
    reply.send(reply::body(200, headers::TEXT, text));
}
