//! Old names and signatures that releases offered. New code does not use them.

pub(crate) mod archive;
pub(crate) mod cli;
pub(crate) mod front;
pub(crate) mod server;
