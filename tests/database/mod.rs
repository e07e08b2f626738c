//! SQLite in a node: reads, extensions, maintenance, and equal results on every replica.

mod determinism;
mod extensions;
mod maintenance;
mod poison;
mod read_costs;
mod reads;
mod replay;
mod temporary;
mod wal_growth;
