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
//! - No worker waits for a commit or for another node. A handler passes a callback that responds.
//! - `docs/openapi.json` describes exactly the routes of the router.
//!
//! # Why the engine is our own
//!
//! `tiny_http` 0.12 is unsafe on a public port, and that cannot be fixed from outside: one request
//! can abort the process, and neither threads nor time are bounded. It also takes about twice the
//! CPU time for a GET (`tests/bench/engine.rs`). So the default engine is built on `httparse`. The
//! feature `tiny-http` selects the other one, for trusted networks and without HTTPS;
//! `http/engine/tiny.rs` lists its faults.
//!
//! # Formats
//!
//! A request that is forwarded to the node of its stream (`http::streams::relay`) needs the feature
//! bit `STREAMS`. From feature level 5 on it has a proof instead of the password. From level 6 on
//! it has the lifetime of its key, and the baton of an open transaction has a log index.

pub mod http;
mod released;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
