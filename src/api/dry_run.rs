//! Refuses `dry_run` where a request would really write. Only the import has a dry run, and
//! parameters that a route does not know are otherwise ignored.

use crate::engine::{Body, Response};
use crate::front::ApiCall;
use crate::router::{self, Route};
use crate::{params, reply};
use ferrolite_sql::language::split;
use ferrolite_sql::session::kind::{Control, Kind};
use serde_json::Value;

/// Routes that change nothing, whatever their method, and the one that has a dry run.
const HARMLESS: [&str; 4] = ["/db/query", "/db/sql", "/verify", router::IMPORT];

const TEXT: &str = "this route has no dry run, so nothing was done. To try statements, send them to \
                    /db/transactions without dry_run, and end with ROLLBACK";

pub(crate) fn refusal(route: &Route, call: &mut ApiCall) -> Option<Response> {
    let query = &call.request.query;
    let is_on = |(name, value): (String, String)| {
        name == "dry_run" && !["false", "0"].iter().any(|it| value.eq_ignore_ascii_case(it))
    };
    if !query.contains("dry_run") && !query.contains('%') || !params::pairs(query).any(is_on) {
        return None;
    }
    let is_harmless = ["GET", "HEAD"].contains(&&*call.request.method)
        || route.methods.is_empty()
        || route.is_for_edges()
        || HARMLESS.contains(&route.path);
    let writes = match route.has_sessions() || route.path == "/db/request" {
        true if call.request.path.ends_with("/commit") => true,
        true => {
            let body = call.take_body().unwrap_or_default();
            let writes = serde_json::from_slice(&body)
                .map_or(!body.is_empty(), |json| has_write(route, &json));
            call.request.body = Body::Memory(body);
            writes
        }
        false => !is_harmless,
    };
    writes.then(|| reply::text_error(400, TEXT))
}

fn has_write(route: &Route, body: &Value) -> bool {
    // libSQL's oldest route has a list as ours do.
    let Some(statements) = body.as_array().or(body["statements"].as_array()) else {
        return route.is_hrana() && has_hrana_write(body);
    };
    let texts =
        statements.iter().filter_map(|it| it.as_str().or(it[0].as_str()).or(it["q"].as_str()));
    let commits = |kind: &Kind| {
        route.has_sessions() && !route.is_hrana() && *kind == Kind::Control(Control::Commit)
    };
    texts.flat_map(split::each).map(Kind::of).any(|kind| kind.writes() || commits(&kind))
}

/// SQL that an earlier request has stored may be a write too.
fn has_hrana_write(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_hrana_write),
        Value::Object(members) => match value["sql"].as_str() {
            Some(sql) => split::each(sql).any(|sql| Kind::of(sql).writes()),
            None if value["sql_id"].is_number() => value["type"] != "close_sql",
            None => members.values().any(has_hrana_write),
        },
        _ => false,
    }
}
