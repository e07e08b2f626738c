//! Sorts the objects of one cluster into histories (see `backup::history`).
//!
//! It goes from the newest object to the oldest. Names usually show which history an object leads
//! to. Only objects that overlap are read, to compare their entries.

use super::base::{DESCRIPTION_BYTES_MAX, Description};
use super::catalog::{self, Backups, Base};
use super::name::{BaseName, SegmentName, parse_rival};
use super::segment::{OBJECT_BYTES_MAX, Stored, Tag, tag, time_after};
use crate::backup::age::unix_us;
use crate::backup::destination::{Destination, LIST_TIME_MAX, RestoreError};
use crate::backup::history::{self, LogPoint, Summary, Trail};
use crate::backup::storage::{Entry, Error, ErrorKind};
use raft::{ClusterId, Index, LogId};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// Its own objects are bases and segments, without the parts of the bases.
pub type Fork = history::Fork<Backups>;

#[derive(Clone, Copy)]
enum Object<'a> {
    Base(&'a Base),
    Segment(&'a catalog::Segment),
}

impl Object<'_> {
    fn name(self) -> String {
        match self {
            Object::Base(base) => base.name.text(),
            Object::Segment(segment) => segment.name.text(),
        }
    }

    /// The last entry, and the time of the log there.
    fn end(self) -> (LogPoint, i64) {
        match self {
            Object::Base(Base { name, .. }) => (LogPoint::unhashed(name.applied), name.time_us),
            Object::Segment(it) => (it.name.point(), it.name.to_us),
        }
    }

    fn start(self) -> (LogPoint, i64) {
        match self {
            Object::Base(_) => self.end(),
            Object::Segment(it) => (LogPoint::unhashed(it.name.before), it.name.from_us),
        }
    }

    fn last(self) -> LogId {
        self.end().0.id
    }

    fn log_chain(self) -> Index {
        match self {
            Object::Base(base) => base.name.applied.index,
            Object::Segment(segment) => segment.name.chapter,
        }
    }
}

/// A history while it is put together.
#[derive(Default)]
struct Line<'a> {
    /// The newest first.
    objects: Vec<Object<'a>>,
    trail: Trail,
    /// Where its objects begin and end, with the time of the log there.
    joints: HashSet<(LogId, i64)>,
    log_chains: HashSet<Index>,
    bases: Vec<&'a BaseName>,
    /// The segment that begins first.
    earliest: Option<&'a SegmentName>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fit<'a> {
    Yes,
    No,
    /// Nothing speaks against it, as across a gap.
    Maybe,
    /// This segment holds an entry at the object's last index.
    Overlaps(&'a SegmentName),
}

impl<'a> Line<'a> {
    fn add(&mut self, object: Object<'a>) {
        self.objects.push(object);
        for (point, time_us) in [object.start(), object.end()] {
            self.trail.add(point);
            self.joints.insert((point.id, time_us));
        }
        match object {
            Object::Base(base) => self.bases.push(&base.name),
            Object::Segment(catalog::Segment { name, .. }) => {
                self.log_chains.insert(name.chapter);
                if self.earliest.is_none_or(|it| name.before.index < it.before.index) {
                    self.earliest = Some(name);
                }
            }
        }
    }

    /// By names alone. `has_twin`: another base has the index of this one.
    fn fit(&self, object: Object<'_>, has_twin: bool, rivals: &[(Index, u64)]) -> Fit<'a> {
        let (last, time_us) = object.end();
        let is_base = matches!(object, Object::Base(_));
        let is_other_state = |it: &&BaseName| it.applied == last.id && it.time_us != time_us;
        if self.trail.contradicts(last)
            || self.trail.contradicts(object.start().0)
            || is_base && self.bases.last().is_some_and(is_other_state)
        {
            return Fit::No;
        }
        // A leader begins a log chain only after a base of its own history.
        if self.joints.contains(&(last.id, time_us))
            || is_base && !has_twin && self.log_chains.contains(&last.id.index)
        {
            return Fit::Yes;
        }
        let is_rival = |(log_chain, base): &(Index, u64)| {
            *log_chain == object.log_chain() && self.bases.iter().any(|it| it.id == *base)
        };
        match self.earliest.filter(|it| it.before.index <= last.id.index) {
            Some(segment) => Fit::Overlaps(segment),
            None if rivals.iter().any(is_rival) => Fit::No,
            None => Fit::Maybe,
        }
    }

    /// Whether `other` is a recovery of an earlier release, which gave this line up. If this one
    /// has gone on since, the recovered node was a clone.
    fn is_given_up_for(&self, other: &Line<'_>, stored_us: &HashMap<String, i64>) -> bool {
        let (last, ended_us) = self.objects[0].end();
        let is_later = |it: &&Object<'_>| history::is_across_recovery(last.id.term, it.last().term);
        let mut recovered = other.objects.iter().rev().filter(is_later).peekable();
        let Some(first) = recovered.peek() else { return false };
        // The first state may have a time from before the recovery.
        let first_us = first.end().1;
        let beginnings = recovered.flat_map(|it| {
            [Some(it.end().1).filter(|us| *us > first_us), stored_us.get(&it.name()).copied()]
        });
        beginnings.flatten().min().is_none_or(|began_us| ended_us <= began_us)
    }
}

/// The histories in `backups`. Empty: there is only one.
pub fn find(
    destination: &Destination,
    cluster: ClusterId,
    backups: &Backups,
) -> Result<Vec<Fork>, Error> {
    let listed = destination.storage.list(&BaseName::prefix(cluster), LIST_TIME_MAX)?;
    let rivals: Vec<_> = listed.iter().filter_map(|it| parse_rival(&it.name)).collect();
    let lines = split(destination, backups, &rivals)?;
    let stored = |entry: Entry| (entry.name, unix_us(entry.modified));
    let stored_us = listed.into_iter().map(stored).collect();
    let is_live = |it: &&Line<'_>| !lines.iter().any(|other| it.is_given_up_for(other, &stored_us));
    let live: Vec<_> = lines.iter().filter(is_live).collect();
    let names = |line: &&Line<'_>| line.objects.iter().map(|it| it.name()).collect();
    let forks = history::forks_among(live, names);
    forks.into_iter().map(|(line, own)| describe(destination, line, own)).collect()
}

fn split<'a>(
    destination: &Destination,
    backups: &'a Backups,
    rivals: &[(Index, u64)],
) -> Result<Vec<Line<'a>>, Error> {
    let segments = backups.segments.iter().map(Object::Segment);
    let mut objects: Vec<_> = segments.chain(backups.bases.iter().map(Object::Base)).collect();
    objects.sort_by_key(|it| std::cmp::Reverse(it.last()));
    let mut lines = Vec::<Line<'_>>::new();
    for object in objects {
        let is_base = matches!(object, Object::Base(_));
        let twins = backups.bases.iter().filter(|it| it.name.applied.index == object.log_chain());
        let has_twin = is_base && twins.count() > 1;
        let mut fits: Vec<_> = lines.iter().map(|it| it.fit(object, has_twin, rivals)).collect();
        // A history that overlaps a segment has those entries without it.
        if is_base || !fits.contains(&Fit::Yes) {
            for fit in &mut fits {
                if let Fit::Overlaps(segment) = *fit {
                    *fit = compare(destination, object, segment)?;
                }
            }
        }
        let best = if fits.contains(&Fit::Yes) { Fit::Yes } else { Fit::Maybe };
        for line in history::joined_by(&mut lines, fits.iter().map(|it| *it == best).collect()) {
            line.add(object);
        }
    }
    Ok(lines)
}

fn compare<'a>(
    destination: &Destination,
    object: Object<'_>,
    with: &SegmentName,
) -> Result<Fit<'a>, Error> {
    let Entries { points: known, tags } = entries(destination, with)?;
    let mut trail = Trail::default();
    known.iter().for_each(|(point, _)| trail.add(*point));
    let (mut last, time_us) = object.end();
    let mut others = Entries::default();
    match object {
        Object::Base(base) => {
            last.hash = description(destination, &base.name)?.and_then(|it| it.entry)
        }
        Object::Segment(segment) => others = entries(destination, &segment.name)?,
    }
    let differs = |(index, tag): (&Index, &Tag)| tags.get(index).is_some_and(|it| it != tag);
    if trail.contradicts(last)
        || others.points.iter().any(|(point, _)| trail.contradicts(*point))
        || others.tags.iter().any(differs)
    {
        return Ok(Fit::No);
    }
    // A base of an earlier release has no hash. Its time may differ after a clock was set back.
    let is_same = |(point, at_us): &(LogPoint, i64)| {
        point.id == last.id && if last.hash.is_some() { *point == last } else { *at_us == time_us }
    };
    let has_same_tag =
        tags.contains_key(&last.id.index) && others.tags.contains_key(&last.id.index);
    Ok(if has_same_tag || known.iter().any(is_same) { Fit::Yes } else { Fit::Maybe })
}

/// `None`: it is missing or may not be read. A restore that needs it says so.
fn read(destination: &Destination, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, Error> {
    destination.read_if_permitted(name, bytes_max).or_else(|_| {
        match destination.read(name, bytes_max) {
            Ok(object) => Ok(Some(object)),
            Err(RestoreError::Bad { .. } | RestoreError::Archived { .. }) => Ok(None),
            Err(error) => Err(Error::new(ErrorKind::Temporary, error)),
        }
    })
}

/// `None`: it is missing, damaged, or may not be read.
pub fn description(
    destination: &Destination,
    name: &BaseName,
) -> Result<Option<Description>, Error> {
    let object = read(destination, &name.text(), DESCRIPTION_BYTES_MAX)?;
    Ok(object.and_then(|object| Description::decode(name, &object).ok()))
}

fn segment<'a>(
    destination: &Destination,
    name: &'a SegmentName,
) -> Result<Option<Stored<'a>>, Error> {
    let object = read(destination, &name.text(), OBJECT_BYTES_MAX)?;
    Ok(object.and_then(|object| Stored::open(name, object).ok()))
}

/// What is known of the entries of a segment.
#[derive(Default)]
struct Entries {
    /// With the one before them, and each with the time of the log. Without the key of an
    /// encrypted segment, only the ends are known.
    points: Vec<(LogPoint, i64)>,
    tags: BTreeMap<Index, Tag>,
}

fn entries(destination: &Destination, name: &SegmentName) -> Result<Entries, Error> {
    let Some(segment) = segment(destination, name)? else { return Ok(Entries::default()) };
    let mut time_us = name.from_us;
    let mut points = vec![(LogPoint { id: name.before, hash: segment.before_hash() }, time_us)];
    let mut tags: BTreeMap<_, _> = (name.first().0..).map(Index).zip(segment.tags()).collect();
    match segment.decrypt(&destination.keys) {
        Ok(segment) => {
            for entry in segment.entries().into_iter().flatten().flatten() {
                time_us = time_after(time_us, &entry);
                points.push((LogPoint::of(&entry), time_us));
                tags.insert(entry.id.index, tag(&entry));
            }
        }
        Err(_) => points.push((name.point(), name.to_us)),
    }
    Ok(Entries { points, tags })
}

fn describe(
    destination: &Destination,
    line: &Line<'_>,
    own: BTreeSet<String>,
) -> Result<Fork, Error> {
    let mut backups = Backups::default();
    for object in &line.objects {
        match *object {
            Object::Base(base) => backups.bases.push(base.clone()),
            Object::Segment(segment) => backups.segments.push(segment.clone()),
        }
    }
    backups.sort();
    let bytes = backups.bytes();
    let tip = line.objects[0];
    let (mut last, time_us) = tip.end();
    let writer = match tip {
        Object::Base(base) => description(destination, &base.name)?.and_then(|it| {
            last.hash = it.entry;
            it.writer
        }),
        Object::Segment(it) => segment(destination, &it.name)?.and_then(|it| it.writer()),
    };
    // A base may follow a segment with the same last entry, and the id must not change with it.
    let first = line.objects.iter().filter(|it| own.contains(&it.name()));
    let first = first.min_by_key(|it| (it.last(), matches!(it, Object::Base(_))));
    let id =
        history::id_of(&first.expect("a line begins with an object that fits no other").name());
    let summary = Summary { id, index: last.id.index, time_us, bytes, writer };
    Ok(Fork { summary, backups, own, tip: tip.name(), last })
}
