//! The leader's bookkeeping about followers that lag, for `peers`: whether each makes progress, and
//! whether the log or a snapshot is the cheaper way to catch up.

use raft::{Entry, Index};
use std::collections::VecDeque;

/// A peer that lacks entries and gets no closer for this long raises an alarm.
const STALL_MS: u64 = 60_000;
/// After so many losses in a row, bytes on the link are no sign of progress: the peer drops them.
const FAILURES_MAX: u32 = 5;
/// A shorter log is never worth a snapshot.
const BACKLOG_BYTES_MIN: u64 = 8 << 20;
/// The backlog is sampled once per this many bytes.
const SAMPLE_BYTES: u64 = 256 << 10;
const SAMPLES_MAX: usize = 2048;

/// Whether one peer gets closer to the end of the log.
#[derive(Default)]
pub(super) struct PeerProgress {
    matched: Index,
    receipts: u64,
    moved_ms: Option<u64>,
}

impl PeerProgress {
    /// Returns whether the peer has advanced or is up to date. It has acknowledged `matched` of a
    /// log that ends at `last`. `receipts` rises while a large entry or a snapshot reaches it.
    pub(super) fn note(
        &mut self,
        now_ms: u64,
        (matched, last): (Index, Index),
        receipts: u64,
        failures: u32,
    ) -> bool {
        let has_moved = matched >= last
            || matched > self.matched
            || (receipts > self.receipts && failures < FAILURES_MAX);
        let moved_ms = self.moved_ms.filter(|_| !has_moved).unwrap_or(now_ms);
        *self = PeerProgress { matched, receipts, moved_ms: Some(moved_ms) };
        has_moved
    }

    pub(super) fn is_stalled(&self, now_ms: u64) -> bool {
        self.moved_ms.is_some_and(|moved_ms| now_ms - moved_ms >= STALL_MS)
    }
}

/// The sizes of the entries that were committed while this process ran.
#[derive(Default)]
pub(super) struct Backlog {
    bytes: u64,
    /// Samples of an entry's index and the total bytes up to it.
    samples: VecDeque<(Index, u64)>,
}

impl Backlog {
    pub(super) fn add(&mut self, entries: &[Entry]) {
        for entry in entries {
            self.bytes += entry.payload.len() as u64;
            if self.samples.back().is_none_or(|(_, sum)| self.bytes >= sum + SAMPLE_BYTES) {
                self.samples.push_back((entry.id.index, self.bytes));
            }
        }
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
    }

    /// The index before which a follower is better served by a snapshot, or 0. The log from there
    /// to `applied` is twice the database's size, because statements compress better than pages.
    pub(super) fn snapshot_cheaper_before(&self, applied: Index, database_bytes: u64) -> Index {
        let mut samples = self.samples.iter().rev().skip_while(|(index, _)| *index > applied);
        let end = samples.next().map_or(0, |(_, sum)| *sum);
        let worth = BACKLOG_BYTES_MIN.max(2 * database_bytes);
        samples.find(|(_, sum)| end - sum > worth).map_or(Index(0), |(index, _)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{EntryKind, LogId, Term};

    #[test]
    fn a_slow_peer_is_not_stalled_but_one_that_is_gone_or_drops_everything_is() {
        let is_stalled = |at: fn(u64) -> (u64, u64, u32)| {
            let mut advance = PeerProgress::default();
            for second in 0..=100 {
                let (matched, receipts, failures) = at(second);
                advance.note(second * 1000, (Index(matched), Index(500)), receipts, failures);
            }
            advance.is_stalled(100_000)
        };
        assert!(!is_stalled(|_| (500, 0, 0)), "it has everything");
        assert!(!is_stalled(|second| (second / 50, 0, 0)));
        assert!(!is_stalled(|second| (1, second, 0)), "a large entry travels");
        assert!(is_stalled(|_| (1, 0, 0)));
        assert!(is_stalled(|second| (1, second, second as u32)));
    }

    #[test]
    fn a_log_of_twice_the_database_is_dearer_than_a_snapshot() {
        let mut backlog = Backlog::default();
        for index in (1..=40).map(Index) {
            let (id, payload) = (LogId { term: Term(1), index }, vec![0; 1 << 20].into());
            backlog.add(&[Entry { id, kind: EntryKind::Command, payload }]);
        }
        let before =
            |applied, mib: u64| backlog.snapshot_cheaper_before(Index(applied), mib << 20).0;
        assert_eq!([before(40, 10), before(30, 10), before(40, 1), before(40, 20)], [19, 9, 31, 0]);
    }
}
