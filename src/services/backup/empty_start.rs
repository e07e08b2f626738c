//! Remembers that a cluster has started empty although it had `-auto-restore`. The backup that it
//! could not restore may be the only one, so no member of this cluster overwrites it.

use ferrolite_base::sys::durable;
use ferrolite_replica::node::history::epoch::{self, Cause, Epoch};
use std::io;
use std::path::Path;

/// An empty file in the data directory.
const FILE: &str = "started-empty";

pub fn is_recorded(dir: &Path) -> bool {
    dir.join(FILE).try_exists().unwrap_or(true)
}

pub fn record(dir: &Path, started_empty: bool) -> io::Result<()> {
    match started_empty {
        true => durable::replace(dir, FILE, b""),
        false => durable::remove(dir, FILE),
    }
}

/// A restore records its source before it loads the data. If that was never loaded, the cluster
/// must not count as its successor.
pub fn forget_restore(dir: &Path) -> io::Result<()> {
    match Epoch::read_any(dir).map(|it| it.cause) {
        Some(Cause::AutoRestore) => durable::remove(dir, epoch::FILE),
        _ => Ok(()),
    }
}
