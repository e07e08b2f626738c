//! Continuous backups, for point-in-time recovery.
//!
//! The state machine is deterministic. So a base backup (a snapshot of the database) and the
//! entries of the log after it give exactly the database that every node had at any later moment.
//!
//! - [`Archive`] starts the thread that sends both to a destination (`backup::storage`).
//! - `list`, `verify`, `restore` and `undo` serve those commands, and `log_listing` serves `log`.
//!
//! Reading order: `name` (the layout of the destination), `segment` (a batch of entries) and
//! `base` with its `staging`, `archiver` (uploads both), `audit` and `idle_watch` (detect lost
//! objects), `inventory` and `timeline` (which backup a restore takes), `catalog` (which objects a
//! moment needs), then `recovery`, `replay` and `data_dir` (rebuild the database). `fingerprint`
//! says which build has applied an entry. `forks`, `fork_detection` and `move_history` find the
//! diverging log of a cluster's clone, raise the alarm, and move its objects away.

mod archiver;
mod audit;
mod auto_restore;
mod base;
mod batch_size;
mod calls;
pub mod catalog;
mod checks;
mod clock_regression;
mod data_dir;
pub mod fingerprint;
mod fork_detection;
mod forks;
mod idle_watch;
mod inventory;
mod list;
mod log_listing;
mod move_history;
mod name;
mod output;
mod periodic_backups;
mod progress;
mod recovery;
pub mod replay;
mod report;
mod restore;
mod retention;
mod segment;
mod settings;
mod staging;
mod table;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod timeline;
mod undo;
mod unpack;
mod verify;

use ferrolite_replica::node::threads::applier_thread::now_us;

pub(crate) use archiver::segment_after;
pub use archiver::{Archive, Archiving, serve_log};
pub(crate) use auto_restore::restorable;
pub use auto_restore::{auto_restore, fork_point};
pub use data_dir::refusal;
pub use fingerprint::History;
pub use inventory::RestoreTarget;
pub use list::list;
pub use log_listing::{ArchiveEnd, LoggedWrite, read_log};
pub use move_history::set_aside;
pub(crate) use name::SegmentName;
pub use name::parse_cluster;
pub use output::Output;
pub use progress::Meter;
pub use restore::{RestoreOptions, restore};
pub(crate) use segment::{OBJECT_BYTES_MAX as SEGMENT_BYTES_MAX, Segment};
pub(crate) use settings::Settings;
pub(crate) use timeline::written_timelines;
pub use undo::Undo;
pub use verify::verify;

/// The largest clock skew between machines that counts as normal.
const CLOCK_ERROR_MAX_US: i64 = 600 * 1_000_000;

/// Whether the time of an entry is still to come: the clock of a leader was ahead.
fn is_in_future(time_us: i64) -> bool {
    time_us > now_us().saturating_add(CLOCK_ERROR_MAX_US)
}
