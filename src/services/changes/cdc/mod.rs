//! Sends the changes of the database to another service (`-cdc-config`).
//!
//! Every node has the thread `cdc`, and only that of the leader sends. It sends the changes of each
//! entry of the log once, in their order, and waits for the receiver before it goes on. Which entry
//! was the last is part of the replicated state. So a new leader continues there, and only what was
//! sent in the last moment is sent twice. Changes stay in the list until they are sent.
//!
//! The messages are those of rqlite.

mod message;
mod schema;
mod service;
mod settings;
pub mod warnings;
mod webhook;

pub use service::{Cdc, KEPT_BYTES, Sending};
