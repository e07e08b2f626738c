//! What every other crate of Ferrolite needs: the operating system, settings and plain data.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`config::Config`] holds the settings of a node, and [`command::Command`] is what a log
//! entry asks for.
//!
//! | module, from the highest | what it does |
//! |---|---|
//! | [`auth`] | the credentials file, and who may do what |
//! | [`config`] | flags, and what the commands of the program share |
//! | [`command`] | log entries and their results, as plain data and as bytes |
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
//!
//! # Formats
//!
//! All formats are in `command`. A *feature level* is the cluster-wide version of the rules for log
//! entries. A format that names one is written from that level on, and has no version of its own.
//!
//! - `codec`: the payload of a log entry, version 2 (reads 1). Kinds 1 to 14 belong to level 1, 15
//!   to level 2, 16 to level 3, and later ones to level 4.
//! - `outcome` (results kept for retries) and `change` (the change stream): version 1.
//! - `settings`: level 2. The limit of keys: level 4. A missing choice of `-fk`, and the `zone`:
//!   level 9.
//! - `batch_codec`: level 3. The flag that discards rows: level 4. An error after the last result:
//!   level 5.
//! - `commit`, `reservation`, `decision` and `script`: level 4. The row hash of a commit, and the
//!   decision whether a large transaction has room: level 6. Exemptions from that decision, and the
//!   mark in the seed of an entry: level 7.
//! - `grants`, and in `request_id` the user of a key and the key of a commit: level 5. The flag of
//!   a short-lived key: level 6.
//! - `settings`: the level that the entry names.
//!
//! The checksum at the end of small text files (`sys::durable`) has no version, and may be missing.

pub mod auth;
pub mod command;
pub mod config;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
pub mod sys;
pub mod telemetry;
pub mod text;
pub mod tls;
