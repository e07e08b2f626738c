//! Reads of clients: a pool of read-only connections.

pub mod policy;
pub mod pool;
pub mod reader;
mod sources;
mod step;
pub mod unlisted;
