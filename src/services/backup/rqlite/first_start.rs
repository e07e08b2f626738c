//! The first start of a node on a directory that `ferrolite import` has made.
//!
//! The node forms a cluster of its own, and the database goes through its log, as with `/boot`. Up
//! to the end nobody else reaches the node: it tells clients and other nodes that the store is
//! not open. The file is removed when the database is applied, and only then the node serves. So a
//! crash in between loses nothing: the next start loads the file again, and nobody has written
//! meanwhile.

use crate::backup::task;
use ferrolite_base::auth::Callers;
use ferrolite_base::config::Config;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::durable;
use ferrolite_base::sys::files::if_found;
use ferrolite_replica::coordinator::{Coordinator, LoadSource};
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::repair::crash_note::blame_machine;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The database that the first start loads.
pub const DATABASE_FILE: &str = "imported.sqlite";
/// Where an import puts the database together.
pub const WORK_DIR: &str = "import.tmp";
/// The poll interval of a wait.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why a node must not be started on its directory with these flags.
pub fn refusal(config: &Config) -> Option<String> {
    let dir = &config.data_dir;
    let cluster = &config.cluster;
    if !dir.join(DATABASE_FILE).exists() {
        return dir.join(WORK_DIR).exists().then(|| {
            format!("an import into {} did not finish: run ferrolite import again", dir.display())
        });
    }
    let is_alone = cluster.join.is_empty()
        && cluster.disco.is_none()
        && cluster.bootstrap_expect <= 1
        && !cluster.non_voter;
    (!is_alone).then(|| {
        format!(
            "{} holds imported data, with which a new cluster begins. Start this node alone first, without -join, -disco-mode, \
             -bootstrap-expect and -raft-non-voter. When its /readyz answers 200, start the other nodes on empty directories with -join {}",
            dir.display(),
            config.raft.adv_addr
        )
    })
}

/// Loads what was imported, if that is still to be done. `coordinator` must be one that nobody else
/// asks. Blocks until it is applied.
///
/// # Errors
/// It cannot be loaded, or `cancel` came first. The next start tries again.
pub fn load(
    dir: &Path,
    coordinator: &Coordinator,
    node: &NodeHandle,
    cancel: &Cancel,
) -> Result<(), String> {
    let path = dir.join(DATABASE_FILE);
    let of_file = |error: io::Error| format!("{}: {error}", path.display());
    let Some(file) = if_found(File::open(&path)).map_err(of_file)? else { return Ok(()) };
    let bytes = file.metadata().map_err(of_file)?.len();
    log::info!(target: "store", "loading imported data ({bytes} bytes): this node serves when they are applied");
    let cancelled = || {
        // The applier may be at work when the process ends.
        blame_machine();
        "stopped before the imported data were loaded: the next start does it".to_owned()
    };
    while !node.is_leader() || !node.shared().applier.caught_up.load(Ordering::Acquire) {
        if cancel.sleep(POLL_INTERVAL) {
            return Err(cancelled());
        }
    }
    let boot = coordinator.boot(LoadSource::File { file, bytes }, Callers::default());
    let booted = match task::wait(&task::spawn("import", boot).map_err(of_file)?, cancel) {
        Some(booted) => booted,
        None if cancel.is_cancelled() => return Err(cancelled()),
        None => return Err("the import has failed".to_owned()),
    };
    booted.map_err(|error| format!("the imported data cannot be loaded: {error}"))?;
    // An import that was killed at its very end has left this.
    if_found(std::fs::remove_dir_all(dir.join(WORK_DIR))).map_err(of_file)?;
    durable::remove(dir, DATABASE_FILE).map_err(of_file)?;
    log::info!(target: "store", "the imported data are loaded");
    Ok(())
}
