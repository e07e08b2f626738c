//! TLS handshakes that clients never finish. They have no timeout here, so whatever waits for them
//! fails the test, and a slow machine does not.

use super::kit::{Client, Server};
use crate::http::https::tool::{Patient, patiently, settings};
use crate::support::needs;
use crate::support::pki::Pki;
use ferrolite_base::tls::Connector;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

/// More than the engine keeps at the same time (`HANDSHAKES_MAX`).
const HALF_MADE: u64 = 700;
/// Most handshakes that have begun, in the engine. Workers that begin some at the same time may
/// exceed it by a few.
const HANDSHAKES_MAX: u64 = 512 + 50;

#[test]
fn unfinished_handshakes_cost_others_nothing() {
    needs!("openssl");
    let pki = Pki::new();
    let mut server = Server::start_encrypted(&pki.server("server"));
    let (address, tls) = (server.address, settings(&pki, None).tls);
    let socket = || Client::connect(address).stream;
    let mut old = Patient::over(socket(), &tls).expect("accepted");
    assert_served(&mut old);
    let (before_kb, _) = server.resident_kb();
    let silent: Vec<_> = (0..HALF_MADE).map(|_| socket()).collect();
    let connector = Connector::new(&tls).expect("valid settings");
    let hello = client_hello(&connector);
    let mut half_made: Vec<_> = (0..HALF_MADE).map(|_| socket()).collect();
    half_made.iter_mut().for_each(|stream| stream.write_all(&hello).expect("open"));
    let mut youngest = Patient(connector.connect(socket(), "localhost").expect("memory"));
    let _ = youngest.0.handshake();
    for _ in 0..50 {
        assert_served(&mut old);
    }
    let mut new = Patient::over(connect_from([127, 0, 0, 2], address), &tls).expect("accepted");
    assert_served(&mut new);
    for stream in &mut half_made {
        let mut record_kind = [0];
        stream.read_exact(&mut record_kind).expect("each gets its turn");
        assert_eq!(record_kind, [22], "the handshake has begun");
    }
    let grown_kb = server.resident_kb().0.saturating_sub(before_kb);
    assert!(grown_kb < 64 << 10, "{grown_kb} kB for {HALF_MADE} unfinished handshakes");
    // The oldest were ended, the youngest may go on.
    server.wait_for("connections", |count| count <= HALF_MADE + HANDSHAKES_MAX + 2);
    patiently(|| youngest.0.handshake()).expect("still open");
    assert_served(&mut youngest);
    drop((silent, half_made, youngest, old, new));
    server.check_nothing_left();
}

fn assert_served(connection: &mut Patient) {
    connection.write_all(b"GET /empty HTTP/1.1\r\nHost: x\r\n\r\n").expect("open");
    let mut answer = [0; 1000];
    assert!(connection.read(&mut answer).expect("an answer") > 0);
    assert!(answer.starts_with(b"HTTP/1.1 204"));
}

/// What a client sends first. A real session would finish its handshake in one call if the server
/// answered quickly enough.
fn client_hello(connector: &Connector) -> Vec<u8> {
    let nobody = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let socket = TcpStream::connect(nobody.local_addr().expect("it is bound")).expect("it listens");
    let begun = connector.connect(socket, "localhost").expect("memory").handshake();
    assert_eq!(begun.map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    let mut bytes = Vec::new();
    nobody.accept().expect("called").0.read_to_end(&mut bytes).expect("it was closed");
    bytes
}

/// Connects from another address of this machine.
fn connect_from(own: [u8; 4], server: SocketAddr) -> TcpStream {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    let socket = socket.expect("a descriptor is free");
    bind(&socket, &SocketAddr::from((own, 0))).expect("all of 127.0.0.0/8 is local");
    connect(&socket, &server).expect("it listens");
    TcpStream::from(socket)
}
