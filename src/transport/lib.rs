//! Connections to other nodes and to outside HTTP services.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`net::Net`] owns the sockets between nodes, and [`net::NetHandle`] sends through them.
//! [`client::Client`] makes HTTP requests.
//!
//! | module, from the highest | what it does |
//! |---|---|
//! | [`otlp`] | sends metrics to an OpenTelemetry collector |
//! | [`client`] | requests to other HTTP services |
//! | [`net`] | connections between nodes |
//!
//! # Invariants
//!
//! - It knows neither SQLite nor the state of a replica. Higher crates implement its traits.
//! - Frames and queues have limits, so a slow or faulty peer cannot exhaust the memory.
//! - Nodes of different releases understand each other: see `docs/formats.md`.

pub mod client;
pub mod net;
pub mod otlp;
mod released;

use ferrolite_base::{auth, command, config, sys, telemetry, text, tls};
