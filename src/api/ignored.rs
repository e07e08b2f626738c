//! Refuses a request with a part that its route would ignore: a body where none is read, and a URL
//! parameter that means nothing there. Otherwise `POST /leader?id=n2` would report success after a
//! transfer to any node. An import checks its own.

use crate::engine::{Body, Response};
use crate::explain::Notes;
use crate::front::ApiCall;
use crate::params::{self, Flag, Params};
use crate::reply;
use crate::router::{self, Route};
use crate::streams;
use ferrolite_base::text::quote;

/// Clients add these to any request. They say how it travels or is shown, and not what it does.
#[rustfmt::skip]
const GENERAL: [&str; 16] = [
    "pretty", "timings", "timing", "raft_index", "timeout", "db_timeout", "linearizable_timeout",
    "level", "freshness", "freshness_strict", "strict_freshness", "min_index", "redirect", "retries",
    "wait", "dry_run",
];

/// Clients add all kinds of switches to statements. But with these, a client expects a route for
/// statements to do less or something else than it would.
const OF_OTHER_ROUTES: [&str; 9] =
    ["tables", "fmt", "since", "rows", "interval", "vacuum", "compress", "mode", "pragma"];

/// The parameters that have only a few values.
const CHOICES: [(&str, &[&str]); 3] =
    [("fmt", &["binary", "delete", "sql"]), ("rows", &["ids"]), ("ver", &["1", "2"])];

/// A request that is not strict may have such a parameter, and gets a warning.
pub(crate) fn refusal(route: &Route, call: &ApiCall, notes: &mut Notes) -> Option<Response> {
    let request = &call.request;
    if has_content(&request.body) && !reads_body(route, &request.method) {
        let text =
            format_args!("{} {} takes no body, so nothing was done", request.method, route.path);
        return Some(reply::text_error(400, text));
    }
    let text = parameter(route, &request.method, &request.query, &call.params)?;
    if call.params.is_strict {
        return Some(streams::readable(route, reply::text_error(400, text)));
    }
    notes.warning.get_or_insert(text);
    None
}

/// Some HTTP libraries cannot send a request without `{}` or `null`.
fn has_content(body: &Body) -> bool {
    match body {
        Body::Memory(bytes) => !matches!(bytes.trim_ascii(), b"" | b"{}" | b"[]" | b"null"),
        Body::File { .. } => true,
    }
}

/// Also true where a body cannot mean anything, as in a probe.
fn reads_body(route: &Route, method: &str) -> bool {
    match (method, route.path) {
        ("GET", "/db/query" | "/db/sql" | "/db/backup" | "/db/changes") => false,
        ("POST", "/snapshot" | "/reap" | "/verify" | "/backups") => false,
        ("POST", router::OUTBOX_RETRY | router::EDGES_RETRY) => false,
        ("DELETE", path) => path == "/remove",
        _ => true,
    }
}

/// The parameters of a route besides the general ones. `None`: they are not checked here.
fn own_parameters(route: &Route, method: &str, params: &Params) -> Option<&'static [&'static str]> {
    Some(match (method, route.path) {
        (_, "/db/backup") => &["fmt", "tables", "vacuum", "compress", "noleader"],
        (_, "/db/changes") if params.q.is_some() => {
            &["q", "interval", "since", "associative", "blob_array", "qualify_columns", "exact"]
        }
        (_, "/db/changes") => &["since", "tables", "rows", "exact"],
        (_, "/remove") => &["force"],
        (_, "/snapshot") => &["trailing_logs"],
        ("POST", "/leader" | "/reap" | "/verify" | "/backups" | router::OUTBOX_RETRY) => &[],
        ("DELETE", _) => &[],
        _ => return None,
    })
}

/// Whether a route for statements or loads would ignore this parameter.
fn is_misplaced(route: &Route, method: &str, name: &str) -> bool {
    let is_foreign = OF_OTHER_ROUTES.contains(&name) || name == "q" && method == "POST";
    if ["stop_at_error", "fates"].contains(&name) {
        return route.path.starts_with("/db/") && route.path != "/db/request"
            || route.path == "/" && method == "POST";
    }
    match route.path {
        "/db/execute" | "/db/query" | "/db/request" => is_foreign,
        "/" => is_foreign && method == "POST",
        router::TRANSACTIONS => is_foreign && !["mode", "pragma"].contains(&name),
        // The content tells whether it is compressed, and whether it is SQL.
        "/db/load" | "/boot" => {
            is_foreign && !["fmt", "compress"].contains(&name) || name == "keep_going"
        }
        _ => false,
    }
}

/// Names the first parameter that would have no effect.
fn parameter(route: &Route, method: &str, query: &str, params: &Params) -> Option<String> {
    if route.path == router::READYZ {
        let checks = [Flag::NoLeader, Flag::Alarms, Flag::Sync];
        let text = "noleader, alarms and sync are different checks: send a request for each";
        return (checks.iter().filter(|it| params.has(**it)).count() > 1).then(|| text.to_owned());
    }
    if let Some(name) = params::find_name(query, |name| is_misplaced(route, method, name)) {
        return Some(format!("{method} {} has no URL parameter {}", route.path, quote(&name)));
    }
    let own = own_parameters(route, method, params);
    // Monitors add parameters of their own, so only the value of `ver` is checked there.
    if own.is_none() && route.path != "/nodes" {
        return None;
    }
    params::pairs(query).find_map(|(name, value)| {
        if let Some(own) = own.filter(|own| !own.contains(&&*name) && !GENERAL.contains(&&*name)) {
            let others = match own {
                [] => "none of its own".to_owned(),
                own => own.join(", "),
            };
            let name = quote(&format!("{name:.64}"));
            return Some(format!("this request has no URL parameter {name}: it has {others}"));
        }
        if name == "trailing_logs" && value.starts_with('-') {
            return Some("trailing_logs must not be negative".to_owned());
        }
        let (_, choices) = CHOICES.iter().find(|(known, _)| *known == name)?;
        let is_known = value.is_empty() || choices.iter().any(|it| it.eq_ignore_ascii_case(&value));
        (!is_known).then(|| format!("{name} must be {}", choices.join(" or ")))
    })
}
