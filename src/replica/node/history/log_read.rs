//! Reads committed entries back from the log, for `backup::continuous` and to compare histories.
//!
//! Runs on the caller's thread, which waits for the WAL thread.

use super::epoch::LogPoint;
use crate::node::NodeHandle;
use crate::node::threads::raft_thread::RaftInput;
use crossbeam_channel::Receiver;
use ferrolite_base::sys::oneshot;
use raft::{Entry, Index, LogId, LogRange};
use std::sync::atomic::Ordering;

/// A part of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPiece {
    /// The entry before the first one.
    pub before: LogId,
    /// At least one, in order, without gaps.
    pub entries: Vec<Entry>,
}

/// Why entries cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogReadError {
    /// The log begins only after this entry.
    Dropped(LogId),
    /// The node stops.
    Stopped,
}

/// Called on the WAL thread. It must return at once.
pub type LogReadDone = Box<dyn FnOnce(Result<LogPiece, LogReadError>) + Send>;

impl NodeHandle {
    /// Reads entries that are applied here: the first of the range, and as many of the others as
    /// fit into a small piece.
    pub fn read_log(&self, range: LogRange) -> Result<LogPiece, LogReadError> {
        assert!(range.last <= self.applied(), "only what is applied is sure to stay");
        let (done, done_rx) = oneshot::channel();
        self.raft_tx.send(RaftInput::ReadLog { range, done }).map_err(|_| LogReadError::Stopped)?;
        done_rx.recv().unwrap_or(Err(LogReadError::Stopped))
    }

    /// Does not wait. The result is `None` if the entry is not applied here, or no longer known.
    pub fn point_at(&self, index: Index, done: Box<dyn FnOnce(Option<LogPoint>) + Send>) {
        if index == Index(0) || index > self.applied() {
            return done(None);
        }
        let done = Box::new(move |piece: Result<LogPiece, _>| {
            done(match piece {
                Ok(piece) => piece.entries.first().map(LogPoint::of),
                Err(LogReadError::Dropped(id)) if id.index == index => Some(LogPoint::unhashed(id)),
                Err(_) => None,
            });
        });
        let range = LogRange { first: index, last: index };
        let _ = self.raft_tx.send(RaftInput::ReadLog { range, done });
    }

    /// The log after `index` must stay, as long as it is not larger than
    /// [`crate::node::threads::wal_thread::ARCHIVE_LOG_BYTES_MAX`]. `None`: nobody needs the log.
    pub fn keep_log_after(&self, index: Option<Index>) {
        let from = index.map_or(0, |index| index.next().0);
        self.state.archive_needs_from.store(from, Ordering::Release);
    }

    /// The destination has the log up to this entry, so a node that needs the space may drop it.
    pub fn note_archived(&self, index: Index, time_us: i64) {
        let mut progress = self.state.space.unarchived.progress.lock();
        (progress.index, progress.time_us) = (index.0, time_us);
    }

    /// Counts the bytes of an upload while it runs. Those of a failed one are taken back.
    pub fn note_uploaded(&self, bytes: i64) {
        let mut progress = self.state.space.unarchived.progress.lock();
        progress.moved = progress.moved.saturating_add_signed(bytes);
    }

    /// Gets a message when a member needs the space of the log that is not archived yet.
    pub fn upload_wanted(&self) -> Receiver<()> {
        self.state.space.unarchived.hurry.1.clone()
    }
}
