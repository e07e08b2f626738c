//! Ferrolite: SQLite, replicated with Raft and served over HTTP.
//!
//! # Modules, from the highest to the lowest
//!
//! A module names only modules below it. `tests/project/tidy.rs` checks this.
//!
//! | module | what it does |
//! |---|---|
//! | [`server`] | builds every part, starts and stops every thread |
//! | [`opening`] | makes a running node from a data directory, whatever has happened to it |
//! | [`mod@bench`] | measures a server from outside: `ferrolite bench` |
//! | [`cdc`] | sends the changes of the database to another service |
//! | [`http`] | the HTTP API: `engine` (sockets), `front`, `router`, `handlers/` (one file for each endpoint), `json/` |
//! | [`shell`] | `ferrolite shell`: a client for people and scripts |
//! | [`tabular`] | reads CSV, JSON and workbooks into a table, for the shell and the API |
//! | [`archive`] | continuous backups: sends the log to another place, and restores any moment |
//! | [`backup`] | automatic backups, and the automatic restore of a new cluster |
//! | [`import`] | takes over the data of a stopped rqlite node |
//! | [`cluster`] | the members: how a cluster is formed, how nodes join and leave |
//! | [`disco`] | finds other nodes: a fixed list, name servers, key-value services |
//! | [`queue`] | queued writes |
//! | [`coordinator`] | the service layer: decides which node serves a request, and answers other nodes |
//! | [`changes`] | hands the changes of the database to those who follow them |
//! | [`node`] | one replica as threads: `raft`, `wal`, `applier`. `node::handle` is the way in |
//! | [`db`] | SQLite: applies log entries, reads, makes backups. No other module names rusqlite |
//! | [`storage`] | places for backups: a directory, or a bucket of a cloud |
//! | [`otlp`] | sends metrics to an OpenTelemetry collector |
//! | [`client`] | requests to other HTTP services |
//! | [`net`] | connections between nodes |
//! | [`auth`] | the credentials file, and who may do what |
//! | [`command`] | log entries and their results, as plain data and as bytes |
//! | [`config`] | the flags |
//! | [`tls`] | encryption: certificates, and the key of a cluster |
//! | [`command_line`] | what the commands of the program share: flags, help and exit statuses |
//! | [`logging`] | log lines |
//! | [`admission`] | bounds the memory for large requests and results |
//! | [`machine`] | memory, disk and thread priority |
//! | [`metrics`] | times and sizes for `/metrics` |
//! | [`durable`], [`vars`], [`text`] | small files that survive a crash, counters of `/debug/vars`, texts as Go writes them |
//! | [`cancel`], [`random`], [`reload`] | the end of waiting, random numbers, files that are read again when they change |
//!
//! The crate `raft` holds the consensus algorithm and its log files. It knows nothing of SQL,
//! threads or sockets, so that a simulator can test it.
//!
//! # A write in short
//!
//! `http` (a worker) -> `coordinator::write` -> `node::handle` => `raft` thread => `wal` thread (on
//! disk) => `raft` thread (committed) => `applier` thread (in SQLite) => `http` (a worker). Here
//! `->` is a function call and `=>` a hand-over to another thread. No worker waits meanwhile.
//!
//! `docs/design.md` describes the way of reads, backups and loads, all threads and channels, and
//! which thread may wait for which.
//!
//! # What is missing on purpose
//!
//! - There is no async runtime.
//! - `unsafe` is only in `db`, and around single calls of the C library.
//! - The raft crate reads no clock and no random numbers. It starts no thread.
//! - There is no second copy of the database on disk.
//! - SQL text is never rewritten. A failed sync is never tried again.

pub mod admission;
pub mod archive;
pub mod auth;
pub mod backup;
pub mod bench;
pub mod cancel;
pub mod cdc;
pub mod changes;
pub mod client;
pub mod cluster;
pub mod command;
pub mod command_line;
pub mod config;
pub mod coordinator;
pub mod db;
pub mod disco;
pub mod durable;
pub mod http;
pub mod import;
pub mod logging;
pub mod machine;
pub mod metrics;
pub mod net;
pub mod node;
pub mod opening;
pub mod otlp;
pub mod queue;
pub mod random;
pub mod reload;
pub mod server;
pub mod shell;
pub mod storage;
pub mod tabular;
pub mod text;
pub mod tls;
pub mod vars;
