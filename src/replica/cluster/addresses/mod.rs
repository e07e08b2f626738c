//! The addresses of nodes. `lan_address` chooses this node's own under LAN discovery, and `lookup`
//! finds those of others. `probe` detects an HTTP address that was given to `-join` by mistake.
//! `report` publishes the leader's address in Consul or etcd.

pub mod lan_address;
pub(super) mod lookup;
pub(super) mod probe;
pub(super) mod report;
