//! Backups and restores, for the server and the commands. The first two modules are the ways in.
//!
//! - [`periodic`]: a whole SQLite file at intervals
//! - [`continuous`]: base backups and the log, for point-in-time recovery
//! - `lineage`: which cluster owns a destination, and so which backup a restore takes
//! - `existing`: whether a node without data would begin beside backups
//! - `history`: tells the backups of a clone from those of its original
//! - `audit`: whether the destination still has a backup as it was stored
//! - `restore_test`: whether a backup gives the database that it was made of
//! - `room`: whether the disk can spare a second copy
//! - `schedule`: which node makes the next backup of either kind, and when
//! - `last`: the final backup when the whole cluster stops
//! - `destination`: a storage with its encryption keys
//! - `report`: what `/status` and the alarms show of either kind
//! - `age`, `access`: retention, and the check that a destination takes writes
//! - `write_once`: the rule for destinations that lock their objects
//! - `check`, `warnings`: find mistakes in the configuration before a start
//! - `journals`, `wal_file`: read a SQLite file together with its `-wal` or `-journal` file
//! - `encryption`: encrypts and decrypts backups in the age file format
//! - `empty_start`: remembers that `-auto-restore` has restored nothing
//! - `work_dir`, `files`, `task`: temporary directories, file helpers, and background threads
//! - `error`: the error type of these modules
//! - [`storage`]: destinations: a directory, S3, Google Cloud Storage
//! - [`rqlite`]: takes over the data of a stopped rqlite node

pub(crate) mod access;
pub(crate) mod age;
mod audit;
pub mod check;
pub mod continuous;
pub mod destination;
pub mod empty_start;
pub(crate) mod encryption;
pub(crate) mod error;
pub mod existing;
mod files;
pub(crate) mod history;
pub mod journals;
pub mod last;
pub mod lineage;
pub mod periodic;
mod report;
pub(crate) mod restore_test;
mod room;
pub mod rqlite;
pub(crate) mod schedule;
pub mod storage;
mod task;
mod wal_file;
mod warnings;
pub mod work_dir;
mod write_once;
