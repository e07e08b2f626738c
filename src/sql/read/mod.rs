//! Runs clients' reads on this node's database, beside the writer and without the Raft log.
//!
//! The way in is `pool::Readers`, which lends read-only connections (`reader`). `policy` limits
//! their SQL, `catalogue_overlay` hides the reserved table, and `slow_reads` lets the WAL
//! restart. `dependencies` finds a query's tables, and `step` collects a result for a session.

pub mod catalogue_overlay;
mod dependencies;
mod footprint;
pub mod policy;
pub mod pool;
pub mod reader;
pub mod slow_reads;
mod step;
