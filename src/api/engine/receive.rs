//! Reads the body of a request after its head was accepted, and calls the handler. Runs on the
//! worker that owns the connection.

use super::admission;
use super::body::BodySink;
use super::chunked::{Chunked, Piece};
use super::config::count;
use super::conn::{Conn, ConnStage, NextStep, SliceUsage, TransferWindow};
use super::head::{Framing, Head, Refusal};
use super::presence::working_for;
use super::responder::{Completion, run_handler};
use super::slots::{ConnToken, NEVER, Phase, Slot};
use super::worker::{InputBuffer, Worker};
use super::{Body, HeadView, HttpRequest, Responder, Response};
use ferrolite_base::sys::admission::set_patience;
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_base::sys::patience::REFUSAL_TIME;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// A body that is arriving.
pub(super) struct Reading {
    pub head: Head,
    decoder: Decoder,
    sink: BodySink,
    /// Bytes received, including the sizes of chunks.
    pub moved: u64,
    pub window: TransferWindow,
    /// Waits until it may write to a scratch file or be handled, and not for input.
    pub is_queued: bool,
    /// Set while the whole body waits for memory.
    pub admission: Option<admission::Queued>,
}

/// How far a body has arrived.
enum BodyProgress {
    Whole,
    More,
    /// The received bytes are not used yet, because too many others are writing to scratch files.
    Queued,
}

enum Decoder {
    /// The number of bytes that are still missing.
    Length(u64),
    Chunked(Chunked),
}

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

impl Conn {
    /// Starts to read the body, or calls the handler if there is none.
    pub(super) fn begin(&mut self, worker: &mut Worker, slot: &Slot, head: Head) -> NextStep {
        self.mode.is_http_1_0 = head.is_http_1_0;
        self.mode.head_only = head.method == "HEAD";
        self.mode.keep_alive = head.keep_alive && !self.is_surplus;
        self.head_memory = worker.shared.admission.admit_head(&head);
        if self.head_memory.is_none() {
            return self.refuse_busy(worker);
        }
        let handler = Arc::clone(&worker.shared.handler);
        let bytes_max = handler.body_bytes_max(&head.path, worker.shared.config.body_bytes_max);
        let decoder = match head.framing {
            Framing::None => return self.dispatch(worker, slot, head, Body::Memory(Vec::new())),
            Framing::Length(length) if length > bytes_max => {
                return self.refuse(worker, Refusal(413));
            }
            Framing::Length(length) => Decoder::Length(length),
            Framing::Chunked => Decoder::Chunked(Chunked::new(bytes_max)),
        };
        match self.ask_early(worker, &head) {
            Ok(None) => {}
            Ok(Some(response)) => return self.respond_and_close(worker, response),
            Err(_) => {
                count(&worker.shared.counters.handler_panics);
                return self.refuse(worker, Refusal(500));
            }
        }
        if head.expects_continue && worker.input.filled().is_empty() {
            // The client has read all earlier responses, so that the kernel has space for this
            // line.
            match self.socket.write(CONTINUE, &[]) {
                Ok(wrote) if wrote == CONTINUE.len() => {}
                _ => return NextStep::Close,
            }
        }
        let shared = &worker.shared;
        let window = TransferWindow {
            ends_ms: shared.now_ms() + shared.config.deadlines.window_ms,
            start_moved: 0,
        };
        let sink = BodySink::new(&shared.memory, &shared.scratch);
        self.deadline_ms = window.ends_ms;
        self.stage = ConnStage::Body(Box::new(Reading {
            head,
            decoder,
            sink,
            moved: 0,
            window,
            is_queued: false,
            admission: None,
        }));
        NextStep::Again
    }

    /// The error is a panic of the handler.
    pub(super) fn ask_early(
        &self,
        worker: &mut Worker,
        head: &Head,
    ) -> std::thread::Result<Option<Response>> {
        let view = HeadView {
            method: &head.method,
            path: &head.path,
            query: &head.query,
            headers: &head.headers,
            body_bytes: if let Framing::Length(length) = head.framing {
                Some(length)
            } else {
                None
            },
            peer: self.peer(),
        };
        worker.enter_handler();
        let early = catch_unwind(AssertUnwindSafe(|| worker.shared.handler.refuse_early(&view)));
        worker.leave_handler();
        early
    }

    pub(super) fn step_body(
        &mut self,
        worker: &mut Worker,
        slot: &Slot,
        slice: &mut SliceUsage,
    ) -> NextStep {
        let ConnStage::Body(reading) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        let has_waited = reading.admission.is_some();
        let progress = match has_waited {
            true => Ok(BodyProgress::Whole),
            false => reading.feed(worker, self.token, &mut self.parked_charge),
        };
        match progress {
            Ok(BodyProgress::Whole) => {}
            Ok(BodyProgress::Queued) => return NextStep::Park,
            Ok(BodyProgress::More) if self.flow.readable => return self.read_more(worker, slice),
            Ok(BodyProgress::More) => return NextStep::Park,
            Err(refusal) => return self.refuse(worker, refusal),
        }
        if admission::COUNTED_BYTES.contains(&reading.sink.bytes()) {
            let shared = &worker.shared;
            let Reading { head, sink, admission, .. } = &mut **reading;
            let small = if has_waited { None } else { shared.admission.admit_small(sink) };
            let token = self.token;
            self.body_holds.0 = small.or_else(|| {
                let is_urgent = !has_waited
                    && shared
                        .is_urgent
                        .get()
                        .is_some_and(|it| it(&head.path, &head.headers, &sink.start()));
                admission::admit(shared, token, sink, is_urgent, admission)
            });
            if self.body_holds.0.is_none() {
                if !has_waited {
                    self.deadline_ms = shared.now_ms() + REFUSAL_TIME.as_millis() as u64;
                }
                reading.is_queued = true;
                return NextStep::Park;
            }
        }
        self.body_holds.1 = reading.sink.descriptor.take();
        let ConnStage::Body(reading) = std::mem::replace(&mut self.stage, ConnStage::Waiting)
        else {
            unreachable!("matched above")
        };
        match reading.sink.finish() {
            Ok(body) => self.dispatch(worker, slot, reading.head, body),
            Err(refusal) => self.refuse(worker, refusal),
        }
    }

    /// Calls the handler.
    fn dispatch(&mut self, worker: &mut Worker, slot: &Slot, head: Head, body: Body) -> NextStep {
        self.stage = ConnStage::Waiting;
        self.deadline_ms = NEVER;
        slot.set_phase(Phase::Busy);
        count(&worker.shared.counters.requests);
        let Head { method, path, query, headers, .. } = head;
        let request = HttpRequest { method, path, query, headers, body, peer: self.peer() };
        let handler = Arc::clone(&worker.shared.handler);
        self.call(worker, |responder| handler.handle(request, responder))
    }

    fn call(&mut self, worker: &mut Worker, handle: impl FnOnce(Responder)) -> NextStep {
        self.is_watched = false;
        let responder =
            Responder::to_connection(Arc::clone(&worker.shared), self.token, self.mode.is_http_1_0);
        worker.enter_handler();
        let mut panicked = false;
        let patience = self.body_holds.0.as_ref().map(|it| it.patience);
        let immediate = run_handler(self.token, || {
            let handle = AssertUnwindSafe(|| {
                if let Some(patience) = patience {
                    set_patience(patience);
                }
                handle(responder);
            });
            panicked = working_for(self.token, || catch_unwind(handle)).is_err();
        });
        worker.leave_handler();
        if panicked {
            count(&worker.shared.counters.handler_panics);
        }
        match immediate {
            Some(response) => self.respond(worker, response),
            // Another thread responds later, or has done so already.
            None => NextStep::Park,
        }
    }

    /// Sends the response from the mailbox, which another thread has put there.
    pub(super) fn step_waiting(&mut self, worker: &mut Worker, slot: &Slot) -> NextStep {
        let Some(completion) = slot.mailbox.lock().take() else { return NextStep::Park };
        match completion {
            Completion::Ready(response) => self.respond(worker, response),
            Completion::Resume(work) => self.call(worker, work),
            Completion::Upgrade(response, subprotocol) => {
                self.upgrade(worker, &response, subprotocol)
            }
            Completion::Make(make) => {
                worker.enter_handler();
                let made = working_for(self.token, || catch_unwind(AssertUnwindSafe(make)));
                worker.leave_handler();
                let response = made.unwrap_or_else(|_| {
                    count(&worker.shared.counters.handler_panics);
                    super::reply::plain(500)
                });
                self.respond(worker, response)
            }
        }
    }
}

impl Reading {
    /// Decodes the bytes in the worker's buffer.
    fn feed(
        &mut self,
        worker: &mut Worker,
        token: ConnToken,
        parked: &mut Charge,
    ) -> Result<BodyProgress, Refusal> {
        let shared = Arc::clone(&worker.shared);
        let received = worker.input.filled().len();
        // To wait takes memory for the received bytes. Without any, a body of any size goes to the
        // disk at once. This is rare, and the pool notices if the worker blocks.
        let uses_gate =
            received > 0 && self.sink.needs_disk(received) && parked.set(received as u64);
        self.is_queued = uses_gate && !shared.disk.acquire_or_wait(token);
        if self.is_queued {
            return Ok(BodyProgress::Queued);
        }
        worker.enter_handler();
        let decoded = self.decode(&mut worker.input, &shared);
        worker.leave_handler();
        if uses_gate {
            shared.release_permit(&shared.disk);
        }
        Ok(if decoded? { BodyProgress::Whole } else { BodyProgress::More })
    }

    fn decode(
        &mut self,
        input: &mut InputBuffer,
        shared: &super::shared::EngineShared,
    ) -> Result<bool, Refusal> {
        let available = input.filled().len();
        let mut rest = input.filled();
        let done = loop {
            match &mut self.decoder {
                Decoder::Length(left) => {
                    let take = usize::try_from(*left).unwrap_or(usize::MAX).min(rest.len());
                    let (data, after) = rest.split_at(take);
                    rest = after;
                    *left -= take as u64;
                    let left = *left;
                    if take > 0 {
                        self.keep(data, shared)?;
                    }
                    break left == 0;
                }
                Decoder::Chunked(chunked) => match chunked.next(&mut rest)? {
                    Piece::Data(data) => self.keep(data, shared)?,
                    Piece::More => break false,
                    Piece::End => break true,
                },
            }
        };
        let used = available - rest.len();
        self.moved += used as u64;
        input.consume(used);
        Ok(done)
    }

    fn keep(&mut self, data: &[u8], shared: &super::shared::EngineShared) -> Result<(), Refusal> {
        if self.sink.push(data, &shared.scratch)? {
            count(&shared.counters.spooled);
        }
        Ok(())
    }
}
