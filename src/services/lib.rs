//! What carries the data of a replica elsewhere: backups, the change stream and edge replicas.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`backup::periodic`] and [`backup::continuous`] write and restore backups, [`changes::Hub`]
//! hands out changes, and [`edge`] has both ends of an edge replica's link.
//!
//! | module, from the highest | what it does |
//! |---|---|
//! | [`edge`] | edge replicas: what a source serves to them, and the thread that follows one |
//! | [`changes`] | the change stream, for clients and for a webhook (`cdc`) |
//! | [`backup`] | periodic and continuous backups, their destinations, restores, point-in-time recovery; `lineage` chooses a backup |
//!
//! # Invariants
//!
//! - Only committed entries leave the node.
//! - A backup or an edge replica's directory of any release opens in every later one.
//! - It serves no HTTP itself: the handlers of `ferrolite-api` call it.

pub mod backup;
pub mod changes;
pub mod edge;
mod released;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;

use ferrolite_base::{auth, command, config, sys, telemetry, text, tls};
use ferrolite_replica::{coordinator, node};
use ferrolite_sql::{db, json};
use ferrolite_transport::client;
