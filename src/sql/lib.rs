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

pub mod db;
pub mod json;
mod released;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;

use ferrolite_base::{command, config, sys, telemetry, text, tls};
