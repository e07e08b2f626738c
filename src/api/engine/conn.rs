//! One connection: its state, and the steps from one state to the next. The worker that owns the
//! slot runs this code. Only handlers, streams and writes to scratch files may block.
//!
//! A connection handles one request at a time. While it is answered, nothing is read. So a client
//! that sends more requests without waiting fills the kernel's buffers and then has to wait.
//! `receive` reads bodies, `respond` writes responses.

use super::StreamFn;
use super::admission::{Admitted, HeadMemory};
use super::config::{Deadlines, SLICE_READS_MAX, SLICE_REQUESTS_MAX, count};
use super::feed::Feeding;
use super::handshake::Handshake;
use super::head::{self, HeadScan, Refusal};
use super::output::Output;
use super::receive::Reading;
use super::reply;
use super::shared::WorkerJob;
use super::slots::{
    BROKEN, COMPLETED, CUT, ConnToken, EVICT, HANGUP, LATE, NEVER, Phase, READABLE, RECHECK,
    RESUME, STOP, Slot, WATCH, WRITABLE,
};
use super::socket::Socket;
use super::spare;
use super::websocket::OpenWebSocket;
use super::worker::Worker;
use ferrolite_base::sys::budget::Lasting;
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_base::sys::descriptors::{self, Descriptors, Exhausted};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

/// How long a connection beyond the limit may take to show that it is a health probe.
pub(super) const SURPLUS_WAIT_MS: u64 = 500;

pub struct Conn {
    pub(super) socket: Socket,
    pub(super) token: ConnToken,
    peer: SocketAddr,
    /// Received bytes that are not used yet, while no worker works on the connection.
    parked: Vec<u8>,
    pub(super) parked_charge: Charge,
    /// The state of its encryption.
    pub(super) memory: Lasting,
    pub(super) stage: ConnStage,
    pub(super) flow: Flow,
    /// The deadline of the current stage, in milliseconds since the engine's start.
    pub(super) deadline_ms: u64,
    pub(super) mode: super::reply::ReplyMode,
    /// A request was refused before it was read completely. The rest must be read and dropped
    /// before the connection is closed.
    pub(super) refused: bool,
    /// The connection should close if no request has arrived.
    pub(super) closes_if_idle: bool,
    /// There were too many connections. This one only gets the response to a probe, or status 503.
    pub(super) is_surplus: bool,
    /// It was opened during a drain, which waits for its only request.
    pub(super) is_awaited: bool,
    /// The last request is a health probe.
    pub(super) is_probe: bool,
    /// The handler has called `Responder::watch_client`.
    pub(super) is_watched: bool,
    /// So many bytes of the next response are sent already.
    pub(super) early_bytes: usize,
    /// Signals that the spare worker has left to the others.
    pub(super) deferred: u32,
    /// The socket's share of the budget of file descriptors.
    pub(super) descriptor: Option<Descriptors>,
    /// The memory and the scratch file of the body, until the response is made.
    pub(super) body_holds: (Option<Admitted>, Option<Descriptors>),
    pub(super) head_memory: Option<HeadMemory>,
}

/// What is known about the socket.
#[derive(Clone, Copy)]
pub(super) struct Flow {
    /// There may be something to read.
    pub readable: bool,
    /// The client will send nothing more, but there may still be bytes to read.
    pub hangup: bool,
    /// Everything that the client sent was read.
    pub ended: bool,
}

/// What a connection is doing.
pub(super) enum ConnStage {
    /// Waits for the rest of the TLS handshake.
    Handshake(Handshake),
    /// Waits for a request or for the rest of its head.
    Head(HeadScan, Option<HeadSince>),
    Body(Box<Reading>),
    /// Waits for the response from the handler, or from the thread that has the responder.
    Waiting,
    /// Waits until the client takes the rest of the response.
    Writing(Box<Writing>),
    /// Waits until the number of streams allows another one.
    Queued(Box<QueuedStream>),
    /// Sends pieces of a response whenever there are some.
    Feeding(Box<Feeding>),
    /// Exchanges the messages of a WebSocket.
    OpenWebSocket(Box<OpenWebSocket>),
    /// Reads and drops input, up to this number of bytes, the deadline or the end of the input.
    Linger(u64),
}

/// When the first byte of the current head came, in milliseconds since the engine's start.
#[derive(Clone, Copy)]
pub(super) struct HeadSince(u64);

pub(super) struct Writing {
    pub output: Output,
    pub ends_ms: u64,
    pub window: TransferWindow,
}

pub(super) struct QueuedStream {
    pub head: Vec<u8>,
    pub chunked: bool,
    pub source: Box<StreamFn>,
}

/// A period in which a minimum of bytes must be transferred.
#[derive(Clone, Copy)]
pub(super) struct TransferWindow {
    pub ends_ms: u64,
    pub start_moved: u64,
}

/// What the worker does after a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NextStep {
    /// Take another step.
    Again,
    /// Leave the connection until it gets a signal.
    Park,
    /// Leave the connection for now, although there is more to do, and serve others first.
    Yield,
    Close,
}

impl Conn {
    pub fn new(socket: Socket, peer: SocketAddr, token: ConnToken, parked_charge: Charge) -> Conn {
        Conn {
            socket,
            token,
            peer,
            parked: Vec::new(),
            parked_charge,
            memory: Lasting::default(),
            stage: ConnStage::Head(HeadScan::default(), None),
            flow: Flow { readable: false, hangup: false, ended: false },
            deadline_ms: NEVER,
            mode: super::reply::ReplyMode {
                is_http_1_0: false,
                head_only: false,
                keep_alive: true,
            },
            refused: false,
            closes_if_idle: false,
            is_surplus: false,
            is_awaited: false,
            is_probe: false,
            is_watched: false,
            early_bytes: 0,
            deferred: 0,
            descriptor: None,
            body_holds: (None, None),
            head_memory: None,
        }
    }

    pub(super) fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// What other threads may know about the connection.
    fn phase(&self) -> Phase {
        match &self.stage {
            ConnStage::Handshake(handshake) if handshake.has_begun() => Phase::Handshake,
            ConnStage::Handshake(handshake) if handshake.is_queued => Phase::Head,
            // To close it would free no slot for another.
            ConnStage::Handshake(_) | ConnStage::Head(..) if self.is_surplus => Phase::Head,
            ConnStage::Handshake(_) | ConnStage::Head(..) if self.is_awaited => Phase::Head,
            ConnStage::Handshake(_) => Phase::Idle,
            ConnStage::Head(..) if self.parked.is_empty() => Phase::Idle,
            ConnStage::Head(..) => Phase::Head,
            ConnStage::Linger(_) => Phase::Linger,
            _ => Phase::Busy,
        }
    }

    /// Stores phase and deadline in the slot, for other threads.
    pub(super) fn publish(&self, slot: &Slot) {
        slot.deadline_ms.store(self.deadline_ms, Ordering::Release);
        slot.set_phase(self.phase());
    }

    /// Whether the connection is between two requests, as far as is known.
    fn is_idle(&self) -> bool {
        match &self.stage {
            ConnStage::Handshake(handshake) => !handshake.is_queued,
            ConnStage::Head(..) => self.parked.is_empty() && !self.flow.readable,
            _ => false,
        }
    }

    /// Whether the connection waits for a permit to begin the handshake.
    pub(super) fn waits_for_permit(&self) -> bool {
        matches!(&self.stage, ConnStage::Handshake(handshake) if handshake.is_queued)
    }

    /// Handles signals, and then does everything that is possible now.
    pub(super) fn drive(&mut self, worker: &mut Worker, slot: &Slot, mut signals: u32) -> NextStep {
        if !worker.is_spare {
            signals |= std::mem::take(&mut self.deferred);
        } else if self.deferred != 0 && signals & RESUME != 0 {
            // The worker that took the deferred job found the spare one still at this connection,
            // and left the signal to it. Without a new job, nobody would ever come back.
            worker.shared.spare.defer(WorkerJob::Signal(self.token, RESUME));
        }
        self.flow.readable |= signals & (READABLE | HANGUP) != 0;
        self.flow.hangup |= signals & HANGUP != 0;
        if signals & (BROKEN | CUT) != 0 {
            if signals & CUT != 0 && matches!(self.phase(), Phase::Busy) {
                count(&worker.shared.counters.cut);
            }
            return NextStep::Close;
        }
        if worker.is_spare && !self.suits_spare() {
            return self.defer(&worker.shared, signals);
        }
        if self.waits_for_permit() && signals & (STOP | HANGUP) != 0 {
            return NextStep::Close;
        }
        if signals & RECHECK != 0
            && let Some(refusal) = self.refusal_of_upload(worker)
        {
            return match self.respond_and_close(worker, refusal) {
                NextStep::Again => self.run_steps(worker, slot, |_, _, _| NextStep::Again),
                step => step,
            };
        }
        let may_close = signals & EVICT != 0 && self.is_idle()
            || signals & STOP != 0
                && matches!(self.stage, ConnStage::Head(..) | ConnStage::Handshake(_));
        if may_close {
            // A request may have arrived that nobody has read yet. Closing now would lose it, so
            // that a read comes first.
            self.closes_if_idle = true;
            self.flow.readable = true;
        }
        if signals & LATE != 0 && self.deadline_ms <= worker.shared.now_ms() {
            return self.run_steps(worker, slot, |conn, worker, _| conn.on_deadline(worker));
        }
        self.is_watched |= signals & WATCH != 0;
        if self.is_watched && self.flow.hangup && matches!(self.stage, ConnStage::Waiting) {
            self.test_presence();
        }
        let waits_for_other = match self.stage {
            ConnStage::Handshake(ref handshake) => handshake.is_queued && signals & RESUME == 0,
            ConnStage::Queued(_) => signals & RESUME == 0,
            ConnStage::Body(ref reading) => reading.is_queued && signals & RESUME == 0,
            ConnStage::Waiting => signals & COMPLETED == 0,
            ConnStage::Writing(_) => signals & WRITABLE == 0,
            ConnStage::Feeding(_) => signals & (RESUME | WRITABLE | READABLE | HANGUP | STOP) == 0,
            _ => false,
        };
        if waits_for_other {
            NextStep::Park
        } else {
            self.run_steps(worker, slot, |_, _, _| NextStep::Again)
        }
    }

    /// Runs `first` and then further steps. Meanwhile the received bytes are in the worker's
    /// buffer.
    fn run_steps(
        &mut self,
        worker: &mut Worker,
        slot: &Slot,
        first: fn(&mut Conn, &mut Worker, &Slot) -> NextStep,
    ) -> NextStep {
        worker.input.load(&mut self.parked);
        let mut slice = SliceUsage { requests: 0, reads: 0 };
        let mut step = first(self, worker, slot);
        while step == NextStep::Again {
            step = self.step(worker, slot, &mut slice);
        }
        if step == NextStep::Close || worker.input.unload(&mut self.parked, &mut self.parked_charge)
        {
            return step;
        }
        step = self.on_lost_input(worker, step);
        while step == NextStep::Again {
            step = self.step(worker, slot, &mut slice);
        }
        worker.input.clear();
        step
    }

    /// There was no memory to park the received bytes. The connection cannot go on, but the client
    /// still gets the response to its current request, or the reason.
    fn on_lost_input(&mut self, worker: &mut Worker, step: NextStep) -> NextStep {
        match &self.stage {
            ConnStage::Handshake(_) | ConnStage::Linger(_) => NextStep::Close,
            ConnStage::OpenWebSocket(_) => self.websocket_lacks_memory(worker),
            ConnStage::Head(..) => self.refuse(worker, Refusal(503)),
            ConnStage::Body(reading) if reading.admission.is_none() => {
                self.refuse(worker, Refusal(503))
            }
            // The bytes belong to pipelined requests, none of which has run.
            _ => {
                self.mode.keep_alive = false;
                self.refused = true;
                step
            }
        }
    }

    fn step(&mut self, worker: &mut Worker, slot: &Slot, slice: &mut SliceUsage) -> NextStep {
        match &mut self.stage {
            ConnStage::Handshake(_) => self.step_handshake(worker),
            ConnStage::Head(..) => self.step_head(worker, slot, slice),
            ConnStage::Body(_) => self.step_body(worker, slot, slice),
            ConnStage::Waiting => self.step_waiting(worker, slot),
            ConnStage::Writing(_) => self.step_writing(worker),
            ConnStage::Queued(_) => self.step_queued(worker),
            ConnStage::Feeding(_) => self.step_feeding(worker, slice),
            ConnStage::OpenWebSocket(_) => self.step_websocket(worker, slice),
            ConnStage::Linger(_) => self.step_linger(worker, slice),
        }
    }

    fn step_head(&mut self, worker: &mut Worker, slot: &Slot, slice: &mut SliceUsage) -> NextStep {
        let ConnStage::Head(scan, since) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        if self.is_surplus && !spare::may_be_probe(worker.input.filled()) {
            return self.refuse_surplus(worker);
        }
        if worker.is_spare && !spare::may_be_probe(worker.input.filled()) {
            // The delay is not the client's fault.
            *since = None;
            self.deadline_ms = NEVER;
            return self.defer(&worker.shared, 0);
        }
        match scan.advance(worker.input.filled()) {
            Ok(Some((start, end))) => {
                self.is_probe = spare::is_probe(worker.input.filled());
                slice.requests += 1;
                if slice.requests > SLICE_REQUESTS_MAX {
                    *scan = HeadScan::default();
                    return NextStep::Yield;
                }
                *since = None;
                let parsed = head::parse(&worker.input.filled()[start..end], u64::MAX);
                worker.input.consume(end);
                return match parsed {
                    Ok(head) => self.begin(worker, slot, head),
                    Err(refusal) => self.refuse(worker, refusal),
                };
            }
            Ok(None) => {}
            Err(refusal) => return self.refuse(worker, refusal),
        }
        if self.flow.readable {
            return self.read_more(worker, slice);
        }
        let ConnStage::Head(_, since) = &mut self.stage else { unreachable!("not changed above") };
        let now = worker.shared.now_ms();
        let deadlines = &worker.shared.config.deadlines;
        // When the engine stops, it does not wait for the rest of a head.
        if worker.shared.is_stopping() {
            return self.end();
        }
        if self.is_surplus {
            self.deadline_ms = since.get_or_insert(HeadSince(now)).0 + SURPLUS_WAIT_MS;
        } else if worker.input.filled().is_empty() {
            if self.closes_if_idle {
                count(&worker.shared.counters.evicted);
                return self.end();
            }
            self.deadline_ms = now + deadlines.idle_ms;
        } else {
            let since = since.get_or_insert(HeadSince(now));
            self.deadline_ms = since.0 + deadlines.head_ms;
        }
        NextStep::Park
    }

    /// Reads once into the worker's buffer.
    pub(super) fn read_more(&mut self, worker: &mut Worker, slice: &mut SliceUsage) -> NextStep {
        slice.reads += 1;
        if slice.reads > SLICE_READS_MAX {
            return NextStep::Yield;
        }
        let most = if worker.is_spare { spare::READ_BYTES_MAX } else { usize::MAX };
        let buffer = worker.input.buffer();
        let asked = buffer.len().min(most);
        match self.socket.read(&mut buffer[..asked]) {
            Ok(0) => {
                self.flow.readable = false;
                self.flow.ended = true;
                match self.stage {
                    ConnStage::Head(..) if worker.input.filled().is_empty() => self.end(),
                    ConnStage::Linger(_) | ConnStage::Feeding(_) | ConnStage::OpenWebSocket(_) => {
                        NextStep::Close
                    }
                    // The request is not complete. The client may still read a response.
                    _ => self.refuse(worker, Refusal(400)),
                }
            }
            Ok(got) => {
                self.closes_if_idle = false;
                worker.input.add(got);
                // Fewer bytes than asked for mean that there is no more input now. But after a
                // hangup, one more read is needed to find the end.
                if got < asked && !self.flow.hangup && !self.socket.is_ended() {
                    self.flow.readable = false;
                }
                NextStep::Again
            }
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                self.flow.readable = false;
                NextStep::Again
            }
            Err(_) => NextStep::Close,
        }
    }

    /// Closes the connection after everything was answered.
    pub(super) fn end(&mut self) -> NextStep {
        self.socket.send_close_notify();
        NextStep::Close
    }

    /// The deadline of the current stage has passed.
    fn on_deadline(&mut self, worker: &mut Worker) -> NextStep {
        let now = worker.shared.now_ms();
        let deadlines = worker.shared.config.deadlines;
        match &mut self.stage {
            ConnStage::Handshake(_) => {
                count(&worker.shared.counters.deadlines_missed);
                NextStep::Close
            }
            ConnStage::Head(..) if self.is_surplus => self.refuse_surplus(worker),
            ConnStage::Head(_, None) => self.end(),
            ConnStage::Head(_, Some(_)) => self.refuse_late(worker),
            ConnStage::Body(reading) if reading.admission.is_some() => {
                if let Some(time) = reading.admission.as_mut().and_then(|it| it.wait()) {
                    self.deadline_ms = now + time.as_millis() as u64 + 1;
                    // The signal that its turn has come may have arrived with this one.
                    return NextStep::Again;
                }
                reading.admission = None;
                self.refuse_busy(worker)
            }
            ConnStage::Body(reading) => {
                if !reading.is_queued
                    && reading.window.is_slow(reading.moved, deadlines.window_bytes)
                {
                    return self.refuse_late(worker);
                }
                reading.window = TransferWindow {
                    ends_ms: now + deadlines.window_ms,
                    start_moved: reading.moved,
                };
                self.deadline_ms = reading.window.ends_ms;
                NextStep::Again
            }
            ConnStage::Writing(writing) => {
                // The kernel reports free space only when there is much of it. So write now, to
                // notice a client that reads slowly but steadily.
                if now < writing.ends_ms {
                    match worker.write_kept(&mut self.socket, &mut writing.output) {
                        Ok(super::output::Progress::Done) => return NextStep::Again,
                        Ok(super::output::Progress::Blocked) => {}
                        Err(_) => return NextStep::Close,
                    }
                }
                let moved = writing.output.moved();
                if now >= writing.ends_ms || writing.window.is_slow(moved, deadlines.window_bytes) {
                    count(&worker.shared.counters.deadlines_missed);
                    count(&worker.shared.counters.cut);
                    return NextStep::Close;
                }
                writing.window =
                    TransferWindow { ends_ms: now + deadlines.window_ms, start_moved: moved };
                self.deadline_ms = writing.window.ends_ms.min(writing.ends_ms);
                NextStep::Park
            }
            ConnStage::Queued(_) => {
                count(&worker.shared.counters.deadlines_missed);
                NextStep::Close
            }
            ConnStage::Waiting => NextStep::Park,
            ConnStage::Feeding(_) => self.feeding_is_late(worker),
            ConnStage::OpenWebSocket(_) => self.websocket_is_late(worker),
            ConnStage::Linger(_) => NextStep::Close,
        }
    }

    pub(super) fn refuse_busy(&mut self, worker: &mut Worker) -> NextStep {
        let limit = "busy with other requests (-memory-budget): try again";
        self.respond_and_close(worker, reply::at_limit(503, limit))
    }

    fn refuse_late(&mut self, worker: &mut Worker) -> NextStep {
        count(&worker.shared.counters.deadlines_missed);
        count(&worker.shared.counters.bad_requests);
        let Deadlines { head_ms, window_bytes, window_ms, .. } = worker.shared.config.deadlines;
        let head_s = head_ms / 1000;
        let window_s = window_ms / 1000;
        let limit = format!(
            "the fixed limits are {head_s} s for the headers, and {window_bytes} bytes of the body \
             in every {window_s} s"
        );
        self.mode.head_only = false;
        self.respond_and_close(worker, reply::at_limit(408, &limit))
    }

    fn refuse_surplus(&mut self, worker: &mut Worker) -> NextStep {
        let limit = if descriptors::used() >= descriptors::share() {
            Exhausted.to_string()
        } else {
            let most = worker.shared.config.connections_max;
            let files = descriptors::limit();
            format!("all {most} connections are in use (-http-max-conns; ulimit -n is {files})")
        };
        self.respond_and_close(worker, reply::at_limit(503, &limit))
    }
}

impl TransferWindow {
    pub(super) fn is_slow(self, moved: u64, bytes_min: u64) -> bool {
        moved - self.start_moved < bytes_min
    }
}

/// What a worker has done for one connection since it served others.
pub(super) struct SliceUsage {
    requests: u32,
    reads: u32,
}
