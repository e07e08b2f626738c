//! Edge replicas: nodes outside of Raft, which follow a cluster as clients of its HTTP API.
//!
//! Every member and every edge replica is a [`Source`]. It serves the applied log (`log_stream`,
//! from the segments in `segment_cache`) and the pages of its database (`pages`, in the order of
//! `scans`), and knows who follows it (`fleet`, from each one's `report`). On the device, the
//! thread of `follower` asks for both (`upstream`), puts snapshots together (`download`), and hands
//! the results to `node::edge`. `rivals` decides which history it follows, of those that it and
//! `scout` find. `frame` has the bytes on the wire. [`outbox`] carries a device's writes back.
//!
//! A source trusts its followers with nothing. It gives none a thread, keeps no log for them, and
//! holds a read transaction only while it computes, never while it waits.

mod contact;
mod download;
mod encoded;
mod fleet;
mod follower;
mod frame;
mod log_stream;
mod marker;
pub mod outbox;
mod pages;
mod progress;
mod report;
mod rivals;
mod scans;
mod scout;
mod segment_cache;
mod source;
mod upstream;

pub use follower::Follower;
pub use marker::{is_directory, refusal};
pub use report::Report;
pub use scans::ScanPermit;
pub use source::{Frames, Source, Step, Unavailable};
pub use upstream::Upstream;

pub const LOG_PATH: &str = "/db/edge/log";
pub const SNAPSHOT_PATH: &str = "/db/edge/snapshot";
