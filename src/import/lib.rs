//! Turns CSV, JSON, workbooks and the dumps of PostgreSQL and MySQL into SQL statements.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`tabular`] describes the passes over a file. The shell and the HTTP API each give it a target
//! that runs the statements.
//!
//! # Invariants
//!
//! - It knows no node and no socket, so a file gives the same rows by either route.
//! - What it cannot import is reported, never dropped in silence.

#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
pub mod tabular;
