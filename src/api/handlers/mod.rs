//! The handlers of the endpoints, one module each, and their helpers for bodies and options.
//!
//! `front` calls a handler on an HTTP worker. A handler does not wait for a commit, but passes a
//! callback that responds. An `Err(Response)` is the refusal to send to the client.

pub(crate) mod activity;
pub mod admin;
pub mod backup;
pub mod backups;
pub mod boot;
pub mod changes;
pub mod console;
pub mod debug;
pub(crate) mod edge;
pub mod execute;
pub(crate) mod import;
mod interfaces;
pub mod leader;
pub mod licenses;
pub mod load;
pub mod metrics;
pub mod nodes;
pub(crate) mod openapi;
pub(crate) mod outbox;
pub mod peers;
pub mod query;
pub mod readyz;
pub mod remove;
pub mod request;
pub mod sql;
pub mod status;
mod store_status;
pub mod verify;

use crate::engine::{BODY_START_BYTES, Body, Response};
use crate::explain;
use crate::front::ApiCall;
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use crate::router;
use crate::statements::{self, BodyError};
use crate::{results, streams};
use ferrolite_base::command::{Request, Statement, request_id::Lifetime, strict};
use ferrolite_base::sys::{admission, budget};
use ferrolite_base::text::script;
use ferrolite_import::dump_refusal;
use ferrolite_replica::coordinator::write::strict::make_strict;
use ferrolite_replica::coordinator::{
    AdminOptions, Coordinator, LoadSource, PACKED_START_BYTES, ReadPurpose, RequestOptions,
    WriteDone, unpacked_start,
};
use std::io::{self, Seek};
use std::os::unix::fs::FileExt;

/// The size limit of a body that is one small JSON object.
const SMALL_BODY_BYTES_MAX: u64 = 64 * 1024;

const IDEMPOTENCY_KEY_BYTES_MAX: usize = 200;
/// From this age on, a short-lived idempotency key may expire before its retry reaches the log.
const SHORT_KEY_LATE_SECONDS: f64 = 180.0;

/// Reads the body as a JSON list of statements. The error is the response for the client.
fn json_statements(call: &mut ApiCall) -> Result<Vec<Statement>, Response> {
    let body = body(call)?;
    statements::parse_statements(&body).map_err(|error| explain::bad_list(bad_body(error), &body))
}

/// Like `json_statements`, but a `text/plain` body is one string of SQL.
fn json_or_plain_statements(call: &mut ApiCall) -> Result<Vec<Statement>, Response> {
    if !is_plain_text(call) {
        return json_statements(call);
    }
    let mut body = body(call)?;
    script::normalize_line_ends(&mut body);
    let statement = statements::plain_statement(body).map_err(bad_body)?;
    Ok(Vec::from_iter(Some(statement).filter(|it| !it.sql.is_empty())))
}

fn is_plain_text(call: &ApiCall) -> bool {
    call.request.headers.get("content-type").is_some_and(|it| it.starts_with("text/plain"))
}

/// Takes the body. If it is large, this waits until the memory for it is free.
pub(crate) fn body(call: &mut ApiCall) -> Result<Vec<u8>, Response> {
    let bytes = call.request.body.len();
    if bytes > admission::LARGE_BODY_BYTES && call.turn.is_none() {
        let bytes_max = budget::get().body_bytes_max;
        if bytes > bytes_max {
            let text = format_args!(
                "a body may have {bytes_max} bytes, a third of -memory-budget: send several \
                 requests, or raise that flag or -http-max-body-size"
            );
            return Err(reply::text_error(413, text));
        }
        let items = items_max(&call.request.body).map_err(|error| cannot_read_body(&error))?;
        // Only the memory limits the parameters of Hrana.
        let items = match router::find(&call.request.path) {
            Some(route) if route.is_hrana() || route.path == "/" => items,
            _ => items.min(statements::ITEMS_MAX),
        };
        let memory = usize::try_from(bytes).unwrap_or(usize::MAX);
        let memory = memory
            .saturating_mul(budget::BODY_COPIES)
            .saturating_add(items.saturating_mul(budget::ITEM_BYTES));
        let start = call.request.body.start(BODY_START_BYTES).unwrap_or_default();
        // Other large requests may be waiting for an open transaction, so it has its own budget.
        let gate = match streams::continues(&call.request.path, &call.caller, &start) {
            true => &admission::TRANSACTION_BODIES,
            false => &admission::LARGE_BODIES,
        };
        call.turn = gate.reserve(memory, admission::PERMIT_WAIT_MAX);
        if call.turn.is_none() {
            return Err(reply::text_error(503, admission::TEXT_REQUESTS_BUSY));
        }
    }
    call.take_body().map_err(|error| cannot_read_body(&error))
}

/// An upper bound of the statements and parameters in a body, from a count of its separators.
fn items_max(body: &Body) -> io::Result<usize> {
    let separators = |bytes: &[u8]| memchr::memchr2_iter(b',', b';', bytes).count();
    let mut items = 1;
    match body {
        Body::Memory(bytes) => items += separators(bytes),
        Body::File { file, bytes } => {
            let mut buffer = vec![0; 64 * 1024];
            for at in (0..*bytes).step_by(buffer.len()) {
                let length = (bytes - at).min(buffer.len() as u64) as usize;
                file.read_exact_at(&mut buffer[..length], at)?;
                items += separators(&buffer[..length]);
            }
        }
    }
    Ok(items)
}

fn cannot_read_body(error: &io::Error) -> Response {
    reply::text_error(500, format_args!("cannot read the request body: {error}"))
}

/// The first bytes of a body, decompressed if necessary, to tell whether it is a database.
fn start(body: &Body) -> io::Result<Vec<u8>> {
    body.start(PACKED_START_BYTES).map(unpacked_start)
}

/// Returns a refusal if the body is a dump of another database system, such as PostgreSQL.
fn foreign_dump(body: &Body) -> Option<Response> {
    let refusal = match body {
        Body::Memory(bytes) => dump_refusal(bytes.as_slice()),
        Body::File { file, .. } => {
            let mut file: &std::fs::File = file;
            file.rewind().ok().and_then(|()| dump_refusal(file))
        }
    };
    refusal.map(|text| reply::text_error(400, text))
}

/// Takes the body without reading it into memory.
fn source(call: &mut ApiCall) -> LoadSource {
    match std::mem::replace(&mut call.request.body, Body::Memory(Vec::new())) {
        Body::Memory(bytes) => LoadSource::Memory(bytes),
        Body::File { file, bytes } => LoadSource::File { file, bytes },
    }
}

fn bad_body(error: BodyError) -> Response {
    reply::text_error(400, error)
}

/// The options of a read: the parameters, the user, and the purpose.
fn read_options(call: &ApiCall, purpose: ReadPurpose) -> RequestOptions {
    RequestOptions { callers: call.caller.clone().into(), purpose, ..call.params.read_options() }
}

/// The options of a write: the parameters, the user, and the `Idempotency-Key`.
fn write_options(call: &ApiCall) -> Result<RequestOptions, Response> {
    let (idempotency_key, key_lifetime) = idempotency_key(call)?;
    Ok(RequestOptions {
        idempotency_key,
        key_lifetime,
        ..read_options(call, ReadPurpose::default())
    })
}

type Key = Option<Box<[u8]>>;

pub(crate) fn idempotency_key(call: &ApiCall) -> Result<(Key, Lifetime), Response> {
    let Some(key) = call.request.headers.get("idempotency-key") else {
        return Ok((None, Lifetime::Long));
    };
    if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        let text = format_args!(
            "Idempotency-Key must have between 1 and {IDEMPOTENCY_KEY_BYTES_MAX} bytes"
        );
        return Err(reply::text_error(400, text));
    }
    Ok((Some(key.as_bytes().into()), lifetime(call)?))
}

/// Reads `Idempotency-Key-Lifetime` and `Idempotency-Key-Age`.
fn lifetime(call: &ApiCall) -> Result<Lifetime, Response> {
    let header = |name| call.request.headers.get(name);
    let Some(lifetime) = header("idempotency-key-lifetime") else { return Ok(Lifetime::Long) };
    if !lifetime.eq_ignore_ascii_case("short") {
        return Err(reply::text_error(400, "Idempotency-Key-Lifetime must be short, or left out"));
    }
    match header("idempotency-key-age").map_or(Ok(0.0), str::parse::<f64>) {
        Ok(0.0..SHORT_KEY_LATE_SECONDS) => Ok(Lifetime::Short),
        Ok(SHORT_KEY_LATE_SECONDS..) => Ok(Lifetime::Spent),
        _ => Err(reply::text_error(400, "Idempotency-Key-Age must be a number of seconds")),
    }
}

/// The options of a request that only the leader can handle.
fn admin_options(call: &ApiCall) -> AdminOptions {
    AdminOptions {
        timeout: call.params.leader_timeout(),
        redirect: call.params.has(Flag::Redirect),
        caller: call.caller.clone(),
    }
}

/// The request for the node.
fn to_request(call: &mut ApiCall, mut statements: Vec<Statement>) -> Request {
    statements::prepare(&mut statements, call.params.is_strict);
    call.statements = statements.len();
    Request {
        statements,
        transaction: call.params.has(Flag::Transaction),
        qualify_columns: call.params.has(Flag::QualifyColumns),
        ..Request::default()
    }
}

/// Sends a request through the log. It may return rows if its SQL has one of `keywords`.
fn write(
    call: ApiCall,
    reply: ApiReply,
    mut request: Request,
    keywords: &[&str],
    send: fn(&Coordinator, Request, &RequestOptions, WriteDone),
) {
    let admitted = write_options(&call)
        .and_then(|options| Ok((options, results::admit_write(&call, &mut request, keywords)?)));
    let (options, slot) = match admitted {
        Ok(admitted) => admitted,
        Err(response) => return reply.send(response),
    };
    if let Some(text) = crate::fates::refusal(&call, &request.statements) {
        return reply.send(reply::text_error(400, text));
    }
    if call.params.has(Flag::StopAtError) {
        strict::set_stopping(&mut request);
    } else if call.params.is_atomic() || call.params.has(Flag::Fates) {
        make_strict(&mut request);
    }
    let coordinator = call.api.coordinator.clone();
    let done = results::when_written(call, reply, &request, slot);
    send(&coordinator, request, &options, done);
}
