//! Finds damage in a database file, and differences between the databases of replicas.
//!
//! - Damage: `checksums` reports on page checksums, `structure` runs SQLite's integrity check, and
//!   `wal_damage` deals with a damaged `-wal` file.
//! - Differences: `hash` and `dump` cover the whole content, `digest` cheaply summarises the
//!   results of writes, and `expected` compares an edge replica's digests with its source's.

pub mod checksums;
pub mod digest;
#[cfg(any(test, feature = "testing"))]
pub mod dump;
pub(crate) mod expected;
pub mod hash;
pub(crate) mod structure;
pub(crate) mod wal_damage;

/// Limits SQLite's checks to what is stored. A row may violate a CHECK, or a constraint of a
/// virtual column, only because another version of SQLite has accepted it.
pub(crate) const IGNORE_CONSTRAINTS: &str = "PRAGMA ignore_check_constraints = ON";
