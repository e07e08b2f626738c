//! Tracks which changes of the log were given to the write-ahead log, and which of them are on
//! disk.
//!
//! A report from the disk names the append (`seq`) and its last entry. If entries of that append
//! were replaced in memory meanwhile, the report does not count for their replacements. This holds
//! even if an entry with the same term and index has come back, so that the ids alone look right.

use crate::{Index, LogId};
use std::collections::VecDeque;

/// Invariants: `durable <= issued`. `pending` is ordered by `seq`. Each `credit` is at most
/// `issued`.
#[derive(Debug)]
pub(crate) struct WalProgress {
    seq_issued: u64,
    seq_durable: u64,
    pending: VecDeque<Pending>,
    /// The current log is on disk up to here.
    durable: Index,
    /// The current log was given to the write-ahead log up to here.
    issued: Index,
    truncate_after: Option<Index>,
    reset_to: Option<LogId>,
    hard: HardStage,
}

#[derive(Debug)]
struct Pending {
    seq: u64,
    last: LogId,
    /// The last index that counts as durable when this append is on disk.
    credit: Index,
    issued_ms: u64,
}

/// How far the newest term and vote are on their way to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HardStage {
    Changed,
    Issued { seq: u64, issued_ms: u64 },
    Durable,
}

/// What the next append consists of, besides the entries from `first` on.
#[derive(Debug)]
pub(crate) struct Issue {
    pub(crate) seq: u64,
    pub(crate) reset_to: Option<LogId>,
    pub(crate) truncate_after: Option<Index>,
    pub(crate) first: Index,
    pub(crate) hard_state: bool,
}

impl WalProgress {
    /// `last` is the end of the log after recovery, which has made all of it durable.
    pub(crate) fn new(last: Index) -> WalProgress {
        WalProgress {
            seq_issued: 0,
            seq_durable: 0,
            pending: VecDeque::new(),
            durable: last,
            issued: last,
            truncate_after: None,
            reset_to: None,
            hard: HardStage::Durable,
        }
    }

    pub(crate) fn durable(&self) -> Index {
        self.durable
    }

    pub(crate) fn hard_state_changed(&mut self) {
        self.hard = HardStage::Changed;
    }

    pub(crate) fn hard_state_is_durable(&self) -> bool {
        self.hard == HardStage::Durable
    }

    /// When the newest term and vote were issued, unless they are on disk.
    pub(crate) fn hard_state_since_ms(&self) -> Option<u64> {
        if let HardStage::Issued { issued_ms, .. } = self.hard { Some(issued_ms) } else { None }
    }

    /// The entries after `index` were removed in memory.
    pub(crate) fn truncated_after(&mut self, index: Index) {
        if index < self.issued {
            self.truncate_after =
                Some(self.truncate_after.map_or(index, |earlier| earlier.min(index)));
            self.issued = index;
        }
        self.durable = self.durable.min(index);
        for append in self.pending.iter_mut().filter(|_| !mutant!("stale_report_credited")) {
            append.credit = append.credit.min(index);
        }
    }

    /// The log was emptied and now starts after `to`. Appends from before do not count for it. `to`
    /// itself is durable as a part of the installed snapshot.
    pub(crate) fn reset(&mut self, to: LogId) {
        self.reset_to = Some(to);
        self.truncate_after = None;
        self.issued = to.index;
        self.durable = to.index;
        for append in &mut self.pending {
            append.credit = to.index;
        }
    }

    /// Returns what must be written now; `None` if there is nothing.
    pub(crate) fn issue(&mut self, last: LogId, now_ms: u64) -> Option<Issue> {
        let hard_state = self.hard == HardStage::Changed;
        let changed =
            self.reset_to.is_some() || self.truncate_after.is_some() || last.index > self.issued;
        if !hard_state && !changed {
            return None;
        }
        self.seq_issued += 1;
        let seq = self.seq_issued;
        if hard_state {
            self.hard = HardStage::Issued { seq, issued_ms: now_ms };
        }
        let first = self.issued.next();
        self.issued = last.index;
        self.pending.push_back(Pending { seq, last, credit: last.index, issued_ms: now_ms });
        Some(Issue {
            seq,
            reset_to: self.reset_to.take(),
            truncate_after: self.truncate_after.take(),
            first,
            hard_state,
        })
    }

    /// The disk reports that all appends up to and including `seq`, whose last entry was `last`,
    /// are durable.
    pub(crate) fn reported(&mut self, seq: u64, last: LogId) {
        assert!(seq <= self.seq_issued, "the log reports only what it was given");
        if seq <= self.seq_durable {
            return;
        }
        let mut credit = self.durable;
        while let Some(append) = self.pending.front() {
            if append.seq > seq {
                break;
            }
            if append.seq == seq {
                assert_eq!(
                    append.last, last,
                    "the report names the entry at which its append ended"
                );
            }
            credit = append.credit;
            self.pending.pop_front();
        }
        self.seq_durable = seq;
        // Credits rise from append to append, unless a truncation lowered them. That has lowered
        // `durable` too.
        self.durable = self.durable.max(credit);
        if mutant!("stale_report_credited") {
            self.durable = self.durable.min(self.issued);
        }
        assert!(self.durable <= self.issued, "nothing is durable that was not handed over");
        if let HardStage::Issued { seq: hard_seq, .. } = self.hard
            && hard_seq <= seq
        {
            self.hard = HardStage::Durable;
        }
    }

    /// When the oldest append that is not on disk was issued.
    pub(crate) fn waiting_since_ms(&self) -> Option<u64> {
        self.pending.front().map(|append| append.issued_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Term;

    fn id(term: u64, index: u64) -> LogId {
        LogId { term: Term(term), index: Index(index) }
    }

    #[test]
    fn a_report_does_not_count_for_entries_that_replaced_others() {
        let mut wal_progress = WalProgress::new(Index(4));
        let first = wal_progress.issue(id(2, 10), 0).expect("entries 5 to 10");
        assert_eq!(first.first, Index(5));
        wal_progress.truncated_after(Index(7));
        let second = wal_progress.issue(id(3, 9), 0).expect("entries 8 and 9 of term 3");
        assert_eq!((second.truncate_after, second.first), (Some(Index(7)), Index(8)));
        // The old entries come back with the same ids as in the first append.
        wal_progress.truncated_after(Index(7));
        let third = wal_progress.issue(id(2, 10), 0).expect("entries 8 to 10 again");
        wal_progress.reported(first.seq, id(2, 10));
        assert_eq!(wal_progress.durable(), Index(7));
        wal_progress.reported(second.seq, id(3, 9));
        assert_eq!(wal_progress.durable(), Index(7));
        wal_progress.reported(third.seq, id(2, 10));
        assert_eq!(wal_progress.durable(), Index(10));
    }

    #[test]
    fn a_reset_ignores_earlier_appends() {
        let mut wal_progress = WalProgress::new(Index(0));
        let first = wal_progress.issue(id(1, 50), 0).expect("entries");
        wal_progress.reset(id(3, 20));
        let second = wal_progress.issue(id(3, 20), 0).expect("the reset");
        assert_eq!((second.reset_to, second.first), (Some(id(3, 20)), Index(21)));
        wal_progress.reported(first.seq, id(1, 50));
        assert_eq!(wal_progress.durable(), Index(20));
        wal_progress.reported(second.seq, id(3, 20));
        assert_eq!(wal_progress.durable(), Index(20));
    }

    #[test]
    fn the_hard_state_is_durable_only_when_its_newest_value_is() {
        let mut wal_progress = WalProgress::new(Index(0));
        wal_progress.hard_state_changed();
        let first = wal_progress.issue(id(0, 0), 0).expect("hard state");
        assert!(first.hard_state && !wal_progress.hard_state_is_durable());
        wal_progress.hard_state_changed();
        let second = wal_progress.issue(id(0, 0), 0).expect("hard state");
        wal_progress.reported(first.seq, id(0, 0));
        assert!(!wal_progress.hard_state_is_durable());
        wal_progress.reported(second.seq, id(0, 0));
        assert!(wal_progress.hard_state_is_durable() && wal_progress.issue(id(0, 0), 0).is_none());
    }
}
