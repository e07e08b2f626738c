//! The spare worker (`http-spare`), which responds to health probes while all other workers are in
//! handlers and no more may be started. Otherwise slow reads would get a sound node restarted.
//!
//! It takes events and jobs like any worker. It does handshakes, reads the first bytes of requests,
//! and serves probes. Everything else it defers to the other workers, in order.

use super::conn::{Conn, ConnStage, NextStep};
use super::shared::{EngineShared, WorkerJob};
use super::slots::RESUME;
use super::worker::Worker;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How probes begin: health checks, monitoring, and the requests that show and end what keeps the
/// workers busy. Their handlers must not block for long.
const PROBES: [&[u8]; 9] = [
    b"GET /readyz",
    b"GET /metrics",
    b"GET /status",
    b"GET /nodes",
    b"GET /leader",
    b"GET /edges",
    b"GET /debug/vars",
    b"GET /db/activity",
    b"DELETE /db/activity",
];
/// Most bytes of one read. What is read of a deferred request stays in memory.
pub(super) const READ_BYTES_MAX: usize = 1024;
/// How often the spare worker checks whether it is needed.
const POLL_MS: u64 = 2;
/// It ends when it has not been needed for this many polls.
const IDLE_POLLS_MAX: u32 = 250;

#[derive(Default)]
pub(super) struct Spare {
    pub is_running: AtomicBool,
    /// About one for each connection, and the work of the executor.
    deferred: Mutex<VecDeque<WorkerJob>>,
    has_deferred: AtomicBool,
}

impl Spare {
    pub fn defer(&self, job: WorkerJob) {
        let mut deferred = self.deferred.lock();
        deferred.push_back(job);
        self.has_deferred.store(true, Ordering::Release);
    }

    pub fn has_deferred(&self) -> bool {
        self.has_deferred.load(Ordering::Acquire)
    }

    pub fn take_deferred(&self) -> Option<WorkerJob> {
        if !self.has_deferred() {
            return None;
        }
        let mut deferred = self.deferred.lock();
        self.has_deferred.store(deferred.len() > 1, Ordering::Release);
        deferred.pop_front()
    }
}

impl Worker {
    pub(super) fn run_spare(mut self) {
        self.is_spare = true;
        let mut idle_polls = 0;
        while !self.shared.is_ending() && idle_polls < IDLE_POLLS_MAX {
            idle_polls += 1;
            if self.shared.pool.is_exhausted() {
                idle_polls = 0;
                if let Some(event) = self.shared.poller.wait(Some(POLL_MS)) {
                    self.handle(event);
                }
                continue;
            }
            // A worker may have gone to sleep just before something was deferred.
            if self.shared.spare.has_deferred() {
                idle_polls = 0;
                self.shared.wake_a_worker();
            }
            std::thread::sleep(Duration::from_millis(POLL_MS));
        }
        self.shared.spare.is_running.store(false, Ordering::Release);
    }
}

/// Whether a request that begins with these bytes may be a probe.
pub(super) fn may_be_probe(start: &[u8]) -> bool {
    is_probe(start) || PROBES.iter().any(|probe| probe.starts_with(start))
}

pub(super) fn is_probe(head: &[u8]) -> bool {
    PROBES.iter().any(|probe| head.starts_with(probe))
}

impl Conn {
    /// Whether the next step cannot block.
    pub(super) fn suits_spare(&self) -> bool {
        self.is_probe
            || matches!(
                self.stage,
                ConnStage::Handshake(_) | ConnStage::Head(..) | ConnStage::Linger(_)
            )
    }

    /// Leaves the connection and these signals to the next worker that is free.
    pub(super) fn defer(&mut self, shared: &EngineShared, signals: u32) -> NextStep {
        if self.deferred == 0 {
            shared.spare.defer(WorkerJob::Signal(self.token, RESUME));
        }
        self.deferred |= signals | RESUME;
        NextStep::Park
    }
}

#[cfg(test)]
mod tests {
    use super::super::EngineConfig;
    use super::super::slots::READABLE;
    use super::super::socket::Socket;
    use super::super::tests::Nothing;
    use super::*;
    use ferrolite_base::sys::byte_budget::Charge;
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::sync::Arc;

    #[test]
    fn a_job_that_comes_back_to_the_spare_worker_is_deferred_again() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(b"POST /db/query HTTP/1.1\r\n").unwrap();
        let (stream, peer) = listener.accept().unwrap();
        let shared = EngineShared::new(EngineConfig::default(), Arc::new(Nothing)).unwrap();
        let shared = Arc::new(shared);
        let token = shared.slots.take().unwrap();
        let mut conn = Conn::new(Socket::Plain(stream), peer, token, Charge::none(&shared.memory));
        let mut worker = Worker::new(Arc::clone(&shared), Arc::default());
        worker.is_spare = true;
        let mut jobs_after = |signals| {
            conn.drive(&mut worker, shared.slots.at(token.index()), signals);
            std::iter::from_fn(|| shared.spare.take_deferred()).count()
        };
        assert_eq!([READABLE, READABLE, RESUME].map(&mut jobs_after), [1, 0, 1]);
    }
}
