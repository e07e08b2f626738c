//! The server under test: the HTTP engine with a handler that answers at once, later, slowly, with
//! a huge body, or not at all.

use super::client::WAIT_MAX;
use crate::support::pki::Pair;
use crate::support::poll;
use ferrolite_api::engine::{
    Body, Deadlines, Encrypt, Engine, EngineConfig, Handler, HeadView, HttpRequest, Responder,
    Response, ResponseBody,
};
use ferrolite_base::tls::{HttpsServer, Session};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

const ASKED: &str = "FERROLITE_HAZARD_SERVER";
const CERTIFICATE: &str = "FERROLITE_HAZARD_CERTIFICATE";
const KEY: &str = "FERROLITE_HAZARD_KEY";
/// The accept thread and two workers.
const THREADS_AT_REST: usize = 3;
/// The delay of `/later`.
const LATER_MS: u64 = 50;
/// The deadlines that a test does not set. They never pass, however slow the machine is.
pub const NEVER_MS: u64 = 3_600_000;

/// `/block` and `/parked` are answered only after [`Server::release`].
static RELEASED: OnceLock<()> = OnceLock::new();

/// Runs the server if this process was started for that. The process ends when its stdin closes.
pub fn serve_if_asked() {
    let Ok(settings) = std::env::var(ASKED) else { return };
    let settings: BTreeMap<&str, u64> = settings
        .split_whitespace()
        .filter_map(|word| word.split_once('='))
        .map(|(k, v)| (k, v.parse().unwrap()))
        .collect();
    let get = |name: &str, default: u64| settings.get(name).copied().unwrap_or(default);
    if let Some(&limit) = settings.get("descriptors") {
        let limit = rustix::process::Rlimit { current: Some(limit), maximum: Some(limit) };
        rustix::process::setrlimit(rustix::process::Resource::Nofile, limit).unwrap();
    } else {
        raise_descriptor_limit();
    }
    let config = EngineConfig {
        encryption: encryption_if_asked(),
        workers_base: 2,
        workers_max: get("workers_max", 16) as usize,
        workers_surplus_ms: 50,
        connections_max: get("connections_max", 10_000) as usize,
        body_bytes_max: 256 * 1024 * 1024,
        scratch_dir: std::env::temp_dir(),
        deadlines: Deadlines {
            handshake_ms: NEVER_MS,
            head_ms: get("head_ms", NEVER_MS),
            idle_ms: get("idle_ms", NEVER_MS),
            window_ms: get("window_ms", NEVER_MS),
            window_bytes: 1_000,
            answer_ms: get("answer_ms", NEVER_MS),
            stream_ms: get("stream_ms", NEVER_MS),
            linger_ms: get("linger_ms", NEVER_MS),
        },
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let engine = Engine::start(vec![listener], config, Arc::new(Routes::new())).unwrap();
    println!("\nserving {}", engine.addresses()[0]);
    let mut commands = std::io::stdin().lines().map(Result::unwrap);
    while let Some(line) = commands.next() {
        match line.split_once(' ') {
            Some(("stop", ms)) => {
                drop(commands);
                // The only command during a stop is the release.
                std::thread::spawn(|| std::io::stdin().lines().next().map(|_| RELEASED.set(())));
                println!("cut {}", engine.stop(Duration::from_millis(ms.parse().unwrap())));
                break;
            }
            None if line == "release" => RELEASED.set(()).unwrap(),
            _ => {
                let c = engine.counters();
                let (memory, scratch) = engine.buffered_bytes();
                println!(
                    "connections={} workers={} memory={memory} scratch={scratch} requests={} panics={} unanswered={} \
                     spooled={} cut={} late={} evicted={} refused={} accept_errors={} bad={}",
                    engine.connections(),
                    engine.workers(),
                    c.requests,
                    c.handler_panics,
                    c.unanswered,
                    c.spooled,
                    c.cut,
                    c.deadlines_missed,
                    c.evicted,
                    c.refused,
                    c.accept_errors,
                    c.bad_requests
                );
            }
        }
    }
    std::process::exit(0);
}

pub fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }).unwrap();
}

fn encryption_if_asked() -> Option<Arc<dyn Encrypt>> {
    let pair =
        Pair { certificate: std::env::var(CERTIFICATE).ok()?, key: std::env::var(KEY).ok()? };
    Some(Arc::new(Https(HttpsServer::new(pair.files(), None).unwrap())))
}

struct Https(HttpsServer);

impl Encrypt for Https {
    fn start(&self, stream: TcpStream) -> std::io::Result<Session> {
        self.0.accept(stream)
    }

    fn failed(&self, _peer: SocketAddr, _why: &str) {}
}

struct Routes {
    /// An answer is due at its time, or else after the release.
    later_tx: mpsc::Sender<(Option<Instant>, Responder)>,
}

impl Routes {
    fn new() -> Routes {
        let (later_tx, later_rx) = mpsc::channel::<(Option<Instant>, Responder)>();
        std::thread::Builder::new()
            .name("applier".to_owned())
            .spawn(move || {
                for (due, responder) in later_rx {
                    match due {
                        Some(due) => {
                            std::thread::sleep(due.saturating_duration_since(Instant::now()))
                        }
                        None => *RELEASED.wait(),
                    }
                    responder.send_with(|| text("later"));
                }
            })
            .unwrap();
        Routes { later_tx }
    }
}

fn text(body: impl Into<String>) -> Response {
    Response {
        status: 200,
        headers: vec![("Content-Type", "text/plain".to_owned())],
        body: ResponseBody::Bytes(body.into().into_bytes()),
    }
}

fn stream(body: impl FnOnce(&mut dyn Write) -> std::io::Result<()> + Send + 'static) -> Response {
    Response { status: 200, headers: Vec::new(), body: ResponseBody::Stream(Box::new(body)) }
}

impl Handler for Routes {
    fn handle(&self, request: HttpRequest, responder: Responder) {
        let number = request.query.parse::<usize>().unwrap_or(0);
        match request.path.as_str() {
            "/what" => {
                let HttpRequest { method, path, query, body, .. } = request;
                responder.send(text(format!("{method} {path} {query} {}", body.len())));
            }
            "/echo" => {
                let kind =
                    if matches!(request.body, Body::File { .. }) { "file" } else { "memory" };
                let body = request.body.into_bytes().unwrap();
                let headers = vec![("X-Kind", kind.to_owned())];
                responder.send(Response { status: 200, headers, body: ResponseBody::Bytes(body) });
            }
            "/later" => self
                .later_tx
                .send((Some(Instant::now() + Duration::from_millis(LATER_MS)), responder))
                .unwrap(),
            "/parked" => self.later_tx.send((None, responder)).unwrap(),
            "/block" => {
                RELEASED.wait();
                responder.send(text("blocked"));
            }
            "/large" => responder.send(text("x".repeat(number))),
            "/stream" => responder.send(stream(move |out| {
                let piece = [b's'; 10_000];
                for at in (0..number).step_by(piece.len()) {
                    out.write_all(&piece[..piece.len().min(number - at)])?;
                }
                Ok(())
            })),
            "/stream-fails" => responder.send(stream(|out| {
                out.write_all(&[b's'; 100_000])?;
                Err(std::io::Error::other("half way"))
            })),
            "/stream-panics" => {
                responder.send(stream(|_| panic!("a stream that panics, on purpose")))
            }
            "/panic" => panic!("a handler that panics, on purpose"),
            "/panic-later" => drop(std::thread::spawn(move || {
                responder.send_with(|| panic!("an answer that panics, on purpose"));
            })),
            "/drop" => drop(std::thread::spawn(move || drop(responder))),
            "/empty" => responder.send(Response {
                status: 204,
                headers: Vec::new(),
                body: ResponseBody::Empty,
            }),
            _ => responder.send(text("ok")),
        }
    }

    fn refuse_early(&self, head: &HeadView<'_>) -> Option<Response> {
        let refused = head.path == "/refused";
        refused.then(|| Response { status: 401, headers: Vec::new(), body: ResponseBody::Empty })
    }
}

/// The server process, as the tests see it.
pub struct Server {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    pub address: SocketAddr,
    threads_at_start: usize,
    descriptors_at_start: usize,
}

impl Server {
    /// Starts a server with `settings`: words such as `head_ms=500`.
    pub fn start(settings: &str) -> Server {
        Server::spawn(settings, &[])
    }

    pub fn start_encrypted(pair: &Pair) -> Server {
        Server::spawn("", &[(CERTIFICATE, &pair.certificate), (KEY, &pair.key)])
    }

    fn spawn(settings: &str, variables: &[(&str, &str)]) -> Server {
        raise_descriptor_limit();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "http::hazards::server_process", "--nocapture", "--test-threads=1"])
            // By default, glibc keeps large freed blocks in the arena of every thread. The tests
            // measure only the memory that the engine uses.
            .envs([("MALLOC_ARENA_MAX", "2"), ("MALLOC_MMAP_THRESHOLD_", "1048576")])
            // A backtrace would load the debug information of the whole test program.
            .env("RUST_BACKTRACE", "0")
            .env(ASKED, format!("on=1 {settings}"))
            .envs(variables.iter().copied())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let input = child.stdin.take().unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        let address = loop {
            let mut line = String::new();
            assert!(output.read_line(&mut line).unwrap() > 0, "the server did not start");
            if let Some(address) = line.trim().strip_prefix("serving ") {
                break address.parse().unwrap();
            }
        };
        let mut server =
            Server { child, input, output, address, threads_at_start: 0, descriptors_at_start: 0 };
        // A new thread gets its name only after a moment.
        poll("the threads", WAIT_MAX, || (server.threads() >= THREADS_AT_REST).then_some(()));
        server.threads_at_start = server.threads();
        assert_eq!(server.threads_at_start, THREADS_AT_REST);
        server.descriptors_at_start = server.descriptors();
        server
    }

    fn read_line(&mut self) -> String {
        let mut answer = String::new();
        self.output.read_line(&mut answer).unwrap();
        answer
    }

    /// Reads a counter of the server by name.
    pub fn counter(&mut self, name: &str) -> u64 {
        writeln!(self.input, "counters").unwrap();
        let all = self.read_line();
        let found =
            all.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        found.unwrap_or_else(|| panic!("{name} in {all}")).parse().unwrap()
    }

    /// Lets the requests for `/block` and `/parked` finish.
    pub fn release(&mut self) {
        writeln!(self.input, "release").unwrap();
    }

    /// Begins a stop that gives running requests `ms` to finish.
    pub fn begin_stop(&mut self, ms: u64) {
        writeln!(self.input, "stop {ms}").unwrap();
    }

    /// Waits for the end of the stop. Returns the number of requests that were cut off.
    pub fn wait_stopped(&mut self) -> usize {
        let answer = self.read_line();
        assert!(self.child.wait().unwrap().success());
        answer.trim().strip_prefix("cut ").unwrap().parse().unwrap()
    }

    fn proc(&self, what: &str) -> String {
        format!("/proc/{}/{what}", self.child.id())
    }

    fn threads(&self) -> usize {
        std::fs::read_dir(self.proc("task"))
            .unwrap()
            .flatten()
            // The main thread has the name of this test program, which begins in the same way.
            .filter(|task| task.file_name() != *self.child.id().to_string())
            .filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok())
            .filter(|name| name.starts_with("http-"))
            .count()
    }

    fn descriptors(&self) -> usize {
        std::fs::read_dir(self.proc("fd")).unwrap().count()
    }

    /// Resident memory now and at its highest, in kB.
    pub fn resident_kb(&self) -> (u64, u64) {
        let status = std::fs::read_to_string(self.proc("status")).unwrap();
        let get = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name)).unwrap();
            line.split_whitespace().nth(1).unwrap().parse().unwrap()
        };
        (get("VmRSS:"), get("VmHWM:"))
    }

    /// Waits until a counter satisfies `is_right`.
    pub fn wait_for(&mut self, name: &str, is_right: impl Fn(u64) -> bool) {
        let until = Instant::now() + WAIT_MAX;
        loop {
            let value = self.counter(name);
            if is_right(value) {
                return;
            }
            assert!(Instant::now() < until, "{name} stays at {value}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until no connection, thread, descriptor or buffer is left, and checks the memory.
    pub fn check_nothing_left(&mut self) {
        self.wait_for("connections", |count| count == 0);
        self.wait_for("memory", |bytes| bytes == 0);
        self.wait_for("scratch", |bytes| bytes == 0);
        // Workers that are not needed any more end after some seconds, and later on a busy machine.
        let until = Instant::now() + WAIT_MAX;
        loop {
            let (threads, descriptors) = (self.threads(), self.descriptors());
            if threads <= self.threads_at_start && descriptors <= self.descriptors_at_start {
                break;
            }
            assert!(
                Instant::now() < until,
                "{threads} threads and {descriptors} descriptors are left"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
        let (_, highest_kb) = self.resident_kb();
        assert!(highest_kb < 100_000, "{highest_kb} kB of memory were used");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
