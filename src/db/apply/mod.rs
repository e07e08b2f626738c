//! Applies log entries to the database. Applier thread only.
//!
//! Everything here must give the same results on every node, however entries are grouped. So it may
//! depend on the entry and on the database, and on nothing else.
//!
//! # The flow
//!
//! 1. `batch` applies many entries in one transaction.
//! 2. `entry` applies one of them. First it tries inside the transaction of the batch. Some entries
//!    cannot run there: they end the transaction, need none, or must be undone in part. Such an
//!    entry is applied alone, statement by statement. Each statement has a transaction of its own,
//!    which also records how far the entry has come. So a crash in between repeats nothing.
//! 3. `sql_strings` walks through the SQL strings of the entry. It knows what is no ordinary
//!    statement: `transactions` handles BEGIN, COMMIT and savepoints of clients, `pragmas` their
//!    settings, and `dump_catalogue` what `.dump` writes into the catalogue.
//!    `staged_script` hands it the SQL of a large load, and `script_errors` explains its errors.
//!    The steps of a session go through `session_entry` or `commit_entry`, and `session`, instead.
//!    `temporary_objects` judges what they leave behind.
//! 4. `statement` runs one statement, and undoes it where it must be undone.
//! 5. `applier` has the connection to SQLite. It begins and ends all transactions.
//!
//! A module uses those that come later in this list, and not the earlier ones.
//!
//! # Which modules follow transactions
//!
//! `applier` tells every [`observer::Observer`] when an entry begins and ends, and when a
//! transaction or a savepoint begins, ends or is rolled back:
//!
//! | module | keeps |
//! |---|---|
//! | `counters` | what `changes()`, `total_changes()` and `last_insert_rowid()` say |
//! | `rowids` | the tables in which SQLite would choose random rowids |
//! | `sequences` | the high-water marks of reserved rowids |
//! | `partial_results` | how far an entry has come that is applied alone |
//! | `request_ids` | the requests that were applied, so that a repeat is not applied again; those of clients in `client_keys` |
//! | `load_parts` | the parts of a database file or of SQL that is being loaded |
//! | `restored_tables` | virtual tables of a script, until its COMMIT |
//! | `statement_metrics` | the numbers for `/debug/vars` |
//! | `schema` | prepared statements, names of virtual tables, planner statistics |
//! | `changes` | what entries change, for clients that follow the changes |
//! | `written_tables` | which tables were written, for queries that are watched |
//! | `checkpoints` | the size of the WAL |
//!
//! Between transactions, `wal_squashing` keeps most of the WAL away from the disk.

pub mod applier;
mod batch;
mod changed_tables;
pub mod changes;
mod checkpointer;
pub mod checkpoints;
pub(super) mod client_keys;
mod commit_entry;
mod counters;
mod disk_limit;
mod dump_catalogue;
mod entry;
mod entry_changes;
pub mod item;
pub mod load_parts;
mod maintenance;
mod observer;
mod observers;
mod partial_results;
mod pragmas;
pub mod request_ids;
pub(crate) mod reserved_rowids;
mod restored_tables;
mod result;
pub mod rowids;
pub mod run;
mod schema;
mod script_errors;
mod sequences;
pub mod session;
mod session_entry;
mod sql_strings;
mod staged_script;
pub mod statement;
mod statement_metrics;
mod step_budget;
pub(super) mod supervision;
mod temporary_objects;
pub mod transactions;
pub(super) mod wal_squashing;
mod written_tables;

// Details of the schema that SQLite does not handle.
mod added_column;
mod alter_column;
mod drop_table;
mod new_trigger;

#[cfg(test)]
mod request_ids_tests;
