//! Extensions of SQLite on real nodes: where they come from, what they may do in writes, and that
//! all nodes of a cluster use the same ones at the same place of the log.

mod agreement;
mod built_in;
mod later;
mod log;
mod sources;
