//! Voluntary transfers of the Raft leadership. `priority` decides when a voter with a higher
//! `-raft-leader-priority` should lead. `hand_over` transfers between transactions, or at shutdown.

pub(super) mod hand_over;
pub(super) mod priority;
