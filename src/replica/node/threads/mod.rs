//! The threads that drive the state machines of a node, and the channels between them.

pub mod applier_thread;
pub(super) mod early_apply;
pub mod inbox;
pub mod outbox;
pub mod raft_thread;
pub mod spawn;
#[cfg(test)]
mod tests;
pub(crate) mod validator;
pub mod wal_thread;
