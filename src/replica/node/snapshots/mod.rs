//! Snapshots of the database: those that this node holds or backs up, and those that it receives.

pub mod backup;
pub mod local_snapshot;
pub mod pins;
pub mod snapshot_in;
