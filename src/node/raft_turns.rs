//! Turns: the leader lets one transaction at a time work on the newest data, and holds other writes
//! back meanwhile. Part of `raft_thread`.
//!
//! A turn only prevents conflicts. A transaction that gets none, or loses it, goes on and is
//! validated like any other. So nothing here is stored or replicated.

use super::handle::{NodeError, ReadDone};
use super::raft_thread::RaftThread;
use crate::command::codec;
use raft::Index;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A turn ends if it is not renewed for this time, and after this time in all.
const SILENCE_MAX: Duration = Duration::from_millis(1200);
const TURN_MAX: Duration = Duration::from_secs(5);
/// After this time in the queue, or if the queue is full, a transaction goes on without a turn.
pub const TURN_WAIT_MAX: Duration = Duration::from_secs(10);
const QUEUE_MAX: usize = 4096;

/// Belongs to the raft thread.
#[derive(Default)]
pub struct Turns {
    queue: VecDeque<Asked>,
    current: Option<Turn>,
}

struct Asked {
    id: u64,
    since: Instant,
    done: ReadDone,
}

struct Turn {
    id: u64,
    /// Called when the writes before the turn are committed.
    done: Option<ReadDone>,
    /// The last of them, once all are proposed.
    after: Option<Index>,
    ends: Instant,
    ends_at_the_latest: Instant,
}

impl Turns {
    /// Whether a proposal must wait for the end of the turn.
    pub(super) fn holds_back(&self, payload: &[u8]) -> bool {
        self.current.is_some() && codec::has_sql(payload)
    }

    pub(super) fn is_of(&self, id: u64) -> bool {
        self.current.as_ref().is_some_and(|turn| turn.id == id)
    }

    pub(super) fn renew(&mut self, id: u64) {
        if let Some(turn) = self.current.as_mut().filter(|turn| turn.id == id) {
            turn.ends = turn.ends_at_the_latest.min(Instant::now() + SILENCE_MAX);
        }
    }

    /// When the thread must look at the turns again.
    pub(super) fn look_at(&self) -> Option<Instant> {
        let waited = self.queue.front().map(|asked| asked.since + TURN_WAIT_MAX);
        self.current.iter().map(|turn| turn.ends).chain(waited).min()
    }
}

impl RaftThread {
    /// `done` gets the index that the transaction's snapshot must have.
    pub(super) fn ask_for_turn(&mut self, id: u64, done: ReadDone) {
        if self.turns.queue.len() >= QUEUE_MAX {
            return done(Ok(self.readable(self.replica.commit())));
        }
        self.turns.queue.push_back(Asked { id, since: Instant::now(), done });
        if self.turns.current.is_none() {
            self.next_turn();
        }
    }

    /// The transaction is over. It may have gone on without waiting for its turn.
    pub(super) fn end_turn(&mut self, id: u64) {
        while let Some(at) = self.turns.queue.iter().position(|asked| asked.id == id) {
            let asked = self.turns.queue.remove(at).expect("just found");
            (asked.done)(Ok(self.readable(self.replica.commit())));
        }
        if self.turns.is_of(id) {
            self.next_turn();
        }
    }

    /// The writes that have waited go first. So none waits for more than one turn.
    fn next_turn(&mut self) {
        if let Some(done) = self.turns.current.take().and_then(|turn| turn.done) {
            done(Ok(self.readable(self.replica.commit())));
        }
        self.proposals.release();
        self.turns.current = self.turns.queue.pop_front().map(|Asked { id, done, .. }| {
            let ends = Instant::now() + TURN_MAX;
            Turn { id, done: Some(done), after: None, ends, ends_at_the_latest: ends }
        });
    }

    /// Ends what has taken too long. Call it before proposing.
    pub(super) fn expire_turns(&mut self) {
        let Some(ends) = self.turns.current.as_ref().map(|turn| turn.ends) else { return };
        if !self.replica.is_leader() {
            return self.refuse_turns(&NodeError::NotLeader);
        }
        let now = Instant::now();
        while self.turns.queue.front().is_some_and(|asked| now >= asked.since + TURN_WAIT_MAX) {
            let asked = self.turns.queue.pop_front().expect("just looked at");
            (asked.done)(Ok(self.readable(self.replica.commit())));
        }
        if now >= ends {
            self.next_turn();
        }
    }

    /// Tells the transaction whose turn it is when it can begin. Call it after proposing.
    pub(super) fn grant_turn(&mut self) {
        let Some(turn) = &mut self.turns.current else { return };
        if turn.after.is_none() && self.proposals.is_empty() {
            turn.after = Some(self.replica.last().index);
        }
        let commit = self.replica.commit();
        if let Some(done) = turn.done.take_if(|_| turn.after.is_some_and(|last| last <= commit)) {
            turn.ends = turn.ends_at_the_latest.min(Instant::now() + SILENCE_MAX);
            done(Ok(commit));
        }
    }

    pub(super) fn refuse_turns(&mut self, error: &NodeError) {
        let Turns { queue, current } = std::mem::take(&mut self.turns);
        let waiting = queue.into_iter().map(|asked| asked.done);
        for done in current.and_then(|turn| turn.done).into_iter().chain(waiting) {
            done(Err(error.clone()));
        }
        self.proposals.release();
    }
}
