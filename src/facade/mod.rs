//! The items of the inner crates that releases have offered, at their released paths. They are
//! listed by name, so that nothing else becomes a promise. `.ci/full api` checks the lists.

mod from_api;
mod from_base;
mod from_import;
mod from_replica;
mod from_services;
mod from_sql;
mod from_transport;

pub use from_api::http;
pub use from_base::{auth, command, config, sys, telemetry, text, tls};
pub use from_import::tabular;
pub use from_replica::{cluster, coordinator, node};
pub use from_services::{backup, changes};
pub use from_sql::{db, json};
pub use from_transport::{client, net, otlp};

pub use self::{
    backup::storage,
    changes::cdc,
    cluster::disco,
    config::command_line,
    coordinator::queue,
    sys::{admission, cancel, durable, machine, random, reload},
    telemetry::{logging, metrics, vars},
};
pub use crate::{cli::bench, cli::shell, server::opening};

pub mod archive {
    pub use super::backup::continuous::*;
    pub use crate::released::archive::Command;
}

pub mod import {
    pub use super::backup::rqlite::first_start;
    pub use crate::cli::import::run;
    pub use crate::released::cli::IMPORT_USAGE as USAGE;
}
