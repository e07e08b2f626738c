//! What releases offered and now lives elsewhere. New code does not use it. `.ci/full api` checks
//! that none is lost.

pub(crate) mod cli;
pub(crate) mod cluster;
pub(crate) mod db;
pub(crate) mod net;
pub(crate) mod node;
pub(crate) mod server;
pub(crate) mod sys;
pub(crate) mod tls;

pub(crate) mod root {
    pub use crate::backup::storage;
    pub use crate::changes::cdc;
    pub use crate::cli::{bench, shell};
    pub use crate::cluster::disco;
    pub use crate::config::command_line;
    pub use crate::coordinator::queue;
    pub use crate::server::opening;
    pub use crate::sys::{admission, cancel, durable, machine, random, reload};
    pub use crate::telemetry::{logging, metrics, vars};

    pub mod archive {
        pub use crate::backup::continuous::*;

        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Command {
            Restore,
            Backups,
            Verify,
        }

        impl Command {
            pub fn run(self, arguments: &[String]) -> i32 {
                match self {
                    Command::Restore => crate::cli::restore::run(arguments),
                    Command::Backups => crate::cli::backups::run(arguments),
                    Command::Verify => crate::cli::verify::run(arguments),
                }
            }
        }
    }

    pub mod import {
        pub use crate::backup::rqlite::first_start;
        pub use crate::cli::import::{USAGE, run};
    }
}

pub(crate) mod auth {
    pub mod hash_command {
        pub use crate::cli::hash_password::{USAGE, run};
    }
}

pub(crate) mod backup {
    pub use crate::backup::periodic::{BackupSettings, Backups, Keep, Plan, Restore};
    pub use crate::backup::periodic::{RestoreSettings, objects, settings, trial};
}

pub(crate) mod command {
    pub use crate::command::batch::Observed as Told;
}

pub(crate) mod continuous {
    pub use crate::backup::continuous::destination::Destination as Place;
    pub use crate::backup::continuous::destination::RestoreError as Trouble;
    pub use crate::backup::continuous::fingerprint::Fingerprint as Rules;
}

pub(crate) mod periodic {
    pub mod trial {
        pub use crate::backup::periodic::restore_test::{Failure, Fetched, fetch, try_out};
    }
}

pub(crate) mod http {
    pub use crate::json;
}
