//! What a proxy needs of the responses. `tests/outside/proxies` runs real ones.

use crate::support::{Node, TempDir};
use std::io::{BufRead, BufReader, ErrorKind, Write, copy, sink};
use std::net::TcpStream;

/// Returns the head of the response, and the connection at the start of its body.
fn get(node: &Node, path: &str, version: &str, headers: &str) -> (String, BufReader<TcpStream>) {
    let mut stream = TcpStream::connect(("127.0.0.1", node.port())).unwrap();
    let request = format!("GET {path} HTTP/{version}\r\nHost: localhost\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let (mut head, mut reader) = (String::new(), BufReader::new(stream));
    while !head.ends_with("\r\n\r\n") {
        assert!(reader.read_line(&mut head).unwrap() > 0, "{head}");
    }
    (head, reader)
}

#[test]
fn the_way_to_the_console_is_relative_for_browsers_and_behind_proxies() {
    let dir = TempDir::new("sub-path");
    let node = Node::start(&dir.path().join("data"), &[]);
    for (version, headers, target) in [
        ("1.1", "Accept: */*\r\n", "/console/"),
        ("1.1", "Accept: text/html,*/*\r\n", "console/"),
        ("1.1", "x-forwarded-for: 10.0.0.9\r\n", "console/"),
        ("1.0", "", "console/"),
    ] {
        for path in ["/", "/console"] {
            let (head, _) = get(&node, path, version, headers);
            assert!(head.contains(&format!("\nLocation: {target}\r")), "{headers}: {head}");
        }
    }
}

#[test]
fn streams_to_http_1_0_end_with_a_reset_when_the_node_dies() {
    let dir = TempDir::new("reset");
    let mut node = Node::start(&dir.path().join("data"), &["-changes-size=32MB"]);
    let (_, mut whole) = get(&node, "/db/backup", "1.0", "");
    assert!(copy(&mut whole, &mut sink()).unwrap() >= 4096);
    let endless = "WITH+RECURSIVE+c(n)+AS+(SELECT+1+UNION+ALL+SELECT+n+FROM+c)+SELECT+n+FROM+c";
    let streams = [(format!("/db/query?exact&q={endless}"), "yes"), ("/db/changes".into(), "no")];
    let readers = streams.map(|(path, buffering)| {
        let (head, reader) = get(&node, &path, "1.0", "");
        assert!(head.contains(&format!("\nX-Accel-Buffering: {buffering}\r")), "{head}");
        reader
    });
    node.kill9();
    for mut reader in readers {
        assert_eq!(copy(&mut reader, &mut sink()).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}
