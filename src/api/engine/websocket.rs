//! A connection after its upgrade to WebSocket. Like every other, it has no thread: a worker comes
//! when there is input, or when its [`Subprotocol`] has something to send.

use super::Response;
use super::authorization::Authorization;
use super::config::count;
use super::conn::{Conn, ConnStage, NextStep, SliceUsage, TransferWindow};
use super::frames::{Closing, Incoming, MessageReader, write_ping};
use super::output::{Output, Progress};
use super::presence::working_for;
use super::reply::{self, ReplyMode};
use super::shared::{EngineShared, WorkerJob};
use super::slots::{ConnToken, RESUME};
use super::socket::Socket;
use super::worker::Worker;
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_base::sys::held;
use ferrolite_base::sys::patience::REFUSAL_TIME;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Most bytes of a message.
const MESSAGE_BYTES_MAX: u64 = 24 << 20;
/// The same before the client has said who it is.
const UNAUTHENTICATED_BYTES_MAX: u64 = 32 << 10;

/// How often a message that waits for memory tries again. Nothing signals that memory is free.
const MEMORY_POLL_MS: u64 = 100;
const NO_MEMORY: &str = "busy with other large messages (-memory-budget)";
/// Clients may rely on this text: a request that has no response yet has not run.
const STOPPING: &str = "the node is stopping";
const REVOKED: &str = "the users of this node have changed: you are no longer authorized";

/// During a drain, a client that is silent for this long is unlikely to be sending a request.
const PAUSE_MS: u64 = 1_000;

/// The protocol that is spoken over a WebSocket. One worker at a time calls it, and it must not
/// wait for other nodes. It is dropped when the connection ends.
pub trait Subprotocol: Send {
    /// # Errors
    /// The connection ends, after what `collect` gives.
    fn receive(&mut self, text: &str, handle: &WebSocketHandle) -> Result<(), Closing>;

    /// Takes the frames to send. Called again only when the socket has taken them.
    fn collect(&mut self, handle: &WebSocketHandle) -> Vec<u8>;

    fn state(&self) -> SubprotocolState;

    fn usage(&self) -> SubprotocolUsage;
}

/// What a client would lose with its connection, in rising order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubprotocolUsage {
    Nothing,
    /// Streams that it can open again.
    Streams,
    /// A request or a transaction.
    Work,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubprotocolState {
    /// The client has yet to say who it is. It has little time and memory for that.
    Unauthenticated,
    Idle,
    /// Some messages have no response yet.
    Busy,
    /// So many that no more are read.
    Full,
    /// It cannot go on, by a fault of the server.
    Failed,
    /// The client has lost its access.
    Revoked,
}

/// The way from other threads back to a connection. It stays valid when the connection has ended.
#[derive(Clone)]
pub struct WebSocketHandle {
    shared: Arc<EngineShared>,
    token: ConnToken,
}

impl WebSocketHandle {
    /// The connection ends when `authorization` becomes invalid. Only for the methods of a
    /// [`Subprotocol`].
    pub fn guard(&self, authorization: Arc<dyn Authorization>) {
        self.shared.guard(self.token, authorization);
    }

    /// Has [`Subprotocol::collect`] called.
    pub fn ring(&self) {
        self.shared.post(WorkerJob::Signal(self.token, RESUME));
    }

    /// Runs `work` on a worker. Its reads end early if the connection does.
    pub fn run(&self, work: impl FnOnce() + Send + 'static) {
        self.shared.post(self.job(work));
    }

    /// As `ring`, but no other worker is woken. Only as the last act of a piece of work.
    pub fn ring_next(&self) {
        self.shared.post_for_self(WorkerJob::Signal(self.token, RESUME));
    }

    /// As `run`, but no other worker is woken. Only for the methods of a [`Subprotocol`].
    pub fn run_next(&self, work: impl FnOnce() + Send + 'static) {
        self.shared.post_for_self(self.job(work));
    }

    fn job(&self, work: impl FnOnce() + Send + 'static) -> WorkerJob {
        let token = self.token;
        WorkerJob::Run(Box::new(move || working_for(token, work)))
    }
}

/// The state of such a connection.
pub(super) struct OpenWebSocket {
    subprotocol: Box<dyn Subprotocol>,
    handle: WebSocketHandle,
    reader: MessageReader,
    /// The memory charged for a message that has arrived in part.
    charge: Charge,
    /// While that message waits for memory: when this wait began.
    memory_wait_since_ms: Option<u64>,
    /// Its earlier waits count too, because in a crowd it gets its memory piece by piece.
    memory_waited_ms: u64,
    /// What the socket has not taken yet.
    output: Option<Output>,
    /// Bytes in both directions.
    moved: u64,
    /// While the server waits for the client.
    window: Option<TransferWindow>,
    /// When `moved` last changed, and its value.
    silent_since: (u64, u64),
    /// It has had streams since the drain began to turn clients away.
    was_used_in_drain: bool,
    /// The last frame is written, or in `output`.
    is_over: bool,
}

impl OpenWebSocket {
    /// Hands the messages that have arrived to the subprotocol. Returns what is to be sent, and
    /// whether more input is wanted.
    fn exchange(&mut self, worker: &mut Worker) -> (Vec<u8>, bool) {
        let _work = held::Work::begin(self.handle.token.0);
        let mut replies = Vec::new();
        let received = self.receive(worker, &mut replies);
        let mut out = self.subprotocol.collect(&self.handle);
        out.append(&mut replies);
        if let Err(closing) = &received {
            closing.write(&mut out);
            self.is_over = true;
        }
        (out, received == Ok(true))
    }

    fn receive(&mut self, worker: &mut Worker, replies: &mut Vec<u8>) -> Result<bool, Closing> {
        if self.memory_wait_since_ms.is_some() && !self.charge_message(&worker.shared)? {
            return Ok(false);
        }
        loop {
            let bytes_max = match (self.subprotocol.state(), worker.shared.is_stopping()) {
                (SubprotocolState::Unauthenticated | SubprotocolState::Idle, true) => {
                    return Err(Closing::new(Closing::GOING_AWAY, STOPPING));
                }
                (SubprotocolState::Failed, _) => {
                    return Err(Closing::new(Closing::INTERNAL, "internal error"));
                }
                (SubprotocolState::Revoked, _) => {
                    return Err(Closing::new(Closing::POLICY, REVOKED));
                }
                (SubprotocolState::Full, _) | (SubprotocolState::Busy, true) => return Ok(false),
                (SubprotocolState::Unauthenticated, _) => UNAUTHENTICATED_BYTES_MAX,
                _ => MESSAGE_BYTES_MAX
                    .min(worker.shared.config.body_bytes_max)
                    .min(worker.shared.memory.max()),
            };
            let mut input = worker.input.filled();
            let before = input.len();
            let next = self.reader.next(&mut input, replies, bytes_max);
            let used = before - input.len();
            worker.input.consume(used);
            self.moved += used as u64;
            let next = next?;
            // Only a part of a message needs more memory, and then the input is used up.
            if !self.charge_message(&worker.shared)? {
                return Ok(false);
            }
            match next {
                Incoming::Text(text) => {
                    self.memory_waited_ms = 0;
                    self.subprotocol.receive(text.as_str(), &self.handle)?;
                }
                Incoming::More => return Ok(true),
                Incoming::End => {
                    self.is_over = true;
                    return Ok(false);
                }
            }
        }
    }

    /// Counts the part of a message that has arrived. `false`: read no more until memory is free.
    fn charge_message(&mut self, shared: &EngineShared) -> Result<bool, Closing> {
        if self.charge.set(self.reader.held_bytes()) {
            if let Some(since) = self.memory_wait_since_ms.take() {
                self.memory_waited_ms += shared.now_ms().saturating_sub(since);
            }
            return Ok(true);
        }
        // The delay is not the client's fault.
        self.window = None;
        let now = shared.now_ms();
        let wait_ms = shared.config.deadlines.window_ms.min(REFUSAL_TIME.as_millis() as u64);
        if now + self.memory_waited_ms < *self.memory_wait_since_ms.get_or_insert(now) + wait_ms {
            return Ok(false);
        }
        Err(Closing::new(Closing::LATER, NO_MEMORY))
    }

    /// Writes `bytes`, and keeps what the socket does not take.
    fn send(&mut self, socket: &mut Socket, worker: &mut Worker, bytes: Vec<u8>) -> io::Result<()> {
        let mut at = 0;
        while at < bytes.len() {
            match socket.write(&bytes[at..], &[]) {
                Ok(count) => at += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    worker.enter_handler();
                    let kept = Output::keep(&[], bytes, at, &worker.shared);
                    worker.leave_handler();
                    self.output = Some(kept?.0);
                    self.window = None;
                    // If the socket is writable again already, this call causes an event.
                    return worker
                        .shared
                        .poller
                        .watch_output(socket.descriptor(), self.handle.token.0);
                }
                Err(error) => return Err(error),
            }
        }
        self.moved += at as u64;
        Ok(())
    }

    /// Continues to write. `false`: the socket is still full.
    fn flush(&mut self, socket: &mut Socket, worker: &mut Worker) -> io::Result<bool> {
        let Some(output) = &mut self.output else { return Ok(true) };
        let before = output.moved();
        let progress = worker.write_kept(socket, output)?;
        self.moved += output.moved() - before;
        if progress == Progress::Done {
            self.output = None;
            self.window = None;
        }
        Ok(progress == Progress::Done)
    }

    /// Whether a drain should close the connection now. The protocol cannot announce that, so it
    /// picks a moment at which a request is unlikely: after the last stream, or in a pause.
    fn suits_drain(&mut self, shared: &EngineShared) -> bool {
        if !shared.drain.refuses_clients() || self.window.is_some() {
            return false;
        }
        let usage = self.subprotocol.usage();
        self.was_used_in_drain |= usage != SubprotocolUsage::Nothing;
        usage == SubprotocolUsage::Nothing && self.was_used_in_drain
            || usage != SubprotocolUsage::Work && shared.now_ms() >= self.silent_since.0 + PAUSE_MS
    }

    /// A silent connection gets pings, because proxies would close it.
    fn ping_at_ms(&self, shared: &EngineShared) -> u64 {
        self.silent_since.0 + shared.config.deadlines.window_ms
    }

    /// An idle client need not respond: the kernel finds out whether its machine is still there.
    fn deadline_ms(&mut self, shared: &EngineShared) -> u64 {
        let now = shared.now_ms();
        if self.silent_since.1 != self.moved {
            self.silent_since = (now, self.moved);
        }
        if self.memory_wait_since_ms.is_some() && self.output.is_none() {
            return now + MEMORY_POLL_MS;
        }
        let is_awaited = self.output.is_some()
            || self.reader.held_bytes() > 0
            || self.subprotocol.state() == SubprotocolState::Unauthenticated;
        if !is_awaited {
            self.window = None;
            let pause_ms = self.silent_since.0 + PAUSE_MS;
            let awaits_pause = shared.drain.refuses_clients() && now < pause_ms;
            return if awaits_pause { pause_ms } else { self.ping_at_ms(shared) };
        }
        let ends_ms = now + shared.config.deadlines.window_ms;
        self.window.get_or_insert(TransferWindow { ends_ms, start_moved: self.moved }).ends_ms
    }
}

impl Conn {
    /// Sends the response 101.
    pub(super) fn upgrade(
        &mut self,
        worker: &mut Worker,
        response: &Response,
        subprotocol: Box<dyn Subprotocol>,
    ) -> NextStep {
        self.body_holds = (None, None);
        self.head_memory = None;
        let mode = ReplyMode { is_http_1_0: false, head_only: false, keep_alive: true };
        let mut head = Vec::new();
        reply::encode_head(response, mode, &mut worker.date, &mut head);
        let mut websocket = OpenWebSocket {
            subprotocol,
            handle: WebSocketHandle { shared: Arc::clone(&worker.shared), token: self.token },
            reader: MessageReader::new(),
            charge: Charge::none(&worker.shared.memory),
            memory_wait_since_ms: None,
            memory_waited_ms: 0,
            output: None,
            moved: 0,
            window: None,
            silent_since: (worker.shared.now_ms(), 0),
            was_used_in_drain: false,
            is_over: false,
        };
        if websocket.send(&mut self.socket, worker, head).is_err() {
            return NextStep::Close;
        }
        self.stage = ConnStage::OpenWebSocket(Box::new(websocket));
        NextStep::Again
    }

    pub(super) fn step_websocket(
        &mut self,
        worker: &mut Worker,
        slice: &mut SliceUsage,
    ) -> NextStep {
        let ConnStage::OpenWebSocket(websocket) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        match websocket.flush(&mut self.socket, worker) {
            Ok(true) => {}
            Ok(false) => {
                self.deadline_ms = websocket.deadline_ms(&worker.shared);
                return NextStep::Park;
            }
            Err(_) => return NextStep::Close,
        }
        if websocket.is_over {
            // The client may still be sending.
            self.mode.keep_alive = false;
            self.refused = true;
            return self.response_sent(worker);
        }
        worker.enter_handler();
        let exchanged = catch_unwind(AssertUnwindSafe(|| websocket.exchange(worker)));
        worker.leave_handler();
        worker.has_own_jobs = true;
        let (out, wants_input) = exchanged.unwrap_or_else(|_| {
            count(&worker.shared.counters.handler_panics);
            let mut out = Vec::new();
            Closing::new(Closing::INTERNAL, "internal error").write(&mut out);
            websocket.is_over = true;
            (out, false)
        });
        if !out.is_empty() || websocket.is_over {
            return match websocket.send(&mut self.socket, worker, out) {
                Ok(()) => NextStep::Again,
                Err(_) => NextStep::Close,
            };
        }
        self.deadline_ms = websocket.deadline_ms(&worker.shared);
        match wants_input {
            true if self.flow.readable => self.read_more(worker, slice),
            true if websocket.suits_drain(&worker.shared) => {
                self.close_websocket(worker, &Closing::new(Closing::GOING_AWAY, STOPPING))
            }
            false if self.flow.hangup => NextStep::Close,
            _ => NextStep::Park,
        }
    }

    /// Ends a WebSocket whose unread messages were dropped.
    pub(super) fn websocket_lacks_memory(&mut self, worker: &mut Worker) -> NextStep {
        self.close_websocket(worker, &Closing::new(Closing::LATER, NO_MEMORY))
    }

    fn close_websocket(&mut self, worker: &mut Worker, closing: &Closing) -> NextStep {
        let ConnStage::OpenWebSocket(websocket) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        if websocket.output.is_some() {
            return NextStep::Close;
        }
        let mut out = Vec::new();
        closing.write(&mut out);
        websocket.is_over = true;
        websocket.send(&mut self.socket, worker, out).map_or(NextStep::Close, |()| NextStep::Again)
    }

    pub(super) fn websocket_is_late(&mut self, worker: &mut Worker) -> NextStep {
        let ConnStage::OpenWebSocket(websocket) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        // The kernel reports free space only when there is much of it.
        if websocket.flush(&mut self.socket, worker).is_err() {
            return NextStep::Close;
        }
        let bytes_min = worker.shared.config.deadlines.window_bytes;
        // While a message waits for memory, the deadline is only that of the next attempt.
        let is_hello_late = websocket.subprotocol.state() == SubprotocolState::Unauthenticated
            && websocket.memory_wait_since_ms.is_none();
        if websocket.window.take().is_some_and(|window| window.is_slow(websocket.moved, bytes_min))
            || is_hello_late
        {
            count(&worker.shared.counters.deadlines_missed);
            return NextStep::Close;
        }
        let is_silent = websocket.output.is_none() && websocket.silent_since.1 == websocket.moved;
        if is_silent
            && !websocket.is_over
            && worker.shared.now_ms() >= websocket.ping_at_ms(&worker.shared)
        {
            let mut ping = Vec::new();
            write_ping(&mut ping);
            if websocket.send(&mut self.socket, worker, ping).is_err() {
                return NextStep::Close;
            }
        }
        NextStep::Again
    }
}

#[cfg(test)]
mod tests {
    use super::super::server::Engine;
    use super::super::{Deadlines, EngineConfig, Handler, HttpRequest, Responder, ResponseBody};
    use super::super::{accept, write_text};
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;
    use tungstenite::Message;

    struct Echo(Vec<u8>);

    impl Handler for Echo {
        fn handle(&self, request: HttpRequest, responder: Responder) {
            let headers = accept(&request.headers).unwrap().into();
            let response = Response { status: 101, headers, body: ResponseBody::Empty };
            responder.upgrade(response, Box::new(Echo(Vec::new())));
        }
    }

    impl Subprotocol for Echo {
        fn receive(&mut self, text: &str, _: &WebSocketHandle) -> Result<(), Closing> {
            write_text(&mut self.0, text.as_bytes());
            Ok(())
        }

        fn collect(&mut self, _: &WebSocketHandle) -> Vec<u8> {
            std::mem::take(&mut self.0)
        }

        fn state(&self) -> SubprotocolState {
            SubprotocolState::Idle
        }

        fn usage(&self) -> SubprotocolUsage {
            SubprotocolUsage::Nothing
        }
    }

    #[test]
    fn a_silent_websocket_gets_pings_and_stays_usable() {
        let deadlines = Deadlines { window_ms: 50, window_bytes: 0, ..Deadlines::default() };
        let config = EngineConfig { deadlines, ..EngineConfig::default() };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let engine = Engine::start(vec![listener], config, Arc::new(Echo(Vec::new()))).unwrap();
        let stream = TcpStream::connect(engine.addresses()[0]).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let (mut socket, _) = tungstenite::client("ws://localhost/", stream).unwrap();
        let read = |socket: &mut tungstenite::WebSocket<TcpStream>| loop {
            match socket.read() {
                Err(tungstenite::Error::Io(error))
                    if error.kind() == io::ErrorKind::Interrupted => {}
                message => break message.unwrap(),
            }
        };
        for _ in 0..3 {
            assert!(read(&mut socket).is_ping());
        }
        socket.send(Message::text("hello")).unwrap();
        let echo = std::iter::repeat_with(|| read(&mut socket)).find(|message| !message.is_ping());
        assert_eq!(echo, Some(Message::text("hello")));
    }
}
