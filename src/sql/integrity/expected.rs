//! The result digests that an edge replica expects of the entries that it applies, because its
//! source had them. The writer compares before each commit, and does not commit what differs.
//!
//! Some commits have nothing to be compared with, above all those in the middle of an entry. A read
//! that may have seen one waits for the next comparison before it gives its first row, and the
//! change stream lists only whole entries.

use super::digest::{Digest, DigestAt};
use crate::ReadError;
use crate::fatal::Fatal;
use crate::own_table::record::Record;
use parking_lot::{Condvar, Mutex};
use raft::LogId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// A script that commits for minutes must not keep a healthy replica from serving.
const WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct ExpectedDigests {
    /// Spares the reads and writes of members the lock.
    is_used: AtomicBool,
    state: Mutex<State>,
    compared: Condvar,
}

#[derive(Default)]
struct State {
    /// In the order of the log.
    readings: Vec<DigestAt>,
    /// The time of the first commit that is not compared yet.
    unproven_since: Option<Instant>,
    differs_at: Option<LogId>,
}

impl State {
    fn compare(&mut self, mut own: impl Iterator<Item = (LogId, Digest)>) {
        let differs = |(id, own): &(LogId, Digest)| {
            let at = self.readings.binary_search_by_key(&id.index, |reading| reading.index);
            at.is_ok_and(|at| self.readings[at].digest.agrees_with(*own) == Some(false))
        };
        self.differs_at = self.differs_at.or(own.find(differs).map(|(id, _)| id));
    }
}

impl ExpectedDigests {
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::SeqCst)
    }

    /// Forgets all that was expected and found before.
    pub fn set(&self, readings: &[DigestAt]) {
        self.is_used.store(true, Ordering::SeqCst);
        *self.state.lock() = State { readings: readings.to_vec(), ..State::default() };
        self.compared.notify_all();
    }

    /// The first entry with another digest than expected: in `own`, or in a refused commit.
    pub fn difference(&self, own: impl Iterator<Item = (LogId, Digest)>) -> Option<LogId> {
        let mut state = self.state.lock();
        state.compare(own);
        state.differs_at
    }

    /// `own` may end with the digests of attempts that were undone.
    pub(crate) fn before_commit(
        &self,
        record: &Record,
        own: &[(LogId, Digest)],
    ) -> Result<(), Fatal> {
        if !self.is_used() {
            return Ok(());
        }
        let mut state = self.state.lock();
        let applied = record.applied.index;
        state.compare(own.iter().copied().filter(|(id, _)| id.index <= applied));
        let agrees = |reading: &DigestAt| reading.digest.agrees_with(record.digest) == Some(true);
        let is_open = state.readings.last().is_some_and(|last| last.index > applied)
            && !state.readings.iter().any(agrees);
        state.unproven_since = is_open.then(|| state.unproven_since.unwrap_or_else(Instant::now));
        self.compared.notify_all();
        state.differs_at.map_or(Ok(()), |id| Err(Fatal::new(format!("entry {id} has diverged"))))
    }

    /// Call it after a read has taken its snapshot. It fails if that may hold wrong values.
    /// Returns how long it has waited.
    pub(crate) fn confirm_read(&self) -> Result<Duration, ReadError> {
        if !self.is_used() {
            return Ok(Duration::ZERO);
        }
        let began = Instant::now();
        let mut state = self.state.lock();
        if let Some(since) = state.unproven_since {
            let is_open =
                |it: &mut State| it.unproven_since == Some(since) && it.differs_at.is_none();
            self.compared.wait_while_until(&mut state, is_open, since + WAIT_MAX);
        }
        state.differs_at.map_or(Ok(began.elapsed()), |_| Err(ReadError::Closed))
    }
}
