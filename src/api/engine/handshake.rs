//! The TLS handshake of a new connection. Runs on the worker that owns the connection.
//!
//! The first step of a handshake needs about a millisecond of processor time, as much as many
//! requests. So [`HandshakeQueue`] lets only a part of the workers compute first steps, and the
//! others serve requests meanwhile. Addresses are served round-robin: a client that opens
//! hundreds of connections delays no client but itself.
//!
//! A connection that waits for a permit, or has sent nothing yet, has no memory for encryption. The
//! number of handshakes that have begun is limited: for a further one, the oldest is ended.

use super::Response;
use super::config::{HANDSHAKES_MAX, count};
use super::conn::{Conn, ConnStage, NextStep};
use super::head::HeadScan;
use super::reply;
use super::shared::{EngineShared, WorkerJob};
use super::slots::{ConnToken, Phase, RESUME};
use super::socket::{Greeting, Socket};
use super::worker::Worker;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What a connection does before its first request.
#[derive(Default)]
pub struct Handshake {
    /// It waits for a permit.
    pub is_queued: bool,
    /// It has begun.
    begun: Option<Begun>,
}

impl Handshake {
    pub fn has_begun(&self) -> bool {
        self.begun.is_some()
    }
}

/// Counts one handshake that has begun, until it is dropped.
struct Begun(Arc<EngineShared>);

impl Begun {
    fn new(shared: &Arc<EngineShared>) -> Begun {
        let others = shared.handshake_queue.begun.fetch_add(1, Ordering::AcqRel);
        if others >= HANDSHAKES_MAX {
            shared.evict(Phase::Handshake, 1);
        }
        Begun(Arc::clone(shared))
    }
}

impl Drop for Begun {
    fn drop(&mut self) {
        self.0.handshake_queue.begun.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Conn {
    pub(super) fn step_handshake(&mut self, worker: &mut Worker) -> NextStep {
        let address = self.peer().ip();
        let ConnStage::Handshake(handshake) = &mut self.stage else {
            unreachable!("only called in this stage")
        };
        let shared = Arc::clone(&worker.shared);
        let Some(encryption) = shared.config.encryption.as_deref() else {
            unreachable!("a plain connection begins with a head")
        };
        let is_first = matches!(self.socket, Socket::Plain(_));
        if is_first {
            match self.socket.greeting() {
                Greeting::None => return self.wait_for_handshake(worker),
                Greeting::Tls => {}
                Greeting::Http => {
                    encryption.failed(self.peer(), "it sent a request without encryption");
                    count(&shared.counters.handshakes_failed);
                    self.stage = ConnStage::Head(HeadScan::default(), None);
                    return self.respond_and_close(worker, use_https());
                }
                Greeting::Other => return self.handshake_failed(worker, None),
            }
            if !shared.handshake_queue.take(self.token, address, handshake.is_queued) {
                handshake.is_queued = true;
                return NextStep::Park;
            }
            handshake.is_queued = false;
            handshake.begun = Some(Begun::new(&shared));
        }
        worker.enter_handler();
        let started = if is_first { self.socket.encrypt(encryption) } else { Ok(()) };
        let done = started.and_then(|()| self.socket.handshake());
        worker.leave_handler();
        if is_first {
            shared.handshake_queue.give_back(&shared);
        }
        match done {
            Ok(()) => {
                count(&shared.counters.handshakes);
                self.stage = ConnStage::Head(HeadScan::default(), None);
                // The first request may have come together with the end of the handshake.
                self.flow.readable = true;
                NextStep::Again
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                // If the socket is writable again already, this call causes an event.
                let has_output = self.socket.has_output();
                if has_output
                    && shared.poller.watch_output(self.socket.descriptor(), self.token.0).is_err()
                {
                    return NextStep::Close;
                }
                self.wait_for_handshake(worker)
            }
            Err(error) => self.handshake_failed(worker, Some(&error)),
        }
    }

    /// Waits for the client, unless the connection should close.
    fn wait_for_handshake(&mut self, worker: &Worker) -> NextStep {
        self.flow.readable = false;
        if self.closes_if_idle || worker.shared.is_stopping() {
            count(&worker.shared.counters.evicted);
            return NextStep::Close;
        }
        NextStep::Park
    }

    fn handshake_failed(&mut self, worker: &Worker, error: Option<&io::Error>) -> NextStep {
        count(&worker.shared.counters.handshakes_failed);
        if let Some(encryption) = &worker.shared.config.encryption {
            let why = error.map_or("it does not speak TLS".to_owned(), io::Error::to_string);
            encryption.failed(self.peer(), &why);
        }
        NextStep::Close
    }
}

/// The response to a request without encryption.
fn use_https() -> Response {
    let text = "this port speaks HTTPS: begin the URL with https://\n";
    Response { body: super::ResponseBody::Bytes(text.into()), ..reply::plain(400) }
}

/// Decides which connection may compute the first step of its handshake. The others wait.
/// Addresses are served round-robin, and the connections of each in the order in which they came.
pub struct HandshakeQueue {
    max: usize,
    state: Mutex<QueueState>,
    /// Handshakes that have begun and are not complete.
    begun: AtomicUsize,
}

#[derive(Default)]
struct QueueState {
    taken: usize,
    /// These were called, but found that another one had taken the permit.
    called: VecDeque<ConnToken>,
    /// The others. Each connection waits at most once.
    waiting: HashMap<Origin, VecDeque<ConnToken>>,
    /// All keys of `waiting`, the next one first.
    order: VecDeque<Origin>,
}

/// Where a connection comes from: an IPv4 address, or an IPv6 network, in which a client can choose
/// its address.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Origin(u64);

impl Origin {
    fn of(address: IpAddr) -> Origin {
        match address.to_canonical() {
            IpAddr::V4(address) => Origin(address.to_bits().into()),
            IpAddr::V6(address) => Origin((address.to_bits() >> 64) as u64),
        }
    }
}

impl QueueState {
    fn is_empty(&self) -> bool {
        self.called.is_empty() && self.order.is_empty()
    }

    fn add(&mut self, origin: Origin, token: ConnToken) {
        let queue = self.waiting.entry(origin).or_default();
        if queue.is_empty() {
            self.order.push_back(origin);
        }
        queue.push_back(token);
    }

    fn next(&mut self) -> Option<ConnToken> {
        if let Some(token) = self.called.pop_front() {
            return Some(token);
        }
        let origin = self.order.pop_front()?;
        let queue = self.waiting.get_mut(&origin)?;
        let token = queue.pop_front();
        if queue.is_empty() {
            self.waiting.remove(&origin);
        } else {
            self.order.push_back(origin);
        }
        token
    }
}

impl HandshakeQueue {
    pub fn new(max: usize) -> HandshakeQueue {
        HandshakeQueue { max, state: Mutex::default(), begun: AtomicUsize::new(0) }
    }

    /// `true`: this connection has a permit, and [`HandshakeQueue::give_back`] must be called
    /// later. Otherwise the connection gets the signal `RESUME`, and calls this again with
    /// `was_called`.
    fn take(&self, token: ConnToken, address: IpAddr, was_called: bool) -> bool {
        let mut state = self.state.lock();
        if state.taken < self.max && (was_called || state.is_empty()) {
            state.taken += 1;
            return true;
        }
        if was_called {
            state.called.push_back(token);
        } else {
            state.add(Origin::of(address), token);
        }
        false
    }

    fn give_back(&self, shared: &EngineShared) {
        self.state.lock().taken -= 1;
        self.call_next(shared);
    }

    /// Calls the next connection. To be called also when a waiting connection
    /// was closed: it may have been the one that was called.
    pub fn call_next(&self, shared: &EngineShared) {
        loop {
            let Some(token) = self.state.lock().next() else { return };
            if shared.slots.at(token.index()).generation() == token.generation() {
                return shared.post(WorkerJob::Signal(token, RESUME));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::EngineConfig;
    use super::super::tests::Nothing;
    use super::*;

    fn called(shared: &EngineShared) -> Option<ConnToken> {
        shared.take_job().map(|job| match job {
            WorkerJob::Signal(token, RESUME) => token,
            _ => panic!("another job"),
        })
    }

    #[test]
    fn permits_are_in_order_and_pass_over_closed_connections() {
        let config = EngineConfig { workers_base: 2, ..EngineConfig::default() };
        let shared = EngineShared::new(config, Arc::new(Nothing)).expect("descriptors");
        let tokens: Vec<_> = (0..5).map(|_| shared.slots.take().expect("free")).collect();
        let handshake_queue = &shared.handshake_queue;
        let address = IpAddr::from([10, 0, 0, 1]);
        assert!(handshake_queue.take(tokens[0], address, false));
        assert!(tokens[1..].iter().all(|token| !handshake_queue.take(*token, address, false)));
        shared.slots.give_back(tokens[1]);
        handshake_queue.give_back(&shared);
        assert_eq!(called(&shared), Some(tokens[2]), "the first that is still open");
        // The called one is closed before it takes its permit. Who closes it calls the next.
        shared.slots.give_back(tokens[2]);
        handshake_queue.call_next(&shared);
        assert_eq!(called(&shared), Some(tokens[3]));
        // Nobody takes the permit of one that was called.
        let late = shared.slots.take().expect("free");
        assert!(!handshake_queue.take(late, address, false));
        assert!(handshake_queue.take(tokens[3], address, true));
        handshake_queue.give_back(&shared);
        assert_eq!(called(&shared), Some(tokens[4]));
        assert!(handshake_queue.take(tokens[4], address, true));
        // Called too early, it keeps its position.
        handshake_queue.call_next(&shared);
        assert_eq!(called(&shared), Some(late));
        assert!(!handshake_queue.take(late, address, true));
        handshake_queue.give_back(&shared);
        assert_eq!(called(&shared), Some(late));
        assert_eq!(called(&shared), None);
    }

    #[test]
    fn an_address_with_many_connections_does_not_delay_others() {
        let config = EngineConfig { workers_base: 2, ..EngineConfig::default() };
        let shared = EngineShared::new(config, Arc::new(Nothing)).expect("descriptors");
        let tokens: Vec<_> = (0..10).map(|_| shared.slots.take().expect("free")).collect();
        let (many, others) = tokens.split_at(7);
        let address = |text: &str| text.parse::<IpAddr>().expect("valid");
        assert!(shared.handshake_queue.take(many[0], address("fe80::1:1"), false));
        for (number, token) in many[1..].iter().enumerate() {
            // One network, and a new address in it each time.
            assert!(!shared.handshake_queue.take(
                *token,
                address(&format!("fe80::2:{number}")),
                false
            ));
        }
        for (token, other) in others.iter().zip(["10.0.0.1", "::ffff:10.0.0.1", "10.0.0.2"]) {
            assert!(!shared.handshake_queue.take(*token, address(other), false));
        }
        let order = [many[1], others[0], others[2], many[2], others[1], many[3], many[4]];
        for token in order {
            shared.handshake_queue.call_next(&shared);
            assert_eq!(called(&shared), Some(token));
        }
    }
}
