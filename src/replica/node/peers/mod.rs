//! How the raft thread sends messages and snapshots to other nodes. `raft_peers` defines the
//! interface, which the simulator implements too, and `net_peers` implements it on real sockets.

pub mod net_peers;
pub mod raft_peers;
