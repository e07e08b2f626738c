//! Tells histories apart. Peers, backups and change ids all do that here.
//!
//! An epoch is one history of the database, and its name is a cluster id. A recovery or a restore
//! begins a new epoch, which names its ancestors and how far each had come. So the members of the
//! old cluster cannot exchange a single Raft message with the new one.
//!
//! A change id and a `min_index` name no epoch, only a log index. Instead, a new epoch skips ahead
//! to indexes that no ancestor can have used (`first_index`), and so has a range of its own.
//!
//! A clone or an old copy of a directory shares the epoch of its original. It shows itself by
//! another entry at the same index ([`LogPoint`]).
//!
//! A `min_index` of a lost write goes unnoticed if the data come from a load, a plain file, or
//! backups with several histories of one cluster; if the write was lost before the last restore,
//! and that used a periodic backup or `-auto-restore`; if `-auto-restore` could not list the
//! backups within ten seconds of the start; if the recovered log has another, uncommitted entry at
//! that index; or if a quorum runs on old copies of its directories.

use byteorder::{ByteOrder, LE};
use ferrolite_base::command::time::PLAUSIBLE_FROM_US;
use ferrolite_base::sys::durable;
use ferrolite_sql::changes::INDEX_END;
use raft::{ClusterId, Entry, EntryKind, Index, LogId, Term};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;

/// The file in the data directory. A cluster that was neither restored nor recovered has none.
pub const FILE: &str = "backup-origin";
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// The metadata of a backup has capacity for few more. The oldest ancestor comes on top: it shows
/// that two epochs are related, however many lie between them.
pub const ANCESTORS_MAX: usize = 16;
/// A log may grow by 100,000 entries a second, on average since its start.
const US_PER_INDEX: i64 = 10;
/// Without a usable clock, the log skips a number of entries between this and its double.
const BLIND_SKIP: u64 = 1 << 36;

/// Cluster ids, each with the last index that its successor knows of.
pub(crate) type Ancestors = BTreeMap<String, u64>;

/// Cluster ids, each with the point where its successor left it: the index, and also the term if
/// that entry may not have been committed.
pub type Forks = BTreeMap<String, (u64, Option<u64>)>;

/// A backup without metadata, such as rqlite's: its size, and when it was stored, in microseconds.
/// That time is 0 if its destination cannot be listed.
pub type PlainFile = (u64, i64);

/// How a cluster relates to an epoch that may be its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Descent {
    Unrelated,
    /// It is an ancestor, and its successor knows of all its writes.
    Complete,
    /// It is an ancestor, and may have writes that its successor lacks.
    Forked,
}

/// Compares `cluster`, whose last write has this index, with the epoch that has these ancestors.
pub fn descent(ancestors: &Ancestors, cluster: &str, last_write: u64) -> Descent {
    match ancestors.get(cluster) {
        None => Descent::Unrelated,
        Some(known) if last_write <= *known => Descent::Complete,
        Some(_) => Descent::Forked,
    }
}

/// The first of these clusters that held a write. Indexes rise from each epoch to the next.
pub fn oldest<'a>(clusters: impl Iterator<Item = (&'a String, &'a u64)>) -> Option<(String, u64)> {
    let (id, index) = clusters.filter(|(_, index)| **index > 0).min_by_key(|(_, index)| **index)?;
    Some((id.clone(), *index))
}

/// A cluster that began with the data of another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Epoch {
    pub cluster: ClusterId,
    /// Empty: it was restored from a file that names no cluster.
    pub ancestors: Ancestors,
    /// What it is proven to hold of its ancestors. After a restore, their backups may go further.
    pub forks: Forks,
    /// The backup from which it was restored, if that names no cluster.
    pub file: Option<PlainFile>,
    pub cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// `ferrolite restore`.
    Restore,
    /// `-auto-restore`. No operator has decided that the old cluster is lost.
    AutoRestore,
    /// `peers.json` or `ferrolite recover`.
    Recovery {
        parent: ClusterId,
        /// Where this node's log ended then.
        start: LogId,
        /// The log or the database may still name the cluster before.
        is_pending: bool,
    },
}

impl Epoch {
    /// The epoch `cluster`, recovered from `parent`, whose log ended at `fork`. `earlier` is the
    /// epoch that the directory had.
    pub fn recovered(
        cluster: ClusterId,
        (parent, fork): (ClusterId, Index),
        start: LogId,
        earlier: Option<Epoch>,
    ) -> Epoch {
        let (mut ancestors, mut forks) =
            earlier.map(|it| (it.ancestors, it.forks)).unwrap_or_default();
        let fork = ancestors.remove(&parent.to_string()).unwrap_or(fork.0);
        let root = oldest(ancestors.iter()).and_then(|(id, _)| ancestors.remove_entry(&id));
        while ancestors.len() >= ANCESTORS_MAX {
            let oldest = ancestors.iter().min_by_key(|(_, index)| **index);
            let oldest = oldest.expect("there are many").0.clone();
            ancestors.remove(&oldest);
            forks.remove(&oldest);
        }
        ancestors.extend(root);
        ancestors.insert(parent.to_string(), fork);
        forks.entry(parent.to_string()).or_insert((fork, Some(start.term.0)));
        Epoch {
            cluster,
            ancestors,
            forks,
            file: None,
            cause: Cause::Recovery { parent, start, is_pending: false },
        }
    }

    /// A member may have heard only that its cluster was restored, and not from what.
    pub fn knows_source(&self) -> bool {
        !self.ancestors.is_empty() || self.file.is_some()
    }

    /// Whether an operator's command began it.
    pub fn is_decided(&self) -> bool {
        self.cause != Cause::AutoRestore
    }

    pub fn descent(&self, cluster: ClusterId, last_write: LogId) -> Descent {
        // A survivor's log may end in entries that a later leader has replaced.
        let holds = |(index, term): &(u64, Option<u64>)| {
            last_write.index.0 <= *index && term.is_none_or(|term| last_write.term.0 <= term)
        };
        match self.forks.get(&cluster.to_string()) {
            _ if !self.descends_from(cluster) => Descent::Unrelated,
            Some(fork) if holds(fork) => Descent::Complete,
            _ => Descent::Forked,
        }
    }

    pub fn descends_from(&self, cluster: ClusterId) -> bool {
        self.ancestors.contains_key(&cluster.to_string())
    }

    /// Readers ignore keys that they do not know.
    pub fn to_json(&self) -> Value {
        let mut value =
            json!({"format": 1, "cluster": self.cluster.to_string(), "replaces": self.ancestors});
        value["forks"] = json!(self.forks);
        if let Some(file) = self.file {
            value["file"] = json!(file);
        }
        match self.cause {
            Cause::Restore => {}
            Cause::AutoRestore => value["automatic"] = json!(true),
            Cause::Recovery { parent, start, is_pending } => {
                value["recovered"] = json!({
                    "parent": parent.to_string(),
                    "term": start.term.0,
                    "index": start.index.0,
                    "pending": is_pending,
                });
            }
        }
        value
    }

    pub fn from_json(value: &Value) -> Option<Epoch> {
        let cause = match &value["recovered"] {
            Value::Null if value["automatic"] == true => Cause::AutoRestore,
            Value::Null => Cause::Restore,
            recovery => Cause::Recovery {
                parent: parse_cluster(&recovery["parent"])?,
                start: parse_log_id(recovery)?,
                is_pending: recovery["pending"] == true,
            },
        };
        let ancestors: Ancestors = serde_json::from_value(value["replaces"].clone()).ok()?;
        let mut forks: Forks = serde_json::from_value(value["forks"].clone()).unwrap_or_default();
        // Release 0.3 recorded the fork only for a recovery.
        if let Cause::Recovery { parent, start, .. } = cause
            && let Some(index) = ancestors.get(&parent.to_string())
        {
            forks.entry(parent.to_string()).or_insert((*index, Some(start.term.0)));
        }
        let file = serde_json::from_value(value["file"].clone()).ok();
        Some(Epoch { cluster: parse_cluster(&value["cluster"])?, ancestors, forks, file, cause })
    }

    /// Durable on return.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        durable::replace_checksummed(dir, FILE, &self.to_json().to_string())
    }

    /// The epoch in the file, of whichever cluster. A damaged file counts as none: the cluster then
    /// supersedes no other, and an operator is asked instead.
    pub fn read_any(dir: &Path) -> Option<Epoch> {
        let text = durable::read_checksummed(dir, FILE, FILE_BYTES_MAX).ok()??;
        Epoch::from_json(&serde_json::from_str(&text).ok()?)
    }

    /// `None`: `cluster` was neither restored nor recovered, as far as this directory knows.
    pub fn read(dir: &Path, cluster: ClusterId) -> Option<Epoch> {
        Epoch::read_any(dir).filter(|epoch| epoch.cluster == cluster)
    }
}

pub fn parse_cluster(value: &Value) -> Option<ClusterId> {
    u128::from_str_radix(value.as_str()?, 16).ok().map(ClusterId)
}

fn parse_log_id(value: &Value) -> Option<LogId> {
    Some(LogId { term: Term(value["term"].as_u64()?), index: Index(value["index"].as_u64()?) })
}

/// The index at which a new epoch continues a log that ends at `last`. Nobody knows how far the
/// lost log went, so the index comes from the clock, which grows faster than any log. It also stays
/// above `used`, the last index in the backups, in case a clock was wrong.
pub(super) fn first_index(last: Index, used: Index, now_us: i64, random: u64) -> Index {
    // A damaged name of a backup must not use up the indexes.
    let last = if used.0 < INDEX_END / 2 { used.max(last) } else { last };
    let by_clock = u64::try_from((now_us - PLAUSIBLE_FROM_US) / US_PER_INDEX).ok();
    // If the old clock was ahead, this one still orders several restores of the same backup.
    let blind = last.0 + BLIND_SKIP + by_clock.unwrap_or(random) % BLIND_SKIP;
    Index(by_clock.filter(|index| (last.0 + 1..INDEX_END / 2).contains(index)).unwrap_or(blind))
}

/// Whether `index` lies in the range of a later epoch than the one whose leader has committed
/// `commit`. A follower may be a little ahead of what the leader last said.
pub fn is_of_later_epoch(index: Index, commit: Index) -> bool {
    index.0 > commit.0 + (1 << 16)
}

/// Identifies the content of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EntryHash(pub u64);

impl EntryHash {
    pub fn of(entry: &Entry) -> EntryHash {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&entry.id.index.0.to_le_bytes());
        hasher.update(&entry.id.term.0.to_le_bytes());
        hasher.update(&[kind_byte(entry.kind)]);
        hasher.update(&entry.payload);
        EntryHash(LE::read_u64(hasher.finalize().as_bytes()))
    }

    pub fn text(self) -> String {
        format!("{:016x}", self.0)
    }

    pub fn parse(text: &str) -> Option<EntryHash> {
        u64::from_str_radix(text, 16).ok().map(EntryHash)
    }
}

/// How the kind of an entry is written. Also in the objects.
pub fn kind_byte(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Noop => 0,
        EntryKind::Command => 1,
        EntryKind::Membership => 2,
    }
}

/// A committed entry, as far as it is known. Written `INDEX:TERM:HASH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LogPoint {
    pub id: LogId,
    pub hash: Option<EntryHash>,
}

impl LogPoint {
    pub fn of(entry: &Entry) -> LogPoint {
        LogPoint { id: entry.id, hash: Some(EntryHash::of(entry)) }
    }

    pub fn unhashed(id: LogId) -> LogPoint {
        LogPoint { id, hash: None }
    }

    pub fn parse(text: &str) -> Option<LogPoint> {
        let (index, rest) = text.split_once(':')?;
        let (term, hash) = rest.split_once(':')?;
        let id = LogId { index: Index(index.parse().ok()?), term: Term(term.parse().ok()?) };
        Some(LogPoint { id, hash: EntryHash::parse(hash) })
    }

    /// Whether no log can hold both. In one log, the terms never fall.
    pub fn contradicts(self, other: LogPoint) -> bool {
        let (early, late) =
            if self.id.index <= other.id.index { (self, other) } else { (other, self) };
        if early.id.index < late.id.index {
            return early.id.term > late.id.term;
        }
        early.id.term != late.id.term || early.hash.zip(late.hash).is_some_and(|(a, b)| a != b)
    }
}

impl fmt::Display for LogPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hash = self.hash.map(EntryHash::text).unwrap_or_default();
        write!(f, "{}:{}:{hash}", self.id.index.0, self.id.term.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, index: u64) -> LogId {
        LogId { term: Term(term), index: Index(index) }
    }

    #[test]
    fn a_new_epoch_starts_above_the_old_one_whatever_the_clock_says() {
        let (now_us, none) = (1_800_000_000_000_000, Index(0));
        let first = first_index(none, none, now_us, 0);
        assert_eq!(first_index(none, none, now_us + 1_000_000, 0).0, first.0 + 100_000);
        for wrong_us in [0, now_us - 1, i64::MAX] {
            let next = first_index(none, first, wrong_us, u64::MAX);
            assert!((first.0 + BLIND_SKIP..INDEX_END / 2).contains(&next.0), "{wrong_us}");
            assert!(is_of_later_epoch(next, first) && !is_of_later_epoch(first, next));
        }
    }

    #[test]
    fn an_epoch_names_its_newest_ancestors_and_how_far_each_had_come() {
        let recover = |earlier, n: u64| {
            let parent = (ClusterId(n.into()), Index(10 * n));
            Some(Epoch::recovered(ClusterId(u128::from(n) + 1), parent, at(1, 10 * n), earlier))
        };
        let epoch = (1..=20).fold(None, recover).unwrap();
        let descent = |cluster, last_write| epoch.descent(ClusterId(cluster), at(1, last_write));
        assert_eq!(epoch.descent(ClusterId(20), at(2, 199)), Descent::Forked, "a later leader");
        assert_eq!([descent(20, 200), descent(20, 201)], [Descent::Complete, Descent::Forked]);
        assert_eq!([descent(5, 50), descent(4, 0)], [Descent::Complete, Descent::Unrelated]);
        assert_eq!(descent(1, 10), Descent::Complete, "the oldest one is never forgotten");
        for cause in [epoch.cause, Cause::Restore, Cause::AutoRestore] {
            let epoch = Epoch { cause, ..epoch.clone() };
            assert_eq!(Epoch::from_json(&epoch.to_json()), Some(epoch));
        }
    }

    #[test]
    fn only_a_recorded_fork_proves_that_a_successor_holds_a_write() {
        let old = ClusterId(1).to_string();
        let descents = |key: &str, value: Value| {
            let file = json!({"cluster": "2", "replaces": {&old: 90}, key: value});
            let epoch = Epoch::from_json(&file).unwrap();
            [50, 51, 91].map(|it| epoch.descent(ClusterId(1), at(3, it)) == Descent::Complete)
        };
        assert_eq!(descents("forks", json!({&old: [50, null]})), [true, false, false]);
        assert_eq!(descents("format", json!(1)), [false; 3], "a restore by release 0.3");
        let recovery = json!({"parent": old, "term": 3, "index": 90});
        assert_eq!(descents("recovered", recovery), [true, true, false]);
    }

    #[test]
    fn entries_contradict_each_other_by_term_or_by_content() {
        let entry = |id, hash: Option<u64>| LogPoint { id, hash: hash.map(EntryHash) };
        let own = entry(at(2, 7), Some(1));
        assert!(own.contradicts(entry(at(2, 7), Some(2))));
        assert!(own.contradicts(entry(at(3, 7), None)));
        assert!(!own.contradicts(entry(at(2, 7), None)) && !own.contradicts(own));
        assert!(!own.contradicts(entry(at(3, 8), Some(2))));
    }
}
