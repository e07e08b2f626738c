//! The HTTP API byte by byte, for behaviour that depends on the connection.

use super::nodes::{Single, address};
use crate::support::group::LIMIT;
use crate::support::{Node, poll};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;

const INSERT: &str = "POST /db/execute HTTP/1.1\r\nHost: x\r\nContent-Length: 28\r\n\r\n\
                      [\"REPLACE INTO t VALUES(7)\"]";
const INSERTED: &str = r#"{"results":[{"last_insert_id":7,"rows_affected":1}]}"#;

pub struct Client {
    reader: BufReader<TcpStream>,
}

impl Client {
    pub fn connect(node: &Node) -> Client {
        let stream = TcpStream::connect(address(node)).expect("it listens");
        stream.set_read_timeout(Some(LIMIT)).expect("a valid timeout");
        Client { reader: BufReader::new(stream) }
    }

    fn send(&mut self, request: &str) {
        self.reader.get_mut().write_all(request.as_bytes()).expect("it reads");
    }

    /// Reads one response. Returns its head in lower case, and its body.
    fn answer(&mut self, has_body: bool) -> (String, String) {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(
                self.reader.read_line(&mut head).expect("an answer") > 0,
                "closed after {head:?}"
            );
        }
        let head = head.to_ascii_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().expect("a number"))];
        if !has_body {
            body.clear();
        }
        self.reader.read_exact(&mut body).expect("the whole body");
        (head, String::from_utf8(body).expect("UTF-8"))
    }

    pub fn call(&mut self, request: &str) -> (String, String) {
        self.send(request);
        self.answer(!request.starts_with("HEAD"))
    }
}

#[test]
fn one_connection_serves_many_requests() {
    let mut node = Single::start(&[]);
    node.execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY)"]"#);
    let mut client = Client::connect(&node);
    let (head, body) = client.call(INSERT);
    let served_by = format!("x-rqlite-served-by: {}\r\n", address(&node));
    assert!(head.starts_with("http/1.1 200 ") && head.contains(&served_by), "{head}");
    assert_eq!(body, INSERTED);
    let chunked = "POST /db/execute HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n\
                   4\r\n[\"RE\r\n18\r\nPLACE INTO t VALUES(7)\"]\r\n0\r\n\r\n";
    assert_eq!(client.call(chunked).1, INSERTED);
    let (head, body) = client.call("HEAD / HTTP/1.1\r\nHost: x\r\n\r\n");
    assert!(
        head.starts_with("http/1.1 302 ") && head.contains("location: /console/\r\n"),
        "{head}"
    );
    assert_eq!(body, "");
    let (head, body) = client.call("GET /db/execute HTTP/1.1\r\nHost: x\r\n\r\n");
    assert!(head.starts_with("http/1.1 405 "), "{head}");
    assert_eq!(body, "this path accepts only POST\n");
    assert_eq!(head.matches("x-rqlite-version").count(), 1);
    let (head, body) =
        client.call("POST /snapshot HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n");
    assert!(head.starts_with("http/1.1 200 ") && !head.contains("\ncontent-type:"), "{head}");
    assert_eq!(body, "");
    let (head, _) = client.call("POST /snapshot HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n");
    assert!(head.starts_with("http/1.1 204 ") && !head.contains("\ncontent-length:"), "{head}");
    let (_, body) = client.call("GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n");
    assert_eq!(body, "[+]node ok\n[+]leader ok\n[+]store ok\n[+]db ok");
    assert_eq!(node.node.terminate().code, Some(0));
}

#[test]
fn a_handler_may_answer_from_another_thread() {
    let node = Single::holdable();
    let mut clients = hold_inserts(&node, 1);
    let stream = clients[0].reader.get_ref();
    stream.set_nonblocking(true).expect("a socket");
    let early = stream.peek(&mut [0]).map_err(|error| error.kind());
    assert_eq!(early, Err(ErrorKind::WouldBlock), "the response must wait for the write");
    stream.set_nonblocking(false).expect("a socket");
    std::fs::remove_file(node.hold()).expect("it is there");
    assert_eq!(clients[0].answer(true).1, INSERTED);
}

/// Sends so many writes, which hang until the file [`Single::hold`] is removed.
fn hold_inserts(node: &Single, count: u64) -> Vec<Client> {
    node.execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY)"]"#);
    std::fs::write(node.hold(), "").expect("writable");
    let mut clients = Vec::from_iter((0..count).map(|_| Client::connect(node)));
    clients.iter_mut().for_each(|client| client.send(INSERT));
    poll("all writes to reach their handler", LIMIT, || {
        (node.counter("http", "execute_stmts_rx") > count).then_some(())
    });
    clients
}

#[test]
fn writes_that_wait_for_the_log_occupy_no_worker() {
    let mut node = Single::holdable();
    let mut clients = hold_inserts(&node, 300);
    let (_, body) = Client::connect(&node).call("GET /readyz?noleader HTTP/1.1\r\nHost: x\r\n\r\n");
    assert_eq!(body, "[+]node ok", "other requests are served meanwhile");
    // The other engine has a thread for each connection.
    let threads = node.usage().threads - if cfg!(feature = "tiny-http") { 300 } else { 0 };
    assert!(threads < 100, "{threads} threads");
    std::fs::remove_file(node.hold()).expect("it is there");
    for client in &mut clients {
        assert_eq!(client.answer(true).1, INSERTED);
    }
    assert_eq!(node.node.terminate().code, Some(0));
}
