//! Hides planned restarts from clients (`-http-shutdown-delay`): requests wait through the short
//! times in which a store opens or the leadership moves, instead of failing at once.

use super::{Coordinator, ReportStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

#[derive(Default)]
pub(super) struct Restart {
    is_hidden: AtomicBool,
    /// The node has data from an earlier run, and has not been ready since its start.
    is_returning: AtomicBool,
    is_draining: AtomicBool,
}

impl Coordinator {
    pub(crate) fn hide_restarts(&self, is_returning: bool) {
        self.restart.is_hidden.store(true, Ordering::Release);
        self.restart.is_returning.store(is_returning, Ordering::Release);
    }

    /// From now on the node serves, but reports that it is not ready.
    pub(crate) fn begin_drain(&self) {
        self.restart.is_draining.store(true, Ordering::Release);
    }

    /// Whether this node is about to stop. It still serves, but wants no more clients.
    pub(crate) fn is_draining(&self) -> bool {
        self.restart.is_draining.load(Ordering::Acquire)
    }

    /// Whether a request that has waited for so long should wait on. A proxy without health checks
    /// sends requests as soon as the port is open.
    pub(crate) fn should_hold(&self, needs_leader: bool, waited: Duration) -> bool {
        let is_leaderless = || self.expects_leader() && self.leader().is_none();
        self.is_returning()
            || needs_leader && waited < self.settings.election_wait && is_leaderless()
    }

    /// Whether a missing leader would be about to be replaced.
    pub(super) fn expects_leader(&self) -> bool {
        let is_recent = |ms| Duration::from_millis(ms) < self.settings.election_wait;
        let was_heard =
            || self.node.get().and_then(|node| node.shared().leader_heard()).is_some_and(is_recent);
        self.restart.is_hidden.load(Ordering::Acquire) && (self.is_draining() || was_heard())
    }

    fn is_returning(&self) -> bool {
        if !self.restart.is_returning.load(Ordering::Acquire) {
            return false;
        }
        let is_over = match self.node.get() {
            Some(node) => {
                self.can_serve()
                    || node.shared().facts.started.elapsed() >= self.settings.election_wait
            }
            None => self.barred.lock().is_some() || self.seeking.load(Ordering::Acquire),
        };
        self.restart.is_returning.fetch_and(!is_over, Ordering::AcqRel);
        !is_over
    }
}
