//! The accept thread (`http-accept`). It accepts connections, finds those whose deadline has
//! passed, and starts and ends workers. It never reads from or writes to a connection, and it never
//! waits for a worker.

use super::config::ENCRYPTED_CONNECTION_BYTES;
use super::config::{WORKER_STACK_BYTES, count};
use super::conn::{Conn, ConnStage, SURPLUS_WAIT_MS};
use super::drain::ignore_new_connections;
use super::handshake::Handshake;
use super::poller::Poller;
use super::pool::{Advice, POLL_FAST_MS, PoolWatch};
use super::shared::{EngineShared, WorkerJob};
use super::slots::{LATE, NEVER, Phase};
use super::socket::Socket;
use super::worker::Worker;
use ferrolite_base::sys::budget;
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_base::sys::descriptors;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use rustix::fd::OwnedFd;
use rustix::io::Errno;
use rustix::net::{SocketFlags, acceptfrom_with};
use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often deadlines are checked.
pub const SWEEP_MS: u64 = 200;
/// Connections that are accepted before the deadlines are checked again.
const ACCEPTS_IN_A_ROW_MAX: usize = 64;
/// Pause if there is no file descriptor for a new connection.
const BACK_OFF_MS: u64 = 10;
/// Idle connections that are closed together if there are no file descriptors.
const EVICTIONS_MAX: usize = 8;
/// Pause if that many are still to be closed at the limit of connections.
const EVICTION_PAUSE: Duration = Duration::from_millis(1);
const WATCHER: u64 = u64::MAX;

pub struct Acceptor {
    shared: Arc<EngineShared>,
    listeners: Vec<TcpListener>,
    poller: Poller,
    /// A file descriptor in reserve. If there is no other, it is closed, so that a waiting client
    /// can be accepted and disconnected. Otherwise the client would stay in the kernel's queue.
    reserve: Option<OwnedFd>,
    watch: PoolWatch,
    workers_named: usize,
    swept_ms: u64,
    /// During a drain: when the listeners are closed.
    closes_ms: Option<u64>,
}

impl Acceptor {
    /// # Errors
    /// There are no more file descriptors.
    pub fn new(shared: Arc<EngineShared>, listeners: Vec<TcpListener>) -> io::Result<Acceptor> {
        let poller = Poller::new()?;
        poller.add_waker(&shared.pool.watcher, WATCHER)?;
        for (number, listener) in listeners.iter().enumerate() {
            listener.set_nonblocking(true)?;
            poller.add_listener(listener, number as u64)?;
        }
        let reserve = Some(reserve_descriptor()?);
        Ok(Acceptor {
            shared,
            listeners,
            poller,
            reserve,
            watch: PoolWatch::new(),
            workers_named: 0,
            swept_ms: 0,
            closes_ms: None,
        })
    }

    /// Starts the first workers.
    ///
    /// # Errors
    /// No thread can be started.
    pub fn start_workers(&mut self) -> io::Result<()> {
        for _ in 0..self.shared.config.workers_base.max(1) {
            self.start_worker()?;
        }
        Ok(())
    }

    /// Runs until the engine ends. When the engine begins to stop, the listeners are closed, but
    /// deadlines are still checked.
    pub fn run(mut self) {
        while !self.shared.is_ending() {
            if self.shared.is_stopping() && !self.listeners.is_empty() {
                self.listeners.clear();
            } else if self.shared.drain.refuses_clients() && !self.listeners.is_empty() {
                self.close_gently();
            }
            match self.poller.wait(self.timeout_ms()) {
                Some(event) if event.token != WATCHER => self.accept(event.token as usize),
                _ => {}
            }
            let now_ms = self.shared.now_ms();
            if now_ms >= self.swept_ms + SWEEP_MS {
                self.swept_ms = now_ms;
                self.sweep(now_ms);
            }
            self.check_pool(now_ms);
        }
    }

    /// Closing a listener resets the connections that it has not handed over, and their clients
    /// cannot know that it is safe to send the request elsewhere. So the listener first ignores new
    /// clients, who are refused when they try again.
    fn close_gently(&mut self) {
        let now_ms = self.shared.now_ms();
        let closes_ms = *self.closes_ms.get_or_insert_with(|| {
            for listener in &self.listeners {
                // If it fails, a client that connects just as the port closes may get a reset.
                let _ = ignore_new_connections(listener);
            }
            now_ms + self.shared.drain.handshake_wait_ms.load(Ordering::Acquire)
        });
        if now_ms >= closes_ms {
            (0..self.listeners.len()).for_each(|number| self.accept(number));
            self.listeners.clear();
            self.shared.drain.port_is_closed();
        }
    }

    fn timeout_ms(&self) -> Option<u64> {
        if PoolWatch::is_fast(&self.shared.pool) {
            return Some(POLL_FAST_MS);
        }
        let quiet = self.shared.slots.in_use() == 0
            && self.shared.pool.alive() == self.shared.config.workers_base.max(1)
            && !self.shared.is_stopping()
            && self.closes_ms.is_none();
        if quiet { None } else { Some(SWEEP_MS) }
    }

    fn accept(&mut self, number: usize) {
        for _ in 0..ACCEPTS_IN_A_ROW_MAX {
            let Some(listener) = self.listeners.get(number) else { return };
            // Busy workers have yet to close idle connections. The client can wait for that.
            let is_full = self.shared.slots.in_use() >= self.shared.config.connections_max
                || descriptors::used() >= descriptors::share();
            if is_full && self.shared.evicting() >= EVICTIONS_MAX {
                return std::thread::sleep(EVICTION_PAUSE);
            }
            match acceptfrom_with(listener, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC) {
                Ok((descriptor, peer)) => {
                    let peer = peer.and_then(|peer| SocketAddr::try_from(peer).ok());
                    self.add_connection(TcpStream::from(descriptor), peer);
                }
                Err(Errno::AGAIN) => return,
                Err(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS) => {
                    count(&self.shared.counters.accept_errors);
                    self.free_slot(number);
                    return;
                }
                // The client has disconnected while it was waiting, or the network has failed. The
                // next client may have no problem.
                Err(_) => count(&self.shared.counters.accept_errors),
            }
        }
    }

    fn add_connection(&mut self, stream: TcpStream, peer: Option<SocketAddr>) {
        let Some(peer) = peer else { return };
        let shared = &self.shared;
        count(&shared.counters.accepted);
        // Otherwise a response of more than one segment would wait for the client's delayed
        // acknowledgement.
        if stream.set_nodelay(true).is_err() {
            return;
        }
        let descriptor = descriptors::take(1);
        let is_full = descriptor.is_err()
            || shared.slots.in_use() >= shared.config.connections_max
            || shared.config.encryption.is_some()
                && !budget::may_fit_lasting(ENCRYPTED_CONNECTION_BYTES);
        let is_surplus = is_full && shared.evict(Phase::Idle, 1) == 0;
        let descriptor = descriptor.or_else(|_| descriptors::borrow()).ok();
        let Some(token) = descriptor.as_ref().and_then(|_| shared.slots.take()) else {
            count(&shared.counters.refused);
            return;
        };
        let mut conn =
            Box::new(Conn::new(Socket::Plain(stream), peer, token, Charge::none(&shared.memory)));
        conn.is_surplus = is_surplus;
        conn.descriptor = descriptor;
        conn.is_awaited = shared.drain.has_begun();
        let deadlines = &shared.config.deadlines;
        conn.deadline_ms =
            shared.now_ms() + if is_surplus { SURPLUS_WAIT_MS } else { deadlines.idle_ms };
        if shared.config.encryption.is_some() {
            conn.memory.set(ENCRYPTED_CONNECTION_BYTES);
            conn.stage = ConnStage::Handshake(Handshake::default());
            conn.deadline_ms = shared.now_ms() + deadlines.handshake_ms;
        }
        let slot = shared.slots.at(token.index());
        let mut guard = slot.conn.lock();
        let conn = guard.insert(conn);
        conn.publish(slot);
        let added = shared.poller.add_connection(conn.socket.descriptor(), token.0);
        if added.is_err() {
            *guard = None;
            shared.slots.give_back(token);
            return;
        }
        drop(guard);
        if is_surplus {
            count(&shared.counters.refused);
        }
    }

    /// There is no file descriptor for the waiting client. Closes the connections that were idle
    /// longest; if none is idle, disconnects this client.
    fn free_slot(&mut self, number: usize) {
        if self.shared.evict(Phase::Idle, EVICTIONS_MAX) == 0 {
            self.reserve = None;
            if let Some(listener) = self.listeners.get(number)
                && let Ok((stream, _)) =
                    acceptfrom_with(listener, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC)
            {
                count(&self.shared.counters.refused);
                drop(stream);
            }
        }
        std::thread::sleep(Duration::from_millis(BACK_OFF_MS));
        if self.reserve.is_none() {
            self.reserve = reserve_descriptor().ok();
        }
    }

    /// Sends the signal `LATE` to every connection whose deadline has passed.
    fn sweep(&self, now_ms: u64) {
        for (token, slot) in self.shared.slots.each() {
            let deadline_ms = slot.deadline_ms.load(Ordering::Acquire);
            if deadline_ms > now_ms {
                continue;
            }
            // Only once for each deadline. The worker sets the next one.
            let taken = slot.deadline_ms.compare_exchange(
                deadline_ms,
                NEVER,
                Ordering::AcqRel,
                Ordering::Relaxed,
            );
            if taken.is_ok() {
                self.shared.post(WorkerJob::Signal(token, LATE));
            }
        }
    }

    fn check_pool(&mut self, now_ms: u64) {
        let is_running = &self.shared.spare.is_running;
        if self.shared.pool.is_exhausted() && !is_running.swap(true, Ordering::AcqRel) {
            let worker = Worker::new(Arc::clone(&self.shared), Arc::default());
            let thread = Thread::new("http-spare", OnPanic::Abort).stack_size(WORKER_STACK_BYTES);
            let started = thread.spawn(move || worker.run_spare());
            if started.is_err() {
                is_running.store(false, Ordering::Release);
            }
        }
        match self.watch.poll(&self.shared.pool, now_ms) {
            Advice::Nothing => {}
            Advice::Start(missing) => {
                for _ in 0..missing {
                    if let Err(error) = self.start_worker() {
                        log::warn!("no further HTTP worker can be started: {error}");
                        return;
                    }
                }
            }
            Advice::End(surplus) => {
                for _ in 0..surplus {
                    self.shared.wake_a_worker();
                }
            }
        }
    }

    fn start_worker(&mut self) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let stat = shared.pool.started();
        let worker = Worker::new(shared, Arc::clone(&stat));
        self.workers_named += 1;
        let started = Thread::new(&format!("http-{}", self.workers_named), OnPanic::Abort)
            .stack_size(WORKER_STACK_BYTES)
            .spawn(move || worker.run());
        match started {
            Ok(_) => {
                count(&self.shared.counters.workers_started);
                Ok(())
            }
            Err(error) => {
                self.shared.pool.ended(&stat);
                Err(error)
            }
        }
    }
}

fn reserve_descriptor() -> io::Result<OwnedFd> {
    Ok(File::open("/dev/null")?.into())
}
