//! `ferrolite import`: takes the data of a stopped rqlite node over into a new data directory.
//!
//! 1. `import` is the way in. It chooses which copy of the database to take, and reports it.
//! 2. `data_dir` finds what the files of rqlite hold: the live database and the newest snapshot. It
//!    never writes there. SQLite opens none of these files, because it would make others beside
//!    them. `backup::wal_file` reads a WAL and copies its pages instead.
//! 3. The result is one checked database file in the new directory. The first start of a node
//!    there loads it through the log, as `/boot` does, before anybody is served (`first_start`).
//!
//! The log of rqlite (`raft.db`) is not read.

mod data_dir;
pub mod first_start;
pub mod import;
