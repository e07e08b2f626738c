//! Old names and signatures that releases offered. New code does not use them.

pub(crate) mod cluster;
pub(crate) mod coordinator;
pub(crate) mod node;
