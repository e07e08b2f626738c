//! Finds damage in a database file, and differences between the databases of replicas.

pub mod checksums;
pub mod digest;
pub mod dump;
pub(crate) mod expected;
pub mod hash;
pub(crate) mod structure;
pub(crate) mod wal_damage;
