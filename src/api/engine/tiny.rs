//! An engine with the same interface, built on the tiny_http crate. Only for trusted networks.
//!
//! It is not the default because of these problems in version 0.12.2 of the crate:
//! - Every connection has its own thread, even if it is idle or slow, and there is no limit.
//! - Requests have no deadline, so a stalled client keeps its thread and two file descriptors.
//! - Once an accept fails at the limit of file descriptors, the port stays closed until a restart.
//! - The size of a head has no limit, so one request can use up the memory.
//! - A request with `HTTP/2.0` gets no response, and leaks a thread and two file descriptors.
//! - A body that is too large is refused only after all of it has arrived. A worker waits for it.
//!
//! Threads: besides those of the crate, `http-intake-N` takes the requests of one listener, and
//! `http-N` run handlers and write responses. A slow client blocks the worker that writes its
//! response. Responses from other threads go through a queue to the workers.

use super::body::BodySink;
use super::config::{
    BUFFERS_BYTES_MAX, CounterValues, Counters, EngineConfig, SCRATCH_BYTES_MAX,
    WORKER_STACK_BYTES, count,
};
use super::feed;
use super::head::{self, Refusal};
use super::reply::{self, DateCache, Delimited, ReplyMode};
use super::responder::{Completion, run_handler};
use super::scratch_files::ScratchFiles;
use super::slots::ConnToken;
use super::{Handler, Headers, HttpRequest, Responder, Response, ResponseBody};
use crossbeam_channel::{Receiver, Sender, bounded, select};
use ferrolite_base::sys::byte_budget::ByteBudget;
use ferrolite_base::sys::held::Work;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Most requests that wait for a worker. Further ones wait in the crate's own queue, which has no
/// limit.
const REQUESTS_QUEUED_MAX: usize = 64;
/// Most responses from other threads that wait for a worker. If there are more, those threads wait.
const COMPLETIONS_WAITING_MAX: usize = 16_384;
/// How often a stop checks whether all requests have their response.
const STOP_POLL: Duration = Duration::from_millis(2);
const BODY_PIECE_BYTES: usize = 64 * 1024;

/// A running HTTP engine on tiny_http.
pub struct Engine {
    shared: Arc<Shared>,
    servers: Vec<Arc<tiny_http::Server>>,
    threads: Vec<JoinHandle<()>>,
    addresses: Vec<SocketAddr>,
    workers: usize,
}

struct Shared {
    config: EngineConfig,
    handler: Arc<dyn Handler>,
    counters: Counters,
    memory: Arc<ByteBudget>,
    scratch: ScratchFiles,
    stopping: AtomicBool,
    in_flight: AtomicUsize,
    requests: AtomicU64,
    /// The queue of responses from other threads.
    completions_tx: Sender<Pending>,
}

/// A request with its response.
struct Pending {
    request: tiny_http::Request,
    mode: ReplyMode,
    completion: Completion,
}

impl Engine {
    pub fn executor(&self) -> super::Executor {
        super::Executor::default()
    }

    /// No request waits for memory here.
    pub fn prioritize(&self, _: super::IsUrgent) {}

    /// The crate gives no access to its connections, so they end only with the stop.
    pub fn end_keep_alive(&self) {}

    pub fn close_port(&self, _: u64) {}

    pub fn is_drained(&self) -> bool {
        self.connections() == 0
    }

    /// Serves `handler` on the listeners until [`Engine::stop`].
    ///
    /// # Errors
    /// There are no more file descriptors or threads.
    pub fn start(
        listeners: Vec<TcpListener>,
        config: EngineConfig,
        handler: Arc<dyn Handler>,
    ) -> io::Result<Engine> {
        let addresses =
            listeners.iter().map(TcpListener::local_addr).collect::<io::Result<Vec<_>>>()?;
        let (requests_tx, requests_rx) = bounded(REQUESTS_QUEUED_MAX);
        let (completions_tx, completions_rx) = bounded(COMPLETIONS_WAITING_MAX);
        let workers = config.workers_max;
        let shared = Arc::new(Shared {
            memory: ByteBudget::new(BUFFERS_BYTES_MAX as u64),
            scratch: ScratchFiles::new(config.scratch_dir.clone(), SCRATCH_BYTES_MAX),
            config,
            handler,
            counters: Counters::default(),
            stopping: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            requests: AtomicU64::new(0),
            completions_tx,
        });
        let mut engine =
            Engine { shared, servers: Vec::new(), threads: Vec::new(), addresses, workers };
        for listener in listeners {
            // Connections inherit this option. Otherwise a response of more than one segment would
            // wait for the client's delayed acknowledgement.
            rustix::net::sockopt::set_tcp_nodelay(&listener, true)?;
            let server = tiny_http::Server::from_listener(listener, None)
                .map_err(|error| io::Error::other(error.to_string()))?;
            engine.servers.push(Arc::new(server));
        }
        for (number, server) in engine.servers.iter().enumerate() {
            let server = Arc::clone(server);
            let requests_tx = requests_tx.clone();
            let shared = Arc::clone(&engine.shared);
            engine.threads.push(spawn(format!("http-intake-{number}"), move || {
                forward_requests(&server, &requests_tx, &shared)
            })?);
        }
        for number in 1..=workers {
            let requests_rx = requests_rx.clone();
            let completions_rx = completions_rx.clone();
            let worker = Worker {
                shared: Arc::clone(&engine.shared),
                date: DateCache::default(),
                output: Vec::new(),
            };
            engine.threads.push(spawn(format!("http-{number}"), move || {
                worker.run(&requests_rx, &completions_rx)
            })?);
        }
        Ok(engine)
    }

    /// The addresses on which it listens.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The counters since the start. Some events inside the crate are not counted.
    pub fn counters(&self) -> CounterValues {
        self.shared.counters.snapshot()
    }

    /// The number of requests in progress, because the crate does not report its connections.
    pub fn connections(&self) -> usize {
        self.shared.in_flight.load(Ordering::Acquire)
    }

    /// Worker threads, without the crate's own thread for each connection.
    pub fn workers(&self) -> usize {
        self.workers
    }

    /// Bytes of arriving bodies, in memory and in scratch files.
    pub fn buffered_bytes(&self) -> (u64, u64) {
        (self.shared.memory.used(), self.shared.scratch.space.used())
    }

    /// Stops the engine. It waits up to `wait_max` for requests in progress and returns the number
    /// of those that are not answered. The crate closes a connection only when the client does so
    /// or the process ends.
    pub fn stop(self, wait_max: Duration) -> usize {
        let began = Instant::now();
        self.stop_or_give_up(&|| began.elapsed() >= wait_max)
    }

    /// As [`Engine::stop`], but waits for requests until the caller `gives_up`.
    pub fn stop_or_give_up(mut self, gives_up: &dyn Fn() -> bool) -> usize {
        self.end(gives_up)
    }

    fn end(&mut self, gives_up: &dyn Fn() -> bool) -> usize {
        self.shared.stopping.store(true, Ordering::Release);
        for server in &self.servers {
            server.unblock();
        }
        while self.shared.in_flight.load(Ordering::Acquire) > 0 && !gives_up() {
            std::thread::sleep(STOP_POLL);
        }
        self.servers.clear();
        let cut = self.shared.in_flight.load(Ordering::Acquire);
        // If a request is not answered, its thread does not end, and this would wait for ever.
        for thread in self.threads.drain(..) {
            if cut == 0 && thread.join().is_err() {
                log::error!("an HTTP thread failed");
            }
        }
        cut
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        if !self.threads.is_empty() {
            self.end(&|| true);
        }
    }
}

fn spawn(name: String, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    Thread::new(&name, OnPanic::Alarm).stack_size(WORKER_STACK_BYTES).spawn(run)
}

/// Takes requests from the crate and sends them to the workers until the engine stops.
fn forward_requests(
    server: &tiny_http::Server,
    requests_tx: &Sender<tiny_http::Request>,
    shared: &Shared,
) {
    while !shared.stopping.load(Ordering::Acquire) {
        match server.recv() {
            Ok(request) => {
                shared.in_flight.fetch_add(1, Ordering::AcqRel);
                if requests_tx.send(request).is_err() {
                    return;
                }
            }
            Err(_) if shared.stopping.load(Ordering::Acquire) => return,
            Err(error) => log::error!("tiny_http has stopped accepting: {error}"),
        }
    }
}

struct Worker {
    shared: Arc<Shared>,
    date: DateCache,
    output: Vec<u8>,
}

impl Worker {
    fn run(
        mut self,
        requests_rx: &Receiver<tiny_http::Request>,
        completions_rx: &Receiver<Pending>,
    ) {
        // `shared` has a sender of the responses' channel, so that this channel never closes. Only
        // the requests' channel shows the end.
        loop {
            select! {
                recv(completions_rx) -> pending => if let Ok(pending) = pending { self.finish(pending) },
                recv(requests_rx) -> request => match request {
                    Ok(request) => self.begin(request),
                    Err(_) if self.shared.in_flight.load(Ordering::Acquire) == 0 => return,
                    // There are still responses to send. A closed channel is always ready in
                    // `select!`, so that this waits a little to use no processor time.
                    Err(_) => match completions_rx.recv_timeout(STOP_POLL) {
                        Ok(pending) => self.finish(pending),
                        Err(_) => continue,
                    },
                },
            }
        }
    }

    fn begin(&mut self, mut request: tiny_http::Request) {
        let is_http_1_0 = request.http_version().0 == 1 && request.http_version().1 == 0;
        let connection = header(&request, "Connection").to_ascii_lowercase();
        let keep_alive = if is_http_1_0 {
            connection.contains("keep-alive")
        } else {
            !connection.contains("close")
        };
        let mode =
            ReplyMode { is_http_1_0, head_only: request.method().as_str() == "HEAD", keep_alive };
        match self.read(&mut request) {
            Ok(ours) => self.handle(request, ours, mode),
            Err(refusal) => {
                count(&self.shared.counters.bad_requests);
                self.finish(Pending {
                    request,
                    mode,
                    completion: Completion::Ready(reply::refusal(
                        refusal.0,
                        self.shared.config.body_bytes_max,
                    )),
                });
            }
        }
    }

    /// Reads the body and converts the request into our own type.
    fn read(&self, request: &mut tiny_http::Request) -> Result<HttpRequest, Refusal> {
        let method = request.method().as_str().to_owned();
        let (path, query) = head::target(&method, request.url())?;
        let path = path.to_owned();
        let query = query.to_owned();
        let headers = request.headers().iter();
        let headers = headers
            .map(|h| (h.field.as_str().as_str().to_owned(), h.value.as_str().as_bytes().to_vec()))
            .collect();
        let peer = request.remote_addr().copied().ok_or(Refusal(400))?;
        let limit = self.shared.handler.body_bytes_max(&path, self.shared.config.body_bytes_max);
        if request.body_length().is_some_and(|length| length as u64 > limit) {
            return Err(Refusal(413));
        }
        let mut sink = BodySink::new(&self.shared.memory, &self.shared.scratch);
        let mut buffer = vec![0; BODY_PIECE_BYTES];
        let mut total = 0;
        loop {
            let got = request.as_reader().read(&mut buffer).map_err(|_| Refusal(400))?;
            if got == 0 {
                break;
            }
            total += got as u64;
            if total > limit {
                return Err(Refusal(413));
            }
            sink.push(&buffer[..got], &self.shared.scratch)?;
        }
        let short = request.body_length().is_some_and(|length| length as u64 != total);
        if short {
            return Err(Refusal(400));
        }
        Ok(HttpRequest {
            method,
            path,
            query,
            headers: Headers(headers),
            body: sink.finish()?,
            peer,
        })
    }

    fn handle(&mut self, request: tiny_http::Request, ours: HttpRequest, mode: ReplyMode) {
        count(&self.shared.counters.requests);
        let token = ConnToken(self.shared.requests.fetch_add(1, Ordering::Relaxed));
        let held = Arc::new(parking_lot::Mutex::new(Some(request)));
        let held_elsewhere = Arc::clone(&held);
        let completions_tx = self.shared.completions_tx.clone();
        let responder = Responder::to_queue(token, move |completion| {
            if let Some(request) = held_elsewhere.lock().take() {
                // If the workers have ended, the request is dropped, and the crate answers 500.
                let _ = completions_tx.send(Pending { request, mode, completion });
            }
        });
        let handler = Arc::clone(&self.shared.handler);
        let mut panicked = false;
        let immediate = run_handler(token, || {
            let _work = Work::begin(token.0);
            panicked = catch_unwind(AssertUnwindSafe(|| handler.handle(ours, responder))).is_err();
        });
        if panicked {
            count(&self.shared.counters.handler_panics);
        }
        let Some(response) = immediate else { return };
        let request = held.lock().take();
        if let Some(request) = request {
            self.finish(Pending { request, mode, completion: Completion::Ready(response) });
        }
    }

    /// Writes a response. The crate's thread for the connection continues when the writer is
    /// dropped.
    fn finish(&mut self, pending: Pending) {
        let Pending { request, mode, completion } = pending;
        let work = Work::begin_unnamed();
        let response = match completion {
            Completion::Ready(response) => response,
            Completion::Resume(_) | Completion::Upgrade(..) => reply::plain(501),
            Completion::Make(make) => catch_unwind(AssertUnwindSafe(make)).unwrap_or_else(|_| {
                count(&self.shared.counters.handler_panics);
                reply::plain(500)
            }),
        };
        drop(work);
        let mut writer = request.into_writer();
        let written = catch_unwind(AssertUnwindSafe(|| self.write(&mut *writer, response, mode)));
        if !matches!(written, Ok(Ok(()))) {
            count(&self.shared.counters.cut);
        }
        drop(writer);
        self.shared.in_flight.fetch_sub(1, Ordering::AcqRel);
    }

    fn write(
        &mut self,
        writer: &mut dyn Write,
        response: Response,
        mode: ReplyMode,
    ) -> io::Result<()> {
        let delimited = reply::delimited(&response, mode);
        self.output.clear();
        reply::encode_head(&response, mode, &mut self.date, &mut self.output);
        let body = match response.body {
            ResponseBody::Feed(feed) => {
                let shared = Arc::clone(&self.shared);
                ResponseBody::Stream(Box::new(move |out| {
                    feed::write_all(feed, out, || shared.stopping.load(Ordering::Acquire))
                }))
            }
            body => body,
        };
        match body {
            ResponseBody::Bytes(bytes) if delimited == Delimited::Length => {
                self.output.extend_from_slice(&bytes)
            }
            ResponseBody::Stream(source) if delimited == Delimited::Close => {
                writer.write_all(&self.output)?;
                source(writer)?;
                return writer.flush();
            }
            ResponseBody::Stream(source) if delimited == Delimited::Chunked => {
                writer.write_all(&self.output)?;
                let mut chunks = io::BufWriter::with_capacity(BODY_PIECE_BYTES, Chunks(writer));
                if let Err(error) = source(&mut chunks) {
                    // The crate keeps the connection open, and the client would wait for the rest
                    // for ever. So it gets something that is not a valid chunk, and reports an
                    // error.
                    drop(chunks);
                    writer.write_all(b"cut off\r\n")?;
                    writer.flush()?;
                    return Err(error);
                }
                let Chunks(writer) = chunks.into_inner().map_err(io::IntoInnerError::into_error)?;
                writer.write_all(b"0\r\n\r\n")?;
                return writer.flush();
            }
            _ => {}
        }
        writer.write_all(&self.output)?;
        writer.flush()
    }
}

/// Writes each piece of data as one chunk.
struct Chunks<'a>(&'a mut dyn Write);

impl Write for Chunks<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if !data.is_empty() {
            write!(self.0, "{:x}\r\n", data.len())?;
            self.0.write_all(data)?;
            self.0.write_all(b"\r\n")?;
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn header<'a>(request: &'a tiny_http::Request, name: &'static str) -> &'a str {
    request.headers().iter().find(|h| h.field.equiv(name)).map_or("", |h| h.value.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream;

    struct Routes;

    impl Handler for Routes {
        fn handle(&self, request: HttpRequest, responder: Responder) {
            let text = format!(
                "{} {} {} {}",
                request.method,
                request.path,
                request.query,
                request.body.len()
            );
            let response = Response {
                status: 200,
                headers: Vec::new(),
                body: ResponseBody::Bytes(text.into_bytes()),
            };
            match request.path.as_str() {
                "/later" => drop(std::thread::spawn(move || responder.send_with(move || response))),
                "/panic" => panic!("a handler that panics, on purpose"),
                "/stream" => responder.send(Response {
                    status: 200,
                    headers: Vec::new(),
                    body: ResponseBody::Stream(Box::new(|out| out.write_all(b"streamed"))),
                }),
                _ => responder.send(response),
            }
        }
    }

    #[test]
    fn requests_are_answered_like_with_the_own_engine() {
        use std::io::Read;
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let engine = Engine::start(
            vec![listener],
            EngineConfig { workers_max: 4, ..EngineConfig::default() },
            Arc::new(Routes),
        )
        .expect("started");
        for (request, expected) in [
            ("GET /a?b HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", "\r\n\r\nGET /a b 0"),
            ("POST /a HTTP/1.0\r\nContent-Length: 5\r\n\r\nhello", "\r\n\r\nPOST /a  5"),
            ("GET /later HTTP/1.0\r\n\r\n", "\r\n\r\nGET /later  0"),
            ("GET /panic HTTP/1.0\r\n\r\n", "\r\n\r\n500 Internal Server Error"),
            (
                "GET /stream HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
                "\r\n\r\n8\r\nstreamed\r\n0\r\n\r\n",
            ),
            ("GET /stream HTTP/1.0\r\n\r\n", "\r\n\r\nstreamed"),
            ("GET /%zz HTTP/1.0\r\n\r\n", "\r\n\r\n400 Bad Request"),
        ] {
            let mut stream = TcpStream::connect(engine.addresses()[0]).expect("connected");
            stream.write_all(request.as_bytes()).expect("written");
            let mut response = String::new();
            stream.read_to_string(&mut response).expect("read");
            assert!(response.ends_with(expected), "{request:?} {response:?}");
        }
        assert_eq!(engine.counters().handler_panics, 1);
        assert_eq!(engine.stop(Duration::from_secs(5)), 0);
    }
}
