//! Brings a request to the node that must serve it, and takes the requests of other nodes.

pub mod inbound;
pub(super) mod leader;
pub(super) mod leaderless;
pub mod peers;
pub mod relay;
pub(super) mod restart;
