//! Reads of clients: a pool of read-only connections.

pub mod pool;
pub mod reader;
pub mod rules;
mod sources;
mod step;
pub mod unlisted;
