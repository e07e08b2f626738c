//! Periodic backups of the whole SQLite file (`-auto-backup`), and the automatic restore
//! (`-auto-restore`). The server starts them through [`Plan`] and [`Restore`].
//!
//! - `settings`: reads the configuration files
//! - `service`: the thread that uploads backups while this node leads
//! - `pipe`: carries a backup from the thread that makes it to the one that uploads it
//! - `objects`: the names and metadata of backups, and which are too old
//! - `listing`: the backups at a destination, in their order
//! - `forks`: separates a cluster's backups from those of a clone with the same cluster ID
//! - `fetch`: downloads a backup into a database file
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
