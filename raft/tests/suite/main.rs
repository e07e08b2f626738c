//! The tests of Raft and its log, as one executable. `wal_alloc` counts allocations, so it has its
//! own.

mod contacts;
mod hostile;
mod incarnations;
mod lease;
mod lost_entries;
mod propose_cost;
mod rules;
mod single;
mod solo;
mod wal_crash;
mod wal_damage;
mod wal_io_error;
mod wal_model;
#[path = "../wal_support/mod.rs"]
mod wal_support;
