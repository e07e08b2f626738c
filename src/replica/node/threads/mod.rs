//! The threads of a node, which `startup::open` starts with `spawn`. Read `raft_thread` first: it
//! drives consensus, and sends work to `wal_thread` (the Raft log), `applier_thread` (SQLite) and
//! `validator` (conflict checks of transactions). `inbox` and `backlog` carry their messages.
//! `early_apply` lets a sole voter execute entries while the log syncs them.

pub mod applier_thread;
pub mod backlog;
pub(super) mod early_apply;
pub mod inbox;
pub mod raft_thread;
pub mod spawn;
#[cfg(test)]
mod tests;
pub(crate) mod validator;
pub mod wal_thread;
