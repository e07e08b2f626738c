//! Checks that the destination still has what a restore of the newest state needs: the last base
//! backup and the log after it.

use super::base::{DESCRIPTION_BYTES_MAX, Description, hash_of};
use super::calls::ReportingStorage;
use super::fork_detection::ForkDetector;
use super::idle_watch::{IdleWatch, Recorder};
use super::name::{BASES, BaseName, PAGES, SegmentName};
use super::segment::{OBJECT_BYTES_MAX, Stored};
use super::timeline;
use crate::backup::audit::Finding;
use crate::backup::destination::{Destination, RestoreError};
use crate::backup::lineage;
use crate::backup::storage::{Entry, Error, Kind};
use ferrolite_replica::node::NodeHandle;
use raft::ClusterId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

/// Most rounds ask for two objects only. All are listed so often that a round costs this many.
const OBJECTS_PER_ROUND: usize = 20;
/// Every so many rounds check for other clusters.
const RIVALRY_ROUNDS: usize = 10;
/// A round reads from so many objects at most, to see whether they are archived.
const COLD_READS_MAX: usize = 4;
const RESIZED: &str = "its size has changed";

/// What the leader has stored.
#[derive(Clone, PartialEq)]
pub struct Expected {
    pub base: BaseName,
    /// Names and sizes.
    pub segments: BTreeMap<String, u64>,
    /// Read each new segment back, and each object that was rewritten.
    pub verify: bool,
    pub kind: Kind,
}

/// What one round hands to the next.
#[derive(Default)]
pub struct Audit {
    rounds: usize,
    /// The objects that were good, as they were listed.
    good: BTreeMap<String, Entry>,
    pub rivalry: Option<String>,
    pub detector: ForkDetector,
    /// What the last round has expected, if it has found nothing wrong.
    sound: Option<Expected>,
    idle: Option<IdleWatch>,
    /// Until then, new segments are no reason to list a bucket.
    next_listing: Option<Instant>,
    /// The base backups of other clusters at the last look, and when the next one is due.
    foreign: Vec<BaseName>,
    next_look: Option<Instant>,
    /// The good objects that may be archived, in the order in which they are tried.
    cold: VecDeque<String>,
    turns: usize,
}

/// The prefixes of the log chains that hold these segments.
pub fn log_chains<'a>(names: impl IntoIterator<Item = &'a String>) -> BTreeSet<String> {
    let segments = names.into_iter().filter_map(|name| SegmentName::parse(name));
    segments.map(|it| SegmentName::log_chain_prefix(it.cluster, it.chapter)).collect()
}

fn failed(error: Error) -> RestoreError {
    RestoreError::Failed(error.to_string())
}

impl Audit {
    /// # Errors
    /// An object is lost, or the destination cannot be asked.
    pub fn round(
        &mut self,
        calls: &ReportingStorage,
        destination: &Destination,
        node: &NodeHandle,
        expected: &Expected,
    ) -> Result<(), RestoreError> {
        self.look(calls, destination, expected).map_err(failed)?;
        let lists_cost = expected.kind != Kind::File;
        let sound = self.sound.take().filter(|it| lists_cost && it.base == expected.base);
        self.idle.take_if(|_| sound.as_ref() != Some(expected));
        if sound.is_none() {
            self.next_listing = None;
            self.check(calls, destination, node, expected, false)?;
        } else if !self.has_ends(calls, expected) || self.is_listing_due(calls) {
            let recorder = Recorder::new(&calls.storage);
            let calls =
                ReportingStorage { storage: recorder.clone(), ..calls.for_another_thread() };
            let destination = Destination { storage: recorder.clone(), ..destination.clone() };
            // This one serves the narrower lists of base backups.
            calls.list(BASES).map_err(failed)?;
            self.check(&calls, &destination, node, expected, true)?;
            self.next_listing = Some(Instant::now() + recorder.pause());
            self.idle = Some(recorder.watch(timeline::TIMELINES));
        }
        self.try_cold(calls, expected)?;
        self.turns += 1;
        let is_sound = self.rivalry.is_none() && self.detector.fork.is_none();
        self.sound = is_sound.then(|| expected.clone());
        Ok(())
    }

    /// Whether the newest segment and the base backup are there, and in the storage classes that
    /// are known. Lifecycle rules pass over small objects, so the parts stand for the base in turn.
    fn has_ends(&self, calls: &ReportingStorage, expected: &Expected) -> bool {
        let parts = Vec::from_iter(self.good.keys().filter(|it| it.starts_with(PAGES)));
        let description = expected.base.text();
        let part = parts.get(self.turns / 2 % parts.len().max(1)).filter(|_| self.turns % 2 == 1);
        let base = part.copied().unwrap_or(&description);
        expected.segments.keys().next_back().into_iter().chain([base]).all(|name| {
            let is_news = self.good.get(name).is_some_and(|it| !it.may_be_archived);
            calls.head(name).ok().flatten().is_some_and(|it| !(it.may_be_archived && is_news))
        })
    }

    /// No list shows that an object has moved to another tier of its class.
    fn try_cold(
        &mut self,
        calls: &ReportingStorage,
        expected: &Expected,
    ) -> Result<(), RestoreError> {
        let (base, pages) = (expected.base.text(), expected.base.pages());
        self.cold.retain(|it| {
            *it == base || it.starts_with(&pages) || expected.segments.contains_key(it)
        });
        for _ in 0..self.cold.len().div_ceil(OBJECTS_PER_ROUND).min(COLD_READS_MAX) {
            if calls.is_archived(&self.cold[0]).map_err(failed)? {
                return Err(RestoreError::Archived { name: self.cold[0].clone() });
            }
            self.cold.rotate_left(1);
        }
        Ok(())
    }

    /// Finds a successor with one list, however seldom the other checks are due.
    fn look(
        &mut self,
        calls: &ReportingStorage,
        destination: &Destination,
        Expected { base, kind, .. }: &Expected,
    ) -> Result<(), Error> {
        let next = Instant::now() + lineage::look_interval(*kind);
        let is_due = Instant::now() >= *self.next_look.get_or_insert(next);
        if !is_due || !self.idle.as_mut().is_none_or(IdleWatch::take_turn) {
            return Ok(());
        }
        let listed = calls.list(BASES)?;
        let bases = listed.iter().filter_map(|entry| BaseName::parse(&entry.name));
        let foreign: Vec<_> = bases.filter(|it| it.cluster != base.cluster).collect();
        if foreign != self.foreign {
            self.find_rivals(destination, base.cluster)?;
        }
        (self.foreign, self.next_look) = (foreign, Some(next));
        Ok(())
    }

    fn find_rivals(&mut self, destination: &Destination, cluster: ClusterId) -> Result<(), Error> {
        let cluster = cluster.to_string();
        self.rivalry = lineage::rivalry(&timeline::outlive(destination, &cluster)?, &cluster);
        Ok(())
    }

    fn is_listing_due(&mut self, calls: &ReportingStorage) -> bool {
        match &mut self.idle {
            Some(idle) => !idle.is_unchanged(calls),
            None => self.next_listing.is_none_or(|next| Instant::now() >= next),
        }
    }

    /// `is_whole`: also check what is not due in this round.
    fn check(
        &mut self,
        calls: &ReportingStorage,
        destination: &Destination,
        node: &NodeHandle,
        expected: &Expected,
        is_whole: bool,
    ) -> Result<(), RestoreError> {
        let base = expected.base.text();
        let BaseName { cluster, applied, .. } = expected.base;
        let log_chain = SegmentName::log_chain_prefix(cluster, applied.index);
        // Here a clone goes on if this cluster is idle.
        let sent = expected.segments.keys().filter_map(|name| SegmentName::parse(name));
        let next = sent.map(|it| it.last.index).max().unwrap_or(applied.index).next();
        let mut watched = BTreeSet::from([format!("{log_chain}{:016}", next.0)]);
        if is_whole
            || self.rounds.is_multiple_of(1 + self.good.len() / OBJECTS_PER_ROUND)
            || !self.good.contains_key(&base)
            || !self.has_ends(calls, expected)
        {
            self.check_all(calls, destination, expected)?;
            watched = log_chains(expected.segments.keys());
            watched.extend([log_chain, BaseName::prefix(cluster)]);
        }
        self.detector.round(calls, destination, node, &watched).map_err(failed)?;
        if is_whole || self.rounds.is_multiple_of(RIVALRY_ROUNDS) || self.rivalry.is_some() {
            self.find_rivals(destination, cluster).map_err(failed)?;
        }
        self.rounds += 1;
        Ok(())
    }

    fn check_all(
        &mut self,
        calls: &ReportingStorage,
        destination: &Destination,
        expected: &Expected,
    ) -> Result<(), RestoreError> {
        let Expected { base, segments, verify, .. } = expected;
        let mut prefixes = log_chains(segments.keys());
        prefixes.extend([base.text(), base.pages()]);
        let mut listed = BTreeMap::new();
        for prefix in prefixes {
            let entries = calls.list(&prefix).map_err(failed)?;
            listed.extend(entries.into_iter().map(|it| (it.name.clone(), it)));
        }
        let mut good = BTreeMap::<String, Entry>::new();
        // Gives the object unless it is known to be good.
        let mut check_object = |name: &str, bytes: Option<u64>| {
            let entry = listed.get(name);
            let exists = || calls.has(name);
            good.extend(entry.map(|entry| (name.to_owned(), entry.clone())));
            match Finding::of(entry, self.good.get(name), bytes, exists).map_err(failed)? {
                Finding::Missing => Err(RestoreError::bad(name, "it is missing")),
                Finding::Resized => Err(RestoreError::bad(name, RESIZED)),
                Finding::Unlisted | Finding::Unchanged => Ok(None),
                Finding::New | Finding::Rewritten => Ok(entry),
            }
        };
        let name = base.text();
        check_object(&name, None)?;
        let completed = listed.get(&name).map(|entry| entry.modified);
        let description = match verify {
            true => Some(destination.read(&name, DESCRIPTION_BYTES_MAX)?),
            false => destination.read_if_permitted(&name, DESCRIPTION_BYTES_MAX).map_err(failed)?,
        };
        let description = description.map(|bytes| Description::decode(base, &bytes)).transpose()?;
        for (number, (bytes, hash)) in description.iter().flat_map(|it| &it.parts).enumerate() {
            let name = base.page(number);
            // The restore test reads the parts as they were uploaded.
            let is_rewritten =
                |entry: &Entry| *verify && completed.is_some_and(|at| entry.modified > at);
            if check_object(&name, Some(*bytes))?.is_some_and(is_rewritten)
                && hash_of(&destination.read(&name, *bytes)?) != *hash
            {
                return Err(RestoreError::bad(&name, "it was changed"));
            }
        }
        for (name, bytes) in segments {
            let Some((entry, parsed)) = check_object(name, None)?.zip(SegmentName::parse(name))
            else {
                continue;
            };
            if *verify {
                Stored::fetch(destination, &parsed)?;
            } else if entry.bytes != *bytes {
                // A late upload of the same entries has other bytes, above all with encryption.
                let object =
                    destination.read_if_permitted(name, OBJECT_BYTES_MAX).map_err(failed)?;
                if object.is_none_or(|object| Stored::open(&parsed, object).is_err()) {
                    return Err(RestoreError::bad(name, RESIZED));
                }
            }
        }
        for entry in good.values().filter(|it| it.may_be_archived) {
            if self.good.get(&entry.name).is_none_or(|before| !before.may_be_archived) {
                self.cold.push_front(entry.name.clone());
            }
        }
        self.good = good;
        Ok(())
    }
}
