//! The HTTP API, the web console, and Hrana, which is the protocol of libSQL's drivers.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`engine::Engine`] owns the sockets and hands each request to [`front::Front`],
//! which finds its handler in [`router`].
//!
//! Reading order, which is also the order in which a request is processed:
//! - `engine` reads requests from sockets and writes the responses.
//! - `front` checks a request, with `basic` (credentials), `params` (the query string), `router`
//!   (the table of paths), `dry_run` and `sites` (what pages of other sites may not do).
//! - `handlers` has one file for each endpoint. They read the body with `statements` and `scan`
//!   (JSON), and `rewrite` is for `/db/sql`.
//! - `streams` has the sessions that span requests: interactive transactions and Hrana.
//! - `results`, `exact`, `errors`, `explain`, `reply` and `headers` make the response.
//!
//! `https` encrypts the connections of the engine. `revocation` ends the requests of removed users,
//! and `audit` logs who has done what. `program` holds the facts that the top crate passes in.
//! `response_reader` is the other end of `results`, for the shell.
//!
//! All of it runs on the engine's workers. The API reaches SQLite and Raft only through the
//! coordinator, and takes little more than data types from their crates.
//!
//! # Invariants
//!
//! - The front checks the permissions of a route before its handler runs.
//! - No worker waits for an ordinary write: its handler passes a callback that responds. Long work,
//!   such as an import, a backup or a read that the leader runs, does occupy its worker.
//! - `docs/openapi.json` describes exactly the routes of the router.
//!
//! # Why the engine is our own
//!
//! `tiny_http` 0.12.2 is unsafe on a public port: threads and request heads have no limit, requests
//! have no deadline, and running out of file descriptors closes the port until a restart. So the
//! default engine is built on `httparse`. The feature `tiny-http` selects the other one, for
//! trusted networks and without HTTPS; `engine/tiny.rs` lists its faults.

mod audit;
mod basic;
mod dry_run;
pub mod engine;
mod errors;
mod exact;
mod explain;
mod fates;
pub mod front;
mod handlers;
pub mod headers;
pub mod https;
mod ignored;
pub mod params;
pub mod program;
pub mod reply;
pub mod response_reader;
mod results;
mod returned_rows;
pub mod revocation;
mod rewrite;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
pub mod router;
mod scan;
mod sites;
pub mod statements;
mod streams;

pub use front::Front;
pub use streams::fuzz_hrana;
pub use streams::{StreamId, Streams};
