//! Hides planned restarts from clients (`-http-shutdown-delay`): requests wait through the short
//! times in which a store opens or the leadership moves, instead of failing at once.

use crate::coordinator::machine::ElectionWait;
use crate::coordinator::replica::LocalReplica;
use crate::coordinator::{Coordinator, ReportStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub struct Restart {
    replica: Arc<LocalReplica>,
    election_wait: Duration,
    is_hidden: AtomicBool,
    /// The node has data from an earlier run, and has not been ready since its start.
    is_returning: AtomicBool,
    is_draining: AtomicBool,
}

impl Restart {
    pub(in crate::coordinator) fn new(
        replica: Arc<LocalReplica>,
        election_wait: Duration,
    ) -> Restart {
        Restart {
            replica,
            election_wait,
            is_hidden: AtomicBool::new(false),
            is_returning: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
        }
    }

    pub fn hide(&self, is_returning: bool) {
        self.is_hidden.store(true, Ordering::Release);
        self.is_returning.store(is_returning, Ordering::Release);
    }

    /// From now on the node serves, but reports that it is not ready.
    pub fn begin_drain(&self) {
        self.is_draining.store(true, Ordering::Release);
    }

    /// Whether this node is about to stop. It still serves, but wants no more clients.
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Acquire)
    }

    /// Whether a missing leader would be about to be replaced.
    pub(in crate::coordinator) fn expects_leader(&self) -> bool {
        let is_recent = |silence| silence < self.election_wait;
        let was_heard = || {
            self.replica
                .opened()
                .and_then(|node| node.shared().leader_silence())
                .is_some_and(is_recent)
        };
        self.is_hidden.load(Ordering::Acquire) && (self.is_draining() || was_heard())
    }

    pub(in crate::coordinator) fn election_wait(&self) -> ElectionWait {
        let mut wait = ElectionWait::new(self.election_wait);
        wait.waits_from_start = self.expects_leader();
        wait
    }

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
    /// Whether a request that has waited for so long should wait on. A proxy without health checks
    /// sends requests as soon as the port is open.
    #[doc(hidden)]
    pub fn should_hold(&self, needs_leader: bool, waited: Duration) -> bool {
        let is_leaderless = || self.restart.expects_leader() && self.leader().is_none();
        self.restart.is_returning(|| self.is_ready())
            || needs_leader && waited < self.settings.election_wait && is_leaderless()
    }
}
