//! Hides planned restarts from clients: requests wait through the short times in which a store
//! opens or the leadership moves, instead of failing at once. With `-http-shutdown-delay` they also
//! wait through an election. The server sets the state, and the HTTP API asks `should_hold`.

use crate::coordinator::Coordinator;
use crate::coordinator::machine::ElectionWait;
use crate::coordinator::replica::LocalReplica;
use crate::coordinator::stop::Stopping;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A leader that was heard this recently, and is no longer known, is probably handing over.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(1);
/// Without `-http-shutdown-delay`, a driver's request waits this long for a store that opens.
const OPEN_WAIT_MAX: Duration = Duration::from_secs(2);

pub struct Restart {
    replica: Arc<LocalReplica>,
    election_wait: Duration,
    /// Whether `-http-shutdown-delay` is set.
    has_delay: AtomicBool,
    /// The node has data from an earlier run, and has not been ready since its start.
    is_returning: AtomicBool,
    pub stopping: Stopping,
}

impl Restart {
    pub(in crate::coordinator) fn new(
        replica: Arc<LocalReplica>,
        election_wait: Duration,
    ) -> Restart {
        Restart {
            replica,
            election_wait,
            has_delay: AtomicBool::new(false),
            is_returning: AtomicBool::new(false),
            stopping: Stopping::default(),
        }
    }

    pub fn configure(&self, has_delay: bool, is_returning: bool) {
        self.has_delay.store(has_delay, Ordering::Release);
        self.is_returning.store(is_returning, Ordering::Release);
    }

    /// Whether this node is about to stop. It still serves, but wants no more clients.
    pub fn is_draining(&self) -> bool {
        self.stopping.has_begun()
    }

    /// Whether a request that finds no leader should wait, because a new one is likely soon: this
    /// node drains, knows of a transfer, or has heard a leader recently. An edge replica is no
    /// member, and has no leader.
    pub(in crate::coordinator) fn expects_leader(&self) -> bool {
        let has_delay = self.has_delay.load(Ordering::Acquire);
        let silence_max = if has_delay { self.election_wait } else { TRANSFER_TIME_MAX };
        let node = self.replica.member().filter(|node| has_delay || !node.is_leader());
        let silence = node.and_then(|node| node.shared().leader_silence());
        self.is_draining() && !self.replica.is_edge()
            || self.replica.expects_transfer()
            || silence.is_some_and(|silence| silence < silence_max)
    }

    pub(in crate::coordinator) fn election_wait(&self) -> ElectionWait {
        let mut wait = ElectionWait::new(self.election_wait);
        wait.waits_from_start = self.expects_leader();
        wait
    }

    /// Whether the node is still starting up after a restart. Once false, it stays false.
    fn is_returning(&self, is_ready: impl FnOnce() -> bool) -> bool {
        if !self.is_returning.load(Ordering::Acquire) {
            return false;
        }
        let is_over = match self.replica.opened() {
            Some(node) => is_ready() || node.shared().facts.started.elapsed() >= self.election_wait,
            None => self.replica.is_start_blocked(),
        };
        self.is_returning.fetch_and(!is_over, Ordering::AcqRel);
        !is_over
    }
}

impl Coordinator {
    /// Whether a request should keep waiting after `waited`. A proxy without health checks sends
    /// requests as soon as the port is open. `is_driver`: the request is from a database driver.
    pub fn should_hold(&self, needs_leader: bool, is_driver: bool, waited: Duration) -> bool {
        let is_leaderless = || self.restart.expects_leader() && self.leader().is_none();
        let awaits_store =
            self.restart.has_delay.load(Ordering::Acquire) || is_driver && waited < OPEN_WAIT_MAX;
        awaits_store && self.restart.is_returning(|| self.is_ready())
            || needs_leader && waited < self.settings.election_wait && is_leaderless()
    }
}
