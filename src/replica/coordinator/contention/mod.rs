//! Helps `session` to avoid conflicts between transactions. `conflicts` finds the statements that
//! often conflict, by hashes from `texts`, and `shape_locks` those that do so with any values.
//! `statement_locks` lets transactions take turns at those statements. `lock_queue` raises an alarm
//! if transactions keep queueing for the write lock.

pub(super) mod conflicts;
pub(super) mod lock_queue;
mod shape_locks;
pub(super) mod statement_locks;
pub(super) mod texts;
