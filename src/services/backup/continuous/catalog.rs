//! What a destination holds, as the names of its objects tell, and what is needed for a moment.
//!
//! Pure functions, apart from [`Catalog::read`]. An object may be damaged nevertheless: only
//! reading it can tell. Then it is put on the list of bad objects, and the next plan does without
//! it.

use super::fingerprint::FingerprintDigest;
use super::name::{self, BASES, BaseName, LOG, PAGES, SegmentName};
use crate::backup::history::LogPoint;
use crate::backup::storage::{self, Entry, Storage};
use raft::{ClusterId, Index, LogId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A list of millions of objects takes thousands of requests. Without it, nothing can be restored.
const LIST_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// Everything of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Backups {
    /// In log order.
    pub bases: Vec<Base>,
    /// Sorted by their first entry.
    pub segments: Vec<Segment>,
}

#[derive(Clone, Debug)]
pub struct Base {
    pub name: BaseName,
    /// The total size of its parts at the destination.
    pub bytes: u64,
}

#[derive(Clone, Debug)]
pub struct Segment {
    pub name: SegmentName,
    pub bytes: u64,
}

/// The clusters of a destination.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    pub clusters: BTreeMap<ClusterId, Backups>,
}

/// The wanted state of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// After this entry.
    Index(Index),
    /// After the last entry whose time is not later. Microseconds since the Unix epoch.
    Time(i64),
    /// After the last entry that there is.
    Newest,
}

/// A state that can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    pub index: Index,
    /// The highest entry time up to there.
    pub time_us: i64,
}

/// What is needed for a moment.
#[derive(Clone, Debug)]
pub struct Plan {
    pub base: Base,
    /// In the order in which they continue the base. Neighbours may overlap.
    pub segments: Vec<Segment>,
    /// Where the last of them ends. The moment is not later, except for a time after the last
    /// entry.
    pub end: Point,
}

/// The moment cannot be had from good objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoPlan {
    pub why: Reason,
    /// The nearest states that can be had.
    pub before: Option<Point>,
    pub after: Option<Point>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It is older than the first base.
    TooOld,
    /// It is newer than the last entry.
    TooNew,
    /// These entries are in no good object.
    Missing { first: Index, last: Index },
    /// The entries from this one on were applied with another fingerprint.
    OtherRules { from: Index, segment: Box<SegmentName> },
}

/// What must not be used: names of objects.
pub type BadObjects = BTreeSet<String>;

impl Catalog {
    /// # Errors
    /// The destination cannot be asked.
    pub fn read(storage: &dyn Storage) -> Result<Catalog, storage::Error> {
        let mut catalog = Catalog::default();
        for found in storage.list(BASES, LIST_TIME_MAX)? {
            if let Some(name) = BaseName::parse(&found.name) {
                let of_cluster = catalog.clusters.entry(name.cluster).or_default();
                of_cluster.bases.push(Base { name, bytes: 0 });
            }
        }
        for (cluster, backups) in &mut catalog.clusters {
            for found in storage.list(&format!("{PAGES}{cluster}/"), LIST_TIME_MAX)? {
                let of = name::base_of_page(&found.name);
                let base = |base: &&mut Base| of == Some((base.name.applied.index, base.name.id));
                if let Some(base) = backups.bases.iter_mut().find(base) {
                    base.bytes += found.bytes;
                }
            }
            let log = storage.list(&format!("{LOG}{cluster}/"), LIST_TIME_MAX)?;
            backups.segments = segments(log).collect();
            backups.sort();
        }
        Ok(catalog)
    }

    /// The names of all objects, without the parts of bases.
    pub fn names(&self) -> BTreeSet<String> {
        let of = |backups: &Backups| -> Vec<String> {
            let bases = backups.bases.iter().map(|base| base.name.text());
            bases.chain(backups.segments.iter().map(|segment| segment.name.text())).collect()
        };
        self.clusters.values().flat_map(of).collect()
    }

    /// The cluster that has written last before the moment, by the clock alone.
    pub fn cluster_at(&self, moment: Moment) -> Option<ClusterId> {
        let limit = if let Moment::Time(time_us) = moment { time_us } else { i64::MAX };
        let last_before = |backups: &Backups| {
            let bases = backups.bases.iter().map(|base| base.name.time_us);
            let segments = backups.segments.iter();
            let segments = segments.flat_map(|segment| [segment.name.from_us, segment.name.to_us]);
            bases.chain(segments).filter(|time_us| *time_us <= limit).max()
        };
        let latest = self.clusters.iter().max_by_key(|(_, backups)| {
            // If two reach as far, the one that has begun later has replaced the other.
            (last_before(backups), backups.bases.iter().map(|base| base.name.time_us).min())
        });
        latest.filter(|(_, backups)| last_before(backups).is_some()).map(|(cluster, _)| *cluster)
    }
}

fn segments(found: Vec<Entry>) -> impl Iterator<Item = Segment> {
    found.into_iter().filter_map(|found| {
        Some(Segment { name: SegmentName::parse(&found.name)?, bytes: found.bytes })
    })
}

/// The objects of the log that lead on from a base without a gap, with any fingerprint. Behind
/// a gap there may be more of them in `found`.
pub fn log_after(base: &BaseName, found: Vec<Entry>) -> Vec<Segment> {
    let mut backups = Backups { bases: Vec::new(), segments: segments(found).collect() };
    backups.sort();
    backups.log_after(base)
}

impl Backups {
    /// Without the sizes of the bases.
    pub(super) fn read(
        storage: &dyn Storage,
        cluster: ClusterId,
    ) -> Result<Backups, storage::Error> {
        let names = storage.list(&BaseName::prefix(cluster), LIST_TIME_MAX)?.into_iter();
        let bases =
            names.filter_map(|it| Some(Base { name: BaseName::parse(&it.name)?, bytes: 0 }));
        let log = storage.list(&SegmentName::prefix(cluster), LIST_TIME_MAX)?;
        let mut backups = Backups { bases: bases.collect(), segments: segments(log).collect() };
        backups.sort();
        Ok(backups)
    }

    /// The segments that continue `base` without a gap, with any fingerprint.
    pub(super) fn log_after(&self, base: &BaseName) -> Vec<Segment> {
        let later = self.segments.iter().filter(|it| it.name.last > base.applied);
        let later = Backups { bases: Vec::new(), segments: later.cloned().collect() };
        let base = Base { name: base.clone(), bytes: 0 };
        later.follow(&base, Moment::Newest, &later.fingerprints(), &BadObjects::new()).0
    }

    pub(super) fn bytes(&self) -> u64 {
        let bases = self.bases.iter().map(|base| base.bytes);
        bases.chain(self.segments.iter().map(|segment| segment.bytes)).sum()
    }

    pub fn sort(&mut self) {
        // The term comes first: after a recovery by hand, the log goes on from an earlier entry
        // with a higher term, and what the old log has after that entry is given up.
        self.bases.sort_by_key(|base| base.name.applied);
        self.segments.sort_by_key(|segment| (segment.name.before.index, segment.name.last.index));
    }

    /// The last entry that any object holds.
    pub(super) fn tip(&self) -> Option<LogPoint> {
        let bases = self.bases.iter().map(|base| LogPoint::unhashed(base.name.applied));
        bases.chain(self.segments.iter().map(|it| it.name.point())).max_by_key(|point| point.id)
    }

    /// The fingerprints of all segments, for a plan that replays the entries of any build.
    pub(super) fn fingerprints(&self) -> Vec<FingerprintDigest> {
        let mut fingerprints: Vec<_> =
            self.segments.iter().map(|segment| segment.name.rules).collect();
        fingerprints.dedup();
        fingerprints
    }

    /// Chooses what is needed for a moment: the newest base before it from which the log goes on
    /// without a gap. `fingerprint`: those whose entries may be replayed.
    ///
    /// # Errors
    /// See [`NoPlan`].
    pub fn plan(
        &self,
        moment: Moment,
        fingerprints: &[FingerprintDigest],
        bad: &BadObjects,
    ) -> Result<Plan, Box<NoPlan>> {
        let mut why = None;
        let mut before: Option<Point> = None;
        let mut after: Option<Point> = None;
        for base in self.bases.iter().rev().filter(|base| base.is_good(bad)) {
            let point = Point { index: base.name.applied.index, time_us: base.name.time_us };
            if moment.is_before(point) {
                after = Some(point);
                continue;
            }
            let (segments, end, reason) = self.follow(base, moment, fingerprints, bad);
            let Some(reason) = reason else {
                return Ok(Plan { base: base.clone(), segments, end });
            };
            why.get_or_insert(reason);
            if before.is_none_or(|before| before.index < end.index) {
                before = Some(end);
            }
        }
        Err(Box::new(NoPlan { why: why.unwrap_or(Reason::TooOld), before, after }))
    }

    /// Follows the log from a base. If the moment cannot be reached, gives the reason.
    fn follow(
        &self,
        base: &Base,
        moment: Moment,
        fingerprints: &[FingerprintDigest],
        bad: &BadObjects,
    ) -> (Vec<Segment>, Point, Option<Reason>) {
        let mut at = base.name.applied;
        let mut time_us = base.name.time_us;
        let mut taken: Vec<Segment> = Vec::new();
        let mut rest = self.segments.as_slice();
        loop {
            let end = Point { index: at.index, time_us };
            if matches!(moment, Moment::Index(index) if index <= at.index) {
                return (taken, end, None);
            }
            // All that begin early enough; those before them are behind us.
            let begun = rest.partition_point(|next| next.name.before.index <= at.index);
            let goes_on = |next: &&Segment| {
                next.name.last.index > at.index
                    && next.name.continues(at)
                    && !bad.contains(&next.name.text())
            };
            let fitting = rest[..begun].iter().filter(goes_on);
            let furthest = fitting.clone().filter(|next| fingerprints.contains(&next.name.rules));
            let Some(next) = furthest.max_by_key(|next| next.name.last) else {
                let other = fitting.clone().next().map(|next| next.name.clone());
                let reason = self.why_it_ends(at, moment, other, bad);
                return (taken, end, reason);
            };
            // What follows begins after the last entry that is wanted.
            if matches!(moment, Moment::Time(limit_us) if next.name.from_us > limit_us) {
                return (taken, end, None);
            }
            taken.push(next.clone());
            at = next.name.last;
            time_us = next.name.to_us;
            // Keep those that still reach further. They are few.
            let behind = rest.iter().take_while(|next| next.name.last.index <= at.index).count();
            rest = &rest[behind..];
            if matches!(moment, Moment::Time(limit_us) if time_us > limit_us) {
                return (taken, Point { index: at.index, time_us }, None);
            }
        }
    }

    /// No usable segment follows `at`. `None`: nothing more is needed.
    fn why_it_ends(
        &self,
        at: LogId,
        moment: Moment,
        other: Option<SegmentName>,
        bad: &BadObjects,
    ) -> Option<Reason> {
        let from = at.index.next();
        if let Some(segment) = other {
            let is_needed = !matches!(moment, Moment::Time(limit_us) if segment.from_us > limit_us);
            return is_needed.then(|| Reason::OtherRules { from, segment: Box::new(segment) });
        }
        // Where do later objects begin? Bad ones show too that there was more.
        let later = self.segments.iter().map(|next| match bad.contains(&next.name.text()) {
            true => next.name.last,
            false => next.name.before,
        });
        let later = later.chain(self.bases.iter().map(|base| base.name.applied));
        // A log that was given up is not missed. If this is one, the newest state is in another.
        let is_missed = |id: &LogId| {
            *id > at && (id.index > at.index || moment == Moment::Newest && id.term > at.term)
        };
        match (later.filter(is_missed).map(|id| id.index).min(), moment) {
            // Nobody knows the times of what is missing.
            (Some(last), _) => Some(Reason::Missing { first: from.min(last), last }),
            (None, Moment::Index(_)) => Some(Reason::TooNew),
            (None, Moment::Time(_) | Moment::Newest) => None,
        }
    }

    /// The parts of the log that can be restored without a gap, with any fingerprint.
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges: Vec<Range> = Vec::new();
        let mut end = LogId::default();
        for base in self.bases.iter().filter(|base| base.bytes > 0) {
            let from = Point { index: base.name.applied.index, time_us: base.name.time_us };
            if let Some(last) = ranges.last_mut()
                && base.name.applied <= end
                && last.rules == base.name.rules
            {
                last.bases += 1;
                last.bytes += base.bytes;
                continue;
            }
            let fingerprints = [base.name.rules];
            let (segments, to, why) =
                self.follow(base, Moment::Newest, &fingerprints, &BadObjects::new());
            end = segments.last().map_or(base.name.applied, |last| last.name.last);
            let gap = (end.index.next(), self.last_before_base(end));
            let is_gap = matches!(why, Some(Reason::Missing { .. })) && gap.0 <= gap.1;
            let gap = is_gap.then_some(gap);
            let bytes = base.bytes + segments.iter().map(|segment| segment.bytes).sum::<u64>();
            ranges.push(Range { from, to, bases: 1, bytes, rules: base.name.rules, gap });
        }
        ranges
    }

    /// The last entry before the next base after `end`.
    fn last_before_base(&self, end: LogId) -> Index {
        let bases = self.bases.iter().map(|base| base.name.applied);
        let last = || self.segments.iter().map(|segment| segment.name.last).max();
        match bases.filter(|applied| *applied > end).min() {
            Some(applied) => Index(applied.index.0 - 1),
            None => last().unwrap_or(end).index,
        }
    }
}

/// See [`Backups::ranges`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    pub from: Point,
    pub to: Point,
    pub bases: usize,
    pub bytes: u64,
    pub rules: FingerprintDigest,
    /// The first and the last moment after it that are lost, although there are later ones.
    pub gap: Option<(Index, Index)>,
}

impl Base {
    /// If its parts are missing, a restore tells their names.
    fn is_good(&self, bad: &BadObjects) -> bool {
        !bad.contains(&self.name.text())
    }
}

impl SegmentName {
    /// Whether these entries can follow `at`, or hold it. In one log, the terms never fall.
    fn continues(&self, at: LogId) -> bool {
        match self.before.index == at.index {
            true => self.before.term == at.term,
            false => (self.before.term..=self.last.term).contains(&at.term),
        }
    }
}

impl Moment {
    fn is_before(self, point: Point) -> bool {
        match self {
            Moment::Index(index) => index < point.index,
            Moment::Time(time_us) => time_us < point.time_us,
            Moment::Newest => false,
        }
    }
}
