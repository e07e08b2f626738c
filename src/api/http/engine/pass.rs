//! Ends what a client has open when it loses the right to it. The handler leaves a [`Pass`] with
//! the connection, which keeps it until the response is sent.

use super::conn::{Conn, ConnStage};
use super::shared::{EngineShared, WorkerJob};
use super::slots::{CUT, ConnToken, Phase, RECHECK, RESUME};
use super::worker::Worker;
use super::{Responder, Response, responder};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The right to one request, or to a WebSocket.
pub(crate) trait Pass: Send + Sync {
    /// May block for a moment.
    fn is_valid(&self) -> bool;
}

/// A pass in the slot of its connection.
pub(super) struct Held {
    pass: Arc<dyn Pass>,
    was_invalid: bool,
}

impl Responder {
    /// To be called by the handler.
    pub(crate) fn guard(&self, pass: Arc<dyn Pass>) {
        if let Some(responder::Target::Connection(shared, token)) = &self.target {
            shared.guard(*token, pass);
        }
    }
}

impl EngineShared {
    /// Only the worker that owns the connection may call it.
    pub(super) fn guard(&self, token: ConnToken, pass: Arc<dyn Pass>) {
        self.has_passes.store(true, Ordering::Relaxed);
        *self.slots.at(token.index()).pass.lock() = Some(Held { pass, was_invalid: false });
    }

    /// Only the worker that owns the connection may call it.
    pub(super) fn drop_pass(&self, token: ConnToken) {
        if self.has_passes.load(Ordering::Relaxed) {
            *self.slots.at(token.index()).pass.lock() = None;
        }
    }

    /// Wakes each connection whose pass is invalid, so that a feed or a WebSocket can say why it
    /// ends. If the next call finds the same pass, it cuts the connection.
    pub(super) fn check_passes(&self) {
        for (token, slot) in self.slots.each() {
            let Some(pass) = slot.pass.lock().as_ref().map(|held| Arc::clone(&held.pass)) else {
                continue;
            };
            if !pass.is_valid()
                && let Some(held) = &mut *slot.pass.lock()
                && Arc::ptr_eq(&held.pass, &pass)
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
            if slot.is_phase(Phase::Busy) && slot.pass.lock().is_none() {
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
