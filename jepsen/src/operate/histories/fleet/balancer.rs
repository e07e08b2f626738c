//! A load balancer that takes its targets in turn, and passes over those that are down. With one
//! target it is an uplink that can fail. It has one thread, and two more for each connection.

use crate::ports::free_port;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

/// Dropping it ends its connections and threads.
pub(super) struct Balancer {
    pub(super) port: u16,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    targets: Vec<u16>,
    /// Otherwise all requests of a connection go to one target.
    is_per_request: bool,
    turn: AtomicUsize,
    is_dropped: AtomicBool,
    /// The connections of clients. `None` while it is down.
    open: Mutex<Option<Vec<Weak<TcpStream>>>>,
}

impl Balancer {
    pub(super) fn new(targets: &[u16], is_per_request: bool) -> Balancer {
        let (port, targets, open) = (free_port(), targets.to_vec(), Mutex::new(Some(Vec::new())));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("the port is free");
        let shared = Arc::new(Shared { targets, is_per_request, open, ..Shared::default() });
        let own = Arc::clone(&shared);
        thread::spawn(move || {
            for client in listener.incoming().flatten().map(Arc::new) {
                if own.is_dropped.load(SeqCst) {
                    return;
                }
                if own.admit(&client) {
                    let shared = Arc::clone(&own);
                    thread::spawn(move || {
                        let _ = shared.carry(&client);
                        let _ = client.shutdown(Shutdown::Both);
                    });
                }
            }
        });
        Balancer { port, shared }
    }

    /// While it is down, it closes every connection.
    pub(super) fn set_down(&self, is_down: bool) {
        let mut open = self.shared.open.lock().expect("nobody panics with the lock");
        if !is_down {
            open.get_or_insert_default();
            return;
        }
        for client in open.take().iter().flatten().filter_map(Weak::upgrade) {
            let _ = client.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.set_down(true);
        self.shared.is_dropped.store(true, SeqCst);
        // A connection ends the thread that listens.
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

impl Shared {
    fn admit(&self, client: &Arc<TcpStream>) -> bool {
        let mut open = self.open.lock().expect("nobody panics with the lock");
        let Some(open) = open.as_mut() else { return false };
        open.retain(|it| it.strong_count() > 0);
        open.push(Arc::downgrade(client));
        true
    }

    fn carry(&self, client: &Arc<TcpStream>) -> io::Result<()> {
        client.set_nodelay(true)?;
        let (mut requests, mut kept) = (BufReader::new(&**client), None);
        loop {
            let (head, length) = read_head(&mut requests)?;
            // A client sends a request only when it has the whole answer to the last one.
            let target = match kept.take().filter(|_| !self.is_per_request) {
                Some(target) => target,
                None => self.connect(client)?,
            };
            (&*target.stream).write_all(head.as_bytes())?;
            io::copy(&mut requests.by_ref().take(length), &mut &*target.stream)?;
            kept = Some(target);
        }
    }

    fn connect(&self, client: &Arc<TcpStream>) -> io::Result<Target> {
        let next = |_| self.targets[self.turn.fetch_add(1, SeqCst) % self.targets.len()];
        let mut ports = (0..self.targets.len()).map(next);
        let stream = ports.find_map(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok());
        let stream = Arc::new(stream.ok_or(io::ErrorKind::ConnectionRefused)?);
        stream.set_nodelay(true)?;
        let target = Target { stream: Arc::clone(&stream), is_left: Arc::default() };
        let (client, is_left) = (Arc::clone(client), Arc::clone(&target.is_left));
        thread::spawn(move || {
            let mut bytes = [0; 16 << 10];
            while let Ok(count @ 1..) = (&*stream).read(&mut bytes)
                && (&*client).write_all(&bytes[..count]).is_ok()
            {}
            if !is_left.load(SeqCst) {
                let _ = client.shutdown(Shutdown::Both);
            }
        });
        Ok(target)
    }
}

/// A connection whose answers go to a client. Dropping it leaves the client connected.
struct Target {
    stream: Arc<TcpStream>,
    is_left: Arc<AtomicBool>,
}

impl Drop for Target {
    fn drop(&mut self) {
        self.is_left.store(true, SeqCst);
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

/// The head of a request, and the length of its body.
fn read_head(requests: &mut impl BufRead) -> io::Result<(String, u64)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if requests.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let lower = head.to_ascii_lowercase();
    let length = lower.lines().find_map(|line| line.strip_prefix("content-length:"));
    Ok((head, length.and_then(|text| text.trim().parse().ok()).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::Client;

    /// A server that answers with its letter and the body of the request.
    fn echo(letter: char) -> u16 {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let serve = move |stream: TcpStream| -> io::Result<()> {
            let mut requests = BufReader::new(&stream);
            loop {
                let (length, mut body) = (read_head(&mut requests)?.1, letter.to_string());
                requests.by_ref().take(length).read_to_string(&mut body)?;
                write!(&stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
            }
        };
        thread::spawn(move || {
            listener.incoming().flatten().for_each(|it| drop(thread::spawn(move || serve(it))));
        });
        port
    }

    #[test]
    fn targets_take_turns_by_connection_or_by_request() {
        let targets = [echo('a'), free_port(), echo('b')];
        for (is_per_request, wanted) in [(false, "a1a2a3b4"), (true, "a1b2a3b4")] {
            let balancer = Balancer::new(&targets, is_per_request);
            let mut client = Client::new(balancer.port);
            let mut ask = |body| client.post("/", body).map(|it| it.text()).unwrap_or_default();
            let mut answers = ["1", "2", "3"].map(&mut ask).concat();
            balancer.set_down(true);
            answers += &["lost", "refused"].map(&mut ask).concat();
            balancer.set_down(false);
            assert_eq!(answers + &ask("4"), wanted);
        }
    }
}
