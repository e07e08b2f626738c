//! Keeps a node working when disk space is short. `growth` tells which writes need space, `disk`
//! checks for it before large operations, and `shortage` handles a write that finds none.
//! `overtaking` tells whether a queued delete may run ahead of writes that wait for space.
//! `holes` gives the space of free pages back.
//!
//! `sqlite::files::disk_space` counts the bytes, and `apply::limits::large` refuses large
//! transactions.

pub(crate) mod disk;
pub(crate) mod growth;
mod holes;
pub(crate) mod overtaking;
pub(crate) mod shortage;
