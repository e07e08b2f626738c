//! Checks each request and calls its handler. The engine calls [`Front`] on an HTTP worker.
//!
//! The order of the checks is part of the API, because it decides which error a client gets:
//! `OPTIONS`, the query string, the path, cross-site requests, the permissions, the `Host` header,
//! the method. None of these checks reads the body.
//!
//! *Streams* are sessions that span requests: transactions, and libSQL's protocol Hrana. An *edge
//! replica* follows the cluster from outside Raft, and stores writes for it in an *outbox*.

use crate::audit;
use crate::basic;
use crate::dry_run;
use crate::engine::config::SCRATCH_BYTES_MAX;
use crate::engine::{Body, Handler, HeadView, Headers, HttpRequest, Responder, Response};
use crate::errors;
use crate::explain::{self, Notes};
use crate::headers::{self, CommonHeaders};
use crate::https::Https;
use crate::ignored;
use crate::params::{self, Flag, Params};
use crate::program::Program;
use crate::reply::{self, ApiReply};
use crate::revocation::{Admission, Needs, streams_rows};
use crate::router::{self, Clients, OnEdge, Route};
use crate::sites;
use crate::streams::{self, Streams};
use ferrolite_base::auth::{AccessControl, AccessDecision, Credentials, Origin, Permission};
use ferrolite_base::config::{Config, Launch, build_info};
use ferrolite_base::sys::admission::Permit;
use ferrolite_base::sys::reload::Reloader;
use ferrolite_base::telemetry::vars;
use ferrolite_base::text::file::to_utf8;
use ferrolite_replica::cluster::disco::Discovery;
use ferrolite_replica::coordinator::queue::QueueHandle;
use ferrolite_replica::coordinator::{Consistency, Coordinator, file_bytes_max};
use ferrolite_replica::node::upgrade::LACKS_USERS;
use ferrolite_services::changes::Hub;
use ferrolite_services::edge::outbox::Outbox;
use ferrolite_services::edge::outbox::batch::{BATCH_BYTES_MAX, WRITES_PATH};
use ferrolite_services::edge::{SNAPSHOT_PATH, Source};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A body of up to this many bytes is read even if the request is refused, so that the connection
/// stays open.
const BODY_READ_ANYWAY_BYTES: u64 = 64 * 1024;
/// How often a request that is held during a restart checks whether it can go on.
const HOLD_POLL: Duration = Duration::from_millis(20);

/// What all handlers share.
pub struct Api {
    pub coordinator: Arc<Coordinator>,
    pub queue: QueueHandle,
    pub config: Arc<Config>,
    pub launch: Launch,
    pub program: &'static Program,
    pub access: Arc<AccessControl>,
    /// The changes of the database.
    pub changes: Arc<Hub>,
    /// How this node discovers others.
    pub source: Arc<dyn Discovery>,
    pub reloader: Reloader,
    /// `None`: the API speaks plain HTTP.
    pub https: Option<Arc<Https>>,
    pub streams: Arc<Streams>,
    /// What edge replicas follow.
    pub edges: Arc<Source>,
    /// Only an edge replica may have one.
    pub outbox: Option<Arc<Outbox>>,
    /// `-strict-requests`.
    pub is_strict: bool,
}

/// A request that passed all checks, for its handler.
pub struct ApiCall {
    pub api: Arc<Api>,
    pub(crate) route: &'static Route,
    pub request: HttpRequest,
    pub params: Params,
    /// The client. This node has checked its permissions; the leader checks them again.
    pub caller: Credentials,
    pub started: Instant,
    /// The memory reserved for a large body, which is held until the response is made.
    pub turn: Option<Permit>,
    /// The number of statements in the request, once it is known.
    pub statements: usize,
}

impl ApiCall {
    /// Takes the body and returns it in memory, as UTF-8 without a byte order mark if it is text.
    ///
    /// # Errors
    /// The body is in a scratch file that cannot be read.
    pub fn take_body(&mut self) -> io::Result<Vec<u8>> {
        std::mem::replace(&mut self.request.body, Body::Memory(Vec::new()))
            .into_bytes()
            .map(to_utf8)
    }

    /// Seconds since the request arrived, if the client wants timings.
    pub fn time(&self) -> Option<f64> {
        self.params.has(Flag::Timings).then(|| self.started.elapsed().as_secs_f64())
    }
}

/// The HTTP API, as the handler of the engine.
pub struct Front {
    api: Arc<Api>,
    common: Arc<CommonHeaders>,
}

/// The result of the checks for a request that passed them.
struct Admitted {
    route: &'static Route,
    params: Params,
    caller: Credentials,
}

/// The response to a request that did not pass the checks.
struct Refused {
    /// `None` if the request was refused before its endpoint was known.
    route: Option<&'static Route>,
    response: Response,
}

impl Front {
    pub fn new(api: Api) -> Front {
        let common = Arc::new(CommonHeaders {
            version: build_info::VERSION.to_owned(),
            allow_origin: api.config.http.allow_origin.clone(),
            authenticates: api.access.is_on(),
            challenges: true,
        });
        Front { api: Arc::new(api), common }
    }

    fn common_for(&self, request: &Headers) -> Arc<CommonHeaders> {
        if self.common.authenticates && headers::declines_challenge(request) {
            return Arc::new(CommonHeaders { challenges: false, ..(*self.common).clone() });
        }
        self.common.clone()
    }

    fn is_strict(&self, headers: &Headers) -> bool {
        self.api.is_strict
            && headers.get(headers::LENIENT).is_none_or(|it| params::is_off(it.as_bytes()))
    }

    /// Runs the checks, and words a refusal for the route's clients. It may run twice for one
    /// request, so it does not count the request.
    fn admit(&self, head: &HeadView<'_>) -> Result<Admitted, Refused> {
        self.check(head).map_err(|Refused { route, response }| {
            match params::decode_path(head.path).and_then(|path| router::find_for(head, &path)) {
                Some(asked) => Refused { route, response: streams::readable(asked, response) },
                None => Refused { route, response },
            }
        })
    }

    fn check(&self, head: &HeadView<'_>) -> Result<Admitted, Refused> {
        let without_route = |response| Refused { route: None, response };
        if head.method == "OPTIONS" {
            // HAProxy checks health with this method. Where GET is refused, it still gets 200.
            if head.path.starts_with(router::READYZ)
                && head.headers.get("Access-Control-Request-Method").is_none()
                && let Ok(admitted) = self.check(&HeadView { method: "GET", ..*head })
            {
                return Ok(admitted);
            }
            let mut response = reply::empty(200);
            self.common.grant_preflight(head.headers, &mut response);
            return Err(without_route(response));
        }
        let params = Params::parse(head.query)
            .map_err(|error| without_route(reply::text_error(400, error)))?;
        let Some(path) = params::decode_path(head.path) else {
            return Err(without_route(reply::text_error(400, "invalid path")));
        };
        let Some(route) = router::find_for(head, &path) else {
            return Err(without_route(explain::unknown_path()));
        };
        let http = &self.api.config.http;
        let access = &self.api.access;
        if let Some(reason) = sites::refusal(http, head.method, head.headers) {
            return Err(without_route(reply::text_error(403, reason)));
        }
        let caller = basic::caller(head.headers);
        let origin = Origin::new(head.peer.ip());
        let (route, verdict) = match self.authorize(route, head, &caller, origin) {
            // Without a password, a client may be waiting for the challenge before it sends one.
            AccessDecision::Refused
                if let Some(narrow) = router::to_find_nodes(head)
                    && access.knows(&caller, origin)
                    && streams::admission(access, &caller, origin) == AccessDecision::Permitted =>
            {
                (narrow, AccessDecision::Permitted)
            }
            verdict => (route, verdict),
        };
        // These responses reveal whether the password is right, even if the route is open to all.
        let shows_user = || {
            route.permissions == [Permission::Changes]
                || route.permissions == [Permission::Execute] && access.lets_everybody_only_write()
                || head.headers.get("idempotency-key").is_some()
        };
        let verdict = match verdict {
            AccessDecision::Permitted if access.is_on() && shows_user() => {
                access.count_guess(&caller, origin)
            }
            verdict => verdict,
        };
        if verdict == AccessDecision::Refused {
            access.audit_refusal(&caller, origin);
        }
        match verdict {
            AccessDecision::Permitted => {}
            AccessDecision::Refused if route.has_sessions() => {
                return Err(Refused {
                    route: Some(route),
                    response: streams::unauthorized(&caller),
                });
            }
            AccessDecision::Refused => {
                let needed = if route.cancels_own(head.method) { &[] } else { route.permissions };
                return Err(Refused::by(route, 401, explain::unauthorized(needed, &caller)));
            }
            AccessDecision::Later(wait) => return Err(Refused::until(route, wait)),
        }
        // The `Host` check stops DNS rebinding. It spares `/readyz`, where a page can do no harm,
        // because many monitors call themselves browsers.
        if route.clients != Clients::Probes
            && let Some(reason) = sites::host_refusal(http, head.headers)
            && !access.knows(&caller, origin)
        {
            // Status 401 makes the browser ask for a password, which helps only if there are users.
            let status = if access.is_on() { 401 } else { 403 };
            return Err(without_route(reply::text_error(status, reason)));
        }
        if !route.allows(head.method) {
            return Err(Refused::by(route, 405, explain::wrong_method(route)));
        }
        Ok(Admitted { route, params, caller })
    }

    fn authorize(
        &self,
        route: &Route,
        head: &HeadView<'_>,
        caller: &Credentials,
        origin: Origin,
    ) -> AccessDecision {
        let access = &self.api.access;
        if route.has_sessions() || route.cancels_own(head.method) {
            return streams::admission(access, caller, origin);
        }
        match access.authorize(caller, Some(origin), route.permissions) {
            // Whoever may load must be able to ask which cluster this is, as `cli::undo` does.
            AccessDecision::Refused if (head.path, head.query) == ("/status", "key=lineage") => {
                access.authorize(caller, Some(origin), &[Permission::Load])
            }
            decision => decision,
        }
    }

    /// Counts a request to an endpoint. To be called once for each request.
    fn count(&self, route: &Route, is_permitted: bool) {
        if let Some(hits) = route.hits {
            hits.add(1);
        }
        let is_guarded = || !route.permissions.is_empty() || route.has_sessions();
        if self.api.access.is_on() && is_guarded() {
            let counter = if is_permitted { &vars::http::AUTH_OK } else { &vars::http::AUTH_FAIL };
            counter.add(1);
        }
    }

    fn refuse(&self, refused: Refused) -> Response {
        if let Some(route) = refused.route {
            self.count(route, !matches!(refused.response.status, 401 | 429));
        }
        refused.response
    }
}

/// Calls the route's handler. While the node restarts or awaits a leader, a timer retries instead.
fn dispatch(mut call: ApiCall, reply: ApiReply) {
    let (route, coordinator) = (call.route, &call.api.coordinator);
    // A supervisor's probe of life passes, because a restart would not help.
    let is_probe_of_life = || route.clients == Clients::Probes && call.params.has(Flag::NoLeader);
    if coordinator.lacks_users() && !is_probe_of_life() {
        return reply.send(streams::readable(route, reply::text_error(503, LACKS_USERS)));
    }
    // An edge replica refuses what needs the leader, and reads locally by default.
    let refusal = coordinator.replica.edge_refusal(call.params.has(Flag::Redirect));
    // It never gets a leader, so it holds no request for one.
    let may_get_leader = refusal.is_none();
    if let Some(refusal) = refusal {
        match route.on_edge {
            OnEdge::Served => {}
            OnEdge::RefusedAsWrite => return reply.send(errors::data_endpoint(&call, &refusal)),
            OnEdge::RefusedAsAdmin => {
                return reply.send(errors::admin_endpoint(&call, &refusal, ""));
            }
        }
        let is_chosen = params::pairs(&call.request.query)
            .any(|(name, value)| name == "level" && !value.is_empty());
        if !is_chosen || call.params.level == Consistency::Auto {
            call.params.level = Consistency::None;
        }
    }
    let needs_leader = may_get_leader && call.params.level != Consistency::None;
    let waited = call.started.elapsed();
    // Requests of streams count as those of database drivers, which do not retry.
    let is_driver = route.has_sessions() || streams::opens_socket(&call);
    if coordinator.should_hold(needs_leader, is_driver, waited)
        && !matches!(route.clients, Clients::Monitors | Clients::Probes)
        && waited < call.params.timeout
    {
        let timer = coordinator.timer().clone();
        timer.after(HOLD_POLL, move || reply.resume(move |reply| dispatch(call, reply)));
    } else {
        (route.handle)(call, reply);
    }
}

/// Whether requests in progress may be waiting for this one: see `Engine::prioritize`.
pub fn is_urgent(path: &str, headers: &Headers, start: &[u8]) -> bool {
    streams::continues(path, &basic::caller(headers), start)
}

impl Refused {
    /// A response without a body, but with the content type of the endpoint.
    fn by(route: &'static Route, status: u16, reason: String) -> Refused {
        let response = reply::with(reply::empty(status), headers::REASON, reason);
        let response = match route.content_type {
            Some(content_type) => reply::with(response, headers::CONTENT_TYPE, content_type),
            None => response,
        };
        Refused { route: Some(route), response }
    }

    /// The response to a client that has guessed too many passwords.
    fn until(route: &'static Route, wait: Duration) -> Refused {
        Refused { route: Some(route), response: reply::too_many_guesses(wait) }
    }
}

impl Handler for Front {
    fn body_bytes_max(&self, path: &str, others_max: u64) -> u64 {
        // A file stays in its scratch file, and only a part of it is in memory at a time.
        others_max.max(match params::decode_path(path) {
            Some(path) if router::takes_database(&path) => {
                file_bytes_max(&self.api.config.data_dir)
            }
            Some(path) if path == router::IMPORT => SCRATCH_BYTES_MAX,
            // An outbox cannot split a write that it has accepted.
            Some(path) if path == WRITES_PATH => BATCH_BYTES_MAX as u64,
            Some(path) if path == SNAPSHOT_PATH => self.api.edges.hashes_bytes_max(),
            _ => 0,
        })
    }

    fn handle(&self, request: HttpRequest, responder: Responder) {
        let started = Instant::now();
        let access = &self.api.access;
        let version = access.version();
        let HttpRequest { method, path, query, headers, .. } = &request;
        let admitted = self.admit(&HeadView {
            method,
            path,
            query,
            headers,
            body_bytes: Some(request.body.len()),
            peer: request.peer,
        });
        let route = match &admitted {
            Ok(admitted) => Some(admitted.route),
            Err(refused) => refused.route,
        };
        let endpoint = route.map_or(&router::OTHER, |route| route.endpoint);
        if access.is_on()
            && let Ok(Admitted { route, params, caller }) = &admitted
            && let Some(needs) = Needs::of(route, params)
        {
            // The request is ended if its user loses the permission while it runs.
            responder.guard(Admission::new(
                access,
                version,
                caller,
                needs,
                streams_rows(route, params),
            ));
        }
        let mut reply = ApiReply::new(responder, self.common_for(headers), endpoint, started);
        match admitted {
            Err(refused) => reply.send(self.refuse(refused)),
            Ok(Admitted { route, mut params, caller }) => {
                self.count(route, true);
                params.is_strict = self.is_strict(headers);
                match route.checks_spelling.then(|| params::unknown(query)).flatten() {
                    Some(text) if params.is_strict => {
                        return reply.send(streams::readable(route, reply::text_error(400, text)));
                    }
                    unknown => reply.notes.warning = unknown,
                }
                if let Some(event) = route.audit_event(method) {
                    let origin = Origin::new(request.peer.ip());
                    reply.audit = audit::Pending::of(access.audit(event, &caller, origin));
                }
                let api = self.api.clone();
                let mut call = ApiCall {
                    api,
                    route,
                    request,
                    params,
                    caller,
                    started,
                    turn: None,
                    statements: 0,
                };
                if let Some(refusal) = dry_run::refusal(route, &mut call) {
                    return reply.send(refusal);
                }
                if let Some(refusal) = ignored::refusal(route, &call, &mut reply.notes) {
                    return reply.send(refusal);
                }
                dispatch(call, reply);
            }
        }
    }

    /// Refuses a large body before it is read. So a client without permissions cannot fill the disk
    /// of this node.
    fn refuse_early(&self, head: &HeadView<'_>) -> Option<Response> {
        let is_large = head.body_bytes.is_none_or(|bytes| bytes > BODY_READ_ANYWAY_BYTES);
        if !self.api.access.is_on() || !is_large {
            return None;
        }
        let mut response = self.refuse(self.admit(head).err()?);
        Notes::default().add_to(&mut response);
        self.common_for(head.headers).add_to(&mut response);
        Some(response)
    }
}
