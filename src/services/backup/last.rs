//! The last backup, when a stop ends the cluster. Otherwise the next leader goes on with the
//! schedule, and a rolling restart makes no backups.

use super::error::BackupError;
use super::task;
use crossbeam_channel::select;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::coordinator::backup::backup_now::LastQuorum;
use ferrolite_replica::node::NodeHandle;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Less than the time that Kubernetes and systemd give a stop.
pub const TIME_MAX: Duration = Duration::from_secs(20);
/// A destination that does not respond must not hold up the stop until Docker kills it, at 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(6);
/// An election may take so long. The rest of the time is for asking the destination.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(17);
/// For so long one leader is asked again, or a quorum may be missing.
const RETRY_TIME: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Asks the destination for the last entry that it has of a cluster.
type Stored = Box<dyn Fn(&str) -> Result<Option<u64>, BackupError> + Send>;

pub struct LastBackup {
    pub(super) stored: Stored,
    /// Ends all requests to the destination.
    pub(super) cancel: Cancel,
    pub(super) is_continuous: bool,
}

impl LastBackup {
    /// Call it when this node takes no more writes, and still takes part in Raft. A failed attempt
    /// is not repeated after `retry_until`.
    pub fn make(self, coordinator: &Arc<Coordinator>, node: NodeHandle, retry_until: Instant) {
        let coordinator = Arc::clone(coordinator);
        let cancel = self.cancel.clone();
        let started =
            task::spawn("backup-last", move || self.run(&coordinator, &node, retry_until));
        let made = started.map_err(|error| error.to_string()).and_then(|ended| {
            select! {
                recv(ended) -> made => made.map_err(|error| error.to_string())?,
                recv(cancel.closed()) -> _ => {
                    Err(format!("the destination was silent for {SILENCE_MAX:?}"))
                }
                default(TIME_MAX) => Err(format!("it is not finished after {TIME_MAX:?}")),
            }
        });
        if let Err(why) = made {
            log::error!(
                target: "uploader",
                "the last backup could not be made, so the newest writes may be only in the data directories: {why}"
            );
        }
    }

    fn run(
        &self,
        coordinator: &Coordinator,
        node: &NodeHandle,
        retry_until: Instant,
    ) -> Result<(), String> {
        let began = Instant::now();
        let Some(mut quorum) = LastQuorum::find(coordinator) else { return Ok(()) };
        log::info!(target: "uploader", "this stop ends the cluster: making a last backup");
        self.cancel.cancel_on_silence(SILENCE_MAX);
        let mut term = node.term();
        let mut elected = began;
        loop {
            let left = TIME_MAX.saturating_sub(began.elapsed());
            let made = match self.is_continuous && node.is_leader() {
                true => coordinator.demand_last_entries(left),
                false => coordinator.demand_last_backup(left).map(drop),
            };
            let Err(error) = made else { return Ok(()) };
            let is_reachable = quorum.is_reachable();
            if is_reachable && (!quorum.has_leader() || node.term() != term) {
                term = node.term();
                elected = Instant::now();
            }
            let gives_up = node.members().len() == 1
                || elected.elapsed() >= RETRY_TIME
                || began.elapsed() >= ELECTION_TIME_MAX
                || Instant::now() >= retry_until;
            // This replica may lack the newest writes, and the leader needs it for its quorum. So
            // its own state counts only when no leader can answer any more.
            if (gives_up || !is_reachable) && self.has_all_writes_of(node) {
                return Ok(());
            }
            if gives_up {
                return Err(error.to_string());
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// Asks the destination, because the other nodes may have made the backup and stopped.
    fn has_all_writes_of(&self, node: &NodeHandle) -> bool {
        let changed = node.shared().applier.changed_index.load(Ordering::Acquire);
        let cluster = node.shared().facts.cluster.to_string();
        changed == 0 || (self.stored)(&cluster).is_ok_and(|it| it >= Some(changed))
    }
}
