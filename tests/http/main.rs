//! The public port: the API, HTTPS, and clients that misbehave.

#[path = "../support/mod.rs"]
mod support;

mod api;
mod console;
mod hazards;
mod hostile;
mod https;
mod import;
mod limits;
mod proxies;
