//! Hrana over WebSocket, in the versions 1 to 3.
//!
//! The worker of the connection only reads messages. Each stream has a queue, and while that has
//! jobs, a `Runner` does them on some worker. So a slow statement holds up only its own stream.

use super::decode::{self, Message, Request, SqlRequest, Unreadable};
use super::encode::{Encoder, boolean};
use super::{HranaError, Shape, SqlStore, Task, first_state};
use crate::engine::{
    self, Closing, Subprotocol, SubprotocolState, SubprotocolUsage, WebSocketHandle,
};
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};
use crate::revocation::{Admission, Needs, readable};
use crate::streams::{Streams, admission};
use crate::{basic, sites};
use ferrolite_base::auth::{AccessDecision, Credentials, Origin};
use ferrolite_base::command::{Code, Grants};
use ferrolite_base::sys::budget::{BODY_COPIES, Lasting, is_common_scarce};
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_base::sys::held;
use ferrolite_replica::coordinator::{Answer, Consistency, Progress};
use ferrolite_replica::coordinator::{RequestOptions, Session};
use ferrolite_sql::json::write_i64;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The best one first. Each has all requests of the one after it, and all are served alike.
const PROTOCOLS: [&str; 3] = ["hrana3", "hrana2", "hrana1"];
/// Most streams of a connection.
const STREAMS_MAX: usize = 1024;
/// While so many requests, or so many bytes of them, wait for their responses, no more are read.
const PENDING_MAX: usize = 4096;
const PENDING_BYTES_MAX: usize = 4 << 20;
/// The same while the node is short of memory.
const SCARCE_BYTES_MAX: usize = 64 << 10;
/// A request of this size is taken even if the node has no capacity for waiting requests.
const SMALL_BYTES: usize = 1024;
/// While so many bytes of responses wait for the client, no further request is begun.
const OUTBOX_BYTES_MAX: usize = 1 << 20;

/// Responds to `GET /` with `Upgrade: websocket`.
pub(in crate::streams) fn open(streams: &Arc<Streams>, call: ApiCall, reply: ApiReply) {
    let headers = &call.request.headers;
    // Browsers let every page open a WebSocket to every site, and it can write.
    if let Some(reason) = sites::refusal(&call.api.config.http, "POST", headers) {
        return reply.send(reply::text_error(403, reason));
    }
    let Some(accepted) = engine::accept(headers) else {
        let refusal = reply::text_error(400, "a WebSocket needs a key and version 13");
        return reply.send(reply::with(refusal, "Sec-WebSocket-Version", "13"));
    };
    let mut response = reply::empty(101);
    response.headers.extend(accepted);
    let offers: Vec<&[u8]> = (headers.0.iter())
        .filter(|(name, _)| name.eq_ignore_ascii_case("sec-websocket-protocol"))
        .flat_map(|(_, list)| list.split(|byte| *byte == b',').map(<[u8]>::trim_ascii))
        .collect();
    match PROTOCOLS.into_iter().find(|known| offers.contains(&known.as_bytes())) {
        Some(protocol) => response.headers.push(("Sec-WebSocket-Protocol", protocol.to_owned())),
        None if offers.is_empty() => {}
        None => {
            let text = format_args!("the subprotocols are {}", PROTOCOLS.join(", "));
            return reply.send(reply::text_error(400, text));
        }
    }
    let connection = Connection {
        shared: Arc::new(Shared { streams: Arc::clone(streams), outbox: Mutex::default() }),
        origin: Origin::new(call.request.peer.ip()),
        options: call.params.read_options(),
        caller: call.caller,
        is_greeted: false,
        admission: None,
        texts: SqlStore::new(&streams.texts),
        lanes: HashMap::new(),
        cursors: HashMap::new(),
    };
    reply.upgrade(response, Box::new(connection));
}

struct Connection {
    shared: Arc<Shared>,
    origin: Origin,
    /// From the last `hello`, or else from the header `Authorization`.
    caller: Credentials,
    options: RequestOptions,
    is_greeted: bool,
    admission: Option<Arc<Admission>>,
    texts: SqlStore,
    lanes: HashMap<i32, Arc<Mutex<Lane>>>,
    /// The stream of each cursor, and what its user could read when it was opened.
    cursors: HashMap<i32, (i32, Arc<Grants>)>,
}

/// What the connection and its runners share.
struct Shared {
    streams: Arc<Streams>,
    outbox: Mutex<Outgoing>,
}

#[derive(Default)]
struct Outgoing {
    frames: Vec<u8>,
    /// Counts many frames, which a slow client may leave here.
    memory: Lasting,
    /// The size of the frames that the connection has collected last, and may still be sending.
    sending_bytes: usize,
    /// Jobs without a response, and their bytes.
    pending: usize,
    pending_bytes: usize,
    /// They wait until the client has taken the frames.
    paused: Vec<Runner>,
    is_closed: bool,
    /// A runner has panicked, and its request will never get a response.
    has_failed: bool,
}

/// A stream.
struct Lane {
    jobs: VecDeque<(Receipt, Job)>,
    /// `None` while a runner has it.
    idle: Option<(Session, Option<Cursor>)>,
}

/// Names a request that waits for its response.
struct Receipt {
    id: i32,
    bytes: usize,
    _charge: Charge,
    /// The further copies of a large request, from when it runs.
    copies: Lasting,
}

enum Job {
    Task(Task, Box<RequestOptions>),
    GetAutocommit,
    FetchCursor(u32),
    CloseCursor,
    CloseStream,
}

/// The entries of a batch that has run, one on each line.
struct Cursor {
    lines: Vec<u8>,
    fetched: usize,
    _charge: Charge,
}

struct Runner {
    shared: Arc<Shared>,
    lane: Arc<Mutex<Lane>>,
    handle: WebSocketHandle,
    /// `None` while it works.
    session: Option<Session>,
    cursor: Option<Cursor>,
}

impl Subprotocol for Connection {
    fn receive(&mut self, text: &str, handle: &WebSocketHandle) -> Result<(), Closing> {
        let message = decode::message(text).map_err(|error| {
            let code = if error == Unreadable::Json { Closing::INVALID } else { Closing::POLICY };
            Closing::new(code, error.to_string())
        })?;
        let (id, stream, request, parameter_bytes) = match message {
            Message::Hello { token } => return self.hello(token.as_deref(), handle),
            Message::Request { .. } if !self.is_greeted => {
                return Err(broken("hello must come first"));
            }
            Message::Request { id, stream, request, parameter_bytes } => {
                (id, stream, request, parameter_bytes)
            }
        };
        // A proxy can choose another node only for a new connection.
        if self.shared.streams.coordinator.has_lost_cluster()
            && self.options.level != Consistency::None
            && self.usage() != SubprotocolUsage::Work
        {
            let reason = "UNAVAILABLE: this node has lost its cluster";
            return Err(Closing::new(Closing::GOING_AWAY, reason));
        }
        let mut bytes = text.len();
        let settled = match self.job(stream, request, &mut bytes)? {
            Ok(Next::Queue(lane, job)) => {
                let queued = &self.shared.streams.queued;
                let mut charge = Charge::none(queued);
                // Parameters can take more memory than their JSON. `decode` has allowed that for a
                // request that is alone.
                let is_alone = queued.used() <= SMALL_BYTES as u64;
                let text_bytes = bytes;
                let bytes = bytes.max(parameter_bytes);
                let fits = charge.set(bytes as u64) || is_alone && charge.set(text_bytes as u64);
                // To leave out one request of a stream could commit half a transaction.
                if !fits && text_bytes > SMALL_BYTES {
                    let reason = "busy with other large requests (-memory-budget)";
                    return Err(Closing::new(Closing::LATER, reason));
                }
                let receipt = Receipt { id, bytes, _charge: charge, copies: Lasting::default() };
                self.queue(lane, receipt, job, handle);
                return Ok(());
            }
            Ok(Next::Settled(kind)) => Ok(kind),
            Err(fault) => Err(fault),
        };
        let message =
            self.shared.response_message(id, |encoder| settled.map(|kind| encoder.plain(kind)));
        engine::write_text(&mut self.shared.outbox.lock().frames, &message);
        Ok(())
    }

    fn collect(&mut self, handle: &WebSocketHandle) -> Vec<u8> {
        let mut outbox = self.shared.outbox.lock();
        outbox.sending_bytes = outbox.frames.len();
        outbox.memory.set(0);
        if outbox.sending_bytes < OUTBOX_BYTES_MAX {
            for runner in std::mem::take(&mut outbox.paused) {
                handle.run(move || runner.run(false));
            }
        }
        std::mem::take(&mut outbox.frames)
    }

    fn state(&self) -> SubprotocolState {
        let outbox = self.shared.outbox.lock();
        match outbox.pending {
            _ if outbox.has_failed => SubprotocolState::Failed,
            _ if self.admission.as_ref().is_some_and(|it| it.is_revoked()) => {
                SubprotocolState::Revoked
            }
            _ if !self.is_greeted => SubprotocolState::Unauthenticated,
            _ if outbox.pending_bytes >= PENDING_BYTES_MAX => SubprotocolState::Full,
            PENDING_MAX.. => SubprotocolState::Full,
            0 => SubprotocolState::Idle,
            _ if outbox.pending_bytes > SCARCE_BYTES_MAX && is_common_scarce() => {
                SubprotocolState::Full
            }
            _ => SubprotocolState::Busy,
        }
    }

    fn usage(&self) -> SubprotocolUsage {
        if self.state() != SubprotocolState::Idle {
            return SubprotocolUsage::Work;
        }
        let usages = self.lanes.values().map(|lane| match &lane.lock().idle {
            Some((session, None)) if session.is_autocommit() => SubprotocolUsage::Streams,
            _ => SubprotocolUsage::Work,
        });
        usages.max().unwrap_or(SubprotocolUsage::Nothing)
    }
}

/// What becomes of a request.
enum Next {
    Queue(Arc<Mutex<Lane>>, Job),
    /// It is done. This is the type of its response.
    Settled(&'static str),
}

impl Connection {
    fn hello(&mut self, token: Option<&str>, handle: &WebSocketHandle) -> Result<(), Closing> {
        let version = self.shared.streams.access.version();
        let caller = token.and_then(basic::of_token).unwrap_or_else(|| self.caller.clone());
        let fault = match admission(&self.shared.streams.access, &caller, self.origin) {
            AccessDecision::Permitted
                if self.is_greeted && caller.username() != self.caller.username() =>
            {
                HranaError::new("AUTH_JWT_INVALID", "a connection cannot change its user")
            }
            AccessDecision::Permitted => {
                let admission = Admission::new(
                    &self.shared.streams.access,
                    version,
                    &caller,
                    Needs::Session,
                    false,
                );
                handle.guard(Arc::clone(self.admission.insert(admission)) as _);
                self.options.callers = caller.clone().into();
                self.caller = caller;
                self.is_greeted = true;
                engine::write_text(
                    &mut self.shared.outbox.lock().frames,
                    b"{\"type\":\"hello_ok\"}",
                );
                return Ok(());
            }
            AccessDecision::Refused => {
                self.shared.streams.access.audit_refusal(&caller, self.origin);
                HranaError::unauthorized(&caller)
            }
            AccessDecision::Later(wait) => {
                let seconds = wait.as_secs_f64().ceil();
                let text = format!("too many passwords to check, try again in {seconds} s");
                HranaError::new("AUTH_LATER", text)
            }
        };
        let mut message = b"{\"type\":\"hello_error\",\"error\":".to_vec();
        fault.write(&mut message);
        message.push(b'}');
        engine::write_text(&mut self.shared.outbox.lock().frames, &message);
        Err(broken(fault.message))
    }

    /// The outer error ends the connection, the inner one only the request. `bytes` grows by the
    /// stored SQL that the request uses.
    fn job(
        &mut self,
        stream: Option<i32>,
        request: Request,
        bytes: &mut usize,
    ) -> Result<Result<Next, HranaError>, Closing> {
        let stream = || stream.ok_or_else(|| broken("stream_id is missing"));
        Ok(match request {
            Request::OpenStream => self.open_stream(stream()?)?,
            Request::CloseStream => {
                let stream = stream()?;
                self.cursors.retain(|_, (of, _)| *of != stream);
                let closed = Next::Settled("close_stream");
                Ok(self
                    .lanes
                    .remove(&stream)
                    .map_or(closed, |lane| Next::Queue(lane, Job::CloseStream)))
            }
            Request::StoreSql(id, _) if self.texts.has(id) => {
                return Err(broken(format!("sql_id {id} is in use")));
            }
            Request::StoreSql(id, sql) => {
                self.texts.store(id, sql).map(|()| Next::Settled("store_sql"))
            }
            Request::CloseSql(id) => {
                self.texts.close(id);
                Ok(Next::Settled("close_sql"))
            }
            Request::SqlRequest(order) => self.task(stream()?, order, bytes),
            Request::GetAutocommit => self.on(stream()?, Job::GetAutocommit),
            Request::OpenCursor(cursor, batch) => {
                let stream = stream()?;
                if self.cursors.contains_key(&cursor)
                    || self.cursors.values().any(|(of, _)| *of == stream)
                {
                    return Err(broken("the cursor_id is in use, or the stream has a cursor"));
                }
                let next = self.task(stream, SqlRequest::Run(Shape::Cursor, batch), bytes);
                let tables = readable(&self.shared.streams.access, &self.caller);
                self.cursors.extend(next.is_ok().then_some((cursor, (stream, tables))));
                next
            }
            Request::FetchCursor { cursor, count_max } => match self.cursors.get(&cursor) {
                Some((_, tables))
                    if !readable(&self.shared.streams.access, &self.caller)
                        .allow_reads_of(tables) =>
                {
                    let text =
                        "not authorized: a right to read was revoked while the cursor was open";
                    Err(HranaError::new(Code::UNAUTHORIZED.name(), text))
                }
                Some((stream, _)) => self.on(*stream, Job::FetchCursor(count_max)),
                None => Err(no_cursor()),
            },
            Request::CloseCursor(cursor) => match self.cursors.remove(&cursor) {
                Some((stream, _)) => self.on(stream, Job::CloseCursor),
                None => Ok(Next::Settled("close_cursor")),
            },
            Request::Close => return Err(broken("a WebSocket has close_stream instead of close")),
        })
    }

    fn open_stream(&mut self, stream: i32) -> Result<Result<Next, HranaError>, Closing> {
        if self.lanes.contains_key(&stream) {
            return Err(broken(format!("stream_id {stream} is in use")));
        }
        if self.lanes.len() >= STREAMS_MAX {
            let text = format!("a connection may have at most {STREAMS_MAX} streams");
            return Ok(Err(HranaError::new("STREAMS_TOO_MANY", text)));
        }
        let idle = Some((self.shared.streams.session(first_state()).with_connection(), None));
        self.lanes.insert(stream, Arc::new(Mutex::new(Lane { jobs: VecDeque::new(), idle })));
        Ok(Ok(Next::Settled("open_stream")))
    }

    fn task(&self, stream: i32, order: SqlRequest, bytes: &mut usize) -> Result<Next, HranaError> {
        let task = self.texts.resolve(order, bytes)?;
        self.on(stream, Job::Task(task, Box::new(self.options.clone())))
    }

    fn on(&self, stream: i32, job: Job) -> Result<Next, HranaError> {
        let lane = self.lanes.get(&stream);
        let lane = lane.ok_or_else(|| {
            HranaError::new("STREAM_NOT_OPEN", format!("stream {stream} is not open"))
        })?;
        Ok(Next::Queue(Arc::clone(lane), job))
    }

    fn queue(&self, lane: Arc<Mutex<Lane>>, receipt: Receipt, job: Job, handle: &WebSocketHandle) {
        {
            let mut outbox = self.shared.outbox.lock();
            outbox.pending += 1;
            outbox.pending_bytes += receipt.bytes;
        }
        let idle = {
            let mut lane = lane.lock();
            lane.jobs.push_back((receipt, job));
            lane.idle.take()
        };
        if let Some((session, cursor)) = idle {
            let shared = Arc::clone(&self.shared);
            let session = Some(session);
            let runner = Runner { shared, lane, handle: handle.clone(), session, cursor };
            handle.run_next(move || runner.run(false));
        }
    }
}

/// Dropping the sessions rolls them back. Those that work now are dropped by their runners.
impl Drop for Connection {
    fn drop(&mut self) {
        let mut outbox = self.shared.outbox.lock();
        outbox.is_closed = true;
        let paused = std::mem::take(&mut outbox.paused);
        drop(outbox);
        drop(paused);
    }
}

impl Shared {
    /// The message that responds to request `id`. `write` writes its `response`.
    fn response_message(
        &self,
        id: i32,
        write: impl FnOnce(&mut Encoder<'_>) -> Result<(), HranaError>,
    ) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        let mut encoder = Encoder {
            out: &mut out,
            bytes_max: self.streams.result_bytes_max,
            values: super::ValueForm::default(),
            has_written: false,
        };
        encoder.put("{\"type\":\"response_ok\",\"response\":");
        if let Err(fault) = write(&mut encoder) {
            encoder.out.clear();
            encoder.put("{\"type\":\"response_error\",\"error\":");
            fault.write(encoder.out);
        }
        encoder.put(",\"request_id\":");
        write_i64(encoder.out, id.into());
        encoder.put("}");
        out
    }
}

impl Runner {
    /// Does jobs until none is left or one has to wait. `has_news`: the connection does not know of
    /// the last response yet. It is notified as late as possible, so that responses leave together.
    fn run(mut self, mut has_news: bool) {
        let shared = Arc::clone(&self.shared);
        loop {
            let mut outbox = shared.outbox.lock();
            if outbox.is_closed {
                drop(outbox);
                return;
            }
            if outbox.frames.len() + outbox.sending_bytes >= OUTBOX_BYTES_MAX {
                self.handle.ring();
                return outbox.paused.push(self);
            }
            drop(outbox);
            let mut lane = self.lane.lock();
            let Some((mut receipt, job)) = lane.jobs.pop_front() else {
                lane.jobs.shrink_to(4);
                lane.idle = self.session.take().map(|session| (session, self.cursor.take()));
                return self.handle.ring_next();
            };
            drop(lane);
            match job {
                Job::Task(task, options) => {
                    if has_news {
                        self.handle.ring();
                    }
                    if receipt.bytes > SCARCE_BYTES_MAX {
                        receipt.copies.set((BODY_COPIES - 1) * receipt.bytes);
                    }
                    let session = self.session.take().expect("no job comes after the close");
                    let (shape, progress) = task.start(session, *options);
                    match self.follow(receipt, shape, progress) {
                        Some(runner) => self = runner,
                        None => return,
                    }
                }
                Job::GetAutocommit => self.reply(receipt, |encoder| {
                    encoder.autocommit(self.session.as_ref().is_some_and(Session::is_autocommit));
                    Ok(())
                }),
                Job::FetchCursor(count_max) => {
                    let mut cursor = self.cursor.take();
                    self.reply(receipt, |encoder| {
                        cursor.as_mut().ok_or_else(no_cursor)?.fetch(count_max, encoder);
                        Ok(())
                    });
                    self.cursor = cursor;
                }
                Job::CloseCursor => {
                    self.cursor = None;
                    self.reply_plain(receipt, Ok("close_cursor"));
                }
                Job::CloseStream => {
                    self.session = None;
                    self.reply_plain(receipt, Ok("close_stream"));
                }
            }
            has_news = true;
        }
    }

    /// Responds to a task and gives the runner back. `None`: it waits, and a worker goes on later.
    fn follow(mut self, receipt: Receipt, shape: Shape, progress: Progress) -> Option<Runner> {
        let (mut session, result) = match progress {
            Progress::Done(session, result) => (session, result),
            Progress::Waits(waiting) => {
                let handle = self.handle.clone();
                let parked = held::park();
                waiting.then(move |ready| {
                    handle.run(move || {
                        parked.resume();
                        let is_closed = self.shared.outbox.lock().is_closed;
                        if !is_closed
                            && let Some(runner) = self.follow(receipt, shape, ready.resume())
                        {
                            runner.run(true);
                        }
                    });
                });
                return None;
            }
        };
        let durations = session.take_durations();
        self.session = Some(session);
        if shape == Shape::Cursor {
            let opened = Cursor::new(&self.shared.streams, result, &durations).map(|cursor| {
                self.cursor = Some(cursor);
                "open_cursor"
            });
            self.reply_plain(receipt, opened);
        } else {
            self.reply(receipt, |encoder| encoder.response(shape, result, &durations));
        }
        Some(self)
    }

    fn reply_plain(&self, receipt: Receipt, kind: Result<&str, HranaError>) {
        self.reply(receipt, |encoder| kind.map(|kind| encoder.plain(kind)));
    }

    fn reply(
        &self,
        receipt: Receipt,
        write: impl FnOnce(&mut Encoder<'_>) -> Result<(), HranaError>,
    ) {
        let message = self.shared.response_message(receipt.id, write);
        let mut outbox = self.shared.outbox.lock();
        engine::write_text(&mut outbox.frames, &message);
        outbox.pending -= 1;
        outbox.pending_bytes -= receipt.bytes;
        let bytes = outbox.frames.len();
        if bytes > SCARCE_BYTES_MAX {
            outbox.memory.set(bytes);
        }
        drop((outbox, message));
        held::release();
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.shared.outbox.lock().has_failed = true;
            self.handle.ring();
        }
    }
}

impl Cursor {
    fn new(
        streams: &Streams,
        result: Answer,
        durations: &[Duration],
    ) -> Result<Cursor, HranaError> {
        let mut lines = Vec::new();
        Encoder {
            out: &mut lines,
            bytes_max: streams.result_bytes_max,
            values: super::ValueForm::default(),
            has_written: false,
        }
        .result(Shape::Cursor, result, durations)?;
        let mut charge = Charge::none(&streams.cursors);
        if !charge.set(lines.len() as u64) {
            let text = "the batch has run, but this node has no capacity for the rows of another \
                 cursor (-memory-budget)";
            return Err(HranaError::new(Code::TOO_LARGE.name(), text));
        }
        Ok(Cursor { lines, fetched: 0, _charge: charge })
    }

    fn fetch(&mut self, count_max: u32, encoder: &mut Encoder<'_>) {
        encoder.put("{\"type\":\"fetch_cursor\",\"entries\":[");
        for count in 0..count_max {
            let rest = &self.lines[self.fetched..];
            let Some(end) = memchr::memchr(b'\n', rest) else { break };
            // The client asks again for the rest.
            if count > 0 && encoder.out.len() + end > OUTBOX_BYTES_MAX {
                break;
            }
            encoder.put(if count == 0 { "" } else { "," });
            encoder.out.extend_from_slice(&rest[..end]);
            self.fetched += end + 1;
        }
        encoder.put("],\"done\":");
        encoder.put(boolean(self.fetched == self.lines.len()));
        encoder.put("}");
    }
}

fn no_cursor() -> HranaError {
    HranaError::new("CURSOR_NOT_OPEN", "the cursor is not open")
}

/// The client has violated the protocol.
fn broken(reason: impl Into<String>) -> Closing {
    Closing::new(Closing::POLICY, reason)
}
