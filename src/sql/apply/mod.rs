//! Applies log entries to the database. The way in is `group::apply_batch`, which the `Writer`
//! calls on the applier thread.
//!
//! Everything here must give the same results on every node, however entries are grouped. So a
//! result may depend on the entry and on the database, and on nothing else.
//!
//! # Terms
//!
//! - A *group* is a run of entries that share one SQLite transaction. An entry that is applied
//!   *alone* has one or more transactions to itself.
//! - A *request* is a list of SQL strings. A *session* acts as one SQLite connection of a client.
//! - An *overlay* is a private view of the database, on which an open transaction runs.
//! - The *feature level* is the version of the rules by which the cluster applies entries.
//! - The *reserved table*, `sqlite_ferrolite`, holds our own records and is hidden from clients.
//!
//! # The flow
//!
//! 1. `group` applies many entries in one transaction.
//! 2. `entry` applies one of them. First it tries inside the transaction of the group. Some entries
//!    cannot run there: they change the schema, end the transaction, need none, or must be undone
//!    in part. Such an entry is applied alone.
//! 3. Two front ends walk through its SQL. `request` commits statement by statement if the entry is
//!    alone. `session` runs all steps in one transaction, here and on overlays.
//! 4. `statement` is the core that both share. It says what happens when a statement fails.
//! 5. `applier` has the connection to SQLite. It begins and ends all transactions.
//!    `key_choice` switches its foreign keys.
//! 6. `rules` has what differs between feature levels, and `legacy` what only old ones need.
//!
//! A module uses those that come later in this list, and not the earlier ones. The other folders
//! group what these use by topic, such as `limits`, `retries` and `rowids`.
//!
//! # Who owns the state of the thread
//!
//! SQLite's callbacks read thread-local variables. `entry_guard` sets and restores those of an
//! entry, and `statement::guard` those of a statement. What describes the database belongs to the
//! `applier`, which lends it to the thread. `tests/project/thread_locals.rs` lists every variable.
//!
//! # Which modules follow transactions
//!
//! `applier` tells every [`observer::Observer`] when an entry begins and ends, and when a
//! transaction or a savepoint begins, ends or is rolled back:
//!
//! | module | keeps |
//! |---|---|
//! | `counters` | what `changes()`, `total_changes()` and `last_insert_rowid()` say |
//! | `legacy::rowids` | the tables in which SQLite would choose random rowids, up to feature level 4 |
//! | `sequences` | the high-water marks of reserved rowids |
//! | `partial_results` | how far an entry has come that is applied alone |
//! | `request_ids` | the requests that were applied, so that a repeat is not applied again; those of clients in `client_keys`, those of devices in `outbox` |
//! | `load_parts` | the parts of a database file or of SQL that is being loaded |
//! | `restored_tables` | virtual tables of a script, until its COMMIT |
//! | `statement_metrics` | the numbers for `/debug/vars` |
//! | `schema` | prepared statements, names of virtual tables, planner statistics |
//! | `changes` | what entries change, for clients that follow the changes |
//! | `written_tables` | which tables were written, for queries that are watched |
//! | `row_journal` | the rows that a replay writes, for `undo` |
//! | `checkpoints` | the size of the WAL |
//!
//! Between transactions, `wal_squashing` keeps most of the WAL away from the disk.

pub mod applier;
pub mod changes;
pub mod checkpoints;
pub(crate) mod configure;
pub(crate) mod entry;
pub(super) mod entry_guard;
pub(crate) mod group;
pub mod item;
mod key_choice;
pub mod legacy;
pub(crate) mod limits;
pub mod loads;
mod long_entry;
mod maintenance;
mod observers;
pub(crate) mod request;
mod result;
pub mod retries;
pub mod rowids;
pub(crate) mod rules;
pub mod session;
pub mod statement;
mod temporary;
