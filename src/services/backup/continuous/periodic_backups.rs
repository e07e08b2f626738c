//! The periodic backups at a location, for the commands and `-auto-restore`.

use super::table;
use crate::backup::encryption::Keys;
use crate::backup::error::{BackupError, Context};
use crate::backup::journals::{self, Merged};
use crate::backup::lineage::Timeline;
use crate::backup::periodic::listing::{BackupListing, PeriodicBackup};
use crate::backup::periodic::{self, objects};
use crate::backup::restore_test::{Fetched, Restored};
use crate::backup::storage::{Entry, Error, Kind, Location, Storage, TRANSFER_TIME_MAX};
use ferrolite_base::command::Zone;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::text::size::friendly;
use ferrolite_base::text::time::utc_us;
use ferrolite_replica::node::startup::open::{DATABASE_FILE, WAL_DIR};
use ferrolite_sql::extensions;
use ferrolite_sql::load::LoadSource;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What is known of a backup that was restored.
#[derive(Debug, PartialEq, Eq)]
pub enum BackupHealth {
    Good,
    /// It is a sound database. Nobody has noted what it must contain.
    Readable,
    /// What is wrong.
    Bad(String),
    /// Why it cannot be decrypted.
    Locked(String),
}

/// The object that a location names, and those that have a time before this name.
pub struct PeriodicBackups {
    pub storage: Arc<dyn Storage>,
    pub keys: Keys,
    name: String,
    /// The location, unless it is in a bucket.
    path: Option<PathBuf>,
    pub listing: BackupListing,
}

impl PeriodicBackups {
    pub fn find(
        location: &Location,
        keys: &Keys,
        cancel: &Cancel,
    ) -> Result<PeriodicBackups, Error> {
        let (storage, name) = location.open_object(cancel)?;
        let path = (location.kind() == Kind::File).then(|| location.to_string().into());
        Ok(PeriodicBackups {
            listing: BackupListing::take(&*storage, &name)?,
            storage,
            keys: keys.clone(),
            name,
            path,
        })
    }

    /// The database with its `-wal` or `-journal` file, as one file in `dir`. `None`: it has none.
    pub fn merged(
        &self,
        backup: &PeriodicBackup,
        dir: &Path,
    ) -> Result<Option<Fetched>, BackupError> {
        let Some(merged) = self.merge(backup, dir)? else { return Ok(None) };
        let file = merged.into_file()?;
        Ok(Some(Fetched { bytes: file.metadata()?.len(), file }))
    }

    /// Like `merged`, but the file has a name.
    pub(super) fn merge(
        &self,
        backup: &PeriodicBackup,
        dir: &Path,
    ) -> Result<Option<Merged>, BackupError> {
        let name = &backup.entry.name;
        let merged = match &self.path {
            // A node has made it, in one file. What lies beside it belongs to an earlier one.
            _ if backup.id.is_some() => Ok(None),
            Some(path) => journals::merge_file(&path.with_file_name(name), dir, &self.keys),
            None if self.listing.unlisted.is_some() => Ok(None),
            None => journals::merge_object(&*self.storage, name, dir, &self.keys),
        };
        merged.context(name)
    }

    /// If the location names one backup with its time: the timelines of all beside it.
    pub fn family(&self) -> Vec<Timeline> {
        let all = objects::split_stamp(&self.name)
            .and_then(|(_, name)| BackupListing::take(&*self.storage, name).ok());
        all.map(|all| all.timelines).unwrap_or_default()
    }

    /// Why there may be a newer one than those that are known.
    pub fn warning(&self) -> Option<String> {
        if let Some(why) = &self.listing.unlisted {
            return Some(format!(
                "Warning: backups with a time in their names cannot be listed: {why}"
            ));
        }
        let last = self.listing.last_upload.as_deref()?;
        let is_ours = objects::split_stamp(last).map_or(last, |(_, name)| name) == self.name;
        (is_ours && self.listing.named(last).is_none())
            .then(|| format!("Warning: the backup that was made last, {last}, is missing."))
    }

    /// A table of them. `verdicts`: one for each; `None`: they were not tested.
    pub fn table(&self, verdicts: Option<&[BackupHealth]>) -> String {
        let row = |(backup, verified): (&PeriodicBackup, &str)| {
            let Entry { name, bytes, .. } = &backup.entry;
            [name.clone(), utc_us(backup.stored_us()), friendly(*bytes), verified.to_owned()]
        };
        table::of_periodic(&self.rows(verdicts).map(row).collect::<Vec<_>>())
    }

    pub(super) fn as_json(&self, verdicts: Option<&[BackupHealth]>) -> Value {
        let row = |(backup, verified): (&PeriodicBackup, &str)| {
            let Entry { name, bytes, .. } = &backup.entry;
            let time = utc_us(backup.stored_us());
            json!({"name": name, "stored_at": time, "bytes": bytes, "verified": verified})
        };
        self.rows(verdicts).map(row).collect()
    }

    fn rows(
        &self,
        verdicts: Option<&[BackupHealth]>,
    ) -> impl Iterator<Item = (&PeriodicBackup, &'static str)> {
        let verified = move |at: usize| match verdicts.map(|verdicts| &verdicts[at]) {
            None => objects::verified(&self.listing.backups[at].metadata),
            Some(BackupHealth::Good) => "yes",
            Some(BackupHealth::Readable) => "readable",
            Some(BackupHealth::Bad(_)) => "damaged",
            Some(BackupHealth::Locked(_)) => "no key",
        };
        self.listing.backups.iter().enumerate().map(move |(at, backup)| (backup, verified(at)))
    }

    /// Restores each into a temporary file, and compares its content with what the node has noted.
    /// SQL runs in the private directory `work`.
    pub fn verify(&self, work: &Path) -> Vec<BackupHealth> {
        let verify = |backup @ PeriodicBackup { entry, metadata, .. }: &PeriodicBackup| {
            let content = objects::content(metadata);
            let dir = std::env::temp_dir();
            let limit = TRANSFER_TIME_MAX;
            let fetch = || periodic::fetch(&*self.storage, &self.keys, &entry.name, &dir, limit);
            let tested = match self.merged(backup, &dir)? {
                Some(merged) => Restored::Load(merged).test(None),
                None => Restored::Load(into_database(fetch()?, work)?).test(content.as_ref()),
            };
            tested.map_err(|failure| BackupError::Failed(failure.text))?;
            Ok(if content.is_some() { BackupHealth::Good } else { BackupHealth::Readable })
        };
        let failed = |error: BackupError| match error.is_key() {
            true => BackupHealth::Locked(error.into()),
            false => BackupHealth::Bad(error.into()),
        };
        self.listing.backups.iter().map(|entry| verify(entry).unwrap_or_else(failed)).collect()
    }
}

fn into_database(Fetched { file, bytes }: Fetched, work: &Path) -> Result<Fetched, BackupError> {
    let database = LoadSource::File { file, bytes }.into_database(
        work,
        &extensions::offered(),
        &Zone::default(),
    );
    match database.map_err(BackupError::other)? {
        LoadSource::File { file, bytes } => Ok(Fetched { file, bytes }),
        LoadSource::Memory(_) => unreachable!("a file stays a file"),
    }
}

/// Tells what there is at a location without backups, so that the operator finds the right one.
/// `None`: there is nothing at all.
pub fn instead_of_backups(location: &Location, found: &[Entry]) -> Option<String> {
    let below = |name: &str| format!("{}/{name}", location.to_string().trim_end_matches('/'));
    let continuous: BTreeSet<&str> = found
        .iter()
        .filter_map(|entry| entry.name.split_once("/bases/"))
        .map(|(dir, _)| dir)
        .collect();
    if let Some(dir) = continuous.first() {
        return Some(format!("{location} holds no backups itself, but {} does", below(dir)));
    }
    if found.iter().any(|entry| entry.name.starts_with(&format!("{WAL_DIR}/"))) {
        return Some(format!(
            "{location} is the data directory of a node, not a backup. For its data, name {}",
            below(DATABASE_FILE)
        ));
    }
    let newest =
        found.iter().max_by_key(|entry| (!entry.name.ends_with(".json"), entry.modified))?;
    Some(match newest.name.ends_with(".json") {
        true => format!("there are no backups at {location}, but there is {}", newest.name),
        false => format!(
            "{location} is not a backup. Name one of the objects in it, such as {}",
            below(&newest.name)
        ),
    })
}
