//! Starts and stops the engine.

use super::Handler;
use super::acceptor::Acceptor;
use super::config::ENCRYPTED_CONNECTION_BYTES;
use super::config::{CounterValues, EngineConfig};
use super::executor::Executor;
use super::shared::{EngineShared, WorkerJob};
use super::slots::{CUT, Phase, STOP, WRITABLE};
use ferrolite_base::sys::budget;
use ferrolite_base::sys::descriptors;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use rustix::net::sockopt;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A running HTTP engine. Dropping it stops it at once.
pub struct Engine {
    shared: Arc<EngineShared>,
    acceptor: Option<JoinHandle<()>>,
    addresses: Vec<SocketAddr>,
}

/// Most connections that wait in the kernel to be accepted. The kernel has its own upper limit.
const BACKLOG: i32 = 4096;
/// When the kernel asks whether the machine of a silent client still knows the connection.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// How often a stop checks whether all requests have their response.
const STOP_POLL: Duration = Duration::from_millis(2);
/// How long the threads may take to end after all connections are closed. After that, a thread in a
/// handler that still blocks is not waited for.
const END_WAIT_MAX: Duration = Duration::from_millis(1_000);

impl Engine {
    /// Serves `handler` on the listeners until [`Engine::stop`].
    ///
    /// # Errors
    /// There are no more file descriptors or threads.
    pub fn start(
        listeners: Vec<TcpListener>,
        mut config: EngineConfig,
        handler: Arc<dyn Handler>,
    ) -> io::Result<Engine> {
        for listener in &listeners {
            // The standard library uses 128. If more clients connect at once, the others try again
            // only after a second.
            rustix::net::listen(listener, BACKLOG)?;
            // Accepted sockets have the same options. Whoever has closed his end while a query runs
            // may only be done with sending. His machine tells, about a minute later.
            sockopt::set_socket_keepalive(listener, true)?;
            sockopt::set_tcp_keepidle(listener, KEEPALIVE_IDLE)?;
            sockopt::set_tcp_keepintvl(listener, KEEPALIVE_INTERVAL)?;
        }
        let addresses =
            listeners.iter().map(TcpListener::local_addr).collect::<io::Result<Vec<_>>>()?;
        config.connections_max = config.connections_max.clamp(1, connections_possible());
        if config.encryption.is_some() {
            let fitting = budget::get().total_bytes / 3 / ENCRYPTED_CONNECTION_BYTES;
            config.connections_max = config.connections_max.min(fitting);
        }
        let shared = Arc::new(EngineShared::new(config, handler)?);
        let mut acceptor = Acceptor::new(Arc::clone(&shared), listeners)?;
        let mut engine = Engine { shared, acceptor: None, addresses };
        acceptor.start_workers()?;
        let thread = Thread::new("http-accept", OnPanic::Abort).spawn(move || acceptor.run())?;
        engine.acceptor = Some(thread);
        Ok(engine)
    }

    /// The addresses on which it listens.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    pub fn executor(&self) -> Executor {
        Executor::of(&self.shared)
    }

    /// Lets urgent requests pass those that wait for memory.
    pub fn prioritize(&self, is_urgent: super::IsUrgent) {
        let _ = self.shared.is_urgent.set(is_urgent);
    }

    /// Begins a drain: from now on, each response ends its connection.
    pub fn end_keep_alive(&self) {
        self.shared.drain.begin();
    }

    /// Closes the port, and ends feeds and unused WebSockets. The other connections are still
    /// served, and so is the work of the `Executor`.
    pub fn close_port(&self, handshake_wait_ms: u64) {
        self.shared.drain.handshake_wait_ms.store(handshake_wait_ms, Ordering::Release);
        self.shared.drain.refuse_clients();
        self.shared.pool.watcher.wake();
        for (token, _) in self.shared.slots.each().filter(|(_, slot)| slot.is_phase(Phase::Busy)) {
            self.shared.post(WorkerJob::Signal(token, WRITABLE));
        }
    }

    /// Whether the port is closed, and no connection has a request or is expected to bring one.
    pub fn is_drained(&self) -> bool {
        self.shared.drain.is_port_closed()
            && !self.is_any(|phase| !matches!(phase, Phase::Idle | Phase::Linger))
    }

    /// The counters since the start.
    pub fn counters(&self) -> CounterValues {
        self.shared.counters.snapshot()
    }

    /// Connections open now.
    pub fn connections(&self) -> usize {
        self.shared.slots.in_use()
    }

    /// Worker threads now.
    pub fn workers(&self) -> usize {
        self.shared.pool.alive()
    }

    /// Bytes that connections use now, in memory and in scratch files.
    pub fn buffered_bytes(&self) -> (u64, u64) {
        (self.shared.memory.used(), self.shared.scratch.space.used())
    }

    /// Stops the engine. It accepts no more connections, closes idle ones, and waits up to
    /// `wait_max` for requests in progress. Then it closes all connections. Returns the number of
    /// requests that were cut off.
    pub fn stop(self, wait_max: Duration) -> usize {
        let began = Instant::now();
        self.stop_or_give_up(&|| began.elapsed() >= wait_max)
    }

    /// As [`Engine::stop`], but waits for requests until the caller `gives_up`.
    pub fn stop_or_give_up(mut self, gives_up: &dyn Fn() -> bool) -> usize {
        self.end(gives_up)
    }

    fn end(&mut self, gives_up: &dyn Fn() -> bool) -> usize {
        let Some(acceptor) = self.acceptor.take() else {
            self.end_workers(Instant::now() + END_WAIT_MAX);
            return 0;
        };
        self.shared.stopping.store(true, Ordering::Release);
        self.shared.pool.watcher.wake();
        for (token, slot) in self.shared.slots.each() {
            if !slot.is_phase(Phase::Free) {
                self.shared.post(WorkerJob::Signal(token, STOP));
            }
        }
        while self.is_any(|phase| phase != Phase::Linger) && !gives_up() {
            std::thread::sleep(STOP_POLL);
        }
        self.shared.cutting.store(true, Ordering::Release);
        let mut cut = 0;
        for (token, slot) in self.shared.slots.each() {
            cut += usize::from(slot.is_phase(Phase::Busy));
            if !slot.is_phase(Phase::Free) {
                self.shared.post(WorkerJob::Signal(token, CUT));
            }
        }
        let until = Instant::now() + END_WAIT_MAX;
        while self.is_any(|_| true) && Instant::now() < until {
            std::thread::sleep(STOP_POLL);
        }
        self.end_workers(until);
        self.shared.pool.watcher.wake();
        if acceptor.join().is_err() {
            log::error!("the HTTP accept thread failed");
        }
        cut
    }

    fn is_any(&self, of_interest: fn(Phase) -> bool) -> bool {
        self.shared.slots.each().any(|(_, slot)| {
            let phase = slot.phase();
            phase != Phase::Free && of_interest(phase)
        })
    }

    fn end_workers(&self, until: Instant) {
        self.shared.ending.store(true, Ordering::Release);
        while self.shared.pool.alive() > 0 && Instant::now() < until {
            // Each call wakes one of the waiting workers.
            self.shared.wake_a_worker();
            std::thread::sleep(Duration::from_micros(200));
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.end(&|| true);
    }
}

/// Connections leave an eighth of the clients' descriptors for the files that their requests need.
fn connections_possible() -> usize {
    let share = descriptors::share();
    (share - share / 8).max(8)
}
