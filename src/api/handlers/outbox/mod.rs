//! The routes of the outbox, in which an edge replica stores writes for its cluster.

pub(crate) mod body;
pub(crate) mod device;
pub(crate) mod member;
