//! Responses that grow for as long as the client listens, perhaps for days. Between two pieces no
//! worker works on the connection, so that thousands of clients can wait.

use super::config::{HEAD_BYTES_MAX, count};
use super::conn::{Conn, ConnStage, NextStep, SliceUsage, TransferWindow};
use super::output::{Output, Progress};
use super::shared::{EngineShared, WorkerJob};
use super::slots::{ConnToken, RESUME};
use super::socket::Socket;
use super::worker::Worker;
use ferrolite_base::sys::admission::LARGE_RESULT_BYTES;
use ferrolite_base::sys::byte_budget::{ByteBudget, Charge};
use ferrolite_base::sys::held;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// Pieces that are sent to one connection before others are served.
const SLICE_PIECES_MAX: u32 = 16;
/// Bytes of the line with a chunk's size, before its data.
const SIZE_LINE_BYTES: usize = 10;

/// Makes the pieces of a response. One worker at a time calls it.
pub trait Feed: Send {
    /// Adds the next piece to `out`, or says what to wait for. It may read the database, but must
    /// wait for nothing else but memory. Pieces should have at most some ten kilobytes: a
    /// slow client's piece stays in memory.
    fn next(&mut self, out: &mut Vec<u8>, bell: &Bell) -> FeedStep;

    /// False: the response is complete only with its last piece. A stop does not end it in an
    /// orderly way, and its client may pause for longer, to work on what it has read.
    fn is_endless(&self) -> bool {
        true
    }
}

/// What a [`Feed`] has done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FeedStep {
    /// There is a piece, and there may be more.
    Piece,
    /// There is nothing now. Ask again when the bell rings, or after this time.
    Wait(Duration),
    /// The response is complete.
    End,
}

/// Wakes the connection of a [`Feed`]. Any thread may ring it, also when the connection is closed.
#[derive(Clone)]
pub struct Bell(Target);

#[derive(Clone)]
enum Target {
    Connection(Arc<EngineShared>, ConnToken),
    /// The thread that waits for the feed, in the engine on `tiny_http`.
    #[cfg(feature = "tiny-http")]
    Thread(std::thread::Thread),
}

impl Bell {
    pub fn ring(&self) {
        match &self.0 {
            Target::Connection(shared, token) => shared.post(WorkerJob::Signal(*token, RESUME)),
            #[cfg(feature = "tiny-http")]
            Target::Thread(thread) => thread.unpark(),
        }
    }
}

/// Writes the whole response on this thread, for an engine that has a thread for each client. Ends
/// it when `is_over` says so.
///
/// # Errors
/// The client is gone.
#[cfg(feature = "tiny-http")]
pub(super) fn write_all(
    mut feed: Box<dyn Feed>,
    out: &mut dyn io::Write,
    is_over: impl Fn() -> bool,
) -> io::Result<()> {
    const POLL_INTERVAL: Duration = Duration::from_millis(500);
    let bell = Bell(Target::Thread(std::thread::current()));
    let mut piece = Vec::new();
    while !is_over() {
        let work = held::Work::begin_unnamed();
        let step = feed.next(&mut piece, &bell);
        drop(work);
        out.write_all(&piece)?;
        out.flush()?;
        piece.clear();
        match step {
            FeedStep::Piece => {}
            FeedStep::Wait(time) => std::thread::park_timeout(time.min(POLL_INTERVAL)),
            FeedStep::End => return Ok(()),
        }
    }
    if feed.is_endless() { Ok(()) } else { Err(io::ErrorKind::ConnectionAborted.into()) }
}

/// The state of a connection with such a response.
pub(super) struct Feeding {
    feed: Box<dyn Feed>,
    chunked: bool,
    /// What the socket has not taken yet, from `sent` on.
    piece: Vec<u8>,
    sent: usize,
    /// The rest of the piece is here instead if it could not wait in memory.
    spilled: Option<Output>,
    memory: Arc<ByteBudget>,
    charge: Charge,
    /// The socket is full.
    is_blocked: bool,
    window: Option<TransferWindow>,
    moved: u64,
    is_over: bool,
}

impl Feeding {
    /// `head` is the head of the response. It is sent with the first piece.
    pub fn new(
        feed: Box<dyn Feed>,
        chunked: bool,
        head: Vec<u8>,
        shared: &EngineShared,
    ) -> Feeding {
        let memory = Arc::clone(&shared.memory);
        let charge = Charge::none(&memory);
        Feeding {
            feed,
            chunked,
            piece: head,
            sent: 0,
            spilled: None,
            memory,
            charge,
            is_blocked: false,
            window: None,
            moved: 0,
            is_over: false,
        }
    }

    /// Sends what is left of the piece. `false`: the socket is full.
    fn send(&mut self, socket: &mut Socket, worker: &mut Worker) -> io::Result<bool> {
        if let Some(output) = &mut self.spilled {
            let before = output.moved();
            let progress = worker.write_kept(socket, output)?;
            self.moved += output.moved() - before;
            if progress == Progress::Blocked {
                return Ok(false);
            }
            self.spilled = None;
        }
        while self.sent < self.piece.len() {
            match socket.write(&self.piece[self.sent..], &[]) {
                Ok(count) => {
                    self.sent += count;
                    self.moved += count as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.piece = Vec::new();
        self.sent = 0;
        self.is_blocked = false;
        self.window = None;
        self.charge = Charge::none(&self.memory);
        Ok(true)
    }

    /// Whether there is room for the piece to wait. The client of an endless feed can resume it,
    /// but it or a cursor would fail at the same large row again, so that goes to a scratch file.
    fn keep_piece(&mut self, worker: &mut Worker) -> bool {
        if self.spilled.is_some() || self.charge.set(self.piece.capacity() as u64) {
            return true;
        }
        if !self.feed.is_endless() || self.piece.len() > LARGE_RESULT_BYTES {
            self.spilled = worker.keep_output(&[], std::mem::take(&mut self.piece), self.sent);
        }
        self.spilled.is_some()
    }

    /// Asks for the next piece.
    fn fill(&mut self, bell: &Bell) -> FeedStep {
        let start = self.piece.len();
        if self.chunked {
            self.piece.resize(start + SIZE_LINE_BYTES, 0);
        }
        let body = self.piece.len();
        let step = self.feed.next(&mut self.piece, bell);
        let bytes = self.piece.len() - body;
        if bytes == 0 {
            self.piece.truncate(start);
        } else if self.chunked {
            // With leading zeros (allowed by RFC 9112 section 7.1) this line always has the same
            // length.
            let line = format!("{bytes:08x}\r\n");
            self.piece[start..body].copy_from_slice(line.as_bytes());
            self.piece.extend_from_slice(b"\r\n");
        }
        if step == FeedStep::End {
            self.end();
        }
        step
    }

    fn end(&mut self) {
        self.is_over = true;
        if self.chunked {
            self.piece.extend_from_slice(b"0\r\n\r\n");
        }
    }
}

impl Conn {
    pub(super) fn step_feeding(&mut self, worker: &mut Worker, slice: &mut SliceUsage) -> NextStep {
        // A client that closes its side listens no more. What it sends is the next request.
        if self.flow.readable {
            return match worker.input.filled().len() {
                ..HEAD_BYTES_MAX => self.read_more(worker, slice),
                _ => NextStep::Close,
            };
        }
        let bell = Bell(Target::Connection(Arc::clone(&worker.shared), self.token));
        let ConnStage::Feeding(feeding) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        for _ in 0..SLICE_PIECES_MAX {
            let must_end = worker.shared.is_stopping() || worker.shared.drain.refuses_clients();
            if must_end && feeding.feed.is_endless() && !feeding.is_over && !feeding.is_blocked {
                feeding.end();
            }
            let wait = if feeding.is_over || feeding.is_blocked {
                None
            } else {
                worker.enter_handler();
                let work = held::Work::begin(self.token.0);
                let step = catch_unwind(AssertUnwindSafe(|| feeding.fill(&bell)));
                drop(work);
                worker.leave_handler();
                match step {
                    Ok(FeedStep::Wait(time)) => Some(time),
                    Ok(FeedStep::Piece | FeedStep::End) => None,
                    Err(_) => {
                        count(&worker.shared.counters.handler_panics);
                        return NextStep::Close;
                    }
                }
            };
            match feeding.send(&mut self.socket, worker) {
                Ok(true) if feeding.is_over => return self.response_sent(worker),
                Ok(true) => {}
                Ok(false) => return self.wait_for_listener(worker),
                Err(_) => return NextStep::Close,
            }
            if let Some(time) = wait {
                let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
                self.deadline_ms = worker.shared.now_ms().saturating_add(time_ms);
                return NextStep::Park;
            }
        }
        NextStep::Yield
    }

    /// The client does not take the piece as fast as it is sent.
    fn wait_for_listener(&mut self, worker: &mut Worker) -> NextStep {
        let ConnStage::Feeding(feeding) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        if !feeding.keep_piece(worker) {
            count(&worker.shared.counters.cut);
            return NextStep::Close;
        }
        let shared = &worker.shared;
        feeding.is_blocked = true;
        let deadlines = &shared.config.deadlines;
        let wait_ms =
            if feeding.feed.is_endless() { deadlines.window_ms } else { deadlines.answer_ms };
        let window = feeding.window.get_or_insert(TransferWindow {
            ends_ms: shared.now_ms() + wait_ms,
            start_moved: feeding.moved,
        });
        self.deadline_ms = window.ends_ms;
        // If the socket is writable again already, this call causes an event.
        match shared.poller.watch_output(self.socket.descriptor(), self.token.0) {
            Ok(()) => NextStep::Park,
            Err(_) => NextStep::Close,
        }
    }

    /// The client has not taken a piece in time, or the feed wants to be asked again.
    pub(super) fn feeding_is_late(&mut self, worker: &Worker) -> NextStep {
        let ConnStage::Feeding(feeding) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        let bytes = feeding.spilled.as_ref().map_or(feeding.piece.len() as u64, |it| it.bytes);
        let bytes_min = worker.shared.config.deadlines.window_bytes.min(bytes);
        if feeding.window.take().is_some_and(|window| window.is_slow(feeding.moved, bytes_min)) {
            count(&worker.shared.counters.deadlines_missed);
            count(&worker.shared.counters.cut);
            return NextStep::Close;
        }
        NextStep::Again
    }
}
