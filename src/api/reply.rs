//! Builds and sends the responses of the API. `front` gives each handler an [`ApiReply`], which may
//! be used later and from any thread. Sending also updates the metrics and the audit log.

use crate::audit::Pending;
use crate::engine::{PROXY_BUFFERING, Responder, Response, ResponseBody, Subprotocol};
use crate::explain::Notes;
use crate::headers::{self, CommonHeaders};
use ferrolite_base::telemetry::metrics::Endpoint;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Sends the response to one request, with the headers that all responses have.
pub struct ApiReply {
    responder: Responder,
    common: Arc<CommonHeaders>,
    /// The metrics that record the response's status and latency.
    endpoint: &'static Endpoint,
    started: Instant,
    /// The audit record, if any, that waits for the response's status.
    pub(crate) audit: Pending,
    pub(crate) notes: Notes,
}

impl ApiReply {
    pub fn new(
        responder: Responder,
        common: Arc<CommonHeaders>,
        endpoint: &'static Endpoint,
        started: Instant,
    ) -> ApiReply {
        ApiReply {
            responder,
            common,
            endpoint,
            started,
            audit: Pending::default(),
            notes: Notes::default(),
        }
    }

    /// Sends a response. Any thread may call it.
    pub fn send(self, mut response: Response) {
        self.notes.add_to(&mut response);
        self.common.add_to(&mut response);
        self.endpoint.answered(response.status, self.started.elapsed());
        self.audit.finish(response.status);
        self.responder.send(response);
    }

    /// Runs `make` on a worker and sends its response. For threads that must not block or do much
    /// work.
    pub fn send_with(self, make: impl FnOnce() -> Response + Send + 'static) {
        let ApiReply { common, endpoint, started, audit, notes, .. } = self;
        self.responder.send_with(move || {
            let mut response = make();
            notes.add_to(&mut response);
            common.add_to(&mut response);
            endpoint.answered(response.status, started.elapsed());
            audit.finish(response.status);
            response
        });
    }

    /// Runs `work` on a worker, which may respond or wait again.
    pub(crate) fn resume(self, work: impl FnOnce(ApiReply) + Send + 'static) {
        let ApiReply { responder, common, endpoint, started, audit, notes } = self;
        responder.resume(move |responder| {
            work(ApiReply { responder, common, endpoint, started, audit, notes })
        });
    }

    /// See [`Responder::watch_client`].
    pub(crate) fn watch_client(&self) {
        self.responder.watch_client();
    }

    pub(crate) fn is_http_1_0(&self) -> bool {
        self.responder.is_http_1_0()
    }

    /// Accepts a WebSocket.
    pub(crate) fn upgrade(self, mut response: Response, subprotocol: Box<dyn Subprotocol>) {
        self.common.add_to(&mut response);
        self.responder.upgrade(response, subprotocol);
    }
}

/// A response without a body.
pub fn empty(status: u16) -> Response {
    Response { status, headers: Vec::with_capacity(8), body: ResponseBody::Empty }
}

/// A response with a body.
pub fn body(status: u16, content_type: &str, bytes: impl Into<Vec<u8>>) -> Response {
    let mut response = empty(status);
    response.headers.push((headers::CONTENT_TYPE, content_type.to_owned()));
    response.body = ResponseBody::Bytes(bytes.into());
    response
}

/// A response with status 200 and a JSON body.
pub fn json(bytes: impl Into<Vec<u8>>) -> Response {
    body(200, headers::JSON, bytes)
}

/// The response to a client whose password is not checked until `wait` has passed.
pub(crate) fn too_many_guesses(wait: Duration) -> Response {
    let seconds = wait.as_secs_f64().ceil();
    let text = format!("too many passwords to check, try again in {seconds} s");
    with(text_error(429, text), headers::RETRY_AFTER, seconds.to_string())
}

/// A response with an error as one line of text.
pub fn text_error(status: u16, message: impl Display) -> Response {
    let mut response = body(status, headers::TEXT, format!("{message}\n"));
    response.headers.push((headers::CONTENT_TYPE_OPTIONS, "nosniff".to_owned()));
    response
}

/// Asks a proxy to pass on each piece of the response at once.
pub(crate) fn unbuffered(response: Response) -> Response {
    with(response, PROXY_BUFFERING, "no")
}

/// The response with one more header.
pub fn with(mut response: Response, name: &'static str, value: impl Into<String>) -> Response {
    response.headers.push((name, value.into()));
    response
}
