//! Change data capture: sends row changes to another service (`-cdc-config`). The server reads the
//! `settings` into a [`Cdc`], and starts the thread `cdc` (`service`).
//!
//! Only the leader sends. It posts each log entry's changes in order (`webhook`), in rqlite's
//! format (`message`), and waits for the receiver's response. The last delivered index is
//! replicated, so a new leader resumes there and repeats only the latest messages. The database
//! retains changes until they are delivered.

mod message;
mod schema;
mod service;
mod settings;
pub mod warnings;
mod webhook;

pub use service::{Cdc, KEPT_BYTES, Sending};
