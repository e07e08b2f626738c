//! The HTTP API, Hrana and the web console.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`http::engine::Engine`] owns the sockets and hands each request to [`http::front::Front`],
//! which finds its handler in [`http::router`].
//!
//! # Invariants
//!
//! - The front checks the permissions of a route before its handler runs.
//! - No worker waits for the log or for another node. A handler passes a callback that responds.
//! - `docs/openapi.json` describes exactly the routes of the router.

pub mod http;
mod released;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;

use ferrolite_base::{auth, command, config, sys, telemetry, text, tls};
use ferrolite_import::tabular;
use ferrolite_replica::{cluster, coordinator, node};
use ferrolite_services::{changes, edge};
use ferrolite_sql::{db, json};
use ferrolite_transport::net;
