//! What a stop that ends the quorum needs for its last backup, whichever kind of backups is on.

use super::error::BackupError;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_replica::coordinator::{Coordinator, Error};
use ferrolite_replica::node::NodeHandle;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Asks the destination for the last entry that it has of a cluster.
type Stored = Box<dyn Fn(&str) -> Result<Option<u64>, BackupError> + Send>;

pub struct LastBackup {
    pub(super) stored: Stored,
    /// Ends all requests to the destination.
    pub cancel: Cancel,
    pub(super) is_continuous: bool,
}

impl LastBackup {
    /// Has the leader make one attempt. Blocks.
    pub fn demand(
        &self,
        coordinator: &Coordinator,
        node: &NodeHandle,
        timeout: Duration,
    ) -> Result<(), Error> {
        match self.is_continuous && node.is_leader() {
            true => coordinator.demand_last_entries(timeout),
            false => coordinator.demand_last_backup(timeout).map(drop),
        }
    }

    /// Asks the destination, because the other nodes may have made the backup and stopped.
    pub fn has_all_writes_of(&self, node: &NodeHandle) -> bool {
        let changed = node.shared().applier.changed_index.load(Ordering::Acquire);
        let cluster = node.shared().facts.cluster.to_string();
        changed == 0 || (self.stored)(&cluster).is_ok_and(|it| it >= Some(changed))
    }
}
