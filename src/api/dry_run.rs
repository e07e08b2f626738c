//! Refuses `dry_run` where a request would really write. Only the import has a dry run.

use crate::engine::{Body, Response};
use crate::front::ApiCall;
use crate::router::{self, Route};
use crate::statements::{BodyError, parse_statements};
use crate::{handlers, params, reply, streams};
use ferrolite_services::edge::{LOG_PATH, SNAPSHOT_PATH};
use ferrolite_sql::language::split;
use ferrolite_sql::session::kind::{Control, Kind};

/// Routes that change nothing, whatever their method, and the one that has a dry run.
const HARMLESS: [&str; 6] =
    ["/db/query", "/db/sql", "/verify", router::IMPORT, LOG_PATH, SNAPSHOT_PATH];

const TEXT: &str = "this route has no dry run, so nothing was done. To try statements, send them to \
                    /db/transactions without dry_run, and end with ROLLBACK";

pub(crate) fn refusal(route: &Route, call: &mut ApiCall) -> Option<Response> {
    let query = &call.request.query;
    if !query.contains("dry_run") && !query.contains('%') || !params::is_on(query, "dry_run") {
        return None;
    }
    let is_harmless = ["GET", "HEAD"].contains(&&*call.request.method)
        || route.methods.is_empty()
        || HARMLESS.contains(&route.path);
    let writes = match route.has_sessions() || route.path == "/db/request" {
        true if call.request.path.ends_with("/commit") => true,
        true => {
            let body = match handlers::body(call) {
                Ok(body) => body,
                Err(response) => return Some(streams::readable(route, response)),
            };
            let writes = match route.is_hrana() {
                true => streams::hrana_may_write(route.path, &body),
                false => may_write(route, &body),
            };
            call.request.body = Body::Memory(body);
            writes
        }
        false => !is_harmless,
    };
    writes.then(|| reply::text_error(400, TEXT))
}

fn may_write(route: &Route, body: &[u8]) -> bool {
    let writes = |kind: Kind| {
        kind.writes() || route.has_sessions() && kind == Kind::Control(Control::Commit)
    };
    match parse_statements(body) {
        Ok(all) => all.iter().flat_map(|it| split::each(&it.sql)).map(Kind::of).any(writes),
        // It may be a script.
        Err(error) => error != BodyError::NoStatements && !body.is_empty(),
    }
}
