//! The state that all threads of the transport share: this node's identity, the open connections,
//! the threads and the peers.

use super::builds::Builds;
use super::bulk_in::Partials;
use super::clock::Clock;
use super::frame::IncomingBytes;
use super::handshake::Own;
use super::limits::{
    CONNECT_TIMEOUT_MAX, IDENTITY_POLL_INTERVAL, IDENTITY_WAIT_MAX, LOG_INTERVAL, STACK_BYTES,
};
use super::links::Links;
use super::names::RivalTimes;
use super::peer::PeerLanes;
use super::service::{NetIdentity, NetOptions};
use super::stream::Streams;
use super::traffic::Traffic;
use ferrolite_base::sys::random;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_base::telemetry::alarms::{Alarm, AlarmRegistry};
use parking_lot::{Condvar, Mutex, RwLock};
use raft::{ClusterId, Incarnation, NodeId};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

pub struct NetState {
    pub options: NetOptions,
    pub own: Own,
    pub(super) builds: Builds,
    /// The random number of this process. It distinguishes it from all other processes on this
    /// directory or its clones.
    pub run: u64,
    pub(super) rival_times: RivalTimes,
    pub identity: RwLock<Option<NetIdentity>>,
    is_stopping: AtomicBool,
    pub streams: Arc<Streams>,
    pub threads: Threads,
    pub incoming: Arc<IncomingBytes>,
    pub peers: RwLock<HashMap<NodeId, Arc<PeerLanes>>>,
    pub links: Links,
    pub(super) traffic: Traffic,
    pub(super) partials: Partials,
    pub clock: Clock,
    pub problems: ProblemLog,
}

impl NetState {
    /// Creates the state from checked options.
    ///
    /// # Errors
    /// An option is not valid.
    pub fn new(mut options: NetOptions) -> io::Result<NetState> {
        options.connect_timeout = options.connect_timeout.min(CONNECT_TIMEOUT_MAX);
        let own = Own {
            node_id: NodeId(options.node_id.as_str().into()),
            address: options.advertised.clone(),
            fingerprint: options.fingerprint.clone(),
        };
        own.check().map_err(|text| io::Error::new(io::ErrorKind::InvalidInput, text))?;
        let streams = Arc::new(Streams::new(options.tls.clone()));
        Ok(NetState {
            options,
            own,
            builds: Builds::default(),
            run: random::u64()?,
            rival_times: RivalTimes::default(),
            identity: RwLock::default(),
            is_stopping: AtomicBool::new(false),
            streams,
            threads: Threads::default(),
            incoming: Arc::default(),
            peers: RwLock::default(),
            links: Links::default(),
            traffic: Traffic::default(),
            partials: Partials::default(),
            clock: Clock::default(),
            problems: ProblemLog::default(),
        })
    }

    pub fn cluster(&self) -> Option<ClusterId> {
        self.identity.read().map(|identity| identity.cluster)
    }

    /// As `cluster`, but waits a moment if this node is still starting.
    pub fn cluster_soon(&self) -> Option<ClusterId> {
        let until = Instant::now() + IDENTITY_WAIT_MAX;
        while self.cluster().is_none() && Instant::now() < until && !self.is_stopping() {
            std::thread::sleep(IDENTITY_POLL_INTERVAL);
        }
        self.cluster()
    }

    /// The incarnation of this node; 0 if it is not known yet.
    pub fn incarnation(&self) -> Incarnation {
        self.identity.read().map_or(Incarnation(0), |identity| identity.incarnation)
    }

    /// Whether this is another process on a clone of this node's own directory.
    pub fn is_clone_of_this_node(
        &self,
        same_cluster: bool,
        id: &NodeId,
        incarnation: Incarnation,
        run: u64,
    ) -> bool {
        let is_known = incarnation != Incarnation(0) && same_cluster && self.cluster().is_some();
        is_known && *id == self.own.node_id && incarnation == self.incarnation() && run != self.run
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    pub fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }
}

/// Counts the threads of the transport, so that `stop` can wait for them.
#[derive(Default)]
pub struct Threads {
    live: Arc<(Mutex<usize>, Condvar)>,
}

/// One thread. It no longer counts when this is dropped.
struct Counted(Arc<(Mutex<usize>, Condvar)>);

impl Drop for Counted {
    fn drop(&mut self) {
        *self.0.0.lock() -= 1;
        self.0.1.notify_all();
    }
}

impl Threads {
    /// Starts a thread. A panic on it aborts the process: a node on which only a part of the
    /// transport works is worse than a stopped one.
    ///
    /// # Errors
    /// The system has no more threads.
    pub fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        *self.live.0.lock() += 1;
        let counted = Counted(Arc::clone(&self.live));
        Thread::new(name, OnPanic::Abort).stack_size(STACK_BYTES).spawn(move || {
            body();
            drop(counted);
        })?;
        Ok(())
    }

    /// Waits until all threads have ended, or until the deadline. Returns how many are still
    /// running.
    pub fn wait(&self, deadline: Instant) -> usize {
        let mut live = self.live.0.lock();
        while *live > 0 && !self.live.1.wait_until(&mut live, deadline).timed_out() {}
        *live
    }
}

/// Logs problems with peers, but not so often that one failing peer fills the log.
#[derive(Default)]
pub struct ProblemLog {
    last: Mutex<HashMap<String, Instant>>,
    pub(super) alarms: AlarmRegistry,
}

/// How many peers are remembered. After that all are forgotten, so some lines are repeated.
const COMPLAINTS_MAX: usize = 1024;

impl ProblemLog {
    /// Logs a warning about `peer`, unless there was one a short time ago.
    pub fn warn(&self, peer: &str, text: &str) {
        self.log(log::Level::Warn, peer, text);
    }

    /// Reports that two processes run as `peer`. Earlier warnings about it do not suppress this.
    pub fn error(&self, peer: &str, text: &str) {
        self.alarms.raise(Alarm::TwoProcesses, "", text);
        self.log(log::Level::Error, peer, text);
    }

    fn log(&self, level: log::Level, peer: &str, text: &str) {
        let key = format!("{level} {peer}");
        let now = Instant::now();
        {
            let mut last = self.last.lock();
            if last.get(&key).is_some_and(|at| now.duration_since(*at) < LOG_INTERVAL) {
                return;
            }
            if last.len() >= COMPLAINTS_MAX {
                last.clear();
            }
            last.insert(key, now);
        }
        log::log!(target: "mux", level, "{peer}: {text}");
    }
}
