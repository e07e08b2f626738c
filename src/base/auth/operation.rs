//! The operations that a node requests from another node for a user, and the permissions that the
//! user needs for them.

use super::Permission;

/// What one node requests from another for a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Execute,
    Query,
    Request,
    Backup,
    Load,
    RemoveNode,
    StepDown,
    Verify,
    /// Add a voting node to the cluster, or let it wait until a cluster is formed.
    Join,
    /// Add a read replica to the cluster.
    JoinReadOnly,
}

impl Operation {
    /// The permissions that the user needs; all of them.
    pub const fn needs(self) -> &'static [Permission] {
        match self {
            Operation::Execute => &[Permission::Execute],
            Operation::Query => &[Permission::Query],
            Operation::Request => &[Permission::Query, Permission::Execute],
            Operation::Backup => &[Permission::Backup],
            Operation::Load => &[Permission::Load],
            Operation::RemoveNode => &[Permission::Remove],
            Operation::StepDown => &[Permission::LeaderOps],
            Operation::Verify => &[Permission::Snapshot],
            Operation::Join => &[Permission::Join],
            Operation::JoinReadOnly => &[Permission::JoinReadOnly],
        }
    }

    /// The name in the error text that clients get: `remote <name> not authorized`.
    pub const fn name(self) -> &'static str {
        match self {
            Operation::Execute => "Execute",
            Operation::Query => "query",
            Operation::Request => "Request",
            Operation::Backup => "backup",
            Operation::Load => "load",
            Operation::RemoveNode => "remove node",
            Operation::StepDown => "stepdown",
            Operation::Verify => "verify",
            Operation::Join | Operation::JoinReadOnly => "join",
        }
    }
}
