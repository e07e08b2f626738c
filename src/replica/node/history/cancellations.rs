//! Finds the statements that were cancelled in a part of the log (`sql::monitor::applying`).

use super::log_read::LogReadError;
use crate::node::handle::NodeHandle;
use ferrolite_base::command::{Decision, codec};
use raft::{Index, LogRange};

impl NodeHandle {
    /// The cancelled statements of these entries, which must be applied. Their decisions may lie
    /// anywhere behind them. The raft thread has seen all that follow the database of the start.
    pub fn cancellations(&self, range: LogRange) -> Result<Vec<Decision>, LogReadError> {
        let mut searched = self.state.cancellations_from.lock();
        let mut next = range.first;
        let end = searched.unwrap_or(self.state.facts.applied_at_start.next());
        while next < end {
            let entries = self.read_log(LogRange { first: next, last: Index(end.0 - 1) })?.entries;
            self.state.applying.decided(entries.iter().filter_map(codec::decision));
            next = entries.last().map_or(end, |entry| entry.id.index.next());
        }
        *searched = Some(end.min(range.first));
        let cancellations = self.state.applying.cancellations(range.first..=range.last);
        // They are forgotten with their entries, so the first entry must still be there.
        self.read_log(LogRange { last: range.first, ..range }).map(|_| cancellations)
    }
}
