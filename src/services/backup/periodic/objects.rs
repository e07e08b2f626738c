//! The names of backups in their storage, and what is known of each.
//!
//! With `timestamp`, an object is named `YYYYMMDDHHMMSS_NAME` (in UTC), by the clock of the leader.
//! That clock may have been wrong, so the name alone does not tell which backup is the newest.

use super::listing::{BackupListing, PeriodicBackup};
use super::settings::Keep;
use crate::backup::age;
use crate::backup::restore_test::Depth;
use crate::backup::storage::{self, Entry, Error, Kind, Metadata, Onward, Storage};
use crate::backup::write_once::REFUSALS_MAX;
use ferrolite_base::text::time::{compact_utc, parse_utc};
use ferrolite_sql::LogicalHash;
use ferrolite_sql::integrity::hash;
use std::time::{SystemTime, UNIX_EPOCH};

/// Digits of the time in a name.
const STAMP_DIGITS: usize = 14;

/// Retention stops after so many backups of others, which are usually older than this cluster.
const FOREIGN_MAX: usize = 20;

/// The metadata that tells of which cluster the backup is.
const CLUSTER: &str = "ferrolite-cluster";
/// The metadata with the hash of the content. Without `verify` there is none.
const CONTENT: &str = "ferrolite-content";
/// The version of that hash. Without it, 1.
const CONTENT_FORMAT: &str = "ferrolite-content-format";
/// The metadata of an encrypted backup: a hash of its recipients.
pub(super) const RECIPIENTS: &str = "ferrolite-recipients";

/// What the metadata of a backup say: up to which entry of which cluster it goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Id {
    pub index: u64,
    pub cluster: String,
}

/// In the metadata of a backup that has passed its restore test: the hash that it had.
pub const PASSED: &str = "ferrolite-passed";

/// The same for one of which only the hashes were compared.
pub const HASHED: &str = "ferrolite-hashed";
/// In the metadata of a backup that has a time in its name only because the plain name was locked.
pub(super) const DETOUR: &str = "ferrolite-detour";

/// What a list says of a backup without reading it.
pub fn verified(metadata: &Metadata) -> &'static str {
    match metadata.get(CONTENT) {
        None => "no",
        hash if hash == metadata.get(PASSED) => Depth::Restored.word(),
        hash if hash == metadata.get(HASHED) => Depth::Hashes.word(),
        // It was made with `verify`, but a bucket has no place for the result.
        Some(_) => "unknown",
    }
}

/// The hash of what a backup must contain. `None` too if a newer release has computed it.
pub fn content(metadata: &Metadata) -> Option<LogicalHash> {
    if metadata.get(CONTENT_FORMAT).is_some_and(|format| format.parse() != Ok(hash::FORMAT)) {
        return None;
    }
    blake3::Hash::from_hex(metadata.get(CONTENT)?).ok().map(Into::into)
}

/// The name of the index is rqlite's, which differs between the storages.
const INDEX: &str = "rqlite-auto-backup-id";
const INDEX_S3: &str = "x-rqlite-auto-backup-id";

impl Id {
    pub fn to_metadata(&self, kind: Kind, content: Option<LogicalHash>) -> Metadata {
        let index_key = if kind == Kind::S3 { INDEX_S3 } else { INDEX };
        let index = (index_key.to_owned(), self.index.to_string());
        let format = content.map(|_| (CONTENT_FORMAT.to_owned(), hash::FORMAT.to_string()));
        let content =
            content.map(|hash| (CONTENT.to_owned(), blake3::Hash::from(hash).to_hex().to_string()));
        let known = [index, (CLUSTER.to_owned(), self.cluster.clone())];
        known.into_iter().chain(content).chain(format).collect()
    }

    pub(super) fn from_metadata(metadata: &Metadata) -> Option<Id> {
        let index = metadata.get(INDEX).or_else(|| metadata.get(INDEX_S3))?.parse().ok()?;
        Some(Id { index, cluster: metadata.get(CLUSTER)?.clone() })
    }
}

/// The name of a backup that is made now.
pub fn stamped(name: &str, now: SystemTime) -> String {
    let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let time = compact_utc(i64::try_from(seconds).unwrap_or(i64::MAX));
    format!("{}_{name}", time.replace(['T', 'Z'], ""))
}

/// The time at the start of a name, in microseconds since 1970, and the rest of the name.
pub(crate) fn split_stamp(name: &str) -> Option<(i64, &str)> {
    let (stamp, rest) = name.split_once('_')?;
    if stamp.len() != STAMP_DIGITS || !stamp.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let [month, day, hour, minute, second] = [4, 6, 8, 10, 12].map(|at| &stamp[at..at + 2]);
    let time = format!("{}-{month}-{day}T{hour}:{minute}:{second}Z", &stamp[..4]);
    Some((parse_utc(&time)? * 1_000_000, rest))
}

/// Where the next name with a time can be after `last`, in a list with other objects.
pub(super) fn next_stamp(last: &str) -> Onward {
    let (lowest, highest) = (b"10000000000000_", b"29991939295959_");
    let mut name = Vec::from_iter(last.bytes().take(lowest.len()));
    let fits = |at: usize| name.get(at).is_some_and(|it| (lowest[at]..=highest[at]).contains(it));
    let Some(at) = (0..lowest.len()).find(|at| !fits(*at)) else { return Onward::NextPage };
    let (at, byte) = match name.get(at).is_none_or(|it| *it < lowest[at]) {
        true => (at, lowest[at]),
        false => match (0..at).rfind(|at| name[*at] < highest[*at]) {
            Some(at) => (at, name[at] + 1),
            None => return Onward::End,
        },
    };
    name.truncate(at);
    Onward::After(name.into_iter().chain([byte]).map(char::from).collect())
}

/// The backups that need not be kept, from the newest to the oldest. Only those of `cluster` are
/// ever deleted: what another cluster has left may be all that there is of it. `made`, the newest
/// one, always stays. Without `keep`, only detours go, as each would have replaced the last one.
pub(crate) fn expired(
    listing: &BackupListing,
    storage: &dyn Storage,
    made: &str,
    cluster: &str,
    keep: Option<Keep>,
    now: SystemTime,
) -> Result<Vec<String>, Error> {
    // The backups of a clone have the same cluster.
    if !listing.forks_of(cluster).is_empty() {
        return Ok(Vec::new());
    }
    let is_candidate =
        |it: &&PeriodicBackup| it.stamp_us.is_some() || keep.is_none() && it.entry.name == made;
    let mut stamped: Vec<_> = listing.backups.iter().filter(is_candidate).collect();
    // The backups of others must not count among those that stay.
    stamped.retain(|it| it.id.is_none() || it.is_of(cluster));
    stamped.sort_by_key(|it| (it.entry.name == made, it.is_of(cluster)));
    let entries = stamped.into_iter().map(|it| it.entry.clone()).collect();
    let may_go = |metadata: &Metadata| may_go(metadata, cluster, keep);
    let clock = matches!(keep, Some(Keep::Younger(_))).then(|| storage.clock()).flatten();
    let mut expired = Vec::new();
    let mut foreign = 0;
    for old in too_old(entries, made, keep.unwrap_or(Keep::Newest(1)), now, clock).into_iter().rev()
    {
        let listed = listing.named(&old).filter(|it| it.id.is_some());
        let is_own = match listed {
            Some(listed) => may_go(&listed.metadata),
            None => {
                storage.head(&old, storage::ASK_TIME_MAX)?.is_some_and(|it| may_go(&it.metadata))
            }
        };
        foreign += usize::from(!is_own);
        expired.extend(is_own.then_some(old));
        if foreign == FOREIGN_MAX {
            break;
        }
    }
    Ok(expired)
}

fn may_go(metadata: &Metadata, cluster: &str, keep: Option<Keep>) -> bool {
    Id::from_metadata(metadata).is_some_and(|id| id.cluster == cluster)
        && (keep.is_some() || metadata.contains_key(DETOUR))
}

/// Deletes the backups that have [`expired`], and returns their number.
pub(crate) fn delete_expired(
    listing: &BackupListing,
    storage: &dyn Storage,
    made: &str,
    cluster: &str,
    keep: Option<Keep>,
    now: SystemTime,
) -> Result<usize, Error> {
    let expired = expired(listing, storage, made, cluster, keep, now)?;
    let may_go = |metadata: &Metadata| may_go(metadata, cluster, keep);
    // The oldest go first, because a lock ends for them first.
    let (mut deleted, mut refusals) = (0, Vec::new());
    for old in expired.iter().rev() {
        // The listing may be old.
        if !storage.head(old, storage::ASK_TIME_MAX)?.is_some_and(|it| may_go(&it.metadata)) {
            continue;
        }
        match storage.delete(old, storage::ASK_TIME_MAX) {
            Ok(()) => deleted += 1,
            Err(error) if error.may_pass() => return Err(error),
            Err(error) => refusals.push(error),
        }
        if refusals.len() == REFUSALS_MAX {
            break;
        }
    }
    // Nobody has asked for detours to be deleted.
    refusals.into_iter().find(|it| !it.is_locked() && keep.is_some()).map_or(Ok(deleted), Err)
}

/// `entries`: from the oldest to `made`. If that is missing, all are needed. `clock` is the
/// time of the storage.
fn too_old(
    mut entries: Vec<Entry>,
    made: &str,
    keep: Keep,
    now: SystemTime,
    clock: Option<SystemTime>,
) -> Vec<String> {
    let stored: Vec<_> = entries.iter().map(|entry| entry.modified).collect();
    if entries.pop().is_none_or(|newest| newest.name != made) {
        return Vec::new();
    }
    match keep {
        Keep::Newest(count) => entries.truncate(stored.len().saturating_sub(count)),
        Keep::Younger(age) => {
            // The clock of this node and that of the storage must agree that it is not recent.
            let recent = age::unix_us(now) - age::micros(age)..=age::unix_us(now);
            let mut expired = age::expired(&stored, clock, age).into_iter();
            entries.retain(|entry| {
                let is_recent =
                    split_stamp(&entry.name).is_some_and(|(at, _)| recent.contains(&at));
                expired.next() == Some(true) && !is_recent
            });
        }
    }
    entries.into_iter().map(|entry| entry.name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::continuous::testing::{self, Scratch};
    use crate::backup::storage::ASK_TIME_MAX;
    use std::fs::File;
    use std::time::Duration;

    #[test]
    fn the_time_stands_before_the_name() {
        let time = UNIX_EPOCH + Duration::from_secs(1_704_164_645);
        assert_eq!(stamped("b.gz", time), "20240102030405_b.gz");
        for (entry, is_ours) in [
            ("20240102030405_b.gz", true),
            ("b.gz", false),
            ("20240102030405_ab.gz", false),
            ("2024010203040_b.gz", false),
            ("2024010203040x_b.gz", false),
            ("x/20240102030405_b.gz", false),
        ] {
            assert_eq!(
                split_stamp(entry) == Some((age::unix_us(time), "b.gz")),
                is_ours,
                "{entry}"
            );
        }
    }

    #[test]
    fn a_list_jumps_over_other_objects_and_over_no_backup() {
        for (last, next) in [
            ("2026/", "20260"),
            ("2026-01-01.jpg", "20260"),
            ("2026", "20260"),
            ("20a7f", "21"),
            ("202699", "2027"),
            ("20261231235959.log", "20261231235959_"),
            ("20261231230000x", "20261231230001"),
        ] {
            assert_eq!(next_stamp(last), Onward::After(next.into()), "{last}");
        }
        assert_eq!(next_stamp("2a7f"), Onward::End);
        assert_eq!(next_stamp("20240102030405_other"), Onward::NextPage);
    }

    #[test]
    fn the_newest_backup_always_stays() {
        let names = ["20240101000000_b", "20240102000000_b", "20240103000000_b"];
        let now = UNIX_EPOCH + Duration::from_secs(1_704_283_200);
        let days = |days: u32| Duration::from_secs(24 * 3600) * days;
        let entry = |(name, age): (&str, u32)| Entry::new(name, 1, now - days(age));
        let old = |keep, now| {
            let entries = names.into_iter().zip([2, 1, 0]).map(entry).collect();
            too_old(entries, names[2], keep, now, None)
        };
        assert_eq!(stamped("b", now), "20240103120000_b");
        assert_eq!(old(Keep::Newest(2), now), names[..1]);
        assert_eq!(old(Keep::Newest(9), now), [""; 0]);
        let hours = |hours: u64| Keep::Younger(Duration::from_secs(hours * 3600));
        assert_eq!(old(hours(37), now), names[..1]);
        assert_eq!(old(hours(1), now), names[..2]);
        assert_eq!(old(hours(24 * 365 * 100), now), [""; 0]);
        let entries = names.into_iter().zip([2, 1, 0]).map(entry).collect();
        let later = now + days(9);
        let by_clock = too_old(entries, names[2], hours(24 * 7), later, Some(later));
        assert_eq!(by_clock, names[..2], "no new backup is needed");
        let ahead = now + days(1000);
        assert_eq!(old(hours(24 * 7), ahead), [""; 0], "only the clock of this node is ahead");
        let named_ahead = entry(("20990101000000_b", 9));
        let entries = vec![named_ahead, entry((names[2], 0))];
        let old = too_old(entries, names[2], hours(24 * 7), now, None);
        assert_eq!(old, ["20990101000000_b"], "its leader's clock was ahead");
    }

    fn put(storage: &dyn Storage, name: &str, id: Option<Id>) {
        let metadata = id.map(|id| id.to_metadata(Kind::File, None)).unwrap_or_default();
        storage.put(name, &mut &b"x"[..], None, &metadata, ASK_TIME_MAX).expect("it is stored");
    }

    fn listing(storage: &dyn Storage) -> BackupListing {
        BackupListing::take(storage, "b").expect("a list")
    }

    /// Which of several backups is the newest, and which stay, whatever was wrong with the clocks.
    #[test]
    fn a_clock_that_was_wrong_does_not_cost_the_newest_backup() {
        let scratch = Scratch::new();
        let storage = testing::storage(scratch.dir());
        // Names, the days after which they were stored, and up to where they go. The newest one and
        // the one before it are expected to stay.
        let ahead = [("20990101000000_b", 0, 1), ("20990102000000_b", 1, 2)];
        let usual = [("20240103000000_b", 2, 3), ("20240104000000_b", 3, 4)];
        let behind = [("20010101000000_b", 4, 5)];
        // Somebody has copied them in any order, to a destination where they got new times.
        let copied = [
            ("20240102000000_b", 3002, 2),
            ("20240103000000_b", 3000, 3),
            ("20240104000000_b", 3001, 4),
        ];
        let started = UNIX_EPOCH + Duration::from_secs(1_704_067_200);
        for (backups, before, expected) in [
            ([&ahead[..], &usual].concat(), "20240103000000_b", "20240104000000_b"),
            ([&usual[..], &behind].concat(), "20240104000000_b", "20010101000000_b"),
            (copied.to_vec(), "20240103000000_b", "20240104000000_b"),
        ] {
            for (name, days, index) in &backups {
                put(&*storage, name, Some(Id { index: *index, cluster: "a".to_owned() }));
                let file = File::open(scratch.dir().join(name)).expect("it is there");
                let stored = started + Duration::from_secs(24 * 3600) * *days;
                file.set_modified(stored).expect("a time");
            }
            let all = listing(&*storage);
            assert_eq!(all.newest().ok().flatten().map(|it| &it.entry.name[..]), Some(expected));
            assert_eq!(all.backups.last().map(|it| &it.entry.name[..]), Some(expected));
            for staying in [&[before, expected][..], &[expected]] {
                let keep = Some(Keep::Newest(staying.len()));
                delete_expired(
                    &listing(&*storage),
                    &*storage,
                    expected,
                    "a",
                    keep,
                    SystemTime::now(),
                )
                .expect("they can go");
                let left = listing(&*storage).backups;
                assert_eq!(left.iter().map(|it| &it.entry.name[..]).collect::<Vec<_>>(), staying);
            }
            storage.delete(expected, ASK_TIME_MAX).expect("it can go");
        }
    }

    #[test]
    fn only_backups_of_the_same_cluster_are_deleted() {
        let scratch = Scratch::new();
        let storage = testing::storage(scratch.dir());
        for (day, cluster) in
            [(1, Some("a")), (2, Some("b")), (3, None), (4, Some("a")), (5, Some("a"))]
        {
            let id = cluster.map(|cluster| Id { index: 1, cluster: cluster.to_owned() });
            put(&*storage, &format!("202401{day:02}000000_b"), id);
        }
        let keep = Some(Keep::Newest(1));
        let made = "20240105000000_b";
        let deleted =
            delete_expired(&listing(&*storage), &*storage, made, "a", keep, SystemTime::now());
        assert_eq!(deleted.expect("they can go"), 2);
        let left = storage.list("", ASK_TIME_MAX).expect("a list");
        let days: Vec<_> = left.iter().map(|entry| &entry.name[6..8]).collect();
        assert_eq!(days, ["02", "03", "05"]);
    }

    #[test]
    fn an_id_is_found_again_in_the_metadata() {
        let id = Id { index: 7, cluster: "ab".to_owned() };
        for kind in [Kind::File, Kind::S3, Kind::Gcs] {
            for hash in [None, Some([7; 32])] {
                let metadata = id.to_metadata(kind, hash);
                assert_eq!(Id::from_metadata(&metadata), Some(id.clone()));
                assert_eq!(content(&metadata), hash);
            }
        }
        assert_eq!(Id::from_metadata(&Metadata::new()), None);
    }
}
