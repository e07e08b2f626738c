//! The write lock: the leader lets one transaction at a time have its turn on the newest data, and
//! holds other writes back meanwhile.
//!
//! The lock only prevents conflicts. A transaction that does not get it, or loses it, goes on and
//! is validated (`commits`). So nothing here is stored or replicated.
//!
//! Only the node of a transaction knows whether its client is silent or waits for us. That node
//! renews a lease, and gives the lock back. The leader takes it away for two reasons: the lease has
//! run out, or a write cannot wait any longer. The second does not hold for a migration: writes
//! would wait just as long for its validation, and it could never commit beside them.

use super::Consensus;
use crate::command::Level;
use crate::config::WriteLockTimes;
use crate::net::call::ANY_TURN;
use crate::node::handle::{NodeError, ReadDone};
use crate::sys::mutant::mutant;
use raft::Index;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A transaction whose node has not been heard for this time is taken to be gone.
const LEASE: Duration = Duration::from_secs(3);
/// If the queue is full, a transaction goes on without the lock.
const QUEUE_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Turns {
    queue: VecDeque<Asked>,
    current: Option<Turn>,
    /// What the node's state says of the writes that wait.
    shown_until: Option<Instant>,
}

struct Asked {
    id: u64,
    /// Then the transaction goes on without the lock.
    waits_until: Instant,
    lease_ends: Instant,
    done: ReadDone,
}

struct Turn {
    id: u64,
    /// Called when the writes before the turn are committed.
    done: Option<ReadDone>,
    /// The last of them, once all are proposed.
    after: Option<Index>,
    /// `None` until the lock is granted.
    lease_ends: Option<Instant>,
    /// As its last renewal has said.
    is_migration: bool,
}

impl Turns {
    pub(super) fn is_taken(&self) -> bool {
        self.current.is_some()
    }

    pub(super) fn is_of(&self, id: u64) -> bool {
        self.current.as_ref().is_some_and(|turn| turn.id == id)
    }

    pub(super) fn renew(&mut self, id: u64, is_migration: bool, now: Instant) {
        let lease = match &mut self.current {
            Some(turn) if turn.id == id => {
                turn.is_migration = is_migration;
                turn.lease_ends.as_mut()
            }
            _ => self.queue.iter_mut().find(|it| it.id == id).map(|it| &mut it.lease_ends),
        };
        if let Some(ends) = lease {
            *ends = now + LEASE;
        }
    }

    /// When a lease or a wait ends next.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let waited = self.queue.front().map(|asked| asked.waits_until);
        self.current.iter().filter_map(|turn| turn.lease_ends).chain(waited).min()
    }
}

impl Consensus {
    pub(super) fn lock_times(&self) -> WriteLockTimes {
        *self.state.added().write_lock_times.lock()
    }

    /// When the holder loses the lock to the writes that wait for it.
    pub(super) fn holder_gives_way_at(&self) -> Option<Instant> {
        let is_migration = self.turns.current.as_ref().is_some_and(|turn| turn.is_migration);
        self.proposals.needs_lock_at().filter(|_| !is_migration)
    }

    /// `done` gets the index that the transaction's snapshot must have.
    pub(super) fn ask_for_turn(&mut self, id: u64, done: ReadDone) {
        // It asks again if the answer was lost.
        self.end_turn(id);
        if self.turns.queue.len() >= QUEUE_MAX {
            return self.let_go_on(done);
        }
        let now = self.now.at;
        let (waits_until, lease_ends) = (now + self.lock_times().wait, now + LEASE);
        self.turns.queue.push_back(Asked { id, waits_until, lease_ends, done });
        if self.turns.current.is_none() {
            self.next_turn();
        }
    }

    /// Lets a transaction begin without the lock.
    fn let_go_on(&mut self, done: ReadDone) {
        let index = self.readable(self.replica.commit());
        self.effects.answer(done, Ok(index));
    }

    /// The transaction is over, or does not wait for the lock any longer.
    pub(super) fn end_turn(&mut self, id: u64) {
        if let Some(at) = self.turns.queue.iter().position(|asked| asked.id == id) {
            let asked = self.turns.queue.remove(at).expect("just found");
            self.let_go_on(asked.done);
        }
        if self.turns.is_of(id) || (id == ANY_TURN && self.holder_gives_way_at().is_some()) {
            self.next_turn();
        }
    }

    /// The writes that have waited go first. So none waits for more than one holder.
    fn next_turn(&mut self) {
        if let Some(done) = self.turns.current.take().and_then(|turn| turn.done) {
            self.let_go_on(done);
        }
        self.proposals.release_from_turn();
        while let Some(Asked { id, lease_ends, done, .. }) = self.turns.queue.pop_front() {
            // Below level 4, a node may have a build that renews nothing while it waits.
            if self.now.at >= lease_ends && self.state.added().upgrade.level() >= Level::FOURTH {
                self.let_go_on(done);
                continue;
            }
            let (done, after, lease_ends) = (Some(done), None, None);
            self.turns.current = Some(Turn { id, done, after, lease_ends, is_migration: false });
            return;
        }
    }

    /// Ends what has taken too long. Call it before proposing.
    pub(super) fn expire_turns(&mut self) {
        let Some(lease_ends) = self.turns.current.as_ref().map(|turn| turn.lease_ends) else {
            return;
        };
        if !self.replica.is_leader() {
            return self.refuse_turns(&NodeError::NotLeader);
        }
        let now = self.now.at;
        while let Some(asked) = self.turns.queue.pop_front_if(|asked| now >= asked.waits_until) {
            self.let_go_on(asked.done);
        }
        if [lease_ends, self.holder_gives_way_at()].into_iter().flatten().any(|at| now >= at) {
            self.next_turn();
        }
    }

    /// Tells the transaction whose turn it is when it can begin, and shows how long writes can wait
    /// for it. Call it after proposing.
    pub(super) fn grant_turn(&mut self) {
        let until = self.holder_gives_way_at();
        if std::mem::replace(&mut self.turns.shown_until, until) != until {
            *self.state.added().writes_wait_until.lock() = until;
        }
        let holder = self.turns.current.as_ref().map_or(0, |turn| turn.id);
        self.state.added().lock_holder.store(holder, Ordering::Relaxed);
        let Some(turn) = &mut self.turns.current else { return };
        if turn.after.is_none() && self.proposals.is_empty() && self.commits.is_empty() {
            turn.after = Some(self.replica.last().index);
        }
        let commit = self.replica.commit();
        let is_committed = |last| last <= commit || mutant!("lock_before_earlier_writes");
        if let Some(done) = turn.done.take_if(|_| turn.after.is_some_and(is_committed)) {
            turn.lease_ends = Some(self.now.at + LEASE);
            self.effects.answer(done, Ok(commit));
        }
    }

    pub(super) fn refuse_turns(&mut self, error: &NodeError) {
        let (queue, current) = (std::mem::take(&mut self.turns.queue), self.turns.current.take());
        let waiting = queue.into_iter().map(|asked| asked.done);
        for done in current.and_then(|turn| turn.done).into_iter().chain(waiting) {
            self.effects.answer(done, Err(error.clone()));
        }
        self.proposals.release_from_turn();
    }
}
