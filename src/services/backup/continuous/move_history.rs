//! Moves one history to a destination of its own, for `ferrolite backups -set-aside`. Nothing is
//! deleted before all is copied.

use super::forks::Fork;
use super::inventory::ChosenHistory;
use super::name::BaseName;
use super::periodic_backups::PeriodicBackups;
use super::restore::{RestoreOptions, find};
use super::timeline;
use crate::backup::error::BackupError;
use crate::backup::history::set_aside_prefix;
use crate::backup::periodic::forks::Fork as PeriodicFork;
use crate::backup::storage::{ASK_TIME_MAX, Error, Metadata, Storage, TRANSFER_TIME_MAX};
use ferrolite_base::config::command_line::say;
use raft::ClusterId;

pub fn set_aside(options: &RestoreOptions, id: &str) -> Result<(), BackupError> {
    let inventory = find(options)?;
    let prefix = set_aside_prefix(id);
    let moved = match inventory.history(id)? {
        ChosenHistory::Continuous(cluster, fork) => {
            move_continuous(&*inventory.destination.storage, cluster, fork, &prefix)
                .map(|()| format!("{}/{prefix}", inventory.location))
        }
        ChosenHistory::Periodic(periodic, fork) => move_periodic(periodic, fork, &prefix)
            .and_then(|()| inventory.location.directory_and_name())
            .map(|(directory, name)| format!("{directory}/{prefix}{name}")),
    }?;
    say(format_args!("History {id} is now at {moved}, from where it can be restored."));
    say("If a node of that history still backs up here, the history comes back.");
    Ok(())
}

fn copy(storage: &dyn Storage, name: &str, prefix: &str, metadata: &Metadata) -> Result<(), Error> {
    let mut content = storage.get(name, TRANSFER_TIME_MAX)?;
    let moved = format!("{prefix}{name}");
    storage.put(&moved, &mut content, None, metadata, TRANSFER_TIME_MAX).map(drop)
}

fn move_periodic(
    periodic: &PeriodicBackups,
    fork: &PeriodicFork,
    prefix: &str,
) -> Result<(), Error> {
    let mut own = fork.backups.iter().filter(|name| fork.own.contains(*name));
    for backup in own.clone().filter_map(|name| periodic.listing.named(name)) {
        copy(&*periodic.storage, &backup.entry.name, prefix, &backup.metadata)?;
    }
    own.try_for_each(|name| periodic.storage.delete(name, ASK_TIME_MAX))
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
            let passed = list(&base.passed())?.into_iter().map(|it| it.name);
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
