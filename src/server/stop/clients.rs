//! The part of a stop that moves this node's clients away and finishes their work.
//!
//! Hrana cannot announce that a WebSocket will close. So once the port has closed, the engine
//! closes one when it has no transaction, and either no stream or a second of silence.

use super::Stop;
use super::schedule::MARGIN;
use crate::server::api::HttpApi;
use ferrolite_api::StreamId;
use ferrolite_replica::activity::{Kind, Open, Target};
use ferrolite_replica::coordinator::stop::{Peers, Phase, Survey};
use ferrolite_replica::node::repair::crash_note::blame_machine;
use ferrolite_services::changes::Following;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// What was open at the end of the delay.
struct Early {
    /// Their state then, by serial number.
    transactions: HashMap<u64, Kind>,
    streams: HashSet<StreamId>,
}

impl Stop {
    /// `hand_over` may wait for transactions until the given time. Returns the thread for changes,
    /// which the webhook may still need.
    pub fn finish_clients(&mut self, api: HttpApi, hand_over: impl FnOnce(Instant)) -> Following {
        self.announce(&api);
        // A handover can take all the time that transactions have without a delay.
        let early = self.schedule.delay.is_zero().then(|| self.await_delay(&api));
        hand_over(self.schedule.port_closes());
        let early = early.unwrap_or_else(|| self.await_delay(&api));
        self.close_port(&api, &early);
        self.end_transactions(&api);
        self.finish_requests(api)
    }

    fn announce(&self, api: &HttpApi) {
        api.engine.end_keep_alive();
        self.state().enter(Phase::Draining);
        *self.state().queue_takes_lock_at.lock() = Some(self.schedule.transactions_end());
        api.queue.stop_collecting();
        let delay = self.schedule.delay;
        if !delay.is_zero() && !self.skip.is_cancelled() {
            log::info!(
                target: "http",
                "/readyz fails from now on, and the node serves for another {delay:?} (-http-shutdown-delay). A second signal skips that"
            );
        }
    }

    fn await_delay(&mut self, api: &HttpApi) -> Early {
        self.skip.sleep(self.schedule.delay_ends.saturating_duration_since(Instant::now()));
        self.schedule.delay_ends = self.schedule.delay_ends.min(Instant::now());
        self.enforce_deadline();
        self.state().enter(Phase::Closing);
        if !self.peers.survey(Survey::has_running_voter).has_running_voter() {
            self.state().refuse_transactions();
        }
        let transactions = self.transactions().map(|it| (it.serial, it.kind)).collect();
        let early = Early { transactions, streams: api.streams.held() };
        if let count @ 1.. = early.transactions.len() {
            log::info!(target: "http", "the port stays open for {count} transactions");
        }
        early
    }

    /// The clients of the early transactions may know no other node, so the port waits for them.
    fn close_port(&mut self, api: &HttpApi, Early { transactions: early, streams }: &Early) {
        let is_brief = self.schedule.delay.is_zero();
        loop {
            let survey = self.peers.survey(Survey::has_running_voter);
            // A proxy without health checks sends BEGIN until the port closes. The rest of those
            // transactions needs the port of another node.
            let is_last = !survey.has_running_voter();
            if is_last {
                self.state().refuse_transactions();
            }
            let is_needed = self.transactions().any(|it| {
                (is_last || early.contains_key(&it.serial)) && (is_brief || !it.has_connection)
            });
            if is_last && !is_needed {
                self.state().enter(Phase::Finishing);
            }
            let waits = is_needed
                || is_last && survey.has_peer_in(Phase::Closing)
                || !is_brief && !api.streams.held().is_disjoint(streams);
            if !waits || !self.pause(self.schedule.port_closes(), Peers::POLL_INTERVAL) {
                break;
            }
        }
        if is_brief {
            // These have had their time, and the others may be waiting for their locks.
            let idle = Kind::IdleTransaction;
            self.roll_back(|it| it.kind == idle && early.get(&it.serial) == Some(&idle));
        }
        log::info!(target: "http", "closing the HTTP port");
        api.engine.close_port(self.schedule.handshake_wait_ms);
    }

    /// Serves the remaining connections, and the requests that other nodes forward.
    fn end_transactions(&self, api: &HttpApi) {
        let schedule = &self.schedule;
        let closed = Instant::now();
        let ends = schedule.transactions_end().min(closed + schedule.timeout + MARGIN);
        let is_forwarded = self.state().phase() == Phase::Closing;
        let is_drained =
            || api.engine.is_drained() && (!is_forwarded || api.streams.held().is_empty());
        let is_done = || {
            (closed.elapsed() >= schedule.linger || is_drained())
                && self.transactions().next().is_none()
        };
        let wait = |until| while !is_done() && self.pause(until, POLL_INTERVAL) {};
        wait(ends - MARGIN);
        self.state().refuse_transactions();
        wait(schedule.port_closes());
        // A driver can repeat a first statement elsewhere, but not a transaction that is cut off.
        self.roll_back(|it| it.kind == Kind::AwaitsLock);
        wait(ends);
        let is_skipped = self.skip.is_cancelled();
        if is_skipped {
            *self.state().queue_takes_lock_at.lock() = Some(Instant::now());
        }
        // A patient stop lets a running statement end, as it does any request.
        self.roll_back(|it| {
            is_skipped || schedule.is_hurried() || it.kind == Kind::IdleTransaction
        });
    }

    fn finish_requests(&self, api: HttpApi) -> Following {
        self.state().enter(Phase::Finishing);
        // If the process is killed from here on, the next start must not blame a log entry.
        blame_machine();
        let began = Instant::now();
        let cut = api.engine.stop_or_give_up(&|| {
            began.elapsed() >= self.schedule.timeout
                || self.schedule.is_kill_near()
                    && self.coordinator.leader().is_none()
                    && api.queue.is_empty()
        });
        if cut > 0 {
            log::warn!(target: "http", "{cut} requests were aborted at shutdown");
        }
        // This rolls back the transactions that are still open.
        drop(api.streams);
        api.queue.stop_by(began + self.schedule.queue_time());
        let _ = api.queue_thread.join();
        api.following
    }

    /// Returns false if the wait is over, because of its limit or a second signal.
    fn pause(&self, until: Instant, interval: Duration) -> bool {
        Instant::now() < until && !self.skip.sleep(interval)
    }

    fn transactions(&self) -> impl Iterator<Item = Open> {
        let node = self.coordinator.replica.opened();
        node.into_iter().flat_map(|it| it.shared().activity.transactions())
    }

    /// A COMMIT that has been sent goes on.
    fn roll_back(&self, is_meant: impl FnMut(&Open) -> bool) {
        let overdue: Vec<_> = self.transactions().filter(is_meant).collect();
        let Some(node) = self.coordinator.replica.opened().filter(|_| !overdue.is_empty()) else {
            return;
        };
        let why = match (self.skip.is_cancelled(), self.schedule.delay.is_zero()) {
            (true, _) => "a second signal or a restart",
            (false, true) => "the limit of a stop without -http-shutdown-delay",
            (false, false) => "-http-shutdown-timeout",
        };
        log::warn!(target: "http", "{why} has ended the wait for {} transactions", overdue.len());
        for transaction in overdue {
            node.shared().activity.cancel(Target::Serial(transaction.serial));
        }
    }
}
