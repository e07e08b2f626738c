//! What releases offered and now lives elsewhere. New code does not use it. `.ci/full api` checks
//! that none is lost.

pub(crate) mod backup;
mod changes;
pub(crate) mod cli;
pub(crate) mod cluster;
pub(crate) mod coordinator;
pub(crate) mod db;
pub(crate) mod http;
pub(crate) mod net;
pub(crate) mod node;
pub(crate) mod server;
pub(crate) mod settings;
pub(crate) mod sys;
pub(crate) mod tls;

pub(crate) mod root {
    pub use super::backup::root::*;
    pub use crate::changes::cdc;
    pub use crate::cli::{bench, shell};
    pub use crate::cluster::disco;
    pub use crate::config::command_line;
    pub use crate::coordinator::queue;
    pub use crate::server::opening;
    pub use crate::sys::{admission, cancel, durable, machine, random, reload};
    pub use crate::telemetry::{logging, metrics, vars};
}

pub(crate) mod auth {
    pub mod hash_command {
        pub use crate::cli::hash_password::run;
        pub use crate::released::cli::HASH_PASSWORD_USAGE as USAGE;
    }
}

pub(crate) mod command {
    pub use crate::command::batch::Observed as Told;
}
