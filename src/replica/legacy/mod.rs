//! What only the results of old feature levels need.

pub(crate) mod temporary_tables;
