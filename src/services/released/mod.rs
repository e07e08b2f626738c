//! Old names and signatures that releases offered. New code does not use them.

pub(crate) mod backup;
mod changes;
pub(crate) mod settings;
