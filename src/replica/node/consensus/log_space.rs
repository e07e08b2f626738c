//! The raft thread's part in a full disk (`node::space`). It asks before it appends, charges small
//! writes for the space that they may take, and drops the log that the thread `disk` wants back.

use super::{Consensus, Effect};
use crate::node::applier::ApplierInput;
use crate::node::space::admission::{Backlog, Measurement};
use crate::node::space::log_files::{LogRoom, grows, record_bytes};
use crate::node::threads::wal_thread::{LOG_BYTES_KEPT, WalInput};
use ferrolite_base::command::codec;
use ferrolite_base::sys::mutant::mutant;
use raft::{Append, Entry, EntryKind, Index, Term};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;

#[derive(Default)]
pub(super) struct LogSpace {
    /// The appends that are not durable yet: the sequence number and the bytes of each.
    appends: VecDeque<(u64, u64)>,
    /// The bytes of those, and of the entries of this round.
    unwritten: u64,
    of_round: u64,
    /// The disks, as this round sees them.
    pub measured: Measurement,
    /// See [`Backlog::surcharged`].
    surcharges: VecDeque<(Index, u64)>,
    surcharged: u64,
}

impl LogSpace {
    fn add(&mut self, bytes: u64) {
        self.of_round += bytes;
        self.unwritten += bytes;
    }

    /// Raft has not taken all that was admitted in this round, and has added entries of its own.
    pub(super) fn end_round(&mut self, append: Option<&Append>) {
        self.unwritten -= std::mem::take(&mut self.of_round);
        if let Some(append) = append {
            let bytes = append.entries.iter().map(|it| record_bytes(&it.payload)).sum();
            self.unwritten += bytes;
            self.appends.push_back((append.seq, bytes));
        }
    }

    pub(super) fn durable(&mut self, seq: u64) {
        while let Some((_, bytes)) = self.appends.pop_front_if(|it| it.0 <= seq) {
            self.unwritten -= bytes;
        }
    }
}

impl Consensus {
    /// Whether this follower takes the entries of a leader's term, or the first of them. To decline
    /// them is as safe as to lose their message, because nothing is acknowledged yet.
    pub(super) fn takes(&mut self, term: Term, entries: &mut Vec<Entry>) -> bool {
        let last = self.replica.last();
        let is_new = |it: &Entry| it.id.index > last.index || it.id.term > last.term;
        // Raft rejects entries behind a gap. Even if they fit, they must not end a decline.
        let is_next = entries.first().is_some_and(|it| it.id.index <= last.index.next());
        if !is_next || !entries.last().is_some_and(is_new) {
            return true;
        }
        if self.state.space.is_vacating.load(Ordering::SeqCst)
            || self.state.copy.quarantine.is_vacated()
        {
            // With a longer log than the others, it could neither lead nor elect them. But a new
            // leader must get as far as its snapshot.
            let is_command = |it: &Entry| {
                it.id.term == term && it.kind == EntryKind::Command && codec::decision(it).is_none()
            };
            let first = entries.iter().position(|it| is_new(it) && is_command(it));
            entries.truncate(first.unwrap_or(usize::MAX));
        }
        let new = || entries.iter().filter(|it| is_new(it));
        let bytes @ 1.. = new().map(|it| record_bytes(&it.payload)).sum() else { return false };
        // The decision that the applier awaits may lie behind any entries.
        let is_urgent = || {
            self.state.applying.open_space_request().is_some()
                || !new().any(|it| it.kind == EntryKind::Command && grows(&it.payload))
        };
        let space = &self.state.space;
        let room = space.log_room(self.log_space.unwritten + bytes, is_urgent);
        space.note_decline(if let LogRoom::Lacking(needed) = room { needed } else { 0 });
        if room == LogRoom::Free {
            self.log_space.add(bytes);
        }
        room == LogRoom::Free
    }

    pub(super) fn log_room_for(&self, payload: &[u8]) -> LogRoom {
        self.state.space.log_room_for(payload, self.log_space.unwritten)
    }

    /// Takes over what the thread `disk` has published.
    pub(super) fn read_measurement(&mut self) {
        let LogSpace { measured, surcharges, surcharged, .. } = &mut self.log_space;
        *measured = self.state.space.measured();
        while let Some((_, bytes)) = surcharges.pop_front_if(|it| it.0 <= measured.at) {
            *surcharged -= bytes;
        }
    }

    /// The entries that are in the log.
    pub(super) fn backlog(&self) -> Backlog {
        Backlog {
            last: self.replica.last().index,
            applied: self.replica.applied_index(),
            surcharged: self.log_space.surcharged,
            ..Backlog::default()
        }
    }

    /// Counts an entry that this leader has proposed.
    pub(super) fn charge(&mut self, index: Index, payload: &[u8]) {
        self.log_space.add(record_bytes(payload));
        if self.state.space.room().is_some() && codec::is_write(payload) {
            let bytes = self.log_space.measured.surcharge(payload);
            self.log_space.surcharges.push_back((index, bytes));
            self.log_space.surcharged += bytes;
        }
    }

    /// Does what the thread `disk` has asked for.
    pub(super) fn reclaim(&mut self) {
        let reclaim = &self.state.space.reclaim;
        if !reclaim.is_for_raft.load(Ordering::Acquire) {
            return;
        }
        reclaim.is_for_raft.store(false, Ordering::Release);
        if reclaim.wakes_applier.swap(false, Ordering::AcqRel) {
            self.effects.push(Effect::Apply(ApplierInput::Committed(Vec::new())));
        }
        let wanted = Index(reclaim.drop_to.load(Ordering::Acquire));
        let durable = match mutant!("purged_beyond_the_database") {
            true => self.replica.applied_index(),
            false => self.log.database_durable.index,
        };
        let upto = wanted.min(durable).min(self.replica.applied_index());
        self.state.damage.log_kept_after.fetch_max(upto.0, Ordering::AcqRel);
        self.effects.push(Effect::Log(WalInput::Purge {
            kept_from: upto,
            needless: upto,
            archived: upto,
            bytes_kept: LOG_BYTES_KEPT,
        }));
    }
}
