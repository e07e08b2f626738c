//! A small HTTP server for tests. It responds as the test tells it, also nonsense or nothing.

use ferrolite_base::tls::{HttpsServer, Session};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A request as it has arrived.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// The first line and the headers.
    pub head: String,
    pub body: Vec<u8>,
    /// Counts from 0.
    pub connection: usize,
}

pub enum Reply {
    Send(Vec<u8>),
    /// Closes the connection without a response.
    Close,
    /// Sends these bytes and then nothing, until the client gives up.
    Hang(&'static str),
}

type Handler = dyn Fn(usize, &Seen) -> Reply + Send + Sync;

pub struct Server {
    pub port: u16,
    seen: Arc<Mutex<Vec<Seen>>>,
}

/// A response with this status and body.
pub fn reply(status: &str, headers: &str, body: &str) -> Reply {
    let text =
        format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n{headers}\r\n{body}", body.len());
    Reply::Send(text.into_bytes())
}

impl Server {
    /// `handler` gets the number of the request, which counts from 0.
    pub fn start(handler: impl Fn(usize, &Seen) -> Reply + Send + Sync + 'static) -> Server {
        Server::run(None, Arc::new(handler))
    }

    pub fn start_https(
        tls: HttpsServer,
        handler: impl Fn(usize, &Seen) -> Reply + Send + Sync + 'static,
    ) -> Server {
        Server::run(Some(Arc::new(tls)), Arc::new(handler))
    }

    fn run(tls: Option<Arc<HttpsServer>>, handler: Arc<Handler>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let server = Server { port, seen: Arc::clone(&seen) };
        // The threads end with the process of the tests.
        std::thread::spawn(move || {
            for (connection, socket) in listener.incoming().enumerate() {
                let socket = socket.expect("a client");
                let stream = match &tls {
                    None => Stream::Plain(socket),
                    Some(tls) => Stream::Tls(Box::new(tls.accept(socket).expect("memory"))),
                };
                let (handler, seen) = (Arc::clone(&handler), Arc::clone(&seen));
                // An error means that the client has gone.
                std::thread::spawn(move || serve(stream, connection, &*handler, &seen));
            }
        });
        server
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.seen.lock().expect("no panic").clone()
    }
}

fn serve(
    stream: Stream,
    connection: usize,
    handler: &Handler,
    all: &Mutex<Vec<Seen>>,
) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut seen = Seen { connection, ..Seen::default() };
        while !seen.head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut seen.head)? == 0 {
                return Ok(());
            }
        }
        let head = seen.head.to_ascii_lowercase();
        let refuses = head.contains(" /refused");
        if head.contains("expect: 100-continue") && !refuses {
            stream.get_mut().write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        if let Some((_, rest)) = head.split_once("content-length: ").filter(|_| !refuses) {
            let length = rest.lines().next().expect("a line").parse().expect("a number");
            seen.body.resize(length, 0);
            stream.read_exact(&mut seen.body)?;
        }
        if head.contains("transfer-encoding: chunked") {
            while !seen.body.ends_with(b"\r\n0\r\n\r\n") {
                if stream.read_until(b'\n', &mut seen.body)? == 0 {
                    return Ok(());
                }
            }
        }
        let number = {
            let mut all = all.lock().expect("no panic");
            all.push(seen.clone());
            all.len() - 1
        };
        match handler(number, &seen) {
            Reply::Send(bytes) => stream.get_mut().write_all(&bytes)?,
            Reply::Close => return Ok(()),
            Reply::Hang(begin) => {
                stream.get_mut().write_all(begin.as_bytes())?;
                return io::copy(&mut stream, &mut io::sink()).map(drop);
            }
        }
        if refuses {
            return Ok(());
        }
    }
}

/// A proxy that sends everything to `port` on this machine, whatever the request names. Returns its
/// own port and the heads that it has seen.
pub fn start_proxy(port: u16) -> (u16, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let own = listener.local_addr().expect("bound").port();
    let heads = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&heads);
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = client.expect("a client");
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                client.read_exact(&mut byte).expect("a whole head");
                head.push(byte[0]);
            }
            let mut server = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
            let head = String::from_utf8(head).expect("text");
            match head.starts_with("CONNECT ") {
                true => client.write_all(b"HTTP/1.1 200 Connected\r\nA: b\r\n\r\n").expect("open"),
                false => server.write_all(head.as_bytes()).expect("open"),
            }
            seen.lock().expect("no panic").push(head);
            let (mut client_out, mut server_out) =
                (client.try_clone().expect("open"), server.try_clone().expect("open"));
            std::thread::spawn(move || io::copy(&mut client, &mut server_out));
            std::thread::spawn(move || io::copy(&mut server, &mut client_out));
        }
    });
    (own, heads)
}

/// A port of this machine where nobody listens. It stays taken until the end of the process.
pub fn dead_port() -> u16 {
    static HELD: Mutex<Vec<TcpStream>> = Mutex::new(Vec::new());
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let client = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
    let port = client.local_addr().expect("connected").port();
    HELD.lock().expect("no panic").extend([client, listener.accept().expect("called").0]);
    port
}

enum Stream {
    Plain(TcpStream),
    Tls(Box<Session>),
}

/// Repeats until the connection need not wait.
fn retrying<T>(mut act: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match act() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                std::thread::sleep(Duration::from_millis(1));
            }
            done => return done,
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(buffer),
            Stream::Tls(session) => retrying(|| session.read(buffer)),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Tls(session) => retrying(|| session.write(bytes)),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
