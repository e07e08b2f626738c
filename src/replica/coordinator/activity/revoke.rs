//! Cancels what runs for users who have lost the permission for it.

use super::{cancel, refs_of};
use crate::activity::{Kind, Target};
use crate::coordinator::Coordinator;
use ferrolite_base::auth::Operation;
use std::time::Duration;

/// What is younger will probably end by itself, and is not worth a check.
const AGE_MIN: Duration = Duration::from_secs(1);

impl Coordinator {
    /// Cancels reads and transactions, and on the leader the write that is being applied.
    pub fn cancel_revoked(&self) {
        let Ok(node) = self.replica.node() else { return };
        let registry = &node.shared().activity;
        for open in registry.older_than(AGE_MIN) {
            let lost = |operation| self.permissions.has_revoked(&open.callers, operation);
            match open.kind {
                Kind::Validation | Kind::Committing => {}
                // It may be the node's own. A client's ends with its connection.
                Kind::Read | Kind::Write | Kind::Forwarded
                    if open.callers.as_slice().is_empty() => {}
                Kind::Read if !lost(Operation::Query) => {}
                Kind::Write | Kind::Forwarded => {
                    let running = node.shared().applying.current().filter(|_| node.is_leader());
                    let refs = running.as_ref().map(refs_of).unwrap_or_default();
                    if let Some(name) = open.write.as_ref().map(|write| write.name())
                        && refs.iter().any(|applied| applied.name() == name)
                        && lost(Operation::Execute)
                        && lost(Operation::Load)
                    {
                        self.cancellers.run(move |it| cancel::cancel_applying(it, &name), drop);
                    }
                }
                Kind::Read => drop(registry.cancel(Target::Serial(open.serial))),
                _ if lost(Operation::Execute) && (open.has_lock || lost(Operation::Query)) => {
                    registry.cancel(Target::Serial(open.serial));
                }
                _ => {}
            }
        }
    }
}
