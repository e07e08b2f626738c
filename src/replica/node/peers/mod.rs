//! The network as the raft thread sees it, and its implementation.

pub mod net_peers;
pub mod raft_peers;
