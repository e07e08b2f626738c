//! SQLite as a replicated state machine.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`Writer`] applies log entries, and [`Readers`] runs reads beside it.
//!
//! | module | what it does |
//! |---|---|
//! | `writer` | the one connection that writes: the interface for the applier thread |
//! | `apply` | applies log entries; its `mod.rs` explains the flow |
//! | `read` | the pool of read-only connections for clients' reads |
//! | `session` | the private overlays on which open transactions run |
//! | [`space`] | disk space: which writes need it, and what happens without it |
//! | [`integrity`] | finds damaged pages, and compares the databases of replicas |
//! | [`monitor`] | the running statement and whether a long one may commit; slow SQL; the status |
//! | [`changes`] | reads the list of what has changed, and when each table was last written |
//! | `policy` | what clients' SQL may do, and what keeps its results equal on all nodes |
//! | `builtins` | SQL functions that SQLite lacks: vectors, `REGEXP`, time zones, hashes, statistics |
//! | [`extensions`] | shared libraries that extend SQLite |
//! | `own_table` | the reserved table: the applied entry, and how the table is hidden from clients |
//! | [`backup`], [`load`] | the database as a file for clients, out and in |
//! | `transfer` | the database as a snapshot for another node, out and in |
//! | [`undo`] | the SQL that reverts the difference between two states |
//! | [`json`] | results and changes as JSON |
//! | [`language`] | SQL as text: tokens, statements, quoting, placeholders |
//! | `stale_indexes` | indexes that another version of SQLite has computed differently |
//! | `statement_cache` | prepared statements by their text |
//!
//! `writer` uses `apply`, which uses `policy` and `own_table`, and all of them use the crate
//! `ferrolite_sqlite`, which comments call `sqlite`. `load` and `transfer` use the writer.
//!
//! An *entry* is a record of the Raft log. An *overlay* is a private copy-on-write view of a
//! snapshot. A *feature level* is the cluster-wide version of the rules for applying entries.
//!
//! # Invariants
//!
//! - What an entry does depends only on the database and the entry, which carries its time and its
//!   seed. An entry of an older feature level replays as it did then.
//! - The applied index is committed together with the changes of its entry.
//!
//! # Formats
//!
//! - `own_table::record`: the table `sqlite_ferrolite`. Its version is the feature level plus 1,
//!   and also covers the settings, the result digest, the parts of a load, reserved rowids and the
//!   progress of a request. A node converts version 1 when it starts.
//! - `own_table::lost_indexes`: no version. Releases up to 0.4.0 ignore it.
//! - `apply::retries::request_ids`, `apply::retries::client_keys`, `integrity::hash` and
//!   `backup::options`: version 1.
//! - `transfer::progress`: version 2. `transfer::delta` needs the feature bit `DELTA`.
//!
//! # Code that belongs to a feature level
//!
//! - Level 4: the first set of `builtins`, with the steps and the memory that they charge, and the
//!   version of `regex-lite`.
//! - Level 5: the steps that `sqlite/c/additions.c` charges, and the thresholds in
//!   `apply::limits::supervision`.
//! - Level 6: the second set of `builtins` and the version of `jiff`, the hashes of
//!   `sqlite/c/written.c`, and the sizes of large transactions in `sqlite::files::disk_space` and
//!   `apply::limits::large`.
//! - Level 7: the thresholds in `apply::limits::marks`, and the exact sums of the variance
//!   functions.
//! - Level 9: the sizes in `ResponseLimit`, the search in `sqlite/c/own_effects.c`, and the texts
//!   of `command::strict` and `apply::temporary`.
//! - Levels 1 to 9: the patches in `sqlite/patches/3.54/`.
//! - Level 10: the version of SQLite, and the rebuild of indexes in `apply::configure`.
//!
//! Each file in `sqlite/patches/` names its level.
//!
//! # What could make replicas differ
//!
//! `apply::observers::schema` has the rules for the schema in memory and for virtual tables. The
//! others are:
//!
//! - No entry sees what another has left on its thread. `apply::entry_guard` and
//!   `apply::statement::guard` set and restore the state of SQLite's callbacks.
//! - A cached statement is used only under the policy and the PRAGMAs with which it was compiled.
//! - The random numbers of a statement depend on its position, which counts statements that do not
//!   compile. Random rowids come from those numbers, and generated column names from the position.
//! - A node may crash between two commits of one request. So each commit records the counters, the
//!   PRAGMAs and the changed pages of temporary tables.
//! - The authorizer keeps node-specific values out of writes. A response that contains such values
//!   is not stored.
//! - The applier does not limit the steps or bytes of an interactive transaction, because failing
//!   there would overturn the leader's decision to commit. Its overlay has enforced the limits.
//!
//! The digests that validate a transaction cover only the data. They leave out results that
//! describe the node, `sqlite_master.rootpage`, and the suffixes of duplicate column names. The
//! result digest leaves out error texts, returned rows and undone statements, which may differ
//! between sound replicas.

#![forbid(unsafe_code)]

mod apply;
pub mod backup;
pub mod build_check;
mod builtins;
pub mod changes;
pub mod extensions;
mod fatal;
pub mod integrity;
pub mod json;
pub mod language;
pub mod limits;
pub mod load;
pub mod monitor;
mod own_table;
pub mod policy;
mod read;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
pub mod session;
mod snapshot;
pub mod space;
mod stale_indexes;
mod statement_cache;
mod table_info;
pub mod transfer;
pub mod undo;
mod unfit_rows;
mod writer;

pub use apply::item::Item;
pub use apply::limits::large::{NoSpace, TEXT_NO_SPACE};
pub use apply::limits::supervision::{Supervised, lacks_memory};
pub use apply::limits::write_memory::text_outgrows;
pub use apply::loads::load_parts::has_abandoned_load;
pub use apply::request::transactions::TEXT_UNFINISHED;
pub use apply::retries::client_keys::KeyRetention;
pub use apply::retries::key_limit::TEXT_NO_KEYS;
pub use apply::retries::request_ids::has_expired_ids;
pub(crate) use apply::statement::{TEXT_MEMORY, TEXT_TOO_LARGE};
pub use fatal::Fatal;
pub use ferrolite_base::command::Outcome;
pub use ferrolite_sqlite::files::disk_space::{
    DiskSpace, REFUSABLE_BYTES, REFUSABLE_JOURNAL_BYTES,
};
pub use ferrolite_sqlite::pace;
pub use integrity::hash::{HashSource, LogicalHash};
pub use integrity::structure::check_structure;
pub use monitor::status::{DbStatus, FileSpace};
pub use own_table::exists as has_own_table;
pub use own_table::extensions::InForce;
pub use own_table::record::skipped_max;
pub use own_table::settings::peek_settings;
pub use policy::grants::{Restriction, is_refusal};
pub use policy::pragma::is_disallowed_pragma;
pub use read::pool::{LongRead, ReadError, ReaderOptions, Readers};
pub use read::reader::TEXT_READ_CANCELLED;
pub(crate) use read::reader::TEXT_READ_MEMORY;
pub use snapshot::{check_integrity, check_integrity_of_loan, check_pages, last_write};
pub use space::growth::{
    TEXT_USE_BATCHES, announce_delete, announces_delete, deletes_of, frees_space, has_delete,
    is_one_transaction, is_only_vacuum, may_grow, statements_may_grow, steps_may_grow,
};
pub use space::overtaking::Obstacle;
pub use space::shortage::SpaceShortage;
pub use stale_indexes::IndexTrust;
pub use transfer::delta;
pub use transfer::reader::{SnapshotHeader, SnapshotReader};
pub use transfer::writer::{Incoming, SnapshotWriter};
pub use writer::{AppliedState, Writer, WriterOptions};

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
