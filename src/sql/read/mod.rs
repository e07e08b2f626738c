//! Reads of clients: a pool of read-only connections.

pub mod catalogue_overlay;
mod dependencies;
pub mod policy;
pub mod pool;
pub mod reader;
pub mod slow_reads;
mod step;
