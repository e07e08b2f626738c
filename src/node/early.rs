//! Lets SQLite execute entries while the log syncs them, on a leader that is the only voter.
//!
//! There an entry is committed the moment it is durable, and no other leader can replace it. So the
//! raft thread hands it to the applier together with the append. The applier executes it, and waits
//! before SQLite's COMMIT until the WAL thread itself tells it of the sync. Until then nobody sees
//! the entry or gets an answer, and a crash leaves nothing of it in the database.

use super::applier_thread::{ApplierInput, Committed};
use super::raft_thread::RaftThread;
use crate::command::codec;
use crate::sys::busy_poll::Polling;
use parking_lot::{Condvar, Mutex};
use raft::{Append, EntryKind, Index};
use std::time::Instant;

/// Where the applier waits for the log. The raft thread closes it, and the WAL thread opens it.
#[derive(Default)]
pub(crate) struct Gate {
    state: Mutex<GateState>,
    opened: Condvar,
    polling: Polling,
}

#[derive(Default)]
struct GateState {
    /// The sequence number of the append that must be durable first.
    awaited: Option<u64>,
    opened_at: Option<Instant>,
}

impl Gate {
    fn close_until(&self, append: u64) {
        self.state.lock().awaited = Some(append);
    }

    /// All appends up to this one are durable.
    pub(super) fn synced(&self, append: u64) {
        let mut state = self.state.lock();
        if state.awaited.take_if(|awaited| *awaited <= append).is_some() {
            state.opened_at = Some(Instant::now());
            drop(state);
            self.opened.notify_one();
        }
    }

    /// Returns when all entries that the applier has are durable.
    pub(super) fn pass(&self) {
        let look = || self.state.lock().awaited.is_none().then_some(());
        let sleep = || self.opened.wait_while(&mut self.state.lock(), |it| it.awaited.is_some());
        look().unwrap_or_else(|| self.polling.wait(look, sleep));
    }

    pub(super) fn opened_at(&self) -> Option<Instant> {
        self.state.lock().opened_at
    }
}

impl RaftThread {
    /// The entries of this append for the applier, if it may have them before they are durable.
    /// Call it before the WAL thread gets the append.
    pub(super) fn early_entries(&mut self, append: &Append) -> Option<ApplierInput> {
        let first = append.entries.first()?.id;
        // The gate is closed only for these entries, so the applier must be done with all others.
        let is_next = self.state.applier.applied.get().next() == first.index;
        let has_sql = |entry: &raft::Entry| {
            entry.kind == EntryKind::Command && codec::has_sql(&entry.payload)
        };
        if !(is_next
            && self.replica.commits_when_durable(first)
            && append.entries.iter().all(has_sql))
        {
            return None;
        }
        self.state.added().gate.close_until(append.seq);
        self.early_to = append.last.index;
        let since = Instant::now();
        let entries = append.entries.iter().map(|entry| Committed {
            entry: entry.clone(),
            done: self.pending.take_early(entry.id),
            since,
        });
        Some(ApplierInput::Committed(entries.collect()))
    }

    /// What a read on any node must see, if the replica says `commit`. When a second voter is added
    /// during the sync, the replica waits for it, but the entries are applied and acknowledged.
    /// They are safe, because that voter cannot lead without this one.
    pub(super) fn readable(&self, commit: Index) -> Index {
        commit.max(self.state.applier.applied.get())
    }
}
