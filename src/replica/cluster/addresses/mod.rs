//! Chooses, checks, looks up and publishes the addresses of nodes.

pub mod lan_address;
pub(super) mod lookup;
pub(super) mod probe;
pub(super) mod report;
