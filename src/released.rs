//! The paths that release 0.1.0 offered for what now lives elsewhere. New code does not use them.

pub(crate) mod root {
    pub use crate::backup::{continuous as archive, rqlite as import, storage};
    pub use crate::changes::cdc;
    pub use crate::cli::{bench, shell};
    pub use crate::cluster::disco;
    pub use crate::config::command_line;
    pub use crate::coordinator::queue;
    pub use crate::server::opening;
    pub use crate::sys::{admission, cancel, durable, machine, random, reload};
    pub use crate::telemetry::{logging, metrics, vars};
}

pub(crate) mod backup {
    pub use crate::backup::periodic::{BackupSettings, Backups, Keep, Plan, Restore};
    pub use crate::backup::periodic::{RestoreSettings, objects, settings, trial};
}

pub(crate) mod http {
    pub use crate::json;
}
