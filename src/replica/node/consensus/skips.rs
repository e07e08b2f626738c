//! Tracks *skips*: log entries which say that an earlier entry must fail unexecuted, because it
//! crashes the nodes that apply it. `dispatch` asks here how far the applier may go.
//!
//! Before an entry is applied, it must be known whether it fails. So if a later entry names it, it
//! is withheld until that later entry is committed (then it fails) or replaced by another one (then
//! it is applied). All nodes have the same log, so all of them do the same.

use super::decisions::Decisions;
use crate::node::repair::crash_note::Suspect;
use ferrolite_base::command::codec;
use raft::{Append, Entry, Index, LogId};

/// The entry `at` says that `entry` must fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Skip {
    at: LogId,
    entry: LogId,
}

#[derive(Clone, Debug, Default)]
pub struct Skips {
    /// In log order.
    in_log: Vec<Skip>,
    /// The entry at which this node has crashed. It is withheld until the other nodes were asked.
    suspect: Option<Suspect>,
    /// Decisions about long statements and disk space, which also refer to earlier entries.
    pub(crate) decisions: Decisions,
}

impl Skips {
    /// Inspects an entry of the log. Call it for all entries that are not applied, in order.
    pub fn scan(&mut self, entry: &Entry) {
        self.decisions.scan(entry, 0);
        self.scan_skip(entry);
    }

    fn scan_skip(&mut self, entry: &Entry) {
        self.in_log.extend(
            codec::skipped(&entry.payload).map(|skipped| Skip { at: entry.id, entry: skipped }),
        );
    }

    /// Follows a change of the log: forgets the skips that it removes, and scans its new entries.
    pub fn appended(&mut self, append: &Append) {
        if let Some(to) = append.reset_to {
            self.in_log.retain(|skip| skip.at.index > to.index);
        }
        if let Some(after) = append.truncate_after {
            self.in_log.retain(|skip| skip.at.index <= after);
        }
        append.entries.iter().for_each(|entry| self.scan_skip(entry));
        self.decisions.appended(append);
    }

    pub fn suspect(&mut self, suspect: Option<Suspect>) {
        self.suspect = suspect;
    }

    /// Whether an entry is withheld because this node has crashed at it.
    pub fn is_waiting(&self) -> bool {
        self.suspect.is_some()
    }

    /// Entries that must fail, now that the log is committed up to `commit`. Entries up to
    /// `handed_over` are left out: the applier has them already.
    pub fn decided(&mut self, commit: Index, handed_over: Index) -> Vec<LogId> {
        let decided = self.in_log.iter().take_while(|skip| skip.at.index <= commit).count();
        let decided: Vec<_> = self.in_log.drain(..decided).map(|skip| skip.entry).collect();
        let is_settled = |suspect: &Suspect| {
            suspect.entry.index <= handed_over || decided.contains(&suspect.entry)
        };
        if self.suspect.as_ref().is_some_and(is_settled) {
            self.suspect = None;
        }
        decided.into_iter().filter(|entry| entry.index > handed_over).collect()
    }

    /// Entries from this index on must not be applied yet.
    pub fn withheld_from(&self) -> Option<Index> {
        let in_log = self.in_log.iter().map(|skip| skip.entry.index);
        in_log.chain(self.suspect.map(|suspect| suspect.entry.index)).min()
    }
}
