//! What every other crate of Ferrolite needs: the operating system, settings and plain data.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`config::ServerConfig`] holds the settings of a node, and [`command::Command`] is what a log
//! entry asks for.
//!
//! | module, from the highest | what it does |
//! |---|---|
//! | [`auth`] | the credentials file, and who may do what |
//! | [`command`] | log entries and their results, as plain data and as bytes |
//! | [`config`] | flags, and what the commands of the program share |
//! | [`tls`] | TLS and mTLS: certificates, and the key of a cluster |
//! | [`telemetry`] | log lines, the table of alarms, metrics, counters |
//! | [`text`] | times, durations and sizes as text; files in any encoding |
//! | [`sys`] | memory, disk, threads, random numbers, small durable files |
//!
//! # Invariants
//!
//! - The bytes of a log entry or a result never change once a release has written them.
//! - Code that the simulator runs takes time and random numbers from [`sys::clock`] and
//!   [`sys::random`].
//! - Only [`tls`] names OpenSSL.
//! - The hooks of the feature `testing` do nothing until a test sets them on its own thread.

pub mod auth;
pub mod command;
pub mod config;
mod released;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
pub mod sys;
pub mod telemetry;
pub mod text;
pub mod tls;
