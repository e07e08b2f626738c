//! Single backups, as `-auto-backup` makes them without `continuous`, for the commands.

use super::table;
use crate::backup::lineage::Timeline;
use crate::backup::periodic::survey::{Single, Survey};
use crate::backup::periodic::{objects, restore_test};
use crate::backup::storage::{Error, Location, Storage};
use crate::node::open::WAL_DIR;
use crate::sys::cancel::Cancel;
use crate::text::size::friendly;
use crate::text::time::utc_us;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const LIST_TIME_MAX: Duration = Duration::from_secs(600);
/// The limit for reading one.
pub const READ_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// What is known of a backup that was restored.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Good,
    /// It is a sound database. Nobody has noted what it must contain.
    Readable,
    /// What is wrong.
    Bad(String),
}

/// The object that a location names, and those that have a time before this name.
pub struct Singles {
    pub storage: Arc<dyn Storage>,
    name: String,
    pub survey: Survey,
}

impl Singles {
    pub fn find(location: &Location, cancel: &Cancel) -> Result<Singles, Error> {
        let (storage, name) = location.open_object(cancel)?;
        Ok(Singles { survey: Survey::take(&*storage, &name)?, storage, name })
    }

    /// If the location names one backup with its time: the timelines of all beside it.
    pub fn family(&self) -> Vec<Timeline> {
        let all = objects::split_stamp(&self.name)
            .and_then(|(_, name)| Survey::take(&*self.storage, name).ok());
        all.map(|all| all.timelines).unwrap_or_default()
    }

    /// Why there may be a newer one than those that are known.
    pub fn warning(&self) -> Option<String> {
        if let Some(why) = &self.survey.unlisted {
            return Some(format!(
                "Attention: backups with a time in their names cannot be listed: {why}"
            ));
        }
        let last = self.survey.last_upload.as_deref()?;
        let is_ours = objects::split_stamp(last).map_or(last, |(_, name)| name) == self.name;
        (is_ours && self.survey.named(last).is_none())
            .then(|| format!("Attention: the backup that was made last, {last}, is missing."))
    }

    /// A table of them. `verdicts`: one for each; `None`: they were not tested.
    pub fn table(&self, verdicts: Option<&[Verdict]>) -> String {
        let row = |(at, single): (usize, &Single)| {
            let verified = match verdicts.map(|verdicts| &verdicts[at]) {
                None => "no",
                Some(Verdict::Good) => "yes",
                Some(Verdict::Readable) => "readable",
                Some(Verdict::Bad(_)) => "damaged",
            };
            [
                single.entry.name.clone(),
                utc_us(single.stored_us()),
                friendly(single.entry.bytes),
                verified.to_owned(),
            ]
        };
        table::of_singles(&self.survey.backups.iter().enumerate().map(row).collect::<Vec<_>>())
    }

    /// Restores each into a temporary file, and compares its content with what the node has noted.
    pub fn verify(&self) -> Vec<Verdict> {
        let verify = |Single { entry, metadata, .. }: &Single| {
            let content = objects::content(metadata);
            let (dir, limit) = (std::env::temp_dir(), READ_TIME_MAX);
            restore_test::run(&*self.storage, &entry.name, &dir, content.as_ref(), limit)
                .map_err(|failure| failure.text)?;
            Ok(if content.is_some() { Verdict::Good } else { Verdict::Readable })
        };
        self.survey.backups.iter().map(|entry| verify(entry).unwrap_or_else(Verdict::Bad)).collect()
    }
}

/// Tells what there is at a location without backups, so that the operator finds the right one.
pub fn nothing_at(location: &Location, storage: &dyn Storage) -> String {
    let found = match storage.list("", LIST_TIME_MAX) {
        Ok(found) => found,
        Err(error) => return error.to_string(),
    };
    let below = |name: &str| format!("{}/{name}", location.to_string().trim_end_matches('/'));
    let continuous: BTreeSet<&str> = found
        .iter()
        .filter_map(|entry| entry.name.split_once("/bases/"))
        .map(|(dir, _)| dir)
        .collect();
    if let Some(dir) = continuous.first() {
        return format!("{location} holds no backups itself, but {} does", below(dir));
    }
    if found.iter().any(|entry| entry.name.starts_with(&format!("{WAL_DIR}/"))) {
        return format!("{location} is the data directory of a node, and no backup");
    }
    let newest = found.iter().filter(|entry| !entry.name.ends_with(".json"));
    match newest.max_by_key(|entry| entry.modified) {
        Some(newest) => format!(
            "{location} is no backup. Name one of the objects in it, such as {}",
            below(&newest.name)
        ),
        None => format!("there are no backups at {location}"),
    }
}
