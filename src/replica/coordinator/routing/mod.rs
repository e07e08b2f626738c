//! Brings a request to the node that must serve it, and takes the requests of other nodes.
//!
//! - `leader` is the way in: it serves here, calls the leader, or redirects the client.
//! - `relay` brings a request to the node that holds its transaction.
//! - `inbound` handles the calls of other nodes, and `peers` asks them for their state.
//! - `restart` holds requests during a planned restart, and `leaderless` explains a missing leader.

pub mod inbound;
pub(super) mod leader;
pub(super) mod leaderless;
pub mod peers;
pub mod relay;
pub(super) mod restart;
