//! One replica, the requests that it serves, and the cluster that it belongs to.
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
//! | [`coordinator`] | the service layer: decides which node serves a request, and answers other nodes |
//! | [`node`] | one replica: the state machines `consensus` and `applier`, and their threads |
//! | [`activity`] | the registry of running reads, writes and transactions |
//!
//! # Invariants
//!
//! - A write is acknowledged only after a quorum has synced it and it has been applied.
//! - Decisions are state machines without clocks, sockets or threads, so the tests of `sim` can run
//!   whole clusters in virtual time.
//! - A failed sync is never tried again.

pub mod activity;
pub mod cluster;
pub mod coordinator;
pub mod node;
mod released;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
#[cfg(test)]
mod sim;

use ferrolite_base::{auth, command, config, sys, telemetry, text, tls};
use ferrolite_sql::db;
use ferrolite_transport::{client, net};
