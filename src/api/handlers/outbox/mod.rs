//! The routes of the outbox, in which an edge replica (a node outside Raft) stores writes for its
//! cluster. `device` accepts them there, `member` receives them in the cluster, and both parse them
//! with `body`. `front` calls both.

pub(crate) mod body;
pub(crate) mod device;
pub(crate) mod member;
