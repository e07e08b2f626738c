//! A *stream* is a series of requests that share a [`Session`], which runs their SQL and checks
//! permissions. It belongs to libSQL's protocol (`hrana`) or to `/db/transactions`
//! (`transactions`). The way in is [`handle`], or [`root`] for a WebSocket.
//!
//! Between requests the client has a `ticket` (in Hrana, a *baton*), and the session waits in the
//! `registry` of one node, its *holder*. Other nodes forward requests there (`relay`), and fetch
//! large responses in `parts`.
//!
//! No worker waits for the log, for the write lock or for another node: see [`when_done`].

mod atomic;
mod hrana;
mod parts;
mod registry;
mod relay;
mod ticket;
mod transactions;

pub use hrana::fuzz_hrana;
pub use ticket::StreamId;

pub(crate) use hrana::pipeline::may_write as hrana_may_write;

use crate::engine::{Executor, Response, is_upgrade};
use crate::front::ApiCall;
use crate::params::{self, Params};
use crate::reply::{self, ApiReply};
use crate::router::{self, Route};
use crate::{handlers, statements};
use ferrolite_base::auth::{AccessControl, AccessDecision, Credentials, Origin, Permission};
use ferrolite_base::command::SessionState;
use ferrolite_base::command::request_id::Lifetime;
use ferrolite_base::config::Config;
use ferrolite_base::sys::admission::Permit;
use ferrolite_base::sys::byte_budget::ByteBudget;
use ferrolite_base::sys::{budget, held};
use ferrolite_replica::coordinator::routing::relay::{NodeTag, node_tag};
use ferrolite_replica::coordinator::{Answer, Coordinator, Progress, RequestOptions, Session};
use ferrolite_transport::net::AnswerSender;
use parking_lot::Mutex;
use registry::Registry;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

/// What all streams of a node share.
pub struct Streams {
    coordinator: Arc<Coordinator>,
    access: Arc<AccessControl>,
    own: NodeTag,
    result_bytes_max: usize,
    registry: Arc<Registry>,
    /// The memory of all SQL texts that clients have stored.
    texts: Arc<ByteBudget>,
    /// The memory of all results that wait in cursors of WebSockets.
    cursors: Arc<ByteBudget>,
    /// The bytes of all requests on WebSockets that wait for their responses.
    queued: Arc<ByteBudget>,
    /// The cursors whose next part another node has yet to fetch.
    unsent: Mutex<HashMap<parts::PartId, hrana::pipeline::Cursor>>,
    executor: OnceLock<Executor>,
}

/// A request, from a client or from the node that the client has reached.
struct StreamRequest {
    /// The path, percent-decoded.
    path: String,
    query: String,
    params: Params,
    caller: Credentials,
    /// The idempotency key.
    key: Option<Box<[u8]>>,
    lifetime: Lifetime,
    body: Vec<u8>,
}

/// Where the response goes.
enum ReplyTo {
    /// To the client. The permit reserves the memory of a large body until the response is sent.
    Client(ApiReply, Option<Permit>),
    /// To the node that has forwarded the request.
    Node(AnswerSender, Executor),
}

impl Streams {
    pub fn new(
        coordinator: Arc<Coordinator>,
        access: Arc<AccessControl>,
        config: &Config,
    ) -> Arc<Streams> {
        let common_bytes = budget::get().common_bytes;
        Arc::new(Streams {
            own: node_tag(&coordinator.meta().id),
            registry: Registry::new(coordinator.timer().clone(), config.transaction_idle),
            coordinator,
            access,
            result_bytes_max: usize::try_from(config.db.result_bytes_max).unwrap_or(usize::MAX),
            texts: ByteBudget::common(common_bytes / 3),
            cursors: ByteBudget::common(common_bytes / 3 * 2),
            queued: ByteBudget::common(common_bytes),
            unsent: Mutex::default(),
            executor: OnceLock::new(),
        })
    }

    /// From now on, the requests that other nodes forward run on `executor`.
    pub fn attach(self: &Arc<Self>, executor: Executor) {
        let _ = self.executor.set(executor.clone());
        self.coordinator.parts.workers.attach(Box::new(move |work| executor.run(work)));
        let streams = Arc::downgrade(self);
        self.coordinator.parts.relay.attach(Box::new(move |caller, request, reply| {
            if let Some(streams) = streams.upgrade() {
                relay::receive(streams, caller, request, reply);
            }
        }));
    }

    /// The HTTP streams that only this node can continue.
    pub fn held(&self) -> HashSet<StreamId> {
        self.registry.held()
    }

    fn serve(self: &Arc<Self>, asked: StreamRequest, reply_to: ReplyTo) {
        match asked.path.starts_with(router::TRANSACTIONS) {
            true => transactions::serve(self, asked, reply_to),
            false => hrana::pipeline::serve(self, asked, reply_to),
        }
    }

    fn session(&self, state: SessionState) -> Session {
        let session = self.coordinator.open_session(&self.access, state);
        session.with_response_limit(self.result_bytes_max)
    }

    /// Whether a request must go to `holder`. It is forwarded only once.
    fn is_elsewhere(&self, holder: NodeTag, reply_to: &ReplyTo) -> bool {
        holder != self.own && matches!(reply_to, ReplyTo::Client(..))
    }
}

/// The handler of the routes with sessions.
pub(crate) fn handle(mut call: ApiCall, reply: ApiReply) {
    let path = params::decode_path(&call.request.path).unwrap_or_default().into_owned();
    let content_type = call.request.headers.get("content-type").unwrap_or_default();
    let is_script = !call.route.is_hrana() && content_type.starts_with("text/plain");
    let read = handlers::idempotency_key(&call).and_then(|key| {
        let body = handlers::body(&mut call)?;
        Ok((key, if is_script { transactions::of_script(body)? } else { body }))
    });
    let ((key, lifetime), body) = match read {
        Ok(read) => read,
        Err(response) => return reply.send(readable(call.route, response)),
    };
    let ApiCall { api, request, params, caller, turn: permit, .. } = call;
    let query = if params.is_strict { request.query } else { request.query + "&" + relay::LENIENT };
    let asked = StreamRequest { path, query, params, caller, key, lifetime, body };
    api.streams.serve(asked, ReplyTo::Client(reply, permit));
}

/// The path `/`, where drivers open a WebSocket, and browsers are sent to the console.
pub(crate) fn root(call: ApiCall, reply: ApiReply) {
    match opens_socket(&call) {
        true => hrana::socket::open(&Arc::clone(&call.api.streams), call, reply),
        false => handlers::console::root(call, reply),
    }
}

pub(crate) fn opens_socket(call: &ApiCall) -> bool {
    call.route.path == "/" && call.request.method == "GET" && is_upgrade(&call.request.headers)
}

/// Whether a request has the ticket of a stream that may hold the write lock. `start` is the start
/// of its body, where drivers put the baton. Others may be waiting for such a request, so it gets
/// priority and a memory budget of its own.
pub(crate) fn continues(path: &str, caller: &Credentials, start: &[u8]) -> bool {
    let text = match path.strip_prefix(router::TRANSACTIONS) {
        Some(rest) => rest.split('/').nth(1),
        None if router::find(path).is_some_and(|route| route.is_hrana()) => {
            let mut parts = start.split(|byte| *byte == b'"').skip_while(|part| *part != b"baton");
            parts.nth(2).and_then(|baton| std::str::from_utf8(baton).ok())
        }
        None => None,
    };
    text.and_then(|text| ticket::Ticket::decode(text, caller))
        .is_some_and(|ticket| ticket.kind != ticket::Kind::Free)
}

/// Whether a client may have a session: it may read, or write.
pub(crate) fn admission(
    access: &AccessControl,
    caller: &Credentials,
    origin: Origin,
) -> AccessDecision {
    let check = |needed: &[Permission]| access.authorize(caller, Some(origin), needed);
    // The strictest check comes first, so that any password that the session will verify later is
    // counted by the limit on guesses.
    match check(&[Permission::Query, Permission::Execute]) {
        AccessDecision::Refused => match check(&[Permission::Query]) {
            AccessDecision::Refused => check(&[Permission::Execute]),
            verdict => verdict,
        },
        verdict => verdict,
    }
}

/// The response to a client that [`admission`] has refused.
pub(crate) fn unauthorized(caller: &Credentials) -> Response {
    hrana::HranaError::unauthorized(caller).response(401)
}

/// A refusal in the form that the clients of `route` show to their users.
pub(crate) fn readable(route: &Route, refusal: Response) -> Response {
    if route.is_hrana() && refusal.status >= 400 {
        hrana::HranaError::reword(refusal)
    } else {
        refusal
    }
}

/// `GET /v1`, `/v2` and `/v3`, by which drivers find out which versions of Hrana are supported.
pub(crate) fn version(_: ApiCall, reply: ApiReply) {
    reply.send(reply::body(200, "text/plain", "This is Hrana over HTTP, with JSON.\n"));
}

/// `GET /version`. DBeaver's driver sends no token, and expects a name, a number and a remark.
pub(crate) fn server_version(_: ApiCall, reply: ApiReply) {
    let version = concat!("ferrolite ", env!("CARGO_PKG_VERSION"), " (SQLite)");
    reply.send(reply::body(200, "text/plain", version));
}

/// `GET /info`, the first request of libSQL's embedded replicas. Only their next one is refused:
/// after an error here, some drivers switch to gRPC and report a misleading timeout.
pub(crate) fn replica_info(_: ApiCall, reply: ApiReply) {
    reply.send(reply::json("{\"current_generation\":1}"));
}

/// Refuses to sync an embedded replica. The status is 404, because drivers would retry after 5xx.
pub(crate) fn refuse_replica(_: ApiCall, reply: ApiReply) {
    let text = "Ferrolite does not support embedded replicas: remove syncUrl or sync_url, and \
                connect to this URL directly";
    reply.send(reply::body(404, "text/plain", text));
}

impl StreamRequest {
    fn options(&self) -> RequestOptions {
        let callers = self.caller.clone().into();
        let (idempotency_key, key_lifetime) = (self.key.clone(), self.lifetime);
        RequestOptions { callers, idempotency_key, key_lifetime, ..self.params.read_options() }
    }

    /// The body as statements of our own API. It may be empty.
    fn statements(&self) -> Result<Vec<ferrolite_base::command::Statement>, statements::BodyError> {
        match statements::parse_statements(&self.body) {
            Err(statements::BodyError::NoStatements) => Ok(Vec::new()),
            Err(_) if self.body.trim_ascii().is_empty() => Ok(Vec::new()),
            parsed => parsed,
        }
    }
}

impl ReplyTo {
    fn send(self, response: Response) {
        match self {
            ReplyTo::Client(reply, _permit) => reply.send(response),
            ReplyTo::Node(reply, _) => reply.send(relay::encode_response(response)),
        }
    }

    /// Makes a disconnect during the coming wait drop the work that `resume` would run.
    fn watch_client(&self) {
        if let ReplyTo::Client(reply, _) = self {
            reply.watch_client();
        }
    }

    /// Runs `work` on a worker. Any thread may call it.
    fn resume(self, work: impl FnOnce(ReplyTo) + Send + 'static) {
        match self {
            ReplyTo::Client(reply, permit) => {
                reply.resume(move |reply| work(ReplyTo::Client(reply, permit)))
            }
            ReplyTo::Node(reply, executor) => {
                let same = executor.clone();
                executor.run(Box::new(move || work(ReplyTo::Node(reply, same))));
            }
        }
    }
}

/// Calls `then` on a worker when a session has its response. If the client's connection is closed
/// before, the session is dropped, which rolls it back.
fn when_done(
    progress: Progress,
    reply_to: ReplyTo,
    then: impl FnOnce(Session, Answer, ReplyTo) + Send + 'static,
) {
    if matches!(&progress, Progress::Waits(waiting) if waiting.is_for_lock()) {
        reply_to.watch_client();
    }
    match progress {
        Progress::Done(session, result) => then(session, result, reply_to),
        Progress::Waits(waiting) => {
            let parked = held::park();
            waiting.then(move |ready| {
                reply_to.resume(move |reply_to| {
                    parked.resume();
                    when_done(ready.resume(), reply_to, then);
                })
            })
        }
    }
}
