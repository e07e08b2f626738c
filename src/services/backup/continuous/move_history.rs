//! Moves one history or cluster to a destination of its own, for `ferrolite backups -set-aside`.
//! Nothing is deleted before all is copied.

use super::forks::Fork;
use super::inventory::{ChosenHistory, Inventory};
use super::name::{BASES, BaseName, LOG, PAGES, parse_cluster};
use super::periodic_backups::PeriodicBackups;
use super::restore::{RestoreOptions, find};
use super::timeline::{self, TIMELINES};
use crate::backup::error::BackupError;
use crate::backup::history::set_aside_prefix;
use crate::backup::periodic::listing::PeriodicBackup;
use crate::backup::restore_test::Depth;
use crate::backup::storage::{ASK_TIME_MAX, Error, Metadata, Storage, TRANSFER_TIME_MAX};
use ferrolite_base::config::command_line::say;
use raft::ClusterId;

pub fn set_aside(options: &RestoreOptions, id: &str) -> Result<(), BackupError> {
    let inventory = find(options)?;
    let prefix = set_aside_prefix(id);
    let (what, moved) = match (inventory.history(id), parse_cluster(id)) {
        (Ok(ChosenHistory::Continuous(cluster, fork)), _) => {
            move_continuous(&*inventory.destination.storage, cluster, fork, &prefix)?;
            ("History", format!("{}/{prefix}", inventory.location))
        }
        (Ok(ChosenHistory::Periodic(periodic, fork)), _) => {
            let own = fork.backups.iter().filter(|name| fork.own.contains(*name));
            move_periodic(periodic, own.filter_map(|name| periodic.listing.named(name)), &prefix)?;
            ("History", periodic_place(&inventory, &prefix)?)
        }
        (Err(_), Some(cluster)) => ("Cluster", move_cluster(&inventory, cluster, &prefix)?),
        (Err(error), None) => return Err(error),
    };
    say(format_args!("{what} {id} is now at {moved}, from where it can be restored."));
    let what = what.to_lowercase();
    say(format_args!("If a node of that {what} still backs up here, the {what} comes back."));
    Ok(())
}

fn periodic_place(inventory: &Inventory, prefix: &str) -> Result<String, Error> {
    let (directory, name) = inventory.location.directory_and_name()?;
    Ok(format!("{directory}/{prefix}{name}"))
}

/// Moves the backups of both kinds, and tells where they are.
fn move_cluster(
    inventory: &Inventory,
    cluster: ClusterId,
    prefix: &str,
) -> Result<String, BackupError> {
    let Inventory { location, destination, catalog, periodic, .. } = inventory;
    let mut places = Vec::new();
    // The descriptions go first, so that no restore takes a part of the cluster for the whole.
    let mut names = Vec::new();
    for folder in [BASES, LOG, PAGES, TIMELINES].iter().filter(|_| !catalog.clusters.is_empty()) {
        let listed = destination.storage.list(&format!("{folder}{cluster}"), TRANSFER_TIME_MAX)?;
        names.extend(listed.into_iter().map(|it| it.name));
    }
    let storage = &*destination.storage;
    names.iter().try_for_each(|name| copy(storage, name, prefix, &Metadata::new()))?;
    names.iter().try_for_each(|name| storage.delete(name, ASK_TIME_MAX))?;
    places.extend(names.first().map(|_| format!("{location}/{prefix}")));
    // One listing of a bucket knows the clusters of the newest backups only.
    let id = cluster.to_string();
    while periodic.is_some() {
        let left = PeriodicBackups::find(location, &destination.keys, &destination.cancel)?;
        if left.listing.newest_of(&id).is_none() {
            // Releases up to 0.7 have described only the newest backup of each cluster.
            if let Some(last) = left.listing.backups.last().filter(|it| it.id.is_none()) {
                let name = &last.entry.name;
                say(format_args!(
                    "Warning: {name} names no cluster, so it stays, and counts as the newest."
                ));
            }
            break;
        }
        move_periodic(&left, left.listing.backups.iter().filter(|it| it.is_of(&id)), prefix)?;
        places.push(periodic_place(inventory, prefix)?);
    }
    places.dedup();
    match places.is_empty() {
        true => Err(BackupError::Failed(format!("there is no cluster {cluster} at {location}"))),
        false => Ok(places.join(" and ")),
    }
}

fn copy(storage: &dyn Storage, name: &str, prefix: &str, metadata: &Metadata) -> Result<(), Error> {
    let mut content = storage.get(name, TRANSFER_TIME_MAX)?;
    let moved = format!("{prefix}{name}");
    storage.put(&moved, &mut content, None, metadata, TRANSFER_TIME_MAX).map(drop)
}

fn move_periodic<'a>(
    periodic: &PeriodicBackups,
    mut backups: impl Iterator<Item = &'a PeriodicBackup> + Clone,
    prefix: &str,
) -> Result<(), Error> {
    for backup in backups.clone() {
        copy(&*periodic.storage, &backup.entry.name, prefix, &backup.metadata)?;
    }
    backups.try_for_each(|backup| periodic.storage.delete(&backup.entry.name, ASK_TIME_MAX))
}

fn move_continuous(
    storage: &dyn Storage,
    cluster: ClusterId,
    fork: &Fork,
    prefix: &str,
) -> Result<(), Error> {
    let list = |prefix: &str| storage.list(prefix, TRANSFER_TIME_MAX);
    let is_own = |base: &BaseName| fork.own.contains(&base.text());
    // Its first moments need the last base that the histories share, and the log after that.
    let shared = fork.backups.bases.iter().rfind(|base| !is_own(&base.name));
    let from = shared.map(|base| base.name.applied).unwrap_or_default();
    let mut objects = Vec::new();
    for base in fork.backups.bases.iter().map(|base| &base.name) {
        if base.applied >= from || is_own(base) {
            let pages = list(&base.pages())?.into_iter().map(|it| it.name);
            let passed = Depth::ALL.map(|depth| list(&base.passed(depth)));
            let passed = passed.into_iter().collect::<Result<Vec<_>, _>>()?;
            let passed = passed.into_iter().flatten().map(|it| it.name);
            let names = pages.chain(passed).chain([base.text()]).collect();
            objects.push((base.applied, is_own(base), names));
        }
    }
    for segment in fork.backups.segments.iter().map(|segment| &segment.name) {
        let is_own = fork.own.contains(&segment.text());
        if segment.last > from || is_own {
            objects.push((segment.last, is_own, vec![segment.text()]));
        }
    }
    objects.sort();
    let ancestry = list(&timeline::name(cluster))?.into_iter().map(|it| it.name);
    for name in objects.iter().flat_map(|(.., names)| names.clone()).chain(ancestry) {
        copy(storage, &name, prefix, &Metadata::new())?;
    }
    // The newest goes first, so that what remains never has a gap.
    let own = objects.iter().rev().filter(|(_, is_own, _)| *is_own);
    own.flat_map(|(.., names)| names.iter().rev())
        .try_for_each(|name| storage.delete(name, ASK_TIME_MAX))
}
