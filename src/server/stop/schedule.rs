//! The times of a stop. They count from the end of its delay, and all lie before one deadline.

use ferrolite_base::config::Config;
use ferrolite_replica::cluster::LEAVE_TIME_MAX;
use std::time::{Duration, Instant};

/// Without a delay, transactions get this time before the port closes, and again afterwards.
const BRIEF_TRANSACTION_TIME: Duration = Duration::from_secs(3);
/// Docker kills a process this long after the signal.
const KILL_TIME: Duration = Duration::from_secs(10);
/// Queued writes wait for a leader this much longer than `-http-shutdown-timeout`.
const LEADER_WAIT: Duration = Duration::from_secs(9);
pub(super) const BACKUP_TIME: Duration = Duration::from_secs(20);
/// The time for a short last step, such as a commit or closing the files.
pub(super) const MARGIN: Duration = Duration::from_secs(1);

pub(super) struct Schedule {
    pub delay: Duration,
    /// A second signal brings this forward.
    pub delay_ends: Instant,
    /// `-http-shutdown-timeout`.
    pub timeout: Duration,
    /// What open transactions get before the port closes, and again afterwards.
    transaction_time: Duration,
    /// The wait for TCP handshakes that have begun when the port closes.
    pub handshake_wait_ms: u64,
    /// The wait for clients that are connected, but have no transaction or request.
    pub linger: Duration,
    /// The time for the last backup and for leaving the cluster.
    reserve: Duration,
}

impl Schedule {
    pub fn new(config: &Config) -> Schedule {
        let timeout = config.http.shutdown_timeout;
        let backup = config.services.auto_backup.is_some().then_some(BACKUP_TIME);
        let leave = config.raft.cluster_remove_shutdown.then_some(LEAVE_TIME_MAX);
        let brief = Schedule {
            delay: Duration::ZERO,
            delay_ends: Instant::now(),
            timeout,
            transaction_time: timeout.min(BRIEF_TRANSACTION_TIME),
            handshake_wait_ms: 0,
            linger: Duration::from_millis(20),
            reserve: backup.into_iter().chain(leave).sum(),
        };
        let Some(delay) = config.shutdown_delay else { return brief };
        Schedule {
            delay,
            delay_ends: brief.delay_ends + delay,
            transaction_time: timeout,
            handshake_wait_ms: 200,
            linger: timeout,
            ..brief
        }
    }

    pub fn port_closes(&self) -> Instant {
        self.delay_ends + self.transaction_time
    }

    pub fn transactions_end(&self) -> Instant {
        self.port_closes() + self.transaction_time
    }

    /// Whether the stop should fit into [`KILL_TIME`]. Longer times show a patient supervisor.
    pub fn is_hurried(&self) -> bool {
        self.delay.is_zero() && self.timeout <= KILL_TIME
    }

    /// Whether requests that have no leader must be given up to end before [`KILL_TIME`].
    pub fn is_kill_near(&self) -> bool {
        self.is_hurried()
            && self.reserve.is_zero()
            && self.delay_ends.elapsed() >= KILL_TIME - 2 * MARGIN
    }

    /// After a second signal, stopping peers get only the time of a stop without a delay.
    pub fn brief_peer_wait(&self) -> Duration {
        2 * BRIEF_TRANSACTION_TIME + MARGIN
    }

    pub fn queue_time(&self) -> Duration {
        self.timeout + LEADER_WAIT
    }

    /// The end of all waits for clients, also for those of other members.
    pub fn work_ends(&self) -> Instant {
        self.transactions_end() + self.queue_time()
    }

    /// The process ends by then. With default flags and backups, that is 60 s after a delay.
    pub fn deadline(&self) -> Instant {
        self.work_ends() + self.reserve + MARGIN
    }
}
