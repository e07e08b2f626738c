//! What can end or refuse a write that SQLite would run: its VM steps, its disk space, its memory,
//! and a decision of the leader.

pub(super) mod disk_limit;
pub(crate) mod large;
pub(super) mod marks;
pub(super) mod step_budget;
pub(crate) mod supervision;
pub(crate) mod write_memory;
