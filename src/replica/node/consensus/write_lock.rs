//! The write lock: the leader lets one interactive transaction at a time work on the newest data,
//! and holds other writes back meanwhile. Requests come from `NodeHandle::acquire_write_lock`.
//!
//! The lock only prevents conflicts. A transaction that does not get it, or loses it, goes on and
//! is checked for conflicts at its commit (`commits`). So nothing here is stored or replicated.
//!
//! Only the node of a transaction knows whether its client is silent or waits for us. That node
//! renews a lease, and gives the lock back. The leader takes it away for two reasons: the lease has
//! run out, or a write cannot wait any longer. The second does not hold for a migration: writes
//! would wait just as long for its validation, and it could never commit beside them.
//!
//! A transaction in the queue counts as such a write. It stays in line, and the holder gives way.

use super::Consensus;
use crate::node::handle::{NodeError, ReadDone, URGENT_LOCK_IDS};
use crate::node::leadership::Gate;
use ferrolite_base::command::{Command, codec};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_transport::net::call::ANY_LOCK_HOLDER;
use raft::Index;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A transaction whose node has not been heard for this time is taken to be gone.
const LEASE: Duration = Duration::from_secs(3);
/// The node of a waiter may have died, so a grant extends its lease only to this time.
const GRANTED_LEASE_MIN: Duration = Duration::from_secs(1);
/// A holder has this long even if the queue is overdue. Otherwise all transactions that have waited
/// behind a long one would take the lock from each other.
const TURN_MIN: Duration = Duration::from_secs(2);
/// The time in which a holder hears that a waiter insists, and reserves its rowids.
const NOTICE: Duration = Duration::from_secs(1);
/// If the queue is full, a transaction goes on without the lock.
const QUEUE_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct WriteLock {
    queue: VecDeque<Asked>,
    current: Option<Grant>,
    /// The last published `writes_wait_until`, kept to avoid taking its mutex in every round.
    shown_until: Option<Instant>,
}

struct Asked {
    id: u64,
    /// At this deadline the holder must give way.
    waits_until: Instant,
    lease_ends: Instant,
    done: ReadDone,
}

struct Grant {
    id: u64,
    /// Called when the writes ahead of the holder are committed.
    done: Option<ReadDone>,
    /// The index of the last write ahead of the holder, once all of those are proposed.
    after: Option<Index>,
    lease_ends: Instant,
    /// Until when the queue cannot displace the holder. `None`: it has not begun yet.
    turn_ends: Option<Instant>,
    /// The holder gives way to nobody: it is a schema migration, or the leader that hands over.
    insists: bool,
}

impl Grant {
    /// The lease cannot run out before the lock is granted.
    fn expires_at(&self) -> Option<Instant> {
        self.done.is_none().then_some(self.lease_ends)
    }
}

impl WriteLock {
    pub(super) fn is_taken(&self) -> bool {
        self.current.is_some()
    }

    pub(super) fn is_of(&self, id: u64) -> bool {
        self.current.as_ref().is_some_and(|grant| grant.id == id)
    }

    /// Returns the holder's id if the payload is a reservation of rowids with which the holder
    /// gives up the lock. The request id of such a reservation begins with the holder's id.
    pub(super) fn given_up_by(&self, payload: &[u8]) -> Option<u64> {
        let holder = self.current.as_ref().filter(|_| codec::is_reservation(payload))?.id;
        let request = Command::decode(payload).ok()?.request?;
        request.key()[1..].starts_with(&holder.to_le_bytes()).then_some(holder)
    }

    /// A holder that `insists` keeps the lock. A waiter does so when its request is to time out.
    pub(super) fn renew(&mut self, id: u64, insists: bool, now: Instant) {
        if let Some(grant) = self.current.as_mut().filter(|grant| grant.id == id) {
            grant.insists = insists;
            grant.lease_ends = now + LEASE;
        } else if let Some(asked) = self.queue.iter_mut().find(|it| it.id == id) {
            asked.lease_ends = now + LEASE;
            if insists {
                asked.waits_until = asked.waits_until.min(now + NOTICE);
            }
        }
    }

    /// A leader that has taken the lock to hand over keeps it until the transfer `ends`.
    pub(super) fn keep_for_transfer(&mut self, ends: Instant) {
        if let Some(grant) = self.current.as_mut().filter(|grant| grant.id >= URGENT_LOCK_IDS) {
            grant.lease_ends = ends + LEASE;
        }
    }

    /// When the lease ends.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.current.as_ref()?.expires_at()
    }
}

impl Consensus {
    /// When the holder loses the lock to the writes and transactions that wait for it.
    pub(super) fn holder_yields_at(&self) -> Option<Instant> {
        let grant = self.write_lock.current.as_ref().filter(|grant| !grant.insists)?;
        // A leader that hands over has a deadline of its own.
        let waits = |it: &&Asked| it.id < URGENT_LOCK_IDS && self.now.at < it.lease_ends;
        let first = self.write_lock.queue.iter().filter(waits).map(|it| it.waits_until).min();
        let for_queue = first.zip(grant.turn_ends).map(|(first, turn_ends)| first.max(turn_ends));
        for_queue.into_iter().chain(self.proposals.needs_lock_at()).min()
    }

    /// Queues a transaction for the lock. `done` gets the index that its snapshot must have.
    pub(super) fn request_write_lock(&mut self, id: u64, done: ReadDone) {
        // Drop any earlier request: a transaction asks again if the response was lost.
        self.release_write_lock(id);
        debug_assert!(
            !self.write_lock.is_of(id) && self.write_lock.queue.iter().all(|it| it.id != id),
            "a transaction holds or awaits the lock once"
        );
        if self.write_lock.queue.len() >= QUEUE_MAX {
            return self.begin_without_lock(done);
        }
        let now = self.now.at;
        let waits_until = now + self.state.write_lock.times.lock().wait;
        let at = if id >= URGENT_LOCK_IDS { 0 } else { self.write_lock.queue.len() };
        self.write_lock.queue.insert(at, Asked { id, waits_until, lease_ends: now + LEASE, done });
        if self.write_lock.current.is_none() {
            self.next_holder();
        }
    }

    /// Tells a waiting transaction to begin, although it does not hold the lock.
    fn begin_without_lock(&mut self, done: ReadDone) {
        let index = self.readable(self.replica.commit());
        self.effects.respond(done, Ok(index));
    }

    /// The transaction is over, or does not wait for the lock any longer.
    pub(super) fn release_write_lock(&mut self, id: u64) {
        if let Some(at) = self.write_lock.queue.iter().position(|asked| asked.id == id) {
            let asked = self.write_lock.queue.remove(at).expect("just found");
            self.begin_without_lock(asked.done);
        }
        if self.write_lock.is_of(id) || (id == ANY_LOCK_HOLDER && self.yields_to_urgent_write()) {
            self.next_holder();
        }
    }

    fn yields_to_urgent_write(&self) -> bool {
        let is_ending = || self.state.leadership.write_gate.lock().state != Gate::Open;
        self.proposals.needs_lock_at().is_some()
            && (self.holder_yields_at().is_some() || is_ending())
    }

    /// Passes the lock on. Blocked writes go first, so none waits for more than one holder.
    fn next_holder(&mut self) {
        if let Some(done) = self.write_lock.current.take().and_then(|grant| grant.done) {
            self.begin_without_lock(done);
        }
        self.proposals.release_blocked_writes();
        while let Some(Asked { id, lease_ends, done, .. }) = self.write_lock.queue.pop_front() {
            if self.now.at >= lease_ends {
                self.begin_without_lock(done);
                continue;
            }
            // The holder's inserts get rowids above the cached ones, which become unusable.
            self.state.rowid_cache.lock().end_all_runs();
            self.write_lock.current = Some(Grant {
                id,
                done: Some(done),
                after: None,
                lease_ends,
                turn_ends: None,
                insists: false,
            });
            return;
        }
    }

    /// Passes the lock on if its holder's time is over. Runs before a round proposes.
    pub(super) fn expire_write_lock(&mut self) {
        let Some(grant) = &self.write_lock.current else { return };
        let lease_ends = grant.expires_at();
        if !self.replica.is_leader() {
            return self.refuse_write_lock(&NodeError::NotLeader);
        }
        let now = self.now.at;
        if [lease_ends, self.holder_yields_at()].into_iter().flatten().any(|at| now >= at) {
            self.next_holder();
        }
    }

    /// Tells the transaction that holds the lock when it can begin, and shows how long writes can
    /// wait for it. Call it after proposing.
    pub(super) fn grant_write_lock(&mut self) {
        if !self.write_lock.is_taken() {
            debug_assert!(self.write_lock.queue.is_empty(), "no transaction waits for a free lock");
            debug_assert!(
                self.proposals.needs_lock_at().is_none(),
                "no write waits for a free lock"
            );
        }
        let until = self.holder_yields_at();
        if self.write_lock.shown_until != until {
            self.write_lock.shown_until = until;
            *self.state.write_lock.writes_wait_until.lock() = until;
        }
        let holder = self.write_lock.current.as_ref().map_or(0, |grant| grant.id);
        self.state.write_lock.holder.store(holder, Ordering::Relaxed);
        self.state.write_lock.has_queue.store(!self.write_lock.queue.is_empty(), Ordering::Relaxed);
        let Some(grant) = &mut self.write_lock.current else { return };
        if grant.after.is_none() && self.proposals.is_empty() && self.commits.is_empty() {
            grant.after = Some(self.replica.last().index);
        }
        let commit = self.replica.commit();
        let is_committed = |last| last <= commit || mutant!("lock_before_earlier_writes");
        if let Some(done) = grant.done.take_if(|_| grant.after.is_some_and(is_committed)) {
            grant.lease_ends = grant.lease_ends.max(self.now.at + GRANTED_LEASE_MIN);
            let turn = TURN_MIN.min(self.state.write_lock.times.lock().wait);
            grant.turn_ends = Some(self.now.at + turn);
            self.effects.respond(done, Ok(commit));
        }
    }

    pub(super) fn refuse_write_lock(&mut self, error: &NodeError) {
        let queue = std::mem::take(&mut self.write_lock.queue);
        let current = self.write_lock.current.take();
        let waiting = queue.into_iter().map(|asked| asked.done);
        for done in current.and_then(|grant| grant.done).into_iter().chain(waiting) {
            self.effects.respond(done, Err(error.clone()));
        }
        self.proposals.release_blocked_writes();
    }
}
