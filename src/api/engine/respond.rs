//! Writes responses: at once if the socket takes them, otherwise step by step. Runs on the worker
//! that owns the connection. Only streams block it, see `stream`.

use super::config::{ANSWER_COPY_BYTES_MAX, LINGER_BYTES_MAX, count};
use super::conn::{Conn, ConnStage, NextStep, QueuedStream, SliceUsage, TransferWindow, Writing};
use super::feed::Feeding;
use super::head::{HeadScan, Refusal};
use super::output::{Output, Progress};
use super::presence::working_for;
use super::reply::{self, Delimited};
use super::stream::StreamWriter;
use super::worker::Worker;
use super::{Response, ResponseBody};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

impl Worker {
    /// Stores what the socket has not taken; see [`Output::keep`]. `None`: there is no space.
    pub(super) fn keep_output(&mut self, head: &[u8], body: Vec<u8>, at: usize) -> Option<Output> {
        self.enter_handler();
        let kept = Output::keep(head, body, at, &self.shared);
        self.leave_handler();
        match &kept {
            Ok((_, false)) => {}
            Ok((_, true)) => count(&self.shared.counters.spooled),
            Err(why) => {
                log::warn!(
                    "a response was truncated, because there is no space to buffer it: {why}"
                )
            }
        }
        kept.ok().map(|(output, _)| output)
    }
}

impl Conn {
    /// Refuses a request and closes the connection, because nobody knows where the next request
    /// begins.
    pub(super) fn refuse(&mut self, worker: &mut Worker, refusal: Refusal) -> NextStep {
        count(&worker.shared.counters.bad_requests);
        self.mode.head_only = false;
        let response = reply::refusal(refusal.0, worker.shared.config.body_bytes_max);
        self.respond_and_close(worker, response)
    }

    /// Responds to a request that was not read completely, and closes the connection.
    pub(super) fn respond_and_close(
        &mut self,
        worker: &mut Worker,
        response: Response,
    ) -> NextStep {
        self.mode.keep_alive = false;
        self.refused = true;
        self.respond(worker, response)
    }

    /// Sends the byte with which every response begins. A client that has only finished sending
    /// takes it, but the machine of one that has gone resets the connection.
    pub(super) fn test_presence(&mut self) {
        if self.early_bytes == 0 {
            self.early_bytes = self.socket.write(b"H", &[]).unwrap_or(0);
        }
    }

    /// Starts to send a response.
    pub(super) fn respond(&mut self, worker: &mut Worker, response: Response) -> NextStep {
        debug_assert!(
            matches!(
                self.stage,
                ConnStage::Handshake(_)
                    | ConnStage::Head(..)
                    | ConnStage::Body(_)
                    | ConnStage::Waiting
            ),
            "a response never begins within another"
        );
        self.body_holds = (None, None);
        if worker.shared.is_cutting() {
            count(&worker.shared.counters.cut);
            return NextStep::Close;
        }
        let delimited = reply::delimited(&response, self.mode);
        self.mode.keep_alive &= delimited != Delimited::Close
            && !worker.shared.is_stopping()
            && !worker.shared.drain.has_begun();
        if delimited == Delimited::Close {
            // An orderly close would be taken for the end of the body.
            self.socket.reset_on_close(true);
        }
        worker.output.clear();
        reply::encode_head(&response, self.mode, &mut worker.date, &mut worker.output);
        worker.output.drain(..std::mem::take(&mut self.early_bytes));
        let body = match response.body {
            _ if delimited == Delimited::Nothing => Vec::new(),
            ResponseBody::Empty => Vec::new(),
            ResponseBody::Bytes(bytes) => bytes,
            ResponseBody::Stream(source) => {
                let head = worker.output.clone();
                let chunked = delimited == Delimited::Chunked;
                self.stage = ConnStage::Queued(Box::new(QueuedStream { head, chunked, source }));
                self.deadline_ms =
                    worker.shared.now_ms() + worker.shared.config.deadlines.stream_ms;
                return NextStep::Again;
            }
            ResponseBody::Feed(feed) => {
                let head = worker.output.clone();
                let chunked = delimited == Delimited::Chunked;
                let feeding = Feeding::new(feed, chunked, head, &worker.shared);
                self.stage = ConnStage::Feeding(Box::new(feeding));
                return NextStep::Again;
            }
        };
        self.write_first(worker, body)
    }

    /// Writes the response. Nearly always the socket takes all of it.
    fn write_first(&mut self, worker: &mut Worker, mut body: Vec<u8>) -> NextStep {
        if body.len() <= ANSWER_COPY_BYTES_MAX {
            worker.output.extend_from_slice(&body);
            body = Vec::new();
        }
        let total = worker.output.len() + body.len();
        let mut at = 0;
        while at < total {
            let head = worker.output.get(at..).unwrap_or(&[]);
            let wrote = self.socket.write(head, &body[at.saturating_sub(worker.output.len())..]);
            match wrote {
                Ok(count) => at += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return self.write_later(worker, body, at);
                }
                Err(_) => return NextStep::Close,
            }
        }
        self.response_sent(worker)
    }

    /// The socket is full. Stores the rest of the response until the socket is writable.
    fn write_later(&mut self, worker: &mut Worker, body: Vec<u8>, at: usize) -> NextStep {
        let shared = Arc::clone(&worker.shared);
        let Some(output) = worker.keep_output(&worker.output.clone(), body, at) else {
            count(&shared.counters.cut);
            return NextStep::Close;
        };
        let now = shared.now_ms();
        let deadlines = shared.config.deadlines;
        let window =
            TransferWindow { ends_ms: now + deadlines.window_ms, start_moved: output.moved() };
        let ends_ms = now + deadlines.answer_ms;
        self.deadline_ms = window.ends_ms.min(ends_ms);
        self.stage = ConnStage::Writing(Box::new(Writing { output, ends_ms, window }));
        // If the socket is writable again already, this call causes an event.
        match shared.poller.watch_output(self.socket.descriptor(), self.token.0) {
            Ok(()) => NextStep::Park,
            Err(_) => NextStep::Close,
        }
    }

    pub(super) fn step_writing(&mut self, worker: &mut Worker) -> NextStep {
        let ConnStage::Writing(writing) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        match worker.write_kept(&mut self.socket, &mut writing.output) {
            Ok(Progress::Done) => self.response_sent(worker),
            Ok(Progress::Blocked) => NextStep::Park,
            Err(_) => NextStep::Close,
        }
    }

    pub(super) fn step_queued(&mut self, worker: &mut Worker) -> NextStep {
        if !worker.shared.streams.acquire_or_wait(self.token) {
            return NextStep::Park;
        }
        let stage = std::mem::replace(&mut self.stage, ConnStage::Waiting);
        let ConnStage::Queued(queued) = stage else { unreachable!("only called in this stage") };
        let QueuedStream { head, chunked, source } = *queued;
        worker.enter_handler();
        let shared = &worker.shared;
        let socket = &mut self.socket;
        let slot = shared.slots.at(self.token.index());
        let send = AssertUnwindSafe(|| {
            let mut writer = StreamWriter::new(socket, shared, slot, chunked, &head);
            source(&mut writer)?;
            writer.finish()
        });
        let result = working_for(self.token, || catch_unwind(send));
        shared.release_permit(&shared.streams);
        worker.leave_handler();
        match result {
            Ok(Ok(())) => return self.response_sent(worker),
            Ok(Err(error)) if error.kind() == io::ErrorKind::TimedOut => {
                count(&worker.shared.counters.deadlines_missed);
            }
            Ok(Err(error)) => {
                log::debug!("a streamed answer to {} is cut off: {error}", self.peer())
            }
            Err(_) => count(&worker.shared.counters.handler_panics),
        }
        // The missing last chunk, or the reset, shows the client that the response is not complete.
        count(&worker.shared.counters.cut);
        NextStep::Close
    }

    /// The response was sent completely.
    pub(super) fn response_sent(&mut self, worker: &mut Worker) -> NextStep {
        worker.shared.drop_authorization(self.token);
        self.head_memory = None;
        if self.mode.keep_alive {
            self.stage = ConnStage::Head(HeadScan::default(), None);
            return NextStep::Again;
        }
        if self.mode.is_http_1_0 {
            self.socket.reset_on_close(false);
        }
        let unread = self.refused || self.flow.readable || !worker.input.filled().is_empty();
        if self.flow.ended || !unread {
            return self.end();
        }
        // If a connection is closed with unread input, the kernel sends a reset, and the client may
        // get it before the response. So only the sending side is closed, and the input is read
        // until the client has finished too.
        self.socket.shutdown_write();
        worker.input.clear();
        self.stage = ConnStage::Linger(LINGER_BYTES_MAX);
        self.deadline_ms = worker.shared.now_ms() + worker.shared.config.deadlines.linger_ms;
        NextStep::Again
    }

    pub(super) fn step_linger(&mut self, worker: &mut Worker, slice: &mut SliceUsage) -> NextStep {
        let ConnStage::Linger(left) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        let got = worker.input.filled().len() as u64;
        worker.input.clear();
        *left = left.saturating_sub(got);
        if *left == 0 {
            return NextStep::Close;
        }
        if self.flow.readable { self.read_more(worker, slice) } else { NextStep::Park }
    }
}
