//! Lets `-auto-restore` choose among both kinds of backup, as `ferrolite restore` does.

use super::catalog::{BadObjects, Moment};
use super::inventory::{Choice, Inventory};
use super::recovery::recover;
use super::segment::Segment;
use super::unpack::unpack;
use crate::backup::destination::RestoreError;
use crate::backup::encryption::{KeyError, Keys};
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use crate::backup::lineage::Origin;
use crate::backup::periodic::{Purpose, Restore, download};
use crate::backup::restore_test::Fetched;
use crate::backup::storage::{Location, Storage, TRANSFER_TIME_MAX};
use crate::backup::work_dir::{self, WorkDir};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_replica::node::history::epoch::Forks;
use ferrolite_replica::node::startup::open::DATABASE_FILE;
use ferrolite_sql::changes::ForkPoint;
use ferrolite_sql::load::{adopted_file, outbox_streams};
use raft::{ClusterId, Index};
use std::fs::File;
use std::path::Path;
use std::time::Duration;

/// The start of a new node waits for [`fork_point`].
const LIST_TIME_MAX: Duration = Duration::from_secs(10);

/// Reads the configuration file. Nothing is asked over the network.
pub fn auto_restore(path: &Path) -> Result<Restore, BackupError> {
    Restore::new(path, fetch)
}

/// How far the backups reach that `restore` will find. `None`: the destination does not say soon.
pub fn fork_point(restore: &Restore, cancel: &Cancel) -> Option<ForkPoint> {
    let find = |location: &Location, end: &Cancel| Inventory::find(location, &restore.keys, end);
    let inventory = restore.within(LIST_TIME_MAX, cancel, find).ok()?;
    let origin = inventory.origin();
    let kept = inventory.choose_at_start().ok().and_then(|choice| {
        let end = match choice {
            Choice::Continuous(cluster, _) => *origin.clusters.get(&cluster.to_string())?,
            Choice::Periodic(..) => 0,
        };
        inventory.fork_point(&choice, Index(end)).into_values().next().map(|it| Index(it.0))
    });
    Some(ForkPoint::of_restore(origin.last_index(), kept))
}

/// Whether a restore would find one backup to take and could decrypt it, and its warning.
pub(crate) fn restorable(
    location: &Location,
    keys: &Keys,
    cancel: &Cancel,
) -> Result<Option<String>, BackupError> {
    let inventory = Inventory::find(location, keys, cancel)?;
    match inventory.choose_at_start()? {
        Choice::Periodic(periodic, backup) => {
            try_keys(&*periodic.storage, &backup.entry.name, keys)?
        }
        Choice::Continuous(cluster, _) => {
            let backups = &inventory.catalog.clusters[&cluster];
            let destination = &inventory.destination;
            if let Ok(plan) =
                backups.plan(Moment::Newest, &backups.fingerprints(), &BadObjects::new())
            {
                try_keys(&*destination.storage, &plan.base.name.page(0), keys)?;
                let last = plan.segments.last().map(|it| Segment::fetch(destination, &it.name));
                if let Some(Err(RestoreError::Key(error))) = last {
                    return Err(error.into());
                }
            }
        }
    }
    Ok(inventory.warning())
}

/// Reads the beginning of an object. Other failures than that of the keys are for the restore.
fn try_keys(storage: &dyn Storage, name: &str, keys: &Keys) -> Result<(), KeyError> {
    let error =
        storage.get(name, TRANSFER_TIME_MAX).ok().and_then(|input| keys.decrypt(input).err());
    error.as_ref().and_then(KeyError::of).map_or(Ok(()), |error| Err(error.within(name)))
}

fn fetch(
    location: &Location,
    keys: &Keys,
    (dir, purpose): (&Path, Purpose),
    cancel: &Cancel,
) -> Result<(Fetched, Origin, Forks), BackupError> {
    let inventory = Inventory::find(location, keys, cancel)?;
    if let Some(warning) = inventory.warning() {
        log::warn!(target: "downloader", "{warning}");
    }
    let choice = inventory.choose_at_start()?;
    let mut end = Index(0);
    let fetched = match choice {
        Choice::Continuous(cluster, _) => {
            let (fetched, index) = replayed(&inventory, cluster, dir, purpose)?;
            end = index;
            fetched
        }
        Choice::Periodic(periodic, backup) => {
            log::info!(target: "downloader", "restoring the backup {}", backup.entry.name);
            work_dir::clear(dir).context(dir.display())?;
            if purpose == Purpose::Adoption {
                unpack(periodic, backup, dir)?;
                open(&adopted_file(dir))?
            } else if let Some(merged) = periodic.merged(backup, dir)? {
                merged
            } else {
                download(&*periodic.storage, keys, &backup.entry.name, dir)?
            }
        }
    };
    Ok((fetched, inventory.origin_of(&choice), inventory.fork_point(&choice, end)))
}

fn open(path: &Path) -> Result<Fetched, BackupError> {
    let file = File::open(path).context(path.display())?;
    Ok(Fetched { bytes: file.metadata().context(path.display())?.len(), file })
}

/// The newest state as a database file, which is taken like a periodic backup, and its index.
fn replayed(
    inventory: &Inventory,
    cluster: ClusterId,
    dir: &Path,
    purpose: Purpose,
) -> Result<(Fetched, Index), BackupError> {
    let shown = &dir.display();
    let work = work_dir::clear(dir).and_then(|()| WorkDir::create(dir)).context(shown)?;
    let report = |line: &str| match line.strip_prefix("Warning: ") {
        Some(warning) => log::warn!(target: "downloader", "{warning}"),
        None => log::info!(target: "downloader", "{line}"),
    };
    let replay = recover(inventory, cluster, None, Moment::Newest, &work.path, &report)?;
    if let Some(difference) = replay.checks.difference() {
        return Err(Failed(difference));
    }
    replay.database.checkpoint()?;
    let index = replay.applied().index;
    drop(replay);
    let path = work.path.join(DATABASE_FILE);
    outbox_streams::export(&path)?;
    let fetched = open(&path)?;
    // The work directory frees the blocks of every file that it still holds.
    match purpose {
        Purpose::Load => std::fs::remove_file(&path),
        Purpose::Adoption => std::fs::rename(&path, adopted_file(dir)),
    }
    .context(shown)?;
    Ok((fetched, index))
}
