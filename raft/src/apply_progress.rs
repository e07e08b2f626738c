//! Tracks committed entries on their way to the state machine: how far they were handed over, how
//! far they were applied, and how many bytes lie in between.
//!
//! The bytes are counted here and not taken from the log, because the log may drop entries from
//! memory long before the state machine has applied them.

use crate::{Index, LogId};
use std::collections::VecDeque;

/// Neighbouring entries are counted together up to this size. This bounds both the error of the
/// count and the memory for it.
const STRETCH_BYTES: u64 = 64 << 10;

/// Invariant: `applied <= handed_over`. Both only rise.
#[derive(Debug)]
pub(crate) struct ApplyProgress {
    pub(crate) handed_over: Index,
    pub(crate) applied: Index,
    /// The last entry of a snapshot that is being installed. Nothing is handed over meanwhile.
    pub(crate) installing: Option<LogId>,
    /// The state machine is known to be wrong. Nothing is handed over until a snapshot has replaced
    /// it.
    pub(crate) distrusted: bool,
    /// The caller holds back this entry and all after it.
    pub(crate) withheld_from: Option<Index>,
    /// Entries up to here may be handed over.
    ///
    /// A follower that catches up does not hand over entries one by one as they arrive. It first
    /// waits until its log reaches the leader's commit index (`goal`). So the caller has seen what
    /// later entries in the log say before it applies the earlier ones.
    pub(crate) allowed: Index,
    /// The index that the log must reach before `allowed` rises again.
    goal: Index,
    /// The highest commit index that was heard of.
    pub(crate) commit_heard: Index,
    /// The last entry of the last installed snapshot. A snapshot is durable by itself.
    pub(crate) installed: Index,
    /// Entries that were handed over from memory and are not applied yet, oldest first.
    unapplied: VecDeque<Stretch>,
    unapplied_bytes: u64,
}

#[derive(Debug)]
struct Stretch {
    last: Index,
    bytes: u64,
}

impl ApplyProgress {
    pub(crate) fn new(applied: Index) -> ApplyProgress {
        ApplyProgress {
            handed_over: applied,
            applied,
            installing: None,
            distrusted: false,
            withheld_from: None,
            allowed: applied,
            goal: applied,
            commit_heard: applied,
            installed: applied,
            unapplied: VecDeque::new(),
            unapplied_bytes: 0,
        }
    }

    /// Bytes of the entries that were handed over from memory and are not reported as applied. Up
    /// to `STRETCH_BYTES` too many.
    pub(crate) fn unapplied_bytes(&self) -> u64 {
        self.unapplied_bytes
    }

    /// One more entry was handed over.
    pub(crate) fn hand_over(&mut self, index: Index, bytes: u64) {
        assert_eq!(index, self.handed_over.next(), "entries are handed over in order, each once");
        self.handed_over = index;
        self.unapplied_bytes += bytes;
        match self.unapplied.back_mut() {
            Some(stretch) if stretch.bytes < STRETCH_BYTES => {
                stretch.last = index;
                stretch.bytes += bytes;
            }
            _ => self.unapplied.push_back(Stretch { last: index, bytes }),
        }
    }

    /// Everything up to `last` will be read back from the log. The reader bounds how much of it is
    /// in memory.
    pub(crate) fn hand_over_in_log(&mut self, last: Index) {
        assert!(last >= self.handed_over, "what is handed over stays so");
        self.handed_over = last;
    }

    /// The state machine has applied everything up to `index`.
    pub(crate) fn apply(&mut self, index: Index) {
        assert!(index <= self.handed_over, "only what was handed over can be applied");
        self.applied = self.applied.max(index);
        while self.unapplied.front().is_some_and(|stretch| stretch.last <= self.applied) {
            let stretch = self.unapplied.pop_front().expect("just checked");
            self.unapplied_bytes -= stretch.bytes;
        }
        assert!(
            !self.unapplied.is_empty() || self.unapplied_bytes == 0,
            "the count is that of the stretches"
        );
    }

    /// This log is durable, and equal to the leader's, up to `reached`.
    pub(crate) fn log_reached(&mut self, reached: Index) {
        if self.goal <= reached {
            self.allowed = self.allowed.max(self.goal);
            self.goal = self.commit_heard;
        }
        if self.goal <= reached {
            self.allowed = self.allowed.max(self.goal);
        }
    }

    /// The last entry up to `goal` that may be handed over.
    pub(crate) fn limit(&self, goal: Index) -> Index {
        let goal = goal.min(self.allowed);
        self.withheld_from.map_or(goal, |first| goal.min(Index(first.0 - 1)))
    }

    /// A snapshot has filled the state machine up to `index`.
    pub(crate) fn install(&mut self, index: Index) {
        assert!(index >= self.handed_over, "the state machine never goes back");
        self.handed_over = index;
        self.installed = index;
        self.allowed = self.allowed.max(index);
        self.commit_heard = self.commit_heard.max(index);
        self.apply(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_until_they_are_applied_and_never_longer() {
        let mut apply_progress = ApplyProgress::new(Index(10));
        for index in 11..=1010 {
            apply_progress.hand_over(Index(index), 1000);
        }
        assert_eq!(apply_progress.unapplied_bytes(), 1_000_000);
        for index in 11..=1010 {
            apply_progress.apply(Index(index));
            let left = (1010 - index) * 1000;
            let counted = apply_progress.unapplied_bytes();
            assert!(
                counted >= left && counted <= left + STRETCH_BYTES + 1000,
                "{counted} of {left}"
            );
        }
        assert_eq!(apply_progress.unapplied_bytes(), 0);
        apply_progress.hand_over(Index(1011), 5);
        apply_progress.install(Index(2000));
        assert_eq!((apply_progress.unapplied_bytes(), apply_progress.applied), (0, Index(2000)));
    }
}
