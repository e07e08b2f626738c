//! Finds the entries that the archive lacks between its base backups, and uploads them from the
//! log of any member. Runs on the thread `archive-gaps`.
//!
//! Only the destination says which gaps there are, so every leader finds the same ones.

use super::Position;
use super::source::{Request, Source};
use crate::backup::age::{micros, unix_us};
use crate::backup::continuous::calls::ReportingStorage;
use crate::backup::continuous::catalog::{Backups, BadObjects};
use crate::backup::continuous::fingerprint::History;
use crate::backup::continuous::name::{BaseName, SegmentName};
use crate::backup::continuous::segment::Stored;
use crate::backup::continuous::{fork_detection, forks};
use crate::backup::destination::{Destination, RestoreError};
use crate::backup::error::BackupError;
use crate::backup::history::{self, LogPoint};
use ferrolite_base::text::time::utc_us;
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::threads::applier_thread::now_us;
use raft::LogId;
use std::time::Duration;

/// Nobody can bring lost entries back, and an alarm that never ends would hide the next one.
const ALARM_TIME: Duration = Duration::from_secs(24 * 3600);

/// Entries that no segment holds.
struct Gap<'a> {
    after: Position,
    last: LogId,
    /// The base backups on both sides.
    earlier: &'a BaseName,
    later: &'a BaseName,
}

fn find(backups: &Backups) -> Vec<Gap<'_>> {
    let mut gaps = Vec::new();
    for pair in backups.bases.windows(2) {
        let earlier = &pair[0].name;
        let later = &pair[1].name;
        if history::is_across_recovery(earlier.applied.term, later.applied.term) {
            continue;
        }
        let mut after = Position::after(earlier, None);
        let segments = backups.segments.iter();
        for segment in segments.take_while(|it| it.name.before.index < later.applied.index) {
            if segment.name.before.index > after.last.index {
                gaps.push(Gap { after, last: segment.name.before, earlier, later });
            }
            if segment.name.last.index > after.last.index {
                after = Position::after(earlier, Some(segment));
            }
        }
        if after.last.index < later.applied.index {
            gaps.push(Gap { after, last: later.applied, earlier, later });
        }
    }
    gaps
}

/// What an attempt has left open.
#[derive(Default)]
pub(super) struct Remaining {
    pub count: usize,
    /// About the newest gap, if it is recent.
    pub alarm: Option<String>,
}

/// One attempt to close all gaps.
pub(super) struct Backfill {
    pub node: NodeHandle,
    pub source: Source,
    pub calls: ReportingStorage,
    pub destination: Destination,
    pub history: History,
    pub writer: String,
    /// Segments that an audit has found damaged. They count as missing.
    pub damaged: BadObjects,
}

impl Backfill {
    pub fn run(mut self) -> Result<Remaining, BackupError> {
        let cluster = self.node.shared().facts.cluster;
        let mut backups = Backups::read(&*self.destination.storage, cluster)?;
        backups.segments.retain(|it| !self.damaged.contains(&it.name.text()));
        let gaps = find(&backups);
        let mut remaining = Remaining::default();
        // Entries of this history must not join the objects of another one.
        if gaps.is_empty() || fork_detection::examine(&self.destination, &self.node)?.is_some() {
            return Ok(remaining);
        }
        for mut gap in gaps {
            // Retention deletes the pages of a base backup first, and its description last.
            let is_expired = self.calls.list(&gap.earlier.pages())?.is_empty();
            if is_expired || self.close(&mut gap)? {
                continue;
            }
            remaining.count += 1;
            let stored = self.calls.list(&gap.later.text())?;
            // One of the two clocks may be wrong.
            let mut times = stored.iter().map(|it| unix_us(it.modified)).chain([gap.later.time_us]);
            if times.any(|time_us| (now_us() - time_us).abs() < micros(ALARM_TIME)) {
                remaining.alarm = Some(format!(
                    "the archive has a gap: no member that answers has the entries {} to {}, so the moments between {} and {} cannot be restored",
                    gap.after.last.index.next(),
                    gap.last.index,
                    utc_us(gap.after.time_us),
                    utc_us(gap.later.time_us)
                ));
            }
        }
        Ok(remaining)
    }

    /// Shortens the gap as far as it can. Returns whether it is closed.
    fn close(&mut self, gap: &mut Gap<'_>) -> Result<bool, BackupError> {
        if history::owns(&self.node, LogPoint::unhashed(gap.last)) == Some(false) {
            return Ok(false);
        }
        let base = forks::description(&self.destination, gap.earlier)?;
        gap.after.hash = gap.after.hash.or(base.as_ref().and_then(|base| base.entry));
        // For entries from before this node made backups. Only `-fk` decides how they are replayed.
        let assumed = base.as_ref().map(|base| (&base.fingerprint, gap.last.index));
        let assumed = assumed.filter(|(it, _)| it.foreign_keys == self.history.now().foreign_keys);
        let first = gap.after.last.index.next();
        let last = gap.last.index;
        while gap.after.last.index < last {
            let recorded = self.history.at(gap.after.last.index.next());
            let Some((fingerprint, upto)) = recorded.or(assumed) else { return Ok(false) };
            let request = Request {
                after: gap.after,
                upto: upto.min(last),
                bytes_max: self.calls.batch_size.bytes(),
                fingerprint: fingerprint.clone(),
                writer: self.writer.clone(),
            };
            let Some(made) = self.source.segment(&request)? else { return Ok(false) };
            let sent = made.send(&mut self.calls, &self.destination.keys)?;
            // A locked destination keeps the damaged one.
            if let Some(name) = self.damaged.get(&sent.name).and_then(|it| SegmentName::parse(it))
                && let Err(RestoreError::Bad { .. }) = Stored::fetch(&self.destination, &name)
            {
                return Ok(false);
            }
            gap.after = sent.position;
        }
        log::info!(target: "archive", "the entries {first} to {last} were missing, and are archived now");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::continuous::catalog::{Base, Segment};

    /// Segments and gaps are given by their first and last entry.
    fn gaps(bases: &[u64], segments: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let cluster = "1".repeat(32);
        let base = |index| {
            let name = BaseName::parse(&format!("bases/{cluster}/{index}-1-0-00000000-1.json"));
            Base { name: name.unwrap(), bytes: 0 }
        };
        let segment = |(first, last): &(u64, u64)| {
            let name = format!("log/{cluster}/1/{first}-{last}-1-1-0-0-00000000-1");
            Segment { name: SegmentName::parse(&name).unwrap(), bytes: 0 }
        };
        let backups = Backups {
            bases: bases.iter().map(base).collect(),
            segments: segments.iter().map(segment).collect(),
        };
        find(&backups).iter().map(|it| (it.after.last.index.0 + 1, it.last.index.0)).collect()
    }

    #[test]
    fn a_gap_is_what_no_segment_holds_between_two_base_backups() {
        assert_eq!(gaps(&[5, 5, 10, 20], &[(1, 2), (4, 12), (6, 7), (13, 25), (30, 31)]), []);
        assert_eq!(gaps(&[5, 10], &[(11, 12)]), [(6, 10)]);
        assert_eq!(gaps(&[5, 20], &[(6, 7), (9, 15)]), [(8, 8), (16, 20)]);
        assert_eq!(gaps(&[5, 10, 20], &[(6, 7), (15, 20)]), [(8, 10), (11, 14)]);
    }
}
