//! Old names and signatures of this crate's items, kept so that programs written for earlier
//! releases still compile. New code does not use them.

pub(crate) mod backup;
mod changes;
pub(crate) mod settings;
