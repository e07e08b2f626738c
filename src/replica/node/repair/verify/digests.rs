//! The recent result digests of this replica (`sql::integrity::digest`). Replicas are at different
//! entries when they are compared, so each keeps the digests after its last entries, and after a
//! few older ones that all replicas choose alike.

use ferrolite_sql::integrity::digest::{Digest, DigestAt};
use parking_lot::Mutex;
use raft::{Index, LogId, LogRange, Term};
use std::collections::VecDeque;

/// A megabyte. It covers a log segment, which lists the digest after each entry.
const RECENT_MAX: usize = 32_768;
const LANDMARKS_MAX: usize = 1024;
const LANDMARK_INTERVAL: u64 = 1024;
/// Each adds about 40 bytes to a log segment.
const SAMPLE_MAX: usize = 16;

#[derive(Default)]
pub struct Digests(Mutex<Kept>);

/// Both lists are in the order of the log.
#[derive(Default)]
struct Kept {
    recent: VecDeque<DigestAt>,
    /// At fixed intervals, at the start of a term, and at the end of each digest.
    landmarks: VecDeque<DigestAt>,
    /// The term of the newest entry, and its first entry that this process knows.
    term: (Term, Index),
}

fn push(readings: &mut VecDeque<DigestAt>, reading: DigestAt, count_max: usize) {
    if readings.back().is_some_and(|last| last.index >= reading.index) {
        return;
    }
    if readings.len() == count_max {
        readings.pop_front();
    }
    readings.push_back(reading);
    debug_assert!(readings.len() <= count_max, "the kept digests are bounded");
}

fn newest_upto(readings: &VecDeque<DigestAt>, index: Index) -> Option<DigestAt> {
    readings
        .get(readings.partition_point(|reading| reading.index <= index).checked_sub(1)?)
        .copied()
}

impl Digests {
    pub fn extend(&self, digests: impl Iterator<Item = (LogId, Digest)>) {
        let kept = &mut *self.0.lock();
        for (LogId { index, term }, digest) in digests {
            if let Some(last) = kept.recent.back().filter(|it| it.digest.since != digest.since) {
                push(&mut kept.landmarks, *last, LANDMARKS_MAX);
            }
            let begins_term = term != kept.term.0;
            if begins_term {
                kept.term = (term, index);
            }
            if begins_term || index.0.is_multiple_of(LANDMARK_INTERVAL) {
                push(&mut kept.landmarks, DigestAt { index, digest }, LANDMARKS_MAX);
            }
            push(&mut kept.recent, DigestAt { index, digest }, RECENT_MAX);
        }
    }

    /// A snapshot has replaced the database.
    pub fn clear(&self) {
        *self.0.lock() = Kept::default();
    }

    pub fn newest(&self) -> Option<DigestAt> {
        self.0.lock().recent.back().copied()
    }

    pub fn term_start(&self) -> Index {
        self.0.lock().term.1
    }

    pub fn at(&self, index: Index) -> Option<Digest> {
        let kept = self.0.lock();
        // Most reads ask for the newest.
        let newest = kept.recent.back().copied().filter(|reading| reading.index == index);
        let find = |readings| newest_upto(readings, index).filter(|reading| reading.index == index);
        Some(newest.or_else(|| find(&kept.recent)).or_else(|| find(&kept.landmarks))?.digest)
    }

    /// The newest landmark and the newest other reading at or before `index`.
    pub(super) fn upto(&self, index: Index) -> Vec<DigestAt> {
        let kept = self.0.lock();
        [&kept.landmarks, &kept.recent]
            .into_iter()
            .filter_map(|it| newest_upto(it, index))
            .collect()
    }

    /// The digest after each of the last entries in the range, as far back as all are known.
    pub fn trail(&self, range: LogRange) -> Vec<Digest> {
        let kept = self.0.lock();
        let readings =
            kept.recent.range(..kept.recent.partition_point(|it| it.index <= range.last));
        let pairs = readings.rev().zip((range.first.0..=range.last.0).rev());
        let mut trail: Vec<_> = pairs
            .map_while(|(reading, index)| (reading.index.0 == index).then_some(reading.digest))
            .collect();
        trail.reverse();
        trail
    }

    /// For a log segment: the landmarks in the range, and a sample of its writes with the last one.
    pub fn within(&self, range: LogRange) -> Vec<DigestAt> {
        let kept = self.0.lock();
        let is_within = |reading: &&DigestAt| (range.first..=range.last).contains(&reading.index);
        let mut writes: Vec<DigestAt> = kept.recent.iter().filter(is_within).copied().collect();
        writes.dedup_by_key(|reading| reading.digest);
        let sample = writes.iter().rev().step_by(writes.len().div_ceil(SAMPLE_MAX).max(1));
        let mut readings: Vec<_> =
            kept.landmarks.iter().filter(is_within).chain(sample).copied().collect();
        readings.sort_by_key(|reading| reading.index);
        readings.dedup_by_key(|reading| reading.digest);
        readings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_digests_are_kept_where_all_replicas_keep_them() {
        let digests = Digests::default();
        digests.extend((1..=40_000).map(|index| {
            let term = Term(if index < 700 { 1 } else { 2 });
            let since = Index(if index < 1500 { 0 } else { 1500 });
            (LogId { index: Index(index), term }, Digest { since, value: index, earlier: 0 })
        }));
        let known = |index: &u64| digests.at(Index(*index)).is_some_and(|it| it.value == *index);
        assert_eq!((1..3000).filter(known).collect::<Vec<_>>(), [1, 700, 1024, 1499, 2048]);
        assert!((7300..=40_000).all(|index| known(&index)) && !known(&40_001));
        assert_eq!(digests.term_start(), Index(700));
        let within = |first, last| {
            let readings = digests.within(LogRange { first: Index(first), last: Index(last) });
            readings.iter().map(|reading| reading.index.0).collect::<Vec<_>>()
        };
        assert_eq!(within(701, 2000), [1024, 1499]);
        assert_eq!(within(8190, 8193), [8190, 8191, 8192, 8193]);
        let sample = within(8000, 9000);
        assert!(sample.len() == 17 && sample.contains(&8192) && sample.ends_with(&[9000]));
        let trail = |first, last| {
            let trail = digests.trail(LogRange { first: Index(first), last: Index(last) });
            trail.iter().map(|digest| digest.value).collect::<Vec<_>>()
        };
        assert_eq!([trail(8000, 8001), trail(7000, 7234)], [[8000, 8001], [7233, 7234]]);
        assert!(trail(1, 2000).is_empty() && trail(39_000, 40_001).is_empty());
    }
}
