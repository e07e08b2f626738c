//! Ends what a client has open when it loses the right to it. The handler leaves an
//! [`Authorization`] with the connection, which keeps it until the response is sent.

use super::conn::{Conn, ConnStage};
use super::shared::{EngineShared, WorkerJob};
use super::slots::{CUT, ConnToken, Phase, RECHECK, RESUME};
use super::worker::Worker;
use super::{Responder, Response, responder};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The right to one request, or to a WebSocket.
pub(crate) trait Authorization: Send + Sync {
    /// May block for a moment.
    fn is_valid(&self) -> bool;
}

/// An authorization in the slot of its connection.
pub(super) struct Held {
    authorization: Arc<dyn Authorization>,
    was_invalid: bool,
}

impl Responder {
    /// To be called by the handler.
    pub(crate) fn guard(&self, authorization: Arc<dyn Authorization>) {
        if let Some(responder::Target::Connection(shared, token)) = &self.target {
            shared.guard(*token, authorization);
        }
    }
}

impl EngineShared {
    /// Only the worker that owns the connection may call it.
    pub(super) fn guard(&self, token: ConnToken, authorization: Arc<dyn Authorization>) {
        self.has_authorizations.store(true, Ordering::Relaxed);
        *self.slots.at(token.index()).authorization.lock() =
            Some(Held { authorization, was_invalid: false });
    }

    /// Only the worker that owns the connection may call it.
    pub(super) fn drop_authorization(&self, token: ConnToken) {
        if self.has_authorizations.load(Ordering::Relaxed) {
            *self.slots.at(token.index()).authorization.lock() = None;
        }
    }

    /// Wakes each connection whose authorization is invalid, so that a feed or a WebSocket can say
    /// why it ends. If the next call finds the same authorization, it cuts the connection.
    pub(super) fn check_authorizations(&self) {
        for (token, slot) in self.slots.each() {
            let Some(authorization) =
                slot.authorization.lock().as_ref().map(|held| Arc::clone(&held.authorization))
            else {
                continue;
            };
            if !authorization.is_valid()
                && let Some(held) = &mut *slot.authorization.lock()
                && Arc::ptr_eq(&held.authorization, &authorization)
            {
                let signal =
                    if std::mem::replace(&mut held.was_invalid, true) { CUT } else { RESUME };
                self.post(WorkerJob::Signal(token, signal));
            }
        }
    }

    /// Asks `Handler::refuse_early` again about each body that is still arriving.
    pub(super) fn check_uploads(&self) {
        for (token, slot) in self.slots.each() {
            if slot.is_phase(Phase::Busy) && slot.authorization.lock().is_none() {
                self.post(WorkerJob::Signal(token, RECHECK));
            }
        }
    }
}

impl Conn {
    /// The response to an upload whose client is no longer let in.
    pub(super) fn refusal_of_upload(&self, worker: &mut Worker) -> Option<Response> {
        let ConnStage::Body(reading) = &self.stage else { return None };
        let refusal = self.ask_early(worker, &reading.head).ok()?;
        refusal.filter(|refusal| refusal.status == 401)
    }
}
