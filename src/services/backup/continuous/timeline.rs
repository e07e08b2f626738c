//! The ancestry of the clusters at a continuous destination, for `backup::lineage`.
//!
//! `timelines/CLUSTER.json` is written with each base backup, and when the voters change.
//! Release 0.1 ignores it.
//! `timelines/CLUSTER.outlives` holds [`Timeline::outlives`]. Releases up to 0.6 ignore it.
//! Where one of them cannot be replaced, `.NUMBER` is added to its name. Release 0.7 reads only the
//! first content, which has the whole ancestry.

use super::name::{BASES, BaseName, PAGES, SegmentName, parse_cluster};
use super::segment::Stored;
use crate::backup::age::unix_us;
use crate::backup::destination::{Destination, LIST_TIME_MAX};
use crate::backup::lineage::{self, Replaced, Running, Timeline};
use crate::backup::storage::{ASK_TIME_MAX, Entry, Error, ErrorKind, Metadata, Storage};
use crate::backup::write_once::obstacle;
use ferrolite_replica::node::history::epoch::Epoch;
use raft::{ClusterId, Index};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub const TIMELINES: &str = "timelines/";
const OUTLIVES: &str = ".outlives";
const FORMAT: u64 = 1;
const RECORD_BYTES_MAX: u64 = 1024 * 1024;
/// More log segments than these are taken to hold a write, unread.
const SCANNED_MAX: usize = 200;

pub fn name(cluster: ClusterId) -> String {
    format!("{TIMELINES}{cluster}.json")
}

/// The record of a cluster that has run since `since_us` at least. `empty_at`: nobody had written
/// up to this index. Also tells whether the record is pending: the cluster has no base backup yet.
pub fn record(
    destination: &Destination,
    cluster: ClusterId,
    epoch: Option<&Epoch>,
    (voters, running): (&[String], &dyn Running),
    since_us: i64,
    empty_at: Option<Index>,
) -> Result<(Value, bool), Error> {
    let all = read(destination, &[])?;
    let cluster = cluster.to_string();
    let own = all.iter().find(|it| it.cluster == cluster);
    let record = json!({
        "format": FORMAT,
        "replaces": lineage::replaced_by(&cluster, epoch, &all, running),
        "voters": voters,
        "began_us": own.map_or(since_us, |it| it.began_us),
        "empty_at": empty_at.map(|index| index.0),
        "pending": own.is_none(),
    });
    Ok((record, own.is_none()))
}

/// Makes the record name these voters, if there is one and it names others.
pub fn note_voters(
    destination: &Destination,
    cluster: ClusterId,
    voters: &[String],
) -> Result<(), Error> {
    let name = name(cluster);
    let listed = destination.storage.list(&name, LIST_TIME_MAX)?;
    let Some(latest) = latest(&listed, &name) else { return Ok(()) };
    let mut record = fetch(destination, latest)?;
    if record.is_object() && record["voters"] != json!(voters) {
        record["voters"] = json!(voters);
        put(destination, &name, &record)?;
    }
    Ok(())
}

/// 0 for the object `name` itself. `None`: it is no revision of that.
fn revision(entry: &Entry, name: &str) -> Option<u64> {
    match entry.name.strip_prefix(name)? {
        "" => Some(0),
        rest => rest.strip_prefix('.')?.parse().ok(),
    }
}

/// The object `name` can be replaced again when its lock ends, so the time decides.
fn latest<'a>(listed: &'a [Entry], name: &str) -> Option<&'a Entry> {
    let revisions = listed.iter().filter_map(|it| Some((it, revision(it, name)?)));
    revisions.max_by_key(|(it, number)| (it.modified, *number)).map(|(it, _)| it)
}

/// Null if it cannot be read.
fn fetch(destination: &Destination, entry: &Entry) -> Result<Value, Error> {
    let bytes = destination.read_if_permitted(&entry.name, RECORD_BYTES_MAX)?;
    Ok(serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default())
}

/// Replaces the object `name`, or adds a revision if the destination refuses that.
pub fn put(destination: &Destination, name: &str, content: &Value) -> Result<(), Error> {
    let (storage, text) = (&*destination.storage, content.to_string());
    let put = |name: &str| {
        storage.put(name, &mut text.as_bytes(), None, &Metadata::new(), ASK_TIME_MAX).map(drop)
    };
    let refusal = match put(name) {
        Err(error) if error.kind() == ErrorKind::Refused => error,
        stored => return stored,
    };
    let listed = storage.list(name, LIST_TIME_MAX)?;
    let Some(latest) = latest(&listed, name) else { return Err(refusal) };
    if fetch(destination, latest)? == *content {
        return Ok(());
    }
    let last = listed.iter().filter_map(|it| revision(it, name)).max().unwrap_or(0);
    let next = format!("{name}.{:06}", last.saturating_add(1));
    // A request that was repeated meets its own object.
    put(&next).or_else(|error| match obstacle(storage, &next, &error) == Some(text.len() as u64) {
        true => Ok(()),
        false => Err(error),
    })
}

/// Records the successors that this running cluster has [`lineage::outlived`], if there are any.
/// Returns the timelines from before that.
pub fn outlive(destination: &Destination, cluster: &str) -> Result<Vec<Timeline>, Error> {
    let all = read(destination, &[])?;
    if let Some(outlives) = lineage::outlived(&all, cluster) {
        put(destination, &format!("{TIMELINES}{cluster}{OUTLIVES}"), &json!(outlives))?;
    }
    Ok(all)
}

/// What is read of one cluster. Names stand with the times when they were stored.
#[derive(Default)]
struct Found {
    bases: Vec<(BaseName, i64)>,
    /// The segments around the last two base backups.
    segments: Vec<(SegmentName, i64)>,
    record: Value,
    outlives: Replaced,
}

/// The timelines of all clusters, joined with `periodic` ones of the same destination.
pub fn read(destination: &Destination, periodic: &[Timeline]) -> Result<Vec<Timeline>, Error> {
    let mut clusters = find(destination)?;
    for found in clusters.values_mut() {
        found.list_segments(&*destination.storage)?;
    }
    let mut all: Vec<_> = clusters.iter().map(|(id, found)| found.timeline(*id)).collect();
    all.extend_from_slice(periodic);
    if all.len() == 1 {
        return Ok(all);
    }
    let records = all.iter().flat_map(|it| it.replaces.iter().chain([&it.outlives]));
    let records: Vec<Replaced> = records.cloned().collect();
    let unrecorded = all.iter().filter(|it| it.replaces.is_none());
    let beginnings: Vec<i64> = unrecorded.map(|it| it.began_us).collect();
    // The log also grows by elections, strong reads and divergence checks.
    for (timeline, found) in all.iter_mut().zip(clusters.values()) {
        let mut seen: Vec<_> = records.iter().filter_map(|it| it.get(&timeline.cluster)).collect();
        seen.sort_unstable();
        if found.is_empty(destination) {
            timeline.last_write = 0;
        } else if let Some(index) =
            seen.into_iter().find(|it| found.is_idle_after(**it, destination))
        {
            timeline.last_write = timeline.last_write.min(*index);
        }
        for began_us in beginnings.iter().copied().filter(|it| *it > timeline.began_us) {
            let index = found.index_at(began_us).filter(|_| began_us < timeline.ended_us);
            if index.is_some_and(|index| found.is_idle_after(index, destination)) {
                timeline.ended_us = began_us;
            }
        }
    }
    Ok(lineage::ordered(all))
}

/// The timelines of the clusters whose backups may hold a write.
pub fn written_timelines(destination: &Destination) -> Result<Vec<Timeline>, Error> {
    let mut written = Vec::new();
    for (cluster, mut found) in find(destination)? {
        found.list_segments(&*destination.storage)?;
        written.extend((!found.is_empty(destination)).then(|| found.timeline(cluster)));
    }
    Ok(written)
}

fn find(destination: &Destination) -> Result<BTreeMap<ClusterId, Found>, Error> {
    let list = |prefix: &str| destination.storage.list(prefix, LIST_TIME_MAX);
    let mut clusters = BTreeMap::<_, Found>::new();
    for entry in list(BASES)? {
        if let Some(base) = BaseName::parse(&entry.name) {
            clusters.entry(base.cluster).or_default().bases.push((base, unix_us(entry.modified)));
        }
    }
    let listed = list(TIMELINES)?;
    let cluster = |it: &Entry| parse_cluster(it.name.strip_prefix(TIMELINES)?.split_once('.')?.0);
    for cluster in BTreeSet::from_iter(listed.iter().filter_map(cluster)) {
        // A cluster that has lost its base backups must not silently give way to its ancestor. One
        // that never completed its first must.
        let has_base = clusters.contains_key(&cluster);
        if let Some(entry) = latest(&listed, &name(cluster))
            && (has_base || !list(&format!("{PAGES}{cluster}/"))?.is_empty())
        {
            let record = fetch(destination, entry)?;
            if has_base || record["pending"] != true {
                clusters.entry(cluster).or_default().record = record;
            }
        }
        let outlives = latest(&listed, &format!("{TIMELINES}{cluster}{OUTLIVES}"));
        if let Some((entry, found)) = outlives.zip(clusters.get_mut(&cluster)) {
            found.outlives = serde_json::from_value(fetch(destination, entry)?).unwrap_or_default();
        }
    }
    Ok(clusters)
}

impl Found {
    fn list_segments(&mut self, storage: &dyn Storage) -> Result<(), Error> {
        self.bases.sort_by_key(|(base, _)| base.applied);
        for (base, _) in self.bases.iter().rev().take(2) {
            let log_chain = SegmentName::log_chain_prefix(base.cluster, base.applied.index);
            for entry in storage.list(&log_chain, LIST_TIME_MAX)? {
                self.segments.extend(
                    SegmentName::parse(&entry.name).map(|name| (name, unix_us(entry.modified))),
                );
            }
        }
        Ok(())
    }

    fn timeline(&self, cluster: ClusterId) -> Timeline {
        let bases = self.bases.iter().map(|(it, stored_us)| (it.applied, it.time_us, *stored_us));
        let segments = self.segments.iter().map(|(it, stored_us)| (it.last, it.to_us, *stored_us));
        let states = bases.chain(segments);
        let first_state =
            self.bases.first().map_or((0, 0), |(it, _)| (it.time_us, it.applied.term.0));
        // The first state may be that of an ancestor. Copied objects have later storage times.
        let active = states.clone().map(|(_, time_us, stored_us)| {
            if time_us > first_state.0 { time_us.min(stored_us) } else { stored_us }
        });
        let last = states.max();
        Timeline {
            cluster: cluster.to_string(),
            last_write: last.map_or(1, |(id, ..)| id.index.0),
            replaces: serde_json::from_value(self.record["replaces"].clone()).ok(),
            outlives: self.outlives.clone(),
            voters: serde_json::from_value(self.record["voters"].clone()).unwrap_or_default(),
            first_state,
            began_us: active.chain(self.record["began_us"].as_i64()).min().unwrap_or(0),
            ended_us: last.map_or(0, |(_, time_us, stored_us)| time_us.min(stored_us)),
        }
    }

    /// The last entry that was stored by this time.
    fn index_at(&self, time_us: i64) -> Option<u64> {
        let stored = self.segments.iter().filter(|(_, stored_us)| *stored_us <= time_us);
        stored.map(|(name, _)| name.last.index.0).max()
    }

    fn is_empty(&self, destination: &Destination) -> bool {
        self.empty_at().is_some_and(|index| self.is_idle_after(index, destination))
    }

    fn empty_at(&self) -> Option<u64> {
        let timeless = self.bases.iter().rfind(|(base, _)| base.time_us == 0);
        self.record["empty_at"].as_u64().or(timeless.map(|(base, _)| base.applied.index.0))
    }

    /// Whether it is certain that the backups hold no write after this index.
    fn is_idle_after(&self, index: u64, destination: &Destination) -> bool {
        let mut later: Vec<_> = self.segments.iter().map(|(name, _)| name).collect();
        later.retain(|name| name.last.index.0 > index);
        later.sort_by_key(|name| name.before.index);
        let end = later.iter().try_fold(index, |end, name| {
            (name.before.index.0 <= end).then_some(end.max(name.last.index.0))
        });
        let newest = self.bases.last().map_or(0, |(base, _)| base.applied.index.0);
        let is_idle = |name: &&SegmentName| {
            let last_write = Stored::fetch(destination, name).and_then(Stored::last_write);
            last_write.is_ok_and(|last_write| last_write.0 <= index)
        };
        end.is_some_and(|end| end >= newest)
            && later.len() <= SCANNED_MAX
            && later.iter().all(is_idle)
    }
}
