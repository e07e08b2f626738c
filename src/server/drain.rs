//! Moves the clients to other nodes before a stop, so that no request fails
//! (`-http-shutdown-delay`). Runs on the main thread.
//!
//! 1. `/readyz` fails, each response closes its connection, and a leader hands over as soon as no
//!    transaction holds the write lock.
//! 2. The node serves until the delay is over, and then until the open transactions have ended.
//! 3. It closes its port. Transactions that have begun meanwhile go on through other nodes.
//!
//! A second signal skips what is left. Hrana cannot announce that a WebSocket will close, so one is
//! closed when it has no transaction, and either no stream or a second of silence.

use super::api::HttpApi;
use super::{Server, hands_over};
use ferrolite_base::config::ServerConfig;
use ferrolite_base::sys::cancel::Cancel;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long the port waits for the TCP handshakes that have begun, before it closes.
const HANDSHAKE_WAIT_MS: u64 = 200;

impl HttpApi {
    /// Each wait after the delay takes `-http-shutdown-timeout` at most. `skip` ends them all.
    /// `hand_over` runs first, until the given time at most.
    pub(super) fn drain(
        &self,
        config: &ServerConfig,
        skip: &Cancel,
        hand_over: impl FnOnce(Instant),
    ) {
        let Some(delay) = config.shutdown_delay else {
            return self.end_transactions(config, skip, hand_over);
        };
        let began = Instant::now();
        let timeout = config.http.shutdown_timeout;
        self.engine.end_keep_alive();
        self.coordinator.restart.begin_drain();
        log::info!(
            target: "http",
            "/readyz fails from now on, and the node serves for another {delay:?} (-http-shutdown-delay). A second signal skips that"
        );
        hand_over(began + delay + timeout);
        skip.sleep(delay.saturating_sub(began.elapsed()));

        // The clients of these transactions may know no other node, so the port stays open.
        let open = self.streams.held();
        if !open.is_empty() {
            log::info!(target: "http", "the port stays open for {} transactions", open.len());
        }
        poll(began + delay + timeout, skip, || self.streams.held().is_disjoint(&open));

        // A proxy without health checks brings new transactions until it is refused. Other nodes
        // forward the rest of their requests.
        log::info!(target: "http", "closing the HTTP port");
        self.engine.close_port(HANDSHAKE_WAIT_MS);
        let is_drained = || self.engine.is_drained() && self.streams.held().is_empty();
        if !poll(Instant::now() + timeout, skip, is_drained) {
            let why =
                if skip.is_cancelled() { "a second signal" } else { "-http-shutdown-timeout" };
            log::warn!(target: "http", "{why} has ended the wait for open transactions and requests");
        }
    }
}

impl Server {
    pub(super) fn drain(&self, config: &ServerConfig, skip: &Cancel) {
        self.core.api.drain(config, skip, |until| {
            if let Some(archiving) = &self.background.archiving {
                archiving.send_last();
            }
            if hands_over(config) {
                self.hand_over_between_transactions(until, skip);
            }
        });
    }

    fn hand_over_between_transactions(&self, until: Instant, skip: &Cancel) {
        let node = self.core.node.handle();
        if !node.is_leader() || node.members().len() < 2 {
            return;
        }
        log::info!(target: "store", "waiting for the write lock, to transfer the leadership");
        self.core.cluster.hand_over_between_transactions(until, skip);
    }
}

/// Returns false if it gives up.
pub(super) fn poll(until: Instant, skip: &Cancel, is_done: impl Fn() -> bool) -> bool {
    while !is_done() {
        if Instant::now() >= until || skip.sleep(POLL_INTERVAL) {
            return false;
        }
    }
    true
}
