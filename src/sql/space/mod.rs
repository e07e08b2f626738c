//! Disk space: which writes need it, what the writer does without it, and where open transactions
//! spill. `sqlite::disk_space` counts the bytes, and `apply::large` refuses large transactions.

pub(crate) mod disk;
pub(crate) mod growth;
pub(crate) mod shortage;
pub mod spill;
pub(crate) mod vacuum;
