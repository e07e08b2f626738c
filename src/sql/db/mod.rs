//! SQLite: the only place that names rusqlite.
//!
//! | module | what it does |
//! |---|---|
//! | `writer` | the one connection that writes: the interface for the applier thread |
//! | `apply` | applies log entries; its `mod.rs` explains the flow |
//! | `applying` | the statement that is being applied, and whether a long one may commit |
//! | `shortage` | what the writer does when the disk has no room for a write |
//! | `read` | the pool of read-only connections for clients' reads |
//! | `session` | the private overlays on which open transactions run |
//! | `spill` | the memory budget of those transactions, and the file to which they spill |
//! | [`changes`] | reads the list of what has changed |
//! | `policy` | what clients' SQL may do, and what keeps its results equal on all nodes |
//! | `builtins` | SQL functions that SQLite lacks: vectors, `REGEXP`, time zones, hashes, statistics |
//! | [`extensions`] | shared libraries that extend SQLite |
//! | `own_table` | the reserved table: the applied entry, and how the table is hidden from clients |
//! | [`backup`], [`load`] | the database as a file for clients, out and in |
//! | `transfer` | the database as a snapshot for another node, out and in |
//! | [`undo`] | the SQL that takes back the difference between two states |
//! | `checksums` | finds pages that the disk has damaged |
//! | [`hash`], `digest`, [`dump`] | comparing the databases of nodes |
//! | [`tables`] | sets of tables, and when they were last written |
//! | [`sqlite`] | a safe layer over SQLite's C interface |
//!
//! `writer` uses `apply`, which uses `policy` and `own_table`, and all of them use `sqlite`. `load`
//! and `transfer` use the writer.

mod apply;
pub mod applying;
pub mod backup;
mod bind;
pub mod build;
mod builtins;
pub(crate) mod change_cursor;
pub mod changes;
#[cfg(test)]
mod changes_tests;
pub mod checksums;
pub mod digest;
mod disk;
pub mod dump;
pub mod extensions;
mod fatal;
mod growth;
pub mod hash;
pub mod limits;
pub mod load;
mod own_table;
pub mod policy;
pub mod quote;
mod read;
pub mod session;
mod shortage;
pub mod slow;
mod snapshot;
pub mod spill;
pub mod split;
pub mod sqlite;
pub(crate) mod status;
mod structure;
pub mod syntax;
mod table_info;
pub mod tables;
pub mod tokens;
pub mod transfer;
pub mod undo;
pub mod version;
mod wal_damage;
mod writer;

#[doc(hidden)]
pub use crate::released::*;
pub use apply::assigned_rowids::AssignedRowids;
pub use apply::client_keys::KeyRetention;
pub use apply::item::Item;
pub use apply::large::TEXT_NO_SPACE;
pub(crate) use apply::statement::{TEXT_MEMORY, TEXT_TOO_LARGE};
pub use apply::supervision::Supervised;
pub use fatal::Fatal;
pub use ferrolite_base::command::Outcome;
pub use growth::{begins_with_vacuum, may_grow, statements_may_grow};
pub use hash::{HashSource, LogicalHash};
pub use own_table::extensions::InForce;
pub use own_table::record::skipped_max;
pub use policy::grants::{Restriction, is_refusal};
pub use policy::pragma::is_disallowed_pragma;
pub use read::pool::{LongRead, ReadError, ReaderOptions, Readers};
pub use read::reader::TEXT_READ_CANCELLED;
pub(crate) use read::reader::TEXT_READ_MEMORY;
pub use shortage::SpaceShortage;
pub use snapshot::{check_integrity, check_pages, last_write};
pub use sqlite::disk_space::DiskSpace;
pub use sqlite::pace;
pub use status::{DbStatus, FileSpace};
pub use structure::check_structure;
pub use transfer::delta;
pub use transfer::reader::{SnapshotHeader, SnapshotReader};
pub use transfer::writer::{Incoming, SnapshotWriter};
pub use writer::{AppliedState, Writer, WriterOptions};

#[cfg(test)]
mod applying_tests;
#[cfg(test)]
mod checkpoints_tests;
#[cfg(test)]
mod checksums_tests;
#[cfg(test)]
mod exactness_tests;
#[cfg(test)]
mod grants_tests;
#[cfg(test)]
mod hash_tests;
#[cfg(test)]
mod shared_cache_tests;
#[cfg(test)]
mod tables_tests;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(test)]
mod wal_squashing_tests;
