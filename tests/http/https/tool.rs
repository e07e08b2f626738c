//! Starts nodes with HTTPS, and calls them.

use crate::support::node::READY_LIMIT;
use crate::support::pki::{Pair, Pki};
use crate::support::{Launch, Node, TempDir, poll};
use ferrolite_base::tls::{Connector, Session};
use ferrolite_transport::client::{Client, ClientSettings, Proxies, TlsSettings};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

/// Far above the required times, so that a slow machine does not fail a test.
pub const LIMIT: Duration = Duration::from_secs(90);

/// A node with its directory.
pub struct Server {
    pub node: Node,
    _dir: TempDir,
}

impl Server {
    /// Starts a node and waits until `client` gets an answer of `/readyz`.
    pub fn start(flags: &[&str], client: &Client) -> Server {
        let mut server = Server::spawn(flags);
        let url = server.url("/readyz");
        poll("a node that is ready", READY_LIMIT, || {
            if let Some(status) = server.node.try_exit() {
                panic!("the node ended ({status}):\n{}", server.node.log());
            }
            let answer = client.get(&url).attempts(1).send();
            answer.is_ok_and(|answer| answer.status() == 200).then_some(())
        });
        server
    }

    pub fn spawn(flags: &[&str]) -> Server {
        let dir = TempDir::new("https");
        let node = Launch::new(&dir.path().join("data"), flags).spawn();
        Server { node, _dir: dir }
    }

    pub fn url(&self, path: &str) -> String {
        format!("https://localhost:{}{path}", self.node.port())
    }

    pub fn connect(&self) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.node.port())).expect("it listens")
    }

    /// A value of `/debug/vars`.
    pub fn counter(&self, client: &Client, name: &str) -> u64 {
        let vars = get(client, &self.url("/debug/vars"));
        let vars: serde_json::Value = serde_json::from_str(&vars).expect("JSON");
        vars["http"][name].as_u64().unwrap_or_else(|| panic!("no {name} in {vars}"))
    }
}

/// A client that trusts `ca.pem` and shows `certificate`.
pub fn client(pki: &Pki, certificate: Option<&Pair>) -> Client {
    Client::new(settings(pki, certificate)).expect("valid settings")
}

pub fn settings(pki: &Pki, certificate: Option<&Pair>) -> ClientSettings {
    ClientSettings {
        tls: TlsSettings {
            authorities_pem: Some(pki.read("ca.pem")),
            certificate: certificate.map(Pair::files),
            ..TlsSettings::default()
        },
        proxies: Proxies::none(),
        connect_timeout: LIMIT,
        silence_max: LIMIT,
        ..ClientSettings::default()
    }
}

/// The text of a successful answer.
pub fn get(client: &Client, url: &str) -> String {
    let answer = client.get(url).attempts(1).send().and_then(|answer| answer.ok());
    answer.and_then(|answer| answer.text()).unwrap_or_else(|error| panic!("{url}: {error}"))
}

/// A connection that waits.
pub struct Patient(pub Session);

impl Patient {
    pub fn connect(server: &Server, settings: &TlsSettings) -> io::Result<Patient> {
        Patient::over(server.connect(), settings)
    }

    pub fn over(socket: TcpStream, settings: &TlsSettings) -> io::Result<Patient> {
        let connector = Connector::new(settings).expect("valid settings");
        let mut session = connector.connect(socket, "localhost")?;
        patiently(|| session.handshake())?;
        Ok(Patient(session))
    }
}

pub fn patiently<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let until = Instant::now() + LIMIT;
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if Instant::now() > until {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                std::thread::sleep(Duration::from_micros(200));
            }
            done => return done,
        }
    }
}

impl Read for Patient {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        patiently(|| self.0.read(room))
    }
}

impl Write for Patient {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        patiently(|| self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs a command and returns its exit status and everything that it wrote.
pub fn run(program: &str, words: &[&str]) -> (i32, String) {
    let mut command = Command::new(program);
    let done = command.args(words).env("NO_PROXY", "*").stdin(std::process::Stdio::null()).output();
    let done = done.unwrap_or_else(|error| panic!("{program}: {error}"));
    let text = [done.stdout, done.stderr].concat();
    (done.status.code().unwrap_or(-1), String::from_utf8_lossy(&text).into_owned())
}

pub fn curl(words: &[&str]) -> (i32, String) {
    run("curl", &[&["-sS", "-m", &LIMIT.as_secs().to_string()], words].concat())
}
