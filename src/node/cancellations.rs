//! Cancels the write that is being applied, and tells which writes were cancelled
//! (`db::applying`).

use super::handle::NodeHandle;
use super::log_read::LogReadError;
use crate::command::{Decision, Level, StatementId, codec};
use crate::db::applying::Cancellation;
use raft::{Index, LogId, LogRange};
use std::time::Duration;

/// How long a statement gets to become long.
const STEPS_WAIT_MAX: Duration = Duration::from_secs(1);
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);

/// Why a write is not known to be cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CancelError {
    #[error("not leader")]
    NotLeader,
    #[error("the statement has ended already")]
    NotRunning,
    #[error(
        "the statement cannot be cancelled: that takes a million steps of its own, and work such as \
         VACUUM or the rebuild of a full-text index counts none"
    )]
    NotCancellable,
    #[error("writes can be cancelled from feature level 4 on: upgrade all nodes")]
    LevelTooLow,
    #[error(
        "outcome unknown: the cancellation is not committed yet; the cluster may lack a quorum"
    )]
    Unknown,
}

impl NodeHandle {
    /// Cancels the statement that this leader's applier runs, on all replicas. Blocks until the
    /// cancellation is committed.
    pub(crate) fn cancel_write(&self, entry: LogId, statement: u32) -> Result<(), CancelError> {
        if !self.is_leader() {
            return Err(CancelError::NotLeader);
        }
        if self.level() < Level::FOURTH {
            return Err(CancelError::LevelTooLow);
        }
        let id = StatementId { entry: entry.index, number: statement };
        match self.state.applying.cancel(id, STEPS_WAIT_MAX, COMMIT_WAIT_MAX) {
            Cancellation::Committed => Ok(()),
            Cancellation::NotRunning => Err(CancelError::NotRunning),
            Cancellation::TooFewSteps => Err(CancelError::NotCancellable),
            Cancellation::Undecided => Err(CancelError::Unknown),
        }
    }

    /// The cancelled statements of these entries, which must be applied. Their decisions may lie
    /// anywhere behind them. The raft thread has seen all that follow the database of the start.
    pub(crate) fn cancellations(&self, range: LogRange) -> Result<Vec<Decision>, LogReadError> {
        let mut searched = self.state.cancellations_from.lock();
        let (mut next, end) =
            (range.first, searched.unwrap_or(self.state.facts.applied_at_start.next()));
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
