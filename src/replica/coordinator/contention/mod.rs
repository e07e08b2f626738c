//! Transactions that get in each other's way: their conflicts, and the locks that they wait for.

pub(super) mod conflicts;
pub(super) mod lock_queue;
pub(super) mod statement_locks;
mod texts;
