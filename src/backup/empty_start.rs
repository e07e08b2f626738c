//! Remembers that a cluster has started empty although it had `-auto-restore`. The backup that it
//! could not restore may be the only one, so no member of this cluster overwrites it.

use crate::sys::durable;
use std::io;
use std::path::Path;

/// An empty file in the data directory.
const FILE: &str = "started-empty";

pub(crate) fn is_recorded(dir: &Path) -> bool {
    dir.join(FILE).try_exists().unwrap_or(true)
}

pub(crate) fn record(dir: &Path, started_empty: bool) -> io::Result<()> {
    match started_empty {
        true => durable::replace(dir, FILE, b""),
        false => durable::remove(dir, FILE),
    }
}
