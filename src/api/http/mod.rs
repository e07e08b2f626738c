//! The HTTP API.
//!
//! Reading order, which is also the order in which a request is processed:
//! - `engine` reads requests from sockets and writes the responses.
//! - `front` checks a request, with `basic` (credentials), `params` (the query string), `router`
//!   (the table of paths), `dry_run` and `sites` (what pages of other sites may not do).
//! - `handlers` has one file for each endpoint. They read the body with `statements` and `scan`
//!   (JSON), and `rewrite` is for `/db/sql`.
//! - `streams` has the requests that belong together: transactions, and libSQL's protocol.
//! - `coordinator::Backend` lists what the handlers need from the node.
//! - `results`, `exact`, `errors`, `reply` and `headers` make the response.
//!
//! `https` encrypts the connections of the engine. `revocation` ends the requests of removed users,
//! and `audit` logs who has done what. `program` holds the facts that the top crate passes in.
//!
//! All of it runs on the engine's workers. The API reaches SQLite and Raft only through that.
//! From the modules `db` and `raft` it uses only a few data types, for the options of a backup, the
//! status, and indexes of the log.

mod audit;
mod basic;
mod dry_run;
pub mod engine;
mod errors;
mod exact;
pub mod front;
mod handlers;
pub mod headers;
pub mod https;
pub mod params;
pub mod program;
pub mod reply;
mod results;
mod returned_rows;
pub mod revocation;
mod rewrite;
pub mod router;
mod scan;
mod sites;
pub mod statements;
mod streams;

pub use front::Front;
pub use streams::Streams;
#[doc(hidden)]
pub use streams::fuzz_hrana;
