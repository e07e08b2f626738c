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
//! - This crate knows neither SQLite nor a replica's state. Higher crates implement its traits.
//! - Frames and queues have limits, so a slow or faulty peer cannot exhaust the memory.
//! - Nodes of this release and of the previous one understand each other.
//!
//! # Formats
//!
//! Paths are below `net`. Raft messages (version 2) are in the crate `raft`.
//!
//! - `frame`: version 1.
//! - `handshake`, and with it a full snapshot (`transfer`): version 3. The high byte of its feature
//!   bits is the sender's newest feature level, and `features` lists the others. Every build sends
//!   the fingerprint of release 0.1.0, because later releases compare it.
//! - `builds`: JSON that may only gain keys.
//! - `codec`: calls, their responses and fetched backups, version 3.

pub mod client;
pub mod net;
pub mod otlp;
