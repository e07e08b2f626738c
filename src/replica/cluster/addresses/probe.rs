//! Finds `-join` addresses that serve HTTP. Then the address of the API was given instead of the
//! Raft address.
//!
//! This runs on the main thread before a new node joins. It blocks for at most [`PROBE_TIMEOUT`],
//! whatever the number of addresses. It sends a plain HTTP request, and only to addresses where no
//! node responds: for a node, the request would look like an attack.

use crate::cluster::runtime::ask::Ask;
use ferrolite_base::config::address::split_host_port;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_transport::net::call::Call;
use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout for each address, and for all of them together.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node may take to respond.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// The first bytes of every HTTP response.
const HTTP_RESPONSE: &[u8] = b"HTTP/";

/// Returns the first address that serves HTTP. Addresses that cannot be reached do not count.
pub fn first_that_serves_http(ask: &Arc<dyn Ask>, addresses: &[String]) -> Option<String> {
    let (found_tx, found_rx) = crossbeam_channel::bounded(addresses.len());
    for (position, address) in addresses.iter().enumerate() {
        let found_tx = found_tx.clone();
        let owned = address.clone();
        let ask = Arc::clone(ask);
        // Resolving a name can take longer than any socket timeout. The thread is left running
        // then.
        let spawned =
            Thread::new("http-probe", OnPanic::Alarm).stack_size(128 * 1024).spawn(move || {
                let is_node = ask.ask(&owned, Call::Meta, NODE_TIMEOUT).is_ok();
                let _ = found_tx.send((position, !is_node && serves_http(&owned)));
            });
        if spawned.is_err() {
            log::warn!(target: "rqlited", "join address {address} could not be checked");
        }
    }
    drop(found_tx);
    let until = Instant::now() + PROBE_TIMEOUT;
    let found = std::iter::from_fn(|| found_rx.recv_deadline(until).ok());
    found.filter(|(_, serves)| *serves).min().map(|(position, _)| addresses[position].clone())
}

fn serves_http(address: &str) -> bool {
    let until = Instant::now() + PROBE_TIMEOUT;
    let left = || until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
    // Do not ask the resolver if the text is not host:port.
    let Some((host, _)) = split_host_port(address) else { return false };
    let Ok(candidates) = address.to_socket_addrs() else { return false };
    candidates.into_iter().any(|candidate| {
        let Ok(mut stream) = TcpStream::connect_timeout(&candidate, left()) else { return false };
        let request = format!("GET /status HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        let bounded = stream
            .set_read_timeout(Some(left()))
            .and_then(|()| stream.set_write_timeout(Some(left())));
        if bounded.and_then(|()| stream.write_all(request.as_bytes())).is_err() {
            return false;
        }
        let mut response = [0; HTTP_RESPONSE.len()];
        stream.read_exact(&mut response).is_ok() && response == HTTP_RESPONSE
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::{FakePeers, Nowhere};
    use ferrolite_transport::net::call::NodeInfo;
    use std::net::TcpListener;

    /// Accepts one connection and writes `response`.
    fn listener(response: &'static [u8]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("bound").to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("the probe comes");
            let mut request = [0; 64];
            let _ = stream.read(&mut request);
            let _ = stream.write_all(response);
        });
        address
    }

    #[test]
    fn only_http_is_found() {
        let closed = format!("127.0.0.1:{}", ferrolite_transport::client::testing::dead_port());
        let (other, http) = (
            listener(b"\x01\x02\x03\x04\x05\x06\x07"),
            listener(b"HTTP/1.0 404 Not Found\r\n\r\n"),
        );
        let addresses = ["http://nonsense".to_owned(), closed, other, http.clone()];
        let nobody: Arc<dyn Ask> = Arc::new(Nowhere);
        assert_eq!(first_that_serves_http(&nobody, &addresses), Some(http));
        assert_eq!(first_that_serves_http(&nobody, &addresses[..2]), None);
        assert_eq!(first_that_serves_http(&nobody, &[]), None);
        // This address would respond to an HTTP request, but it must not get one.
        let (node, address) = (FakePeers::default(), listener(b"HTTP/1.0 404 Not Found\r\n\r\n"));
        node.open(&address, NodeInfo::default());
        assert_eq!(first_that_serves_http(&(Arc::new(node) as _), &[address]), None);
    }
}
