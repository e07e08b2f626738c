//! SQLite as a replicated state machine. `build.rs` compiles SQLite with our options and patch.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`db::Writer`] applies log entries, and [`db::Readers`] runs reads beside it.
//!
//! | module, from the highest | what it does |
//! |---|---|
//! | [`json`] | results and changes as JSON |
//! | [`db`] | SQLite: applies log entries, reads, makes backups |
//!
//! # Invariants
//!
//! - What an entry does depends only on the database and the entry, which carries its time and its
//!   seed. An entry of an older feature level replays as it did then.
//! - The applied index is committed together with the changes of its entry.
//! - No other crate of the program depends on rusqlite.
//!
//! # Formats
//!
//! Paths are below `db`.
//!
//! - `own_table::record`: the table `sqlite_ferrolite`. Its version is the feature level plus 1,
//!   and also covers the settings, the result digest, the parts of a load, reserved rowids and the
//!   progress of a request. A node converts version 1 when it starts.
//! - `own_table::lost_indexes`: no version. Releases up to 0.4.0 ignore it.
//! - `apply::request_ids`, `apply::client_keys`, `hash` and `backup::options`: version 1.
//! - `sqlite::checksums::side_file`: `db.sqlite-sums`, version 1. A file of another version is
//!   replaced.
//! - `transfer::progress`: version 2. `transfer::delta` needs the feature bit `DELTA`.
//!
//! # Code that belongs to a feature level
//!
//! - Level 4: the first set of `builtins`, with the steps and the memory that they charge, and the
//!   version of `regex-lite`.
//! - Level 5: the steps that `sqlite/additions.c` charges, and the thresholds in
//!   `apply::supervision`.
//! - Level 6: the second set of `builtins` and the version of `jiff`, the hashes of
//!   `sqlite/written.c`, and the sizes of large transactions in `sqlite::disk_space` and
//!   `apply::large`.
//!
//! The changes of `sqlite/sqlite3.patch` do nothing until a connection switches them on, so earlier
//! levels replay as they did. Later versions of SQLite correct FTS5's `secure-delete` themselves,
//! so they need the old behaviour back below level 6.
//!
//! # What could make replicas differ
//!
//! `apply::schema` has the rules for the schema in memory and for virtual tables. The others are:
//!
//! - A cached statement is used only under the policy and the PRAGMAs with which it was compiled.
//! - The random numbers of a statement depend on its position, which counts statements that do not
//!   compile. Random rowids come from those numbers, and generated column names from the position.
//! - A request may crash between two commits. So each records the counters, the PRAGMAs and the
//!   changed pages of temporary tables.
//! - The authorizer keeps what describes the node out of writes. A response with such rows is not
//!   stored.
//! - The applier does not limit the steps or bytes of a commit, because failing there would
//!   overturn the leader's decision. The overlay has kept the limits.
//!
//! The digests that validate a transaction cover only the data. They leave out results that
//! describe the node, `sqlite_master.rootpage`, and the suffixes of duplicate column names. The
//! result digest leaves out error texts, returned rows and undone statements, which may differ
//! between sound replicas.

pub mod db;
pub mod json;
mod released;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
