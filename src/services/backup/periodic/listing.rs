//! The periodic backups at a destination, with and without a time in their names, in their order.
//!
//! Their metadata decide (see `lineage`). Backups without any, such as those of rqlite, have only
//! times. Each upload notes the latest time that it has seen, so that it stays ahead of them
//! whatever its own clock says.

use super::forks::{self, EXCLUDES, Fork};
use super::objects::{Id, RECIPIENTS, next_stamp, split_stamp};
use crate::backup::age::unix_us;
use crate::backup::error::BackupError::{self, Undecided};
use crate::backup::history::Forked;
use crate::backup::lineage::{self, AMBIGUOUS, Replaced, Timeline};
use crate::backup::storage::{ASK_TIME_MAX, Entry, Error, Metadata, Storage};
use ferrolite_base::text::time::utc_us;
use ferrolite_replica::node::history::epoch::PlainFile;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

/// Names of metadata: the leader's term, the clusters that are replaced, the latest time seen.
const TERM: &str = "ferrolite-term";
const REPLACES: &str = "ferrolite-replaces";
pub(super) const OUTLIVES: &str = "ferrolite-outlives";
pub(super) const VOTERS: &str = "ferrolite-voters";
const AFTER: &str = "ferrolite-after";
/// Its cluster was not restored from, and so does not replace, the backup with this
/// [`PeriodicBackup::label`].
pub(super) const UNRESTORED: &str = "ferrolite-unrestored";
pub(super) const UNSTAMPED: &str = "unstamped";

const LIST_TIME_MAX: Duration = Duration::from_secs(600);
/// In a bucket, metadata cost a request each. They are read of so many backups with the latest
/// names, and of so many that were stored last.
const INSPECTED_MAX: usize = 100;
/// A backup that was stored so long after the time in its name was copied.
const COPIED_US: i64 = 3600 * 1_000_000;

/// One backup.
#[derive(Clone, Debug)]
pub struct PeriodicBackup {
    pub entry: Entry,
    pub metadata: Metadata,
    pub id: Option<Id>,
    /// The end of the second in its name.
    pub stamp_us: Option<i64>,
}

impl PeriodicBackup {
    pub(super) fn new(entry: Entry, metadata: Metadata, name: &str) -> PeriodicBackup {
        let stamp = split_stamp(&entry.name).filter(|_| entry.name != name);
        let stamp_us = stamp.map(|(stamp_us, _)| stamp_us + 999_999);
        PeriodicBackup { id: Id::from_metadata(&metadata), entry, metadata, stamp_us }
    }

    pub fn stored_us(&self) -> i64 {
        unix_us(self.entry.modified)
    }

    /// The leader's clock may have been ahead, and a copy has the time when it was copied.
    pub fn made_us(&self) -> i64 {
        self.stored_us().min(self.stamp_us.unwrap_or(i64::MAX))
    }

    pub fn is_of(&self, cluster: &str) -> bool {
        self.id.as_ref().is_some_and(|id| id.cluster == cluster)
    }

    pub(super) fn is_file(&self, (bytes, stored_us): PlainFile) -> bool {
        let times = [stored_us, self.stored_us()];
        bytes == self.entry.bytes && (times[0] == times[1] || times.contains(&0))
    }

    /// Identifies it in metadata, which cannot hold every name.
    pub(super) fn label(&self) -> String {
        self.stamp_us.map_or_else(|| UNSTAMPED.to_owned(), |it| it.to_string())
    }

    /// A hash of its recipients. `None`: it is not encrypted, or has no metadata.
    pub(super) fn recipients(&self) -> Option<&str> {
        self.metadata.get(RECIPIENTS).map(String::as_str)
    }

    pub fn term(&self) -> Option<u64> {
        self.metadata.get(TERM)?.parse().ok()
    }

    /// The latest time that its leader had seen at the destination.
    pub(super) fn after_us(&self) -> Option<i64> {
        self.metadata.get(AFTER)?.parse().ok()
    }

    pub(super) fn voters(&self) -> Vec<String> {
        self.metadata.get(VOTERS).iter().flat_map(|it| it.split('/')).map(Into::into).collect()
    }

    fn timeline(&self) -> Option<Timeline> {
        let Id { index, cluster } = self.id.clone()?;
        let made_us = self.made_us();
        let pair = |pair: &str| {
            let (cluster, index) = pair.split_once(':')?;
            Some((cluster.to_owned(), index.parse().ok()?))
        };
        let pairs = |key| self.metadata.get(key).map(|it| it.split('/').filter_map(pair).collect());
        Some(Timeline {
            cluster,
            last_write: index,
            replaces: pairs(REPLACES),
            outlives: pairs(OUTLIVES).unwrap_or_default(),
            voters: self.voters(),
            first_state: (made_us, 0),
            began_us: made_us,
            ended_us: made_us,
        })
    }
}

/// The periodic backups that one listing of a destination has found.
#[derive(Clone, Debug, Default)]
pub struct BackupListing {
    /// From the oldest to the newest.
    pub backups: Vec<PeriodicBackup>,
    pub timelines: Vec<Timeline>,
    /// The forks of each cluster. Empty: it has one history.
    pub forks: BTreeMap<String, Vec<Fork>>,
    /// Why backups with a time in their names are not known.
    pub unlisted: Option<String>,
    /// See [`Storage::last_upload`].
    pub last_upload: Option<String>,
}

impl BackupListing {
    /// Finds the object `name`, and those that have a time before this name.
    pub fn take(storage: &dyn Storage, name: &str) -> Result<BackupListing, Error> {
        BackupListing::default().renewed(storage, name)
    }

    /// Like [`BackupListing::take`], without asking again about older backups.
    pub fn renewed(&self, storage: &dyn Storage, name: &str) -> Result<BackupListing, Error> {
        let mut listing =
            BackupListing { last_upload: storage.last_upload(), ..BackupListing::default() };
        let mut entries = match list(storage, name) {
            Ok(entries) => entries,
            Err(error) if error.may_pass() => return Err(error),
            // The credentials may be valid for this one object.
            Err(error) => {
                let Ok(Some(head)) = storage.head(name, ASK_TIME_MAX) else { return Err(error) };
                listing.unlisted = Some(error.to_string());
                let entry = Entry::new(name, head.bytes, UNIX_EPOCH);
                vec![Entry { may_be_archived: head.may_be_archived, ..entry }]
            }
        };
        // In a directory, metadata cost no request.
        let mut inspects_all = listing.last_upload.is_some();
        let latest = |entries: &[Entry]| -> BTreeSet<String> {
            entries.iter().rev().take(INSPECTED_MAX).map(|entry| entry.name.clone()).collect()
        };
        let mut inspected = latest(&entries);
        entries.sort_by_key(|entry| entry.modified);
        inspected.extend(latest(&entries));
        // The newest one may be replaced within the second that a bucket tells as its time.
        let older =
            self.backups.iter().rev().skip(1).filter(|it| it.id.is_some() && it.stamp_us.is_some());
        let known: BTreeMap<_, _> = older.map(|it| (&it.entry.name, it)).collect();
        for entry in entries.into_iter().rev() {
            let metadata = match known.get(&entry.name) {
                _ if !inspects_all && !inspected.contains(&entry.name) => Metadata::new(),
                Some(known) if known.entry == entry => known.metadata.clone(),
                // A listed backup stays a choice: a proxy's 404 must not lead to an older one.
                _ => storage
                    .head(&entry.name, ASK_TIME_MAX)?
                    .map(|it| it.metadata)
                    .unwrap_or_default(),
            };
            // Another history must not drop out of sight.
            inspects_all |= metadata.contains_key(EXCLUDES);
            listing.backups.push(PeriodicBackup::new(entry, metadata, name));
        }
        listing.backups.reverse();
        listing.sort();
        Ok(listing)
    }

    /// Whether the destination lists other backups by now, or cannot tell that by a list.
    pub(super) fn is_outdated(&self, storage: &dyn Storage, name: &str) -> bool {
        let known: BTreeMap<_, _> =
            self.backups.iter().map(|it| (&it.entry.name, &it.entry)).collect();
        self.unlisted.is_some()
            || list(storage, name)
                .is_ok_and(|now| known != now.iter().map(|it| (&it.name, it)).collect())
    }

    pub(super) fn sort(&mut self) {
        self.timelines = lineage::ordered(self.backups.iter().filter_map(PeriodicBackup::timeline));
        self.backups.sort_by_key(PeriodicBackup::made_us);
        // After a recovery by hand, a higher term may have a lower index. A backup of release 0.1
        // has no term, and counts with that of the one before it.
        let mut terms = vec![0; self.timelines.len()];
        let mut position = |backup: &PeriodicBackup| {
            let rank = self.timelines.iter().position(|it| backup.is_of(&it.cluster))?;
            terms[rank] = backup.term().unwrap_or(terms[rank]);
            Some((rank, terms[rank], backup.id.as_ref()?.index))
        };
        let mut positioned: Vec<_> = self.backups.drain(..).map(|it| (position(&it), it)).collect();
        let is_last_upload =
            |it: &PeriodicBackup| self.last_upload.as_ref() == Some(&it.entry.name);
        positioned.sort_by_key(|(position, it)| (*position, is_last_upload(it)));
        self.backups = positioned.into_iter().map(|(_, backup)| backup).collect();
        let forks = |it: &Timeline| (it.cluster.clone(), forks::find(&self.backups, &it.cluster));
        self.forks = self.timelines.iter().map(forks).collect();
        let Some(newest) = self.backups.last().filter(|it| it.id.is_some()) else { return };
        let seen_us = match newest.after_us() {
            None if is_last_upload(newest) => i64::MAX,
            after_us => newest.made_us().max(after_us.unwrap_or(0)),
        };
        self.backups
            .sort_by_key(|it| it.id.is_none() && (it.made_us() > seen_us || is_last_upload(it)));
    }

    pub fn named(&self, name: &str) -> Option<&PeriodicBackup> {
        self.backups.iter().find(|it| it.entry.name == name)
    }

    pub fn forks_of(&self, cluster: &str) -> &[Fork] {
        self.forks.get(cluster).map_or(&[], Vec::as_slice)
    }

    pub fn newest_of(&self, cluster: &str) -> Option<&PeriodicBackup> {
        self.backups.iter().rfind(|it| it.is_of(cluster))
    }

    /// What a plain restore gives. `None`: there is no backup.
    ///
    /// # Errors
    /// The choices, if there are several.
    pub fn newest(&self) -> Result<Option<&PeriodicBackup>, BackupError> {
        let heads = lineage::heads(&self.timelines);
        if let [Timeline { cluster, .. }] = heads[..] {
            let forks = self.forks_of(cluster).iter().map(|it| &it.summary);
            Forked::of(cluster, forks).map_or(Ok(()), Err)?;
        }
        let choices = match &self.backups[..] {
            _ if heads.len() > 1 => {
                heads.iter().filter_map(|it| self.newest_of(&it.cluster)).collect()
            }
            [.., before, last] if self.is_order_uncertain(before, last) => vec![before, last],
            [.., last] => match self.unrestored_by(last) {
                Some(unrestored) => vec![unrestored, last],
                None => return Ok(Some(last)),
            },
            [] => return Ok(None),
        };
        let line = |it: &PeriodicBackup| {
            let of = it.id.as_ref().map(|id| format!(" (-cluster {})", id.cluster));
            format!(
                "\n  -backup {}   stored at {}{}",
                it.entry.name,
                utc_us(it.stored_us()),
                of.unwrap_or_default()
            )
        };
        let lines: String = choices.into_iter().map(line).collect();
        Err(Undecided(format!("{AMBIGUOUS}. Choose one with ferrolite restore:{lines}")))
    }

    /// The backup without metadata that the cluster of `backup` has failed to restore.
    pub(super) fn unrestored_by(&self, backup: &PeriodicBackup) -> Option<&PeriodicBackup> {
        let label = backup.metadata.get(UNRESTORED)?;
        self.backups.iter().find(|it| it.id.is_none() && it.label() == *label)
    }

    /// Only the time of its file speaks for `last`, and copying files changes their times.
    fn is_order_uncertain(&self, before: &PeriodicBackup, last: &PeriodicBackup) -> bool {
        let is_uncertain = match &self.last_upload {
            Some(name) => *name != last.entry.name,
            None => {
                before.stored_us()
                    > last.stored_us().min(before.made_us().saturating_add(COPIED_US))
            }
        };
        last.id.is_none() && last.stamp_us.is_none() && is_uncertain
    }

    /// The metadata that put a new backup behind all of these.
    pub fn metadata_of(&self, term: u64, replaced: Option<&Replaced>) -> Metadata {
        let times = self.backups.iter().map(|it| it.stamp_us.unwrap_or(it.stored_us()));
        let replaced = replaced.map(as_metadata);
        let after = times.max().unwrap_or(0).to_string();
        let fields = [(TERM, Some(term.to_string())), (AFTER, Some(after)), (REPLACES, replaced)];
        fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

pub(super) fn as_metadata(clusters: &Replaced) -> String {
    let pairs: Vec<_> = clusters.iter().map(|(name, at)| format!("{name}:{at}")).collect();
    // Some services drop empty values.
    if pairs.is_empty() { "none".to_owned() } else { pairs.join("/") }
}

/// Sorted by the times in the names. The object `name` is the last.
fn list(storage: &dyn Storage, name: &str) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    // Other objects need not be listed. A machine without a clock starts in 1970.
    for prefix in ["19", "2"] {
        let is_stamped = |entry: &Entry| {
            entry.name.starts_with(prefix)
                && split_stamp(&entry.name).is_some_and(|(_, rest)| rest == name)
        };
        let listed = storage.list_flat(prefix, next_stamp, LIST_TIME_MAX)?;
        entries.extend(listed.into_iter().filter(is_stamped));
    }
    entries.extend(storage.entry(name, LIST_TIME_MAX)?);
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::storage::Kind;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// Adds a backup that was stored on a day of 1970, perhaps with its term and index.
    fn add(
        listing: &mut BackupListing,
        name: &str,
        day: u32,
        id: Option<(u64, u64)>,
    ) -> Option<String> {
        let mut metadata = Metadata::new();
        if let Some((term, index)) = id {
            metadata = Id { index, cluster: "a".into() }.to_metadata(Kind::S3, None);
            metadata.extend(listing.metadata_of(term, None));
        }
        let entry = Entry::new(name, 1, UNIX_EPOCH + DAY * (day - 1));
        listing.backups.push(PeriodicBackup::new(entry, metadata, "b"));
        listing.sort();
        Some(listing.newest().ok()??.entry.name.clone())
    }

    #[test]
    fn each_upload_is_newer_than_all_before_it() {
        let mut listing = BackupListing::default();
        for (why, name, day, id) in [
            ("of another program", "19700120000000_b", 20, None),
            ("its clock was ahead", "b", 5, Some((1, 10))),
            ("`timestamp` is turned on", "19700106000000_b", 6, Some((1, 20))),
            ("the clock is set back", "19700102000000_b", 2, Some((1, 30))),
            ("a recovery by hand", "19700101000000_b", 1, Some((2, 15))),
            ("the other program is back", "19700121000000_b", 21, None),
        ] {
            assert_eq!(add(&mut listing, name, day, id).as_deref(), Some(name), "{why}");
        }
    }

    #[test]
    fn the_time_of_a_copied_file_decides_nothing() {
        for (stored, expected) in [(2, Some("b")), (8, None)] {
            let mut listing = BackupListing::default();
            add(&mut listing, "19700102000000_b", stored, None);
            assert_eq!(add(&mut listing, "b", 9, None).as_deref(), expected);
        }
    }
}
