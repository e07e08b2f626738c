//! Reads of clients: a pool of read-only connections.

mod dependencies;
pub mod policy;
pub mod pool;
pub mod reader;
mod step;
pub mod unlisted;
