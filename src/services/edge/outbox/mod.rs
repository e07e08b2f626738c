//! The outbox, in which an edge replica stores writes for its cluster.

pub mod batch;
