//! One replica (a node's Raft log and SQLite database), the requests that it serves, and the
//! cluster that it belongs to. The HTTP API and the server build on this crate.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! Requests go to [`coordinator::Coordinator`], which reaches the replica through
//! [`node::NodeHandle`]. [`cluster::Cluster`] forms, joins and leaves a cluster.
//!
//! | module, from the highest | what it does |
//! |---|---|
//! | [`cluster`] | membership: how a cluster is formed, how nodes find each other (`disco`), join and leave |
//! | [`coordinator`] | the service layer: decides which node serves a request, and responds to other nodes |
//! | [`node`] | one replica: the state machines `consensus` and `applier`, and their threads |
//! | [`activity`] | the registry of running reads, writes and transactions |
//!
//! `legacy` has what only the results of old feature levels need.
//!
//! # Invariants
//!
//! - A write is acknowledged only after a quorum has synced it and it has been applied.
//! - Decisions are state machines without clocks, sockets or threads, so the tests of `sim` can run
//!   whole clusters in virtual time.
//! - A failed sync is never tried again.
//!
//! # Formats
//!
//! JSON formats may only gain keys. These files are in the data directory:
//!
//! | file | version | module |
//! |---|---|---|
//! | `raft-wal/*.wal` | 1 | the crate `raft` |
//! | `node-identity`, and its copy | 2; reads 1 | `cluster::identity` |
//! | `other-history`, `outlived` | 1 | `cluster::histories::conflicts` |
//! | `superseded` | 1 | `cluster::histories::superseded` |
//! | `claimed`, `reaped` | JSON | `cluster::recovery::claimed`, `cluster::membership::reaped` |
//! | `raft/peers.json` | as in rqlite | `cluster::recovery::peers_json` |
//! | `last-build` | 1 | `node::upgrade::last_build` |
//! | `backup-origin` | 1, JSON | `node::history::epoch` |
//! | `applying` | 1 | `node::repair::crash_note` |
//! | `quarantine` | 1, also if its last line names none | `node::repair::quarantine` |
//! | `database-hash` | `content_format` in `last-build` | `node::repair::quarantine` |
//! | `set-aside`, `put-back` | none | `node::startup::retire` |
//! | `diverged-*/` | none | `node::repair::diverged_database` |
//! | `snapshot-sender` | none | `node::repair::verify::origin` |
//!
//! These calls between nodes have their own formats. `coordinator::messages` tells apart those that
//! share a kind of call.
//!
//! - `cluster::histories::neighbours`, `coordinator::activity` and
//!   `coordinator::backup::backup_now`
//! - `coordinator::read::delegated_read`, `coordinator::space::free_space`, and the reservation in
//!   `coordinator::session::claim`
//! - `node::repair::verify::watch` and `node::repair::verify::agreement`

#![forbid(unsafe_code)]

pub mod activity;
pub mod cluster;
pub mod coordinator;
mod legacy;
pub mod node;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
#[cfg(test)]
mod sim;
