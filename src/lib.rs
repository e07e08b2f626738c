//! Ferrolite: SQLite, replicated with Raft and served over HTTP.
//!
//! **The interface to build on is the HTTP API and the command line**, which `docs/` describes.
//! This crate is the inside of the program. The items that a release has made public keep working,
//! but no new ones are added, and old names live on as aliases in the private module `released`.
//!
//! # Modules, from the highest to the lowest
//!
//! A module names only modules below it. `tests/project/tidy.rs` checks this.
//!
//! | module | what it does |
//! |---|---|
//! | [`cli`] | the commands of the program: `serve`, `shell`, `restore`, `bench` and the others |
//! | [`server`] | opens the data directory, builds every part, starts and stops every thread |
//! | [`http`] | the HTTP API: `engine` (sockets), `front`, `router`, `handlers/` (one file for each endpoint) |
//! | [`cluster`] | membership: how a cluster is formed, how nodes find each other (`disco`), join and leave |
//! | `edge` | edge replicas: what a source serves to them, and the thread that follows one |
//! | [`tabular`] | reads CSV, JSON and workbooks into a table, for the shell and the API |
//! | [`changes`] | the change stream, for clients and for a webhook (`cdc`) |
//! | [`backup`] | periodic and continuous backups, their destinations, restores, point-in-time recovery; `lineage` chooses a backup |
//! | [`coordinator`] | the service layer: decides which node serves a request, and answers other nodes |
//! | [`node`] | one replica: the state machines `consensus` and `applier`, and their threads. `node::handle` is the way in |
//! | `activity` | the registry of running reads, writes and transactions |
//! | [`json`] | results and changes as JSON |
//! | [`db`] | SQLite: applies log entries, reads, makes backups. No other module names rusqlite |
//! | [`otlp`] | sends metrics to an OpenTelemetry collector |
//! | [`client`] | requests to other HTTP services |
//! | [`net`] | connections between nodes |
//! | [`auth`] | the credentials file, and who may do what |
//! | [`command`] | log entries and their results, as plain data and as bytes |
//! | [`config`] | flags, and what the commands of the program share |
//! | [`tls`] | TLS and mTLS: certificates, and the key of a cluster |
//! | [`telemetry`] | log lines, the table of alarms, metrics, counters |
//! | [`text`] | times, durations and sizes as text; files in any encoding |
//! | [`sys`] | memory, disk, threads, random numbers, small durable files |
//!
//! The crate `raft` holds the consensus algorithm and its log files. It knows nothing of SQL,
//! threads or sockets. The decisions of `cluster`, `coordinator` and `node` are state machines of
//! the same kind, so that the tests of `sim` can run whole clusters in virtual time.
//!
//! # A write in short
//!
//! `http` passes it to `coordinator::write`, which proposes it here or forwards it to the leader.
//! `node::consensus` has it written to the logs of a quorum, and hands it to `node::applier`, which
//! runs it in SQLite and answers. No HTTP worker waits meanwhile.
//!
//! `docs/design.md` follows it step by step. It also describes the way of reads, backups and loads,
//! all threads and channels, and which thread may wait for which.
//!
//! # What is missing on purpose
//!
//! - There is no async runtime.
//! - `unsafe` is only in `db`, and around single calls of the C library.
//! - The raft crate reads no clock and no random numbers. It starts no thread.
//! - There is no second copy of the database on disk.
//! - SQL text is never rewritten. A failed sync is never tried again.

mod activity;
pub mod auth;
pub mod backup;
pub mod changes;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod command;
pub mod config;
pub mod coordinator;
pub mod db;
mod edge;
pub mod http;
pub mod json;
pub mod net;
pub mod node;
pub mod otlp;
mod released;
#[cfg(test)]
#[path = "../tests/support/rng.rs"]
mod rng;
pub mod server;
#[cfg(test)]
mod sim;
pub mod sys;
pub mod tabular;
pub mod telemetry;
pub mod text;
pub mod tls;

#[doc(hidden)]
pub use released::root::*;
