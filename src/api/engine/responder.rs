//! Brings a response from the handler, or from another thread, back to the connection.
//!
//! If the worker that runs the handler responds, the response is stored in a thread-local variable,
//! and the worker writes it when the handler returns. A response from another thread goes into the
//! queue of jobs, so that only workers write to sockets.

use super::config::count;
use super::executor::Executor;
use super::reply::plain;
use super::shared::{EngineShared, WorkerJob};
use super::slots::{ConnToken, WATCH};
use super::websocket::Subprotocol;
use super::{Responder, Response};
use std::cell::RefCell;
use std::sync::Arc;

/// A response for a worker, or the work that makes one.
pub enum Completion {
    Ready(Response),
    /// The worker calls the function, which makes the response.
    Make(Box<dyn FnOnce() -> Response + Send>),
    /// The worker calls the function as it would a handler.
    Resume(Box<dyn FnOnce(Responder) + Send>),
    /// The connection becomes a WebSocket.
    Upgrade(Response, Box<dyn Subprotocol>),
}

/// Where the response of a [`Responder`] goes.
pub(super) enum Target {
    Connection(Arc<EngineShared>, ConnToken),
    /// A function. The token identifies the request.
    #[cfg(feature = "tiny-http")]
    Queue(ConnToken, Box<dyn FnOnce(Completion) + Send>),
}

impl Target {
    fn token(&self) -> ConnToken {
        match self {
            Target::Connection(_, token) => *token,
            #[cfg(feature = "tiny-http")]
            Target::Queue(token, _) => *token,
        }
    }

    fn give(self, completion: Completion) {
        match self {
            Target::Connection(shared, token) => {
                shared.post(WorkerJob::Completion(token, completion))
            }
            #[cfg(feature = "tiny-http")]
            Target::Queue(_, take) => take(completion),
        }
    }
}

/// The request whose handler runs on this thread.
struct Current {
    token: ConnToken,
    response: Option<Response>,
}

thread_local! {
    static CURRENT: RefCell<Option<Current>> = const { RefCell::new(None) };
}

/// Runs `handle`, the handler for the request of `token`. Returns the response if this thread gave
/// it.
pub(super) fn run_handler(token: ConnToken, handle: impl FnOnce()) -> Option<Response> {
    CURRENT.set(Some(Current { token, response: None }));
    handle();
    CURRENT.take().and_then(|current| current.response)
}

/// Stores the response if the handler for `token` runs on this thread. Otherwise returns it.
fn keep_response(token: ConnToken, response: Response) -> Option<Response> {
    CURRENT.with_borrow_mut(|current| match current {
        Some(current) if current.token == token && current.response.is_none() => {
            current.response = Some(response);
            None
        }
        _ => Some(response),
    })
}

fn is_handled_here(token: ConnToken) -> bool {
    CURRENT.with_borrow(|current| matches!(current, Some(current) if current.token == token))
}

impl Responder {
    fn to(target: Option<Target>) -> Responder {
        Responder { target, is_http_1_0: false }
    }

    pub(super) fn to_connection(
        shared: Arc<EngineShared>,
        token: ConnToken,
        is_http_1_0: bool,
    ) -> Responder {
        Responder { target: Some(Target::Connection(shared, token)), is_http_1_0 }
    }

    /// Whether the request is known to use HTTP/1.0.
    pub(crate) fn is_http_1_0(&self) -> bool {
        self.is_http_1_0
    }

    /// A responder for another engine. `take` gets the response, unless the thread that runs the
    /// handler of `token` gives it.
    #[cfg(feature = "tiny-http")]
    pub(super) fn to_queue(
        token: ConnToken,
        take: impl FnOnce(Completion) + Send + 'static,
    ) -> Responder {
        Responder::to(Some(Target::Queue(token, Box::new(take))))
    }

    /// Responds. Any thread may call it, and it never waits for the client. If the handler itself
    /// calls it, the response is written when the handler returns.
    pub fn send(mut self, response: Response) {
        let Some(target) = self.target.take() else { return };
        if let Some(response) = keep_response(target.token(), response) {
            target.give(Completion::Ready(response));
        }
    }

    /// Runs `make` on a worker and sends the response that it returns. For threads that must not
    /// block or do much work, such as the raft thread. If the handler itself calls it, `make` runs
    /// at once.
    pub fn send_with(mut self, make: impl FnOnce() -> Response + Send + 'static) {
        if self.target.as_ref().is_some_and(|target| is_handled_here(target.token())) {
            // If `make` panics, `self` is dropped, which responds with 500.
            let response = make();
            self.send(response);
        } else if let Some(target) = self.target.take() {
            target.give(Completion::Make(Box::new(make)));
        }
    }

    /// Closes the connection if its client goes before the next [`Responder::resume`]. It has an
    /// effect only inside the handler.
    pub(crate) fn watch_client(&self) {
        if let Some(Target::Connection(shared, token)) = &self.target
            && is_handled_here(*token)
        {
            let was_free = shared.slots.at(token.index()).signal(WATCH);
            debug_assert!(!was_free, "the handler's worker owns the connection");
        }
    }

    /// Runs `work` on a worker, which may respond or wait again. If the connection is closed,
    /// `work` is dropped.
    pub(crate) fn resume(mut self, work: impl FnOnce(Responder) + Send + 'static) {
        match self.target.take() {
            Some(target @ Target::Connection(..)) => {
                target.give(Completion::Resume(Box::new(work)))
            }
            target => {
                let responder = Responder::to(target);
                Executor::default().run(Box::new(move || work(responder)));
            }
        }
    }

    /// Sends `response`, which has the status 101, and hands the connection to `subprotocol`.
    pub(crate) fn upgrade(mut self, response: Response, subprotocol: Box<dyn Subprotocol>) {
        if let Some(target) = self.target.take() {
            target.give(Completion::Upgrade(response, subprotocol));
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if let Some(Target::Connection(shared, _)) = &self.target {
            count(&shared.counters.unanswered);
        }
        let Some(target) = self.target.take() else { return };
        Responder::to(Some(target)).send(plain(500));
    }
}
