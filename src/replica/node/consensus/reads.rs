//! Linearizable reads: the leader confirms with a quorum that it still leads, and names the index
//! that the reader must have applied. This is Raft's ReadIndex, behind `NodeHandle::read_index`.
//! Weak reads need no confirmation while the leader has a lease, which is published here.

use super::{Consensus, Effects};
use crate::node::handle::{NodeError, ReadDone};
use ferrolite_base::sys::mutant::mutant;
use raft::{Index, ReadError, ReadToken};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;

#[derive(Default)]
pub(super) struct Reads {
    waiting: VecDeque<(ReadToken, ReadDone)>,
    token_last: u64,
}

impl Reads {
    /// Removes a read's callback. The search is short, because reads complete nearly in order.
    fn take(&mut self, token: ReadToken) -> ReadDone {
        let at = self.waiting.iter().position(|(waiting, _)| *waiting == token);
        at.and_then(|at| self.waiting.remove(at)).expect("the replica answers what was asked").1
    }

    pub(super) fn refuse_all(&mut self, error: &NodeError, effects: &mut Effects) {
        self.waiting.drain(..).for_each(|(_, done)| effects.respond(done, Err(error.clone())));
    }
}

impl Consensus {
    pub(super) fn read_index(&mut self, done: ReadDone) -> ReadToken {
        self.reads.token_last += 1;
        let token = ReadToken(self.reads.token_last);
        match self.replica.read_index(token) {
            Ok(()) => self.reads.waiting.push_back((token, done)),
            Err(ReadError::NotLeader { .. }) => {
                self.effects.respond(done, Err(NodeError::NotLeader))
            }
            Err(ReadError::Busy) => self.effects.respond(done, Err(NodeError::EnqueueTimeout)),
        }
        token
    }

    pub(super) fn set_lease_clocks(&mut self) {
        let uptime_ms = self.state.boot_ms(self.now.boot);
        self.replica.set_lease_clocks(uptime_ms, self.ms_of(self.now.received));
    }

    /// Call it after `leads_from` is published, which a read with a lease relies on.
    pub(super) fn publish_lease(&self) {
        let until_ms = self.replica.lease_until_ms();
        self.state.freshness.lease_until_ms.store(until_ms, Ordering::Release);
    }

    /// The commit index, if this leader is a quorum by itself and has committed in its term.
    fn sole_voter_commit(&self) -> Option<Index> {
        let commit = self.replica.commit();
        let (changed_at, membership) = self.replica.membership()?;
        let is_quorum = membership.voters().map(|voter| &voter.id).eq([self.replica.id()]);
        (is_quorum && changed_at.max(self.replica.term_start()?) <= commit).then_some(commit)
    }

    pub(super) fn complete_reads(&mut self, asked: &raft::Effects) {
        // With this index, a sole voter's reads need not ask the raft thread.
        *self.state.freshness.sole_voter_commit.lock() = self.sole_voter_commit();
        for (token, index) in &asked.readable {
            // The quorum also proves that a leader whose process was suspended still leads.
            self.pauses.read_confirmed(*token);
            let index = self.readable(*index);
            self.effects.respond(self.reads.take(*token), Ok(index));
        }
        for token in &asked.failed_reads {
            self.effects.respond(self.reads.take(*token), Err(NodeError::NotLeader));
        }
    }

    /// The index that a read must see. It exceeds `commit` if a sole voter has acknowledged entries
    /// right at their sync (`early_apply`) while a second voter was added, for whom Raft now waits.
    /// Those entries are safe, because the new voter cannot be elected without this one.
    pub(super) fn readable(&self, commit: Index) -> Index {
        match mutant!("read_index_without_early_entries") {
            false => commit.max(self.state.applier.applied.get()),
            true => commit,
        }
    }
}
