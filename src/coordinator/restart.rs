//! What clients see of a planned restart (`-http-shutdown-delay`). `server` sets it.

use super::Coordinator;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Default)]
pub(super) struct Restart {
    pub is_draining: AtomicBool,
    holds_requests: AtomicBool,
}

impl Coordinator {
    /// From now on the node serves, but reports that it is not ready.
    pub(crate) fn begin_drain(&self) {
        self.restart.is_draining.store(true, Ordering::Release);
    }

    /// For proxies without health checks, which send requests as soon as the port is open.
    pub(crate) fn hold_requests_until_open(&self) {
        self.restart.holds_requests.store(true, Ordering::Release);
    }

    /// Whether requests should wait, because the store is about to open.
    pub(crate) fn is_reopening(&self) -> bool {
        self.node.get().is_none()
            && self.restart.holds_requests.load(Ordering::Acquire)
            && self.barred.get().is_none()
            && !self.seeking.load(Ordering::Acquire)
    }
}
