//! An endless read that runs until the test aborts it, to show what is possible meanwhile.

use super::http::encode;
use super::{Node, poll};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

pub struct PendingRead(TcpStream);

impl PendingRead {
    /// Sends so many reads, and waits until the node uses as many read connections.
    pub fn start(node: &Node, count: usize, endless: &str) -> Vec<PendingRead> {
        let request =
            format!("GET /db/query?level=none&q={} HTTP/1.1\r\nHost: x\r\n\r\n", encode(endless));
        let send = |_| {
            let mut stream = TcpStream::connect(("127.0.0.1", node.port())).expect("it listens");
            stream.write_all(request.as_bytes()).expect("it is open");
            PendingRead(stream)
        };
        let reads = (0..count).map(send).collect();
        poll("the endless reads to start", Duration::from_secs(60), || {
            let reply = node.client().get("/status?key=store.sqlite3.conn_pool_stats.ro.in_use");
            let in_use: usize = reply.expect("an answer").text().trim().parse().ok()?;
            (in_use >= count).then_some(())
        });
        reads
    }

    /// Checks that the read still runs, and ends it with a reset of its connection.
    pub fn abort(mut self) {
        self.0.set_nonblocking(true).expect("it is a socket");
        let answer = self.0.read(&mut [0; 1000]).map_err(|error| error.kind());
        assert_eq!(answer, Err(ErrorKind::WouldBlock), "the endless read has ended");
        rustix::net::sockopt::set_socket_linger(&self.0, Some(Duration::ZERO)).expect("a socket");
    }
}
