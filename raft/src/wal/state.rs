//! The state of the log in memory: its first and last entry, the hard state, and for each
//! index its term and where to start reading. It holds no entries.
//!
//! Recovery and appends both use `apply`, so they agree on what a record does.

use std::collections::VecDeque;

use super::format::{RecordHeader, RecordKind};
use crate::{HardState, Index, LogId, Term};

/// There is one reading point for about this many bytes. A read skips at most this much.
const POINT_BYTES: u64 = 64 * 1024;

/// A position where reading can start. It serves the entries from its own first one up to the next
/// point. They are all in its segment and of its term, and none of them was truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Point {
    /// The entry before the first one that the point serves.
    pub prev: LogId,
    pub term: Term,
    pub segment: u64,
    /// The offset of the first entry's record.
    pub offset: u64,
    /// The chain value before that record.
    pub chain: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogState {
    /// The entry before the oldest one in the log.
    pub first: LogId,
    pub last: LogId,
    pub hard_state: HardState,
    /// Sorted by index, and so also by segment.
    points: VecDeque<Point>,
    /// Entries were truncated. The next entry needs its own point. Otherwise a read would find the
    /// old entries first.
    cut: bool,
}

/// Where a record is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Location {
    pub segment: u64,
    pub offset: u64,
    pub chain_before: u32,
}

impl LogState {
    pub fn new(base: LogId, hard_state: HardState) -> LogState {
        LogState { first: base, last: base, hard_state, points: VecDeque::new(), cut: false }
    }

    /// Applies a record. `hard_state` is the decoded payload of a `HardState` record. An error says
    /// which rule of the log the record breaks; the state has not changed then.
    pub fn apply(
        &mut self,
        header: &RecordHeader,
        hard_state: Option<HardState>,
        location: Location,
    ) -> Result<(), &'static str> {
        match header.kind {
            RecordKind::Mark | RecordKind::Reopen => Ok(()),
            RecordKind::HardState => {
                self.apply_hard_state(hard_state.ok_or("a vote that is not text")?)
            }
            RecordKind::Truncate => self.apply_truncate(header.id),
            RecordKind::Entry(_) => self.apply_entry(header, location),
        }
    }

    fn apply_hard_state(&mut self, new: HardState) -> Result<(), &'static str> {
        let old = &self.hard_state;
        if new.term < old.term {
            return Err("the term goes back");
        }
        if new.term == old.term && old.voted_for.is_some() && new.voted_for != old.voted_for {
            return Err("a second vote in one term");
        }
        self.hard_state = new;
        Ok(())
    }

    fn apply_truncate(&mut self, after: LogId) -> Result<(), &'static str> {
        if after.index >= self.last.index || after.term > self.last.term {
            return Err("a truncation behind the end of the log");
        }
        self.truncate(after);
        Ok(())
    }

    fn apply_entry(
        &mut self,
        header: &RecordHeader,
        location: Location,
    ) -> Result<(), &'static str> {
        let id = header.id;
        if id.index == Index(0) || id.term == Term(0) || header.prev_term > id.term {
            return Err("an entry with an impossible id");
        }
        if id.term > self.hard_state.term {
            return Err("an entry of a term that was never saved");
        }
        let prev = LogId { term: header.prev_term, index: Index(id.index.0 - 1) };
        if header.truncates {
            if id.index > self.last.index || prev.term > self.last.term {
                return Err("an entry that replaces nothing");
            }
            self.truncate(prev);
        } else if prev != self.last {
            return Err("an entry that does not follow the one before it");
        }
        let is_served = self.points.back().is_some_and(|point| {
            point.term == id.term
                && point.segment == location.segment
                && location.offset - point.offset < POINT_BYTES
        });
        if self.cut || !is_served {
            self.cut = false;
            self.points.push_back(Point {
                prev,
                term: id.term,
                segment: location.segment,
                offset: location.offset,
                chain: location.chain_before,
            });
        }
        self.last = id;
        Ok(())
    }

    /// Removes everything after `after`. If the segments with `after` are already gone, the log is
    /// empty afterwards.
    fn truncate(&mut self, after: LogId) {
        while self.points.back().is_some_and(|point| point.prev.index >= after.index) {
            self.points.pop_back();
        }
        self.last = after;
        self.cut = true;
        if after.index < self.first.index {
            assert!(self.points.is_empty(), "no entry lies before the first one");
            self.first = after;
        }
    }

    /// Returns the point from which to read the entry at `index`, and the first index that this
    /// point does not serve.
    pub fn seek(&self, index: Index) -> (Point, Index) {
        assert!(
            self.first.index < index && index <= self.last.index,
            "the log holds entry {index}"
        );
        let next = self.points.partition_point(|point| point.prev.index < index);
        let end =
            self.points.get(next).map_or(self.last.index.next(), |point| point.prev.index.next());
        (self.points[next.checked_sub(1).expect("a point precedes every entry")], end)
    }

    /// The id of the entry at `index`, or `None` outside of `first..=last`.
    pub fn id_at(&self, index: Index) -> Option<LogId> {
        if index == self.first.index {
            return Some(self.first);
        }
        let is_held = self.first.index < index && index <= self.last.index;
        is_held.then(|| LogId { term: self.seek(index).0.term, index })
    }

    /// The last entry in this segment or in the ones before it.
    pub fn last_within(&self, segment: u64) -> LogId {
        let next = self.points.partition_point(|point| point.segment <= segment);
        self.points.get(next).map_or(self.last, |point| point.prev)
    }

    /// The segments up to and including this one were removed.
    pub fn drop_segments_to(&mut self, segment: u64) {
        self.first = self.last_within(segment);
        while self.points.front().is_some_and(|point| point.segment <= segment) {
            self.points.pop_front();
        }
    }

    /// The log was emptied and continues after `base`.
    pub fn reset(&mut self, base: LogId) {
        self.points.clear();
        self.first = base;
        self.last = base;
    }
}
