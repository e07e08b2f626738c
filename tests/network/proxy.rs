//! A node's own requests go through the proxy that its environment names.

use crate::support::group::LIMIT;
use crate::support::{Launch, TempDir, poll};
use std::io::{BufRead, BufReader};
use std::net::TcpListener;

#[test]
fn a_proxy_gets_the_url_and_its_password_once() {
    let dir = TempDir::new("proxy");
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a free port");
    proxy.set_nonblocking(true).expect("a socket");
    let url = format!("http://gate:keeper@{}", proxy.local_addr().expect("it is bound"));
    let launch = Launch::new(&dir.path().join("edge"), &["-follow=http://hub.test:4001"]);
    let _edge = launch.env("http_proxy", url).spawn();

    let (request, _) = poll("a request", LIMIT, || proxy.accept().ok());
    request.set_read_timeout(Some(LIMIT)).expect("a socket");
    let lines = BufReader::new(request).lines().map(|line| line.expect("a line"));
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    assert!(head[0].starts_with("GET http://hub.test:4001/db/edge/"), "{head:?}");
    let is_password = |line: &&String| line.to_ascii_lowercase().starts_with("proxy-authorization");
    assert_eq!(head.iter().filter(is_password).count(), 1, "{head:?}");
}
