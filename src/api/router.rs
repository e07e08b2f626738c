//! The table of the API's routes, in which `front` looks up each request.
//!
//! A row names the route's handler, and states how `front` treats its requests. Hrana is libSQL's
//! protocol, an *activity* is a running statement or transaction, and an *edge replica* is a node
//! outside Raft, with an *outbox* for writes.

use crate::engine::HeadView;
use crate::front::ApiCall;
use crate::handlers::edge;
use crate::handlers::outbox::{device, member};
use crate::handlers::{
    activity, admin, backup, backups, boot, changes, console, debug, execute, import, leader,
    licenses, load, metrics, nodes, openapi, peers, query, readyz, remove, request, sql, status,
    verify,
};
use crate::headers::{JSON, TEXT};
use crate::reply::ApiReply;
use crate::streams;
use ferrolite_base::auth::Permission;
use ferrolite_base::telemetry::metrics::Endpoint;
use ferrolite_base::telemetry::vars::{self, Counter};
use ferrolite_services::edge::outbox::batch::WRITES_PATH;
use ferrolite_services::edge::{LOG_PATH, SNAPSHOT_PATH};

/// How the path of a request is compared with that of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Match {
    Exact,
    /// The request's path only has to begin with the route's.
    Prefix,
}

/// What an edge replica does with a route. A refusal has the form of the route's other errors.
#[derive(Clone, Copy)]
pub(crate) enum OnEdge {
    Served,
    RefusedAsWrite,
    RefusedAsAdmin,
}

/// Who calls a route.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clients {
    General,
    /// They ask about the node, so their requests are never held for a restart or an election.
    Monitors,
    /// Monitors that ask whether the node is ready. They may use any `Host`.
    Probes,
    /// Clients of `/db/transactions`, which have sessions.
    Transactions,
    /// libSQL's drivers, which have sessions, and get refusals in their own format.
    Hrana,
}

/// One line of the table.
pub(crate) struct Route {
    pub path: &'static str,
    pub kind: Match,
    /// Empty means every method.
    pub methods: &'static [&'static str],
    /// The client needs all of these. Empty means public, except for sessions, which `front`
    /// checks separately.
    pub permissions: &'static [Permission],
    /// The content type of the response if permission or method are refused.
    pub content_type: Option<&'static str>,
    /// Counts all requests, including refused ones.
    pub hits: Option<&'static Counter>,
    /// Measures the responses.
    pub endpoint: &'static Endpoint,
    pub clients: Clients,
    /// An edge replica refuses the routes that always need the leader.
    pub on_edge: OnEdge,
    /// Whether a misspelt URL parameter could change what the route does with data. Monitors and
    /// drivers add parameters of their own elsewhere, and an import checks its own.
    pub checks_spelling: bool,
    /// The method that leaves a line in the audit log, and the event of that line.
    audited: Option<(&'static str, &'static str)>,
    pub handle: fn(ApiCall, ApiReply),
}

/// The endpoints that `/metrics` reports. Administrative and unknown paths share `OTHER`.
pub static ENDPOINTS: [&Endpoint; 6] = [&EXECUTE, &QUERY, &REQUEST, &BACKUP, &LOAD, &OTHER];
/// The endpoints of the routes with sessions, which `/metrics` also reports.
pub(crate) static SESSION_ENDPOINTS: [&Endpoint; 2] = [&TRANSACTION, &HRANA];
static TRANSACTION: Endpoint = Endpoint::new("transaction");
static HRANA: Endpoint = Endpoint::new("hrana");
static EXECUTE: Endpoint = Endpoint::new("execute");
static QUERY: Endpoint = Endpoint::new("query");
static REQUEST: Endpoint = Endpoint::new("request");
static BACKUP: Endpoint = Endpoint::new("backup");
static LOAD: Endpoint = Endpoint::new("load");
pub static OTHER: Endpoint = Endpoint::new("other");
/// `/metrics` omits readiness probes, whose status 503 is a valid answer and no server error.
static PROBE: Endpoint = Endpoint::new("probe");

impl Route {
    pub fn allows(&self, method: &str) -> bool {
        self.methods.is_empty() || self.methods.contains(&method)
    }

    /// Whether `streams` serves this route. The client needs the permission to read or to write,
    /// and its SQL session checks each statement.
    pub(crate) fn has_sessions(&self) -> bool {
        matches!(self.clients, Transactions | Hrana)
    }

    pub(crate) fn is_hrana(&self) -> bool {
        self.clients == Hrana
    }

    /// The event of a request, if it is audited.
    pub(crate) fn audit_event(&self, method: &str) -> Option<&'static str> {
        self.audited.filter(|(audited, _)| *audited == method).map(|(_, event)| event)
    }

    /// Whether a request can only cancel another one of the same client.
    pub(crate) fn cancels_own(&self, method: &str) -> bool {
        self.path == ACTIVITY && method == "DELETE"
    }

    pub(crate) fn matches(&self, path: &str) -> bool {
        match self.kind {
            Match::Exact => path == self.path,
            Match::Prefix => path.starts_with(self.path),
        }
    }
}

/// The first route that matches a decoded path.
pub(crate) fn find(path: &str) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.matches(path))
}

/// Like [`find`], but `POST /` with a body is libSQL's older API instead of the console.
pub(crate) fn find_for(head: &HeadView<'_>, path: &str) -> Option<&'static Route> {
    let has_statements = (head.method, path) == ("POST", "/") && head.body_bytes != Some(0);
    if has_statements { Some(&STATEMENTS) } else { find(path) }
}

/// The route for a user who may run SQL but lacks `status`, if the request is one with which a
/// client finds the nodes. With any parameter it is not, so a script never reads a wrong value.
pub(crate) fn to_find_nodes(head: &HeadView<'_>) -> Option<&'static Route> {
    FINDING_NODES.iter().find(|route| route.matches(head.path) && head.query.is_empty())
}

/// Whether the body of a request to this path may be a whole database.
pub fn takes_database(path: &str) -> bool {
    // This runs for every request, so it avoids a search of the table.
    path == BOOT_PATH || path.starts_with(LOAD_PATH)
}

/// The body of an import is a file that is never in memory as a whole.
pub(crate) const IMPORT: &str = "/db/import";
const LOAD_PATH: &str = "/db/load";
const BOOT_PATH: &str = "/boot";
pub(crate) const READYZ: &str = "/readyz";
pub(crate) const EDGES_RETRY: &str = "/edges/retry";

pub(crate) const TRANSACTIONS: &str = "/db/transactions";

const ACTIVITY: &str = "/db/activity";
pub(crate) const ACTIVITY_ID: &str = "/db/activity/";

pub(crate) const OUTBOX: &str = "/db/outbox";
pub(crate) const OUTBOX_RETRY: &str = "/db/outbox/retry";
pub(crate) const OUTBOX_ID: &str = "/db/outbox/";

const GET: &[&str] = &["GET"];
const POST: &[&str] = &["POST"];
const GET_POST: &[&str] = &["GET", "POST"];
const GET_HEAD: &[&str] = &["GET", "HEAD"];
const DELETE: &[&str] = &["DELETE"];
const GET_DELETE: &[&str] = &["GET", "DELETE"];
const ANY: &[&str] = &[];

/// A route that every node serves, without any of the traits that the methods below add.
const fn route(
    path: &'static str,
    kind: Match,
    methods: &'static [&'static str],
    permissions: &'static [Permission],
    handle: fn(ApiCall, ApiReply),
) -> Route {
    Route {
        path,
        kind,
        methods,
        permissions,
        content_type: None,
        hits: None,
        endpoint: &OTHER,
        clients: Clients::General,
        on_edge: OnEdge::Served,
        checks_spelling: false,
        audited: None,
        handle,
    }
}

impl Route {
    const fn typed(self, content_type: &'static str) -> Route {
        Route { content_type: Some(content_type), ..self }
    }

    const fn measured(self, endpoint: &'static Endpoint) -> Route {
        Route { endpoint, ..self }
    }

    const fn counted(self, hits: &'static Counter) -> Route {
        Route { hits: Some(hits), ..self }
    }

    const fn called_by(self, clients: Clients) -> Route {
        Route { clients, ..self }
    }

    const fn on_edge(self, on_edge: OnEdge) -> Route {
        Route { on_edge, ..self }
    }

    const fn spell_checked(self) -> Route {
        Route { checks_spelling: true, ..self }
    }

    const fn audited(self, method: &'static str, event: &'static str) -> Route {
        Route { audited: Some((method, event)), ..self }
    }
}

use Clients::{Hrana, Monitors, Probes, Transactions};
use Match::{Exact, Prefix};
use OnEdge::{RefusedAsAdmin, RefusedAsWrite};
use Permission::{
    Activity, Backup, Changes, Execute, LeaderOps, Load, Query, Ready, Remove, Replicate, Snapshot,
    Status, Ui,
};

static STATEMENTS: Route =
    route("/", Exact, POST, &[], streams::handle).measured(&HRANA).called_by(Hrana).spell_checked();

#[rustfmt::skip]
static FINDING_NODES: [Route; 2] = [
    route("/status", Exact, GET, &[], peers::status)
        .typed(JSON).counted(&vars::http::NUM_STATUS).called_by(Monitors),
    route("/nodes", Exact, GET, &[], peers::nodes).typed(JSON).called_by(Monitors),
];

/// The first match is used, so that the order matters.
#[rustfmt::skip]
pub(crate) static ROUTES: &[Route] = &[
    route("", Exact, ANY, &[], console::root),
    route("/", Exact, ANY, &[], streams::root),
    route("/console", Exact, ANY, &[], console::without_slash),
    route("/console", Prefix, GET_HEAD, &[Ui], console::handle).counted(&vars::http::UI),
    route("/db/execute", Prefix, POST, &[Execute], execute::handle)
        .typed(JSON).counted(&vars::http::EXECUTIONS).measured(&EXECUTE).spell_checked()
        .on_edge(RefusedAsWrite),
    route("/db/query", Prefix, GET_POST, &[Query], query::handle)
        .typed(JSON).counted(&vars::http::QUERIES).measured(&QUERY).spell_checked(),
    route("/db/request", Prefix, POST, &[Query, Execute], request::handle)
        .typed(JSON).counted(&vars::http::REQUESTS).measured(&REQUEST).spell_checked(),
    route("/db/backup", Prefix, GET, &[Backup], backup::handle)
        .counted(&vars::http::BACKUPS).measured(&BACKUP).spell_checked().audited("GET", "backup"),
    route("/db/changes", Exact, GET, &[Changes], changes::handle).typed(JSON).spell_checked(),
    route(LOAD_PATH, Prefix, POST, &[Load], load::handle)
        .counted(&vars::http::LOADS).measured(&LOAD).spell_checked().on_edge(RefusedAsAdmin)
        .audited("POST", "load"),
    route(IMPORT, Exact, POST, &[Query, Execute], import::handle)
        .typed(JSON).measured(&LOAD).on_edge(RefusedAsAdmin).audited("POST", "import"),
    route("/db/sql", Prefix, GET_POST, &[Query], sql::handle)
        .typed(JSON).counted(&vars::http::SQL_ANALYZE),
    route(TRANSACTIONS, Prefix, POST, &[], streams::handle)
        .typed(JSON).measured(&TRANSACTION).called_by(Transactions).spell_checked(),
    route(ACTIVITY, Exact, GET_DELETE, &[Activity], activity::handle)
        .typed(JSON).audited("DELETE", "cancel"),
    route(ACTIVITY_ID, Prefix, DELETE, &[Activity], activity::handle)
        .typed(JSON).audited("DELETE", "cancel"),
    route(LOG_PATH, Exact, GET_POST, &[Replicate], edge::serve),
    route(WRITES_PATH, Exact, POST, &[Replicate], member::handle),
    route(SNAPSHOT_PATH, Exact, GET_POST, &[Replicate], edge::serve),
    route("/v2/pipeline", Exact, POST, &[], streams::handle).measured(&HRANA).called_by(Hrana),
    route("/v3/pipeline", Exact, POST, &[], streams::handle).measured(&HRANA).called_by(Hrana),
    route("/v3/cursor", Exact, POST, &[], streams::handle).measured(&HRANA).called_by(Hrana),
    route("/v1/execute", Exact, POST, &[], streams::handle).measured(&HRANA).called_by(Hrana),
    route("/v1/batch", Exact, POST, &[], streams::handle).measured(&HRANA).called_by(Hrana),
    route("/v1", Exact, GET, &[], streams::version),
    route("/v2", Exact, GET, &[], streams::version),
    route("/v3", Exact, GET, &[], streams::version),
    route("/version", Exact, GET, &[], streams::server_version),
    route("/info", Exact, GET, &[], streams::replica_info),
    route("/export/", Prefix, GET, &[], streams::refuse_replica),
    route("/sync/", Prefix, GET_POST, &[], streams::refuse_replica),
    route(OUTBOX, Exact, GET_POST, &[Execute], device::serve).typed(JSON).spell_checked(),
    route(OUTBOX_RETRY, Exact, POST, &[Execute], device::serve).typed(JSON),
    route(OUTBOX_ID, Prefix, DELETE, &[Execute], device::serve).typed(JSON),
    route(BOOT_PATH, Exact, POST, &[Load], boot::handle)
        .counted(&vars::http::BOOT).on_edge(RefusedAsAdmin).audited("POST", "load"),
    route("/snapshot", Exact, POST, &[Snapshot], admin::snapshot)
        .counted(&vars::http::USER_SNAPSHOTS).on_edge(RefusedAsAdmin),
    route("/reap", Exact, POST, &[Snapshot], admin::reap)
        .counted(&vars::http::USER_REAPS).on_edge(RefusedAsAdmin),
    route("/verify", Exact, POST, &[Snapshot], verify::handle).typed(JSON).on_edge(RefusedAsAdmin),
    route("/backups", Exact, POST, &[Backup], backups::handle)
        .typed(JSON).on_edge(RefusedAsAdmin).audited("POST", "backup"),
    route("/remove", Prefix, DELETE, &[Remove], remove::handle)
        .on_edge(RefusedAsAdmin).audited("DELETE", "remove"),
    route("/status", Prefix, GET, &[Status], status::handle)
        .typed(JSON).counted(&vars::http::NUM_STATUS).called_by(Monitors),
    route("/nodes", Prefix, GET, &[Status], nodes::handle).typed(JSON).called_by(Monitors),
    route("/edges", Exact, GET, &[Status], edge::list).typed(JSON).called_by(Monitors),
    route(EDGES_RETRY, Exact, POST, &[Permission::All], edge::retry).typed(JSON),
    route("/leader", Exact, GET_POST, &[LeaderOps], leader::handle)
        .typed(JSON).on_edge(RefusedAsAdmin).audited("POST", "stepdown"),
    route(READYZ, Prefix, GET_HEAD, &[Ready], readyz::handle)
        .counted(&vars::http::NUM_READYZ).measured(&PROBE).called_by(Probes),
    route("/licenses", Exact, GET, &[Status], licenses::handle).typed(TEXT).called_by(Monitors),
    route("/openapi.json", Exact, GET, &[Status], openapi::handle).typed(JSON).called_by(Monitors),
    route("/metrics", Exact, GET, &[Status], metrics::handle).called_by(Monitors),
    route("/debug/vars", Exact, ANY, &[Status], debug::vars).typed(JSON).called_by(Monitors),
    route("/debug/pprof", Prefix, ANY, &[Status], debug::pprof).called_by(Monitors),
];

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::auth::Operation;
    use serde_json::Value;

    #[test]
    fn the_routes_that_load_take_a_database() {
        for path in ROUTES.iter().flat_map(|it| [it.path.to_owned(), format!("{}x", it.path)]) {
            let loads = find(&path).is_some_and(|it| it.permissions.contains(&Permission::Load));
            assert_eq!(takes_database(&path), loads, "{path}");
        }
    }

    #[test]
    fn the_openapi_file_has_exactly_the_routes_with_their_methods_and_permissions() {
        let api: Value = serde_json::from_str(openapi::DOCUMENT).expect("it is JSON");
        let mut described = Vec::new();
        for (path, operations) in api["paths"].as_object().expect("it has paths") {
            let route = find(path).unwrap_or_else(|| panic!("{path} has no route"));
            for (method, operation) in operations.as_object().expect("a path has operations") {
                let method = method.to_uppercase();
                assert!(route.allows(&method), "{method} {path} has no route");
                let names = operation["x-permissions"].as_array().expect("x-permissions is a list");
                let named = names.iter().map(|name| Permission::from_name(name.as_str()?));
                let named: Option<Vec<_>> = named.collect();
                let needed: &[Permission] =
                    if route.cancels_own(&method) { &[] } else { route.permissions };
                assert_eq!(named.as_deref(), Some(needed), "{method} {path}");
                described.push((route, method));
            }
        }
        // OpenAPI has no empty path, and HEAD goes without saying.
        for route in ROUTES.iter().filter(|route| !route.path.is_empty()) {
            let own = described.iter().filter(|(other, _)| std::ptr::eq(*other, route));
            let methods: Vec<&str> = own.map(|(_, method)| method.as_str()).collect();
            let is_described = |method: &&str| *method == "HEAD" || methods.contains(method);
            assert!(
                !methods.is_empty() && route.methods.iter().all(is_described),
                "add {:?} {} to docs/openapi.json",
                route.methods,
                route.path
            );
        }
    }

    #[test]
    fn the_leader_checks_the_same_permissions_as_the_node_that_the_client_asked() {
        for (path, operation) in [
            ("/db/execute", Operation::Execute),
            ("/db/query", Operation::Query),
            ("/db/request", Operation::Request),
            ("/db/backup", Operation::Backup),
            ("/db/load", Operation::Load),
            ("/remove", Operation::RemoveNode),
            ("/leader", Operation::StepDown),
            ("/verify", Operation::Verify),
        ] {
            assert_eq!(
                find(path).expect("a path of the API").permissions,
                operation.needs(),
                "{path}"
            );
        }
    }
}
