//! Test clients. One sends exactly the given bytes and parses answers strictly. The other sends
//! normal requests while other clients misbehave.

use crate::support::{Rng, poll};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The longest time for an answer before a test fails.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

pub struct Client {
    pub stream: TcpStream,
    received: Vec<u8>,
}

/// A parsed answer.
#[derive(Debug, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| {
            let (key, value) = line.split_once(':')?;
            key.eq_ignore_ascii_case(name).then(|| value.trim())
        })
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }
}

impl Client {
    pub fn connect(address: SocketAddr) -> Client {
        Client::try_connect(address).unwrap()
    }

    pub fn try_connect(address: SocketAddr) -> std::io::Result<Client> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(WAIT_MAX))?;
        stream.set_write_timeout(Some(WAIT_MAX))?;
        stream.set_nodelay(true)?;
        Ok(Client { stream, received: Vec::new() })
    }

    /// Writes bytes. Errors are ignored: if the server has closed the connection, the next read
    /// shows it.
    pub fn say(&mut self, bytes: impl AsRef<[u8]>) {
        let _ = self.stream.write_all(bytes.as_ref());
    }

    pub fn say_no_more(&mut self) {
        let _ = self.stream.shutdown(Shutdown::Write);
    }

    /// Reads more bytes. Returns `false` at the end of the connection.
    fn receive(&mut self) -> std::io::Result<bool> {
        let mut room = [0; 16 * 1024];
        let count = self.read(&mut room)?;
        self.received.extend_from_slice(&room[..count]);
        Ok(count > 0)
    }

    /// A pause of the process interrupts a read with a timeout.
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        loop {
            match self.stream.read(buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                done => return done,
            }
        }
    }

    fn take_until(&mut self, end: &[u8]) -> std::io::Result<Vec<u8>> {
        loop {
            if let Some(at) = self.received.windows(end.len()).position(|window| window == end) {
                return Ok(self.received.drain(..at + end.len()).collect());
            }
            if !self.receive()? {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    fn take_bytes(&mut self, count: usize) -> std::io::Result<Vec<u8>> {
        while self.received.len() < count {
            if !self.receive()? {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(self.received.drain(..count).collect())
    }

    /// Reads the next answer. `has_body` is false for answers to HEAD.
    pub fn try_answer(&mut self, has_body: bool) -> std::io::Result<Answer> {
        let head = String::from_utf8(self.take_until(b"\r\n\r\n")?).unwrap();
        let status: u16 = head[9..12].parse().unwrap();
        let mut answer = Answer { status, head, body: Vec::new() };
        if !has_body || status < 200 || status == 204 {
            return Ok(answer);
        }
        if let Some(length) = answer.header("content-length") {
            answer.body = self.take_bytes(length.parse().unwrap())?;
        } else if answer.header("transfer-encoding") == Some("chunked") {
            loop {
                let line = String::from_utf8(self.take_until(b"\r\n")?).unwrap();
                let size = usize::from_str_radix(line.trim(), 16).unwrap();
                answer.body.extend(self.take_bytes(size)?);
                assert_eq!(self.take_bytes(2)?, b"\r\n");
                if size == 0 {
                    break;
                }
            }
        } else {
            while self.receive()? {}
            answer.body = std::mem::take(&mut self.received);
        }
        Ok(answer)
    }

    pub fn answer(&mut self) -> Answer {
        self.try_answer(true).unwrap()
    }

    /// Sends a request and reads the answer.
    pub fn ask(&mut self, request: impl AsRef<[u8]>) -> Answer {
        self.say(request);
        self.answer()
    }

    /// Sends a GET request for a path.
    pub fn get(&mut self, path: &str) -> Answer {
        self.ask(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n"))
    }

    /// True if the server has closed the connection and no data are left. A reset counts as closed.
    pub fn is_closed(&mut self) -> bool {
        self.received.is_empty()
            && self
                .receive()
                .map_or_else(|error| error.kind() != ErrorKind::WouldBlock, |more| !more)
    }

    /// True if neither data nor the end of the connection arrive for a moment.
    pub fn is_kept_waiting(&mut self) -> bool {
        self.stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        let is_silent = self.receive().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        is_silent
    }

    /// Reads and discards everything up to the end. Returns the number of bytes.
    pub fn drain(&mut self) -> usize {
        let mut total = self.received.len();
        let mut room = vec![0; 256 * 1024];
        while let Ok(count @ 1..) = self.read(&mut room) {
            total += count;
        }
        self.received.clear();
        assert!(self.is_closed(), "the connection stays open");
        total
    }
}

/// The normal client opens a new connection after this many requests.
const REQUESTS_PER_CONNECTION: usize = 20;

/// Sends GET requests for `/` all the time, mostly on one connection and sometimes on a new one.
pub struct Honest {
    stop: Arc<AtomicBool>,
    served: Arc<AtomicUsize>,
    thread: JoinHandle<usize>,
}

impl Honest {
    pub fn start(address: SocketAddr) -> Honest {
        let (stop, served) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let (stopped, count) = (Arc::clone(&stop), Arc::clone(&served));
        let thread = std::thread::spawn(move || {
            let mut lost = 0;
            let mut client = Client::connect(address);
            while !stopped.load(Ordering::Relaxed) {
                client.say("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
                let answer = match client.try_answer(true) {
                    Ok(answer) => answer,
                    // The server may close an idle connection at any time, even while a request is
                    // on its way. So the client tries once more.
                    Err(_) => {
                        lost += 1;
                        client = Client::connect(address);
                        client.get("/")
                    }
                };
                assert_eq!(
                    (answer.status, answer.text()),
                    (200, "ok"),
                    "the normal client must be served"
                );
                if (count.fetch_add(1, Ordering::Relaxed) + 1) % REQUESTS_PER_CONNECTION == 0 {
                    client = Client::connect(address);
                }
                std::thread::sleep(Duration::from_millis(2));
            }
            lost
        });
        Honest { stop, served, thread }
    }

    /// Waits until the client was served on an old and on a new connection, and stops it. Call it
    /// while the other clients still misbehave: if they block it, it is never served.
    pub fn check(self, what: &str) {
        let lost = self.check_but_for_lost(what, REQUESTS_PER_CONNECTION + 2);
        assert_eq!(lost, 0, "{what}: connections of the normal client were closed");
    }

    /// Waits for so many further answers, and stops the client. Returns how many of its idle
    /// connections the server has closed.
    pub fn check_but_for_lost(self, what: &str, answers: usize) -> usize {
        let served = || self.served.load(Ordering::Relaxed);
        let goal = served() + answers;
        poll(what, WAIT_MAX, || (served() >= goal || self.thread.is_finished()).then_some(()));
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the normal client was served")
    }
}

/// Bytes without a repeating pattern, so that a wrong offset is noticed.
pub fn random_bytes(count: usize) -> Vec<u8> {
    let mut rng = Rng::new(1);
    (0..count).map(|_| rng.next_u64() as u8).collect()
}
