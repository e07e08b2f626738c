//! Tells a node without data whether its destination holds data that it would begin without.

use super::access::PROBE_TIME_MAX;
use super::continuous::{Settings, written_timelines};
use super::destination::Destination;
use super::encryption::Keys;
use super::error::BackupError;
use super::lineage::{self, Timeline};
use super::periodic::listing::{BackupListing, PeriodicBackup};
use super::periodic::settings::{BackupSettings, RestoreSettings, read_keys};
use super::storage::{Error, Location};
use super::{check, task};
use crossbeam_channel::select;
use ferrolite_base::config::Config;
use ferrolite_base::sys::cancel::Cancel;
use std::path::Path;

/// Whether `-auto-backup` holds backups with writes that `-auto-restore` does not lead to.
///
/// # Errors
/// The destination does not tell now.
pub fn would_be_left_behind(config: &Config, cancel: &Cancel) -> Result<bool, String> {
    let Some(backup) = check::auto_backup(config) else { return Ok(false) };
    let restore = config.services.auto_restore.clone();
    let end = Cancel::default();
    let ended = end.clone();
    // On a thread of its own, because a file server may hang.
    let asked = task::spawn("check", move || compare(&backup, restore.as_deref(), &ended));
    let found_rx = asked.map_err(|error| error.to_string())?;
    let found = select! {
        recv(found_rx) -> found => found.ok(),
        recv(cancel.closed()) -> _ => None,
        default(3 * PROBE_TIME_MAX) => None,
    };
    end.cancel();
    Ok(found.ok_or("the destination does not answer")??)
}

fn compare(backup: &Path, restore: Option<&Path>, cancel: &Cancel) -> Result<bool, BackupError> {
    // A start and a check report invalid settings in their own words.
    let (location, keys, is_continuous) = match Settings::read(backup) {
        Ok(Some(settings)) => (settings.location, settings.keys, true),
        _ => match BackupSettings::read_with_keys(backup) {
            Ok((settings, keys)) => (settings.location, keys, false),
            Err(_) => return Ok(false),
        },
    };
    let source = restore.and_then(|file| {
        Some((RestoreSettings::read(file).ok()?.location, read_keys("auto-restore", file).ok()?))
    });
    if source.as_ref().is_some_and(|(source, _)| source.to_string() == location.to_string()) {
        return Ok(false);
    }
    let held = Held::find(&location, keys, Some(is_continuous), cancel)?;
    let restored = match source {
        Some((source, keys)) if !held.is_within(&Held::default()) => {
            Held::find(&source, keys, None, cancel)?
        }
        _ => Held::default(),
    };
    Ok(!held.is_within(&restored))
}

/// The backups of both kinds at a location.
#[derive(Default)]
struct Held {
    /// Those of the clusters that have written.
    timelines: Vec<Timeline>,
    periodic: Vec<PeriodicBackup>,
}

impl Held {
    /// `is_continuous`: the kind that must be readable, unless the credentials can only write. A
    /// location need not be valid for the other kind.
    fn find(
        location: &Location,
        keys: Keys,
        is_continuous: Option<bool>,
        cancel: &Cancel,
    ) -> Result<Held, Error> {
        let counts = |error: &Error, kind| {
            error.may_pass() || is_continuous == Some(kind) && !error.is_denial()
        };
        let listing = location.open_object(cancel);
        let listing = listing.and_then(|(storage, name)| BackupListing::take(&*storage, &name));
        let BackupListing { mut backups, timelines, .. } = match listing {
            Err(error) if counts(&error, false) => return Err(error),
            listing => listing.unwrap_or_default(),
        };
        backups.retain(|it| it.entry.bytes > 0);
        let continuous = location.open_directory(cancel).and_then(|storage| {
            written_timelines(&Destination { storage, cancel: cancel.clone(), keys })
        });
        let continuous = match continuous {
            Err(error) if counts(&error, true) => return Err(error),
            continuous => continuous.unwrap_or_default(),
        };
        let timelines = lineage::ordered(timelines.into_iter().chain(continuous));
        Ok(Held { timelines, periodic: backups })
    }

    /// Whether `source` has the newest of these backups, or those of a successor.
    fn is_within(&self, source: &Held) -> bool {
        let is_known = |head: &&Timeline| {
            source.timelines.iter().any(|it| it.cluster == head.cluster || it.supersedes(head))
        };
        let is_copied = |backup: &PeriodicBackup| {
            let is_same = |it: &PeriodicBackup| {
                (&it.entry.name, it.entry.bytes) == (&backup.entry.name, backup.entry.bytes)
            };
            source.periodic.iter().any(is_same)
        };
        lineage::heads(&self.timelines).iter().all(is_known)
            && self.periodic.last().filter(|it| it.id.is_none()).is_none_or(is_copied)
    }
}
