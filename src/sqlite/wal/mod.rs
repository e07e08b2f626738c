//! SQLite's write-ahead log, which this crate also reads and rewrites without SQLite.

pub mod checkpoint_throttle;
pub mod header;
pub(super) mod index;
pub mod squash;
