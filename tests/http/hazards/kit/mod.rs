//! Runs a server in a separate process, with normal and hostile clients, and checks its resources.
//! The server process is this test binary itself. An environment variable tells it to serve instead
//! of running tests.

mod client;
mod server;

pub use client::{Client, Honest, WAIT_MAX, random_bytes};
pub use server::{NEVER_MS, Server, serve_if_asked};
