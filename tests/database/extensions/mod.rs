//! Extensions of SQLite on real nodes: what they may do in writes, and their place in the log.

mod built_in;
mod later;
mod log;
