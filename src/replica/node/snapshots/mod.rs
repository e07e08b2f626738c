//! Snapshots: consistent views of the whole database. `local_snapshot` holds one open, `backup`
//! makes a backup of one, and `pins` ends them all before the database is replaced. `snapshot_in`
//! receives the leader's snapshot, which `peers::net_peers` sends.

pub mod backup;
pub mod local_snapshot;
pub mod pins;
pub mod snapshot_in;
