//! Voluntary transfers of the Raft leadership. `priority` decides when a voter with a higher
//! `-raft-leader-priority` should lead. `successor` chooses among the voters, and `hand_over` is
//! the path of every planned transfer.

pub(super) mod hand_over;
pub(super) mod priority;
pub(super) mod successor;
