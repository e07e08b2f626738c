//! Lets `-auto-restore` choose among both kinds of backup, as `ferrolite restore` does.

use super::catalog::Moment;
use super::inventory::{Choice, Inventory, Wanted};
use super::recovery::recover;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use crate::backup::lineage::Origin;
use crate::backup::periodic::restore_test::Fetched;
use crate::backup::periodic::{Restore, fetch_single};
use crate::backup::storage::Location;
use crate::backup::work_dir::{self, WorkDir};
use crate::node::epoch::Forks;
use crate::node::open::DATABASE_FILE;
use crate::sys::cancel::Cancel;
use raft::{ClusterId, Index};
use std::fs::File;
use std::path::Path;
use std::time::Duration;

/// The start of a new node waits for [`last_index`].
const LIST_TIME_MAX: Duration = Duration::from_secs(10);

/// Reads the configuration file. Nothing is asked over the network.
pub fn auto_restore(path: &Path) -> Result<Restore, BackupError> {
    Restore::new(path, fetch)
}

/// How far the backups reach that `restore` will find. `None`: the destination does not say soon.
pub(crate) fn last_index(restore: &Restore, cancel: &Cancel) -> Option<Index> {
    let inventory = restore.within(LIST_TIME_MAX, cancel, Inventory::find).ok()?;
    Some(inventory.origin().last_index())
}

/// Whether a restore would find one backup to take, and its warning.
pub(crate) fn restorable(
    location: &Location,
    cancel: &Cancel,
) -> Result<Option<String>, BackupError> {
    let inventory = Inventory::find(location, cancel)?;
    inventory.choose(&Wanted::NEWEST).map(|_| inventory.warning())
}

fn fetch(
    location: &Location,
    dir: &Path,
    cancel: &Cancel,
) -> Result<(Fetched, Origin, Forks), BackupError> {
    let inventory = Inventory::find(location, cancel)?;
    if let Some(warning) = inventory.warning() {
        log::warn!(target: "downloader", "{warning}");
    }
    let (choice, mut end) = (inventory.choose(&Wanted::NEWEST)?, Index(0));
    let fetched = match choice {
        Choice::Continuous(cluster, _) => {
            let (fetched, index) = replayed(&inventory, cluster, dir)?;
            end = index;
            fetched
        }
        Choice::Single(singles, single) => {
            log::info!(target: "downloader", "restoring the backup {}", single.entry.name);
            work_dir::clear(dir).context(dir.display())?;
            match singles.merged(single, dir, &|line| log::warn!(target: "downloader", "{line}"))? {
                Some(merged) => merged,
                None => fetch_single(&*singles.storage, &single.entry.name, dir)?,
            }
        }
    };
    Ok((fetched, inventory.origin(), inventory.fork_point(&choice, end)))
}

/// The newest state as a database file, which is loaded like a periodic backup, and its index.
fn replayed(
    inventory: &Inventory,
    cluster: ClusterId,
    dir: &Path,
) -> Result<(Fetched, Index), BackupError> {
    let shown = &dir.display();
    let work = work_dir::clear(dir).and_then(|()| WorkDir::create(dir)).context(shown)?;
    let report = |line: &str| log::info!(target: "downloader", "{line}");
    let replay = recover(inventory, cluster, None, Moment::Newest, &work.path, &report)?;
    if let Some(difference) = replay.checks.difference() {
        return Err(Failed(difference));
    }
    replay.database.checkpoint()?;
    let index = replay.applied().index;
    drop(replay);
    let path = work.path.join(DATABASE_FILE);
    let file = File::open(&path).context(shown)?;
    // The work directory frees the blocks of every file that it still holds.
    std::fs::remove_file(&path).context(shown)?;
    Ok((Fetched { bytes: file.metadata().context(shown)?.len(), file }, index))
}
