//! The graceful stop of a member or an edge replica. Runs on the main thread.
//!
//! 1. The node announces its stop, sends the archive, hands the leadership over, and serves during
//!    its delay, which may be zero. From now on it writes a queued request before acknowledging it.
//! 2. It lets open transactions end, closes its port, and then refuses new ones. If no running
//!    voter could forward the rest of a transaction, it refuses first.
//! 3. It finishes its requests and queued writes, and keeps the quorum for members that stop too.
//! 4. If backups are on and this stop ends the quorum, all members freeze for the last backup.
//!
//! `clients` does what concerns this node's own clients, `quorum` what concerns other members, and
//! `schedule` has the times. Each wait ends as soon as its work has, so an idle node does not wait.
//! A second signal skips the delay and open transactions, but never the queue or the last backup.

mod clients;
mod quorum;
mod schedule;

use super::Server;
use super::api::HttpApi;
use super::optional::Optional;
use crossbeam_channel::{RecvTimeoutError, Sender, bounded};
use ferrolite_base::config::Config;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::coordinator::stop::{Peers, Phase, Stopping, Survey};
use ferrolite_replica::node::repair::crash_note::blame_machine;
use schedule::{MARGIN, Schedule};
use std::sync::Arc;
use std::time::Instant;

pub(super) struct Stop {
    coordinator: Arc<Coordinator>,
    schedule: Schedule,
    peers: Peers,
    /// Cancelled by a second signal.
    skip: Cancel,
    /// Dropping this calls the deadline off.
    deadline_tx: Option<Sender<()>>,
}

impl Stop {
    pub fn new(config: &Config, api: &HttpApi, skip: &Cancel) -> Stop {
        // A dead member should hardly delay a stop, but a slow one must not miss a freeze.
        let patience = match config.services.auto_backup {
            Some(_) => Peers::SILENCE_MAX,
            None => config.timing.heartbeat_timeout / 2,
        };
        Stop {
            coordinator: Arc::clone(&api.coordinator),
            schedule: Schedule::new(config),
            peers: Peers::new(&api.coordinator, patience),
            skip: skip.clone(),
            deadline_tx: None,
        }
    }

    /// For a node that starts again within this process. It stops as after a second signal.
    pub fn for_restart(config: &Config, api: &HttpApi) -> Stop {
        let skip = Cancel::default();
        skip.cancel();
        Stop::new(config, api, &skip)
    }

    pub fn member(mut self, Server { core, mut background }: Server, config: &Config) {
        let node = core.node.handle();
        let leaves = config.raft.cluster_remove_shutdown;
        let skip = self.skip.clone();
        let hand_over = |until, skip: &Cancel, fallback| {
            // Only a leader can upload, and the next one may be about to stop too.
            if let Some(archiving) = &background.archiving {
                archiving.send_last();
            }
            // Leaving the cluster includes its own transfer.
            if config.raft.shutdown_stepdown && !leaves {
                core.cluster.hand_over_between_transactions(until, skip, fallback);
            }
        };
        let term = node.term();
        let following = self.finish_clients(core.api, |until| hand_over(until, &skip, None));
        let phase = if leaves { Phase::Leaving } else { Phase::Finished };
        let lives_on = self.release_quorum(phase, &node, &mut background.last_backup);
        // The node may have won an election during its stop, or have found no running successor.
        if lives_on && node.is_leader() {
            let fallback = self.peers.survey(Survey::has_running_voter).last_to_stop();
            let until = Instant::now() + MARGIN;
            if skip.is_cancelled() && fallback.is_some() {
                // The second signal was not meant for the transactions of other nodes.
                hand_over(until, &Cancel::default(), fallback);
            } else if fallback.is_some() || node.term() != term || !self.schedule.is_hurried() {
                hand_over(until.max(self.schedule.transactions_end()), &skip, fallback);
            }
        }
        if let Some(sending) = background.sending.and_then(Optional::end) {
            sending.stop();
        }
        if leaves && let Err(why) = core.cluster.leave() {
            self.release_quorum(Phase::Finished, &node, &mut background.last_backup);
            log::error!(target: "rqlited", "failed to remove this node from cluster before shutdown: {why}");
            log::logger().flush();
            // The flag promises an exit on failure, which loses no acknowledged write.
            std::process::exit(1);
        }
        if let Some(archiving) = background.archiving {
            archiving.stop();
        }
        if let Some(backups) = background.backups {
            backups.stop();
        }
        background.space.stop();
        if let Some(slow_log) = background.slow_log {
            slow_log.stop();
        }
        if let Some(otlp) = background.otlp.and_then(Optional::end) {
            otlp.stop();
        }
        background.maintenance.stop();
        following.stop();
        core.cluster.stop();
        core.node.stop();
        core.verifier.stop();
        core.net.stop();
        core.timer.stop();
        log::info!(target: "store", "store closed with node ID {}, listening on {}", config.node_id, config.raft.addr);
    }

    fn state(&self) -> &Stopping {
        &self.coordinator.restart.stopping
    }

    /// Ends the process at the deadline: the applier may be in a long statement, which must not be
    /// interrupted.
    fn enforce_deadline(&mut self) {
        let coordinator = Arc::clone(&self.coordinator);
        let deadline = self.schedule.deadline();
        let limit = deadline - self.schedule.delay_ends;
        let (done_tx, done_rx) = bounded::<()>(1);
        self.deadline_tx = Some(done_tx);
        // Without a thread, the supervisor's own deadline remains.
        let _ = Thread::new("stop", OnPanic::Abort).stack_size(128 * 1024).spawn(move || {
            if done_rx.recv_deadline(deadline) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            let next = coordinator.replica.applied_index().next();
            log::warn!(
                target: "rqlited",
                "shutdown has not finished after {limit:?}: ending the process while entry {next} \
                 or a later one is awaited or being applied. Writes still in the queue are lost, but \
                 nothing committed: the next start applies it from the log"
            );
            log::logger().flush();
            blame_machine();
            std::process::exit(0)
        });
    }
}
