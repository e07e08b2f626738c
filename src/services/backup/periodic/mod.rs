//! Periodic backups (`-auto-backup`) and the automatic restore (`-auto-restore`).
//!
//! - `settings`: reads the configuration files
//! - `service`: the thread that uploads backups while this node leads
//! - `pipe`: carries a backup from the thread that makes it to the one that uploads it
//! - `objects`: the names and metadata of backups, and which are too old
//! - `listing`: the backups at a destination, in their order
//! - `forks`: the histories among them, if a clone has used the destination
//! - `fetch`: makes a database file of a backup
//! - `restore`: gives a new cluster its data, before anybody can use it
//!
//! Nobody waits for these threads: not Raft, not the applier, and no client.

mod fetch;
pub(crate) mod forks;
pub(crate) mod listing;
pub mod objects;
mod pipe;
mod restore;
mod service;
pub mod settings;

pub(crate) use fetch::{fetch, fetch_with};
pub use restore::Restore;
pub(crate) use restore::{DOWNLOAD_TIME_MAX, DOWNLOADS_MAX, Purpose, download};
pub use service::{Backups, Plan};
pub use settings::{BackupSettings, Keep, RestoreSettings};

#[doc(hidden)]
pub use crate::released::backup::periodic::*;
