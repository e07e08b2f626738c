//! Sorts the periodic backups of one cluster into histories (see `backup::history`).
//!
//! Each backup names the last entry of its log. Two entries rarely have one index, so a leader
//! also compares the backups with its own log, and its next backup excludes those that differ.

use super::listing::PeriodicBackup;
use crate::backup::history::{self, LogPoint, Summary, Trail};
use crate::backup::storage::Metadata;
use raft::{Index, LogId, Term};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Names of metadata: the last entry, those of other histories, and the node.
const ENTRY: &str = "ferrolite-entry";
pub const EXCLUDES: &str = "ferrolite-excludes";
const WRITER: &str = "ferrolite-writer";
const EXCLUDED_MAX: usize = 6;

/// Its backups are names, from the oldest to the newest.
pub type Fork = history::Fork<Vec<String>>;

pub fn metadata(entry: Option<LogPoint>, excluded: &[LogPoint], writer: String) -> Metadata {
    let excluded: Vec<_> = excluded.iter().take(EXCLUDED_MAX).map(LogPoint::to_string).collect();
    let entry = entry.map(|it| it.to_string()).unwrap_or_default();
    let all = [(ENTRY, entry), (EXCLUDES, excluded.join("/")), (WRITER, writer)].into_iter();
    all.filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key.to_owned(), value)).collect()
}

impl PeriodicBackup {
    /// `None` for releases before 0.3.
    pub fn last_entry(&self) -> Option<LogPoint> {
        LogPoint::parse(self.metadata.get(ENTRY)?)
    }

    /// How other backups name this one. For an earlier release it is no entry, but the term of the
    /// leader and the index of the last write.
    pub fn identity(&self) -> Option<LogPoint> {
        self.last_entry().or_else(|| {
            let term = Term(self.term()?);
            let index = Index(self.id.as_ref()?.index);
            Some(LogPoint::unhashed(LogId { term, index }))
        })
    }

    fn excluded(&self) -> Vec<LogPoint> {
        let points = self.metadata.get(EXCLUDES).into_iter().flat_map(|it| it.split('/'));
        points.filter_map(LogPoint::parse).collect()
    }

    /// Whether it was made although its leader saw the backup of a later term. A deposed leader
    /// begins none.
    fn defies(&self, later: &PeriodicBackup) -> bool {
        let times = |it: &PeriodicBackup| it.stamp_us.zip(it.after_us());
        times(self).zip(times(later)).is_some_and(|((own_us, saw_us), (later_us, later_saw_us))| {
            later_saw_us < later_us && later_us <= saw_us && later_us < own_us
        })
    }
}

#[derive(Default)]
struct Line<'a> {
    /// The newest first.
    backups: Vec<(&'a PeriodicBackup, LogPoint)>,
    trail: Trail,
    identities: HashSet<LogPoint>,
    excluded: HashSet<LogPoint>,
}

/// The histories among `all`, which are in their order. Empty: there is only one.
pub fn find(all: &[PeriodicBackup], cluster: &str) -> Vec<Fork> {
    let backups = all.iter().filter(|it| it.is_of(cluster));
    let backups: Vec<_> = backups.filter_map(|it| Some((it, it.identity()?))).collect();
    let first_of_term: BTreeMap<_, _> = backups.iter().rev().map(|it| (it.1.id.term, it)).collect();
    let last_term = first_of_term.keys().next_back().copied().unwrap_or_default();
    let mut lines = Vec::<Line<'_>>::new();
    for &(backup, identity) in backups.iter().rev() {
        let term = identity.id.term;
        let entry = backup.last_entry().filter(|_| !history::is_across_recovery(term, last_term));
        let mut excluded = backup.excluded();
        if backup.last_entry().is_none() {
            let later = first_of_term.range(term..).skip(1).map(|(_, it)| **it);
            excluded.extend(later.filter(|(it, _)| backup.defies(it)).map(|(_, point)| point));
        }
        // Nothing else shows that two backups of an earlier release are of one leader.
        let is_named = |it: &LogPoint| it.id.term == term && backup.last_entry().is_none();
        let fits = |line: &Line<'_>| {
            !entry.is_some_and(|entry| line.trail.contradicts(entry))
                && !line.excluded.contains(&identity)
                && !line.excluded.iter().any(|it| it.hash.is_none() && is_named(it))
                && !excluded.iter().any(|it| line.identities.contains(it))
        };
        let fits = lines.iter().map(fits).collect();
        for line in history::joined_by(&mut lines, fits) {
            line.backups.push((backup, identity));
            if let Some(entry) = entry {
                line.trail.add(entry);
            }
            line.identities.insert(identity);
            line.excluded.extend(&excluded);
        }
    }
    history::forks_among(lines, Line::names).into_iter().map(describe).collect()
}

impl Line<'_> {
    fn names(&self) -> Vec<String> {
        self.backups.iter().rev().map(|(backup, _)| backup.entry.name.clone()).collect()
    }
}

fn describe((line, own): (Line<'_>, BTreeSet<String>)) -> Fork {
    let backups = line.names();
    let (tip, last) = line.backups[0];
    let first = backups.iter().find(|name| own.contains(*name));
    let summary = Summary {
        id: history::id_of(first.expect("a line begins with a backup that fits no other")),
        index: Index(tip.id.as_ref().map_or(0, |id| id.index)),
        time_us: tip.made_us(),
        bytes: tip.entry.bytes,
        writer: tip.metadata.get(WRITER).cloned(),
    };
    Fork { summary, backups, own, tip: tip.entry.name.clone(), last }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::periodic::listing::BackupListing;
    use crate::backup::periodic::objects::{Id, stamped};
    use crate::backup::storage::{Entry, Kind};
    use std::time::{Duration, UNIX_EPOCH};

    /// One backup each second, in this order: `ENTRY`, or `ENTRY EXCLUDED`. Without a hash it is of
    /// an earlier release. Gives the positions of the backups that only one history has.
    fn own(uploads: &[&str]) -> Vec<Vec<usize>> {
        let (mut listing, mut names) = (BackupListing::default(), Vec::new());
        for (upload, second) in uploads.iter().zip(1..) {
            let points: Vec<_> = upload.split(' ').filter_map(LogPoint::parse).collect();
            let id = Id { index: points[0].id.index.0, cluster: "a".into() };
            let mut all = id.to_metadata(Kind::S3, None);
            all.extend(listing.metadata_of(points[0].id.term.0, None));
            all.extend(metadata(points[0].hash.map(|_| points[0]), &points[1..], String::new()));
            let modified = UNIX_EPOCH + Duration::from_secs(second);
            names.push(stamped("b", modified));
            let entry = Entry::new(stamped("b", modified), 1, modified);
            listing.backups.push(PeriodicBackup::new(entry, all, "b"));
            listing.sort();
        }
        assert_eq!(listing.newest().is_ok(), listing.forks_of("a").is_empty());
        let position = |name: &String| names.iter().position(|it| it == name).expect("a name");
        listing.forks_of("a").iter().map(|it| it.own.iter().map(position).collect()).collect()
    }

    #[test]
    fn clones_part_from_their_originals() {
        assert_eq!(own(&["5:2:a", "9:2:b", "7:3:c"]), [[2], [1]], "the terms show it");
        assert_eq!(own(&["5:2:a", "9:3:b", "9:3:c"]), [[2], [1]], "only the hashes differ");
        assert_eq!(own(&["5:2:a", "9:3:b", "6:2:c 9:3:b"]), [[1], [2]], "the original is idle");
        assert_eq!(own(&["5:1:", "9:2:", "7:3:c 9:2:"]), [[2], [1]], "a rollback and an upgrade");
        assert_eq!(own(&["5:2:", "7:3:", "8:2:", "9:2:"]), [vec![1], vec![2, 3]], "release 0.2");
        let upgraded = own(&["5:2:", "6:3:", "7:3:", "9:2:", "12:4:a 7:3:"]);
        assert_eq!(upgraded, [[3, 4], [1, 2]]);
    }

    #[test]
    fn failovers_upgrades_and_earlier_recoveries_are_one_history() {
        for uploads in [
            &["5:2:a", "9:3:b", "7:2:c", "12:5:d"][..],
            &["5:2:", "9:3:b", "9:4:", "12:5:d"],
            &["5:2:", "20:2:", "12:1003:", "15:1004:a"],
        ] {
            assert_eq!(own(uploads).len(), 0, "{uploads:?}");
        }
    }
}
