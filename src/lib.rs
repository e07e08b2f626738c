//! Ferrolite: SQLite, replicated with Raft and served over HTTP.
//!
//! **The interface to build on is the HTTP API and the command line**, which `docs/` describes.
//! This crate holds the program, and exports only [`cli::run`]. No Rust item of the inner crates
//! is a promise.
//!
//! # Crates, from the highest to the lowest
//!
//! A crate uses only crates below it. Each `lib.rs` states its job, its way in and its invariants.
//!
//! | directory | modules | what it does |
//! |---|---|---|
//! | `src` | [`cli`], `server` | the commands of the program; builds every part of a node, starts and stops its threads |
//! | `src/api` | `handlers`, `streams`, `engine` and others | the HTTP API, libSQL's protocol Hrana and the console |
//! | `src/services` | `edge`, `changes`, `backup` | edge replicas, the change stream, backups and restores |
//! | `src/import` | `read`, `plan`, `load` and others | reads CSV, JSON, workbooks and foreign dumps |
//! | `src/replica` | `cluster`, `coordinator`, `node`, `activity` | membership, the routing of requests, one replica; the simulator |
//! | `src/transport` | `otlp`, `client`, `net` | connections to HTTP services and between nodes |
//! | `src/sql` | `apply`, `read`, `session` and others | applies log entries, reads, makes snapshots |
//! | `src/sqlite` | `files`, `checksums`, `overlay` and others | SQLite with our patches, and a safe layer over it |
//! | `src/base` | `auth`, `command`, `config`, `tls`, `telemetry`, `text`, `sys` | users, log entries, flags, the operating system |
//! | `raft` | | the consensus algorithm and its log files, without SQL, threads or sockets |
//!
//! An import names its crate, as in `ferrolite_sql::Writer`. Comments shorten that to `sql`.
//!
//! Only this crate knows the Git commit, so a commit rebuilds no other.
//!
//! # A write in short
//!
//! `api` passes it to `coordinator::write`, which proposes it here or forwards it to the leader.
//! `node::consensus` has it written to the logs of a quorum, and hands it to `node::applier`, which
//! runs it in SQLite and responds. No HTTP worker waits meanwhile.
//!
//! `docs/design.md` follows it step by step, and describes reads, transactions and backups.
//! `server` lists the threads, and `node` says which of them may wait for which.
//!
//! # What is missing on purpose
//!
//! - There is no async runtime.
//! - `unsafe` is only in `sqlite`, and around single calls of the C library.
//! - The raft crate reads no clock and no random numbers. It starts no thread.
//! - There is no second copy of the database on disk.
//! - SQL text is never rewritten. A failed sync is never tried again.

mod build_info;
pub mod cli;
#[cfg(test)]
#[path = "../tests/support/rng.rs"]
mod rng;
mod server;
