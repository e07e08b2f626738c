//! Notices that this node was suspended or stopped. What it then finds in its sockets and its inbox
//! may be as old as the pause, so that proves neither a recent contact nor that it still leads.

use super::Consensus;
use raft::{LogId, Message, ReadToken};
use std::sync::atomic::Ordering;
use std::time::Instant;

/// A round that is so late follows a pause.
const PAUSE_MS_MIN: u64 = 500;
/// So long after a pause, a message may be one that has waited.
const DRAIN_MS: u64 = 1000;

/// Times are those of `node::state::freshness`.
#[derive(Default)]
pub(super) struct Pauses {
    /// The time of the current round, and the latest time for the next.
    now_ms: u64,
    overdue_ms: Option<u64>,
    /// The time of the last round before the pause, and the end of its drain.
    draining: Option<(u64, u64)>,
    /// The first read whose quorum proves that this node still leads after a pause.
    proof: Option<ReadToken>,
}

impl Pauses {
    pub(super) fn read_confirmed(&mut self, token: ReadToken) {
        self.proof.take_if(|proof| proof.0 <= token.0);
    }
}

impl Consensus {
    /// Call it first in a round.
    pub(super) fn detect_pause(&mut self) {
        let pauses = &mut self.pauses;
        let now_ms = self.state.boot_ms(self.now.boot);
        let before_ms = std::mem::replace(&mut pauses.now_ms, now_ms);
        pauses.draining.take_if(|(_, until_ms)| *until_ms <= before_ms);
        if pauses.overdue_ms.is_none_or(|overdue_ms| now_ms < overdue_ms) {
            return;
        }
        let began_ms = pauses.draining.map_or(before_ms, |(began_ms, _)| began_ms);
        pauses.draining = Some((began_ms, now_ms + DRAIN_MS));
        if self.replica.is_leader() && !self.is_sole_voter() {
            self.pauses.proof = Some(self.read_index(Box::new(drop)));
        }
    }

    /// Call it last in a round, with the time for the next.
    pub(super) fn expect_round(&mut self, at: Instant) {
        let wait_ms = at.saturating_duration_since(self.now.at).as_millis() as u64;
        self.pauses.overdue_ms = Some(self.pauses.now_ms + wait_ms + PAUSE_MS_MIN);
        if self.replica.is_leader() && self.pauses.proof.is_none() {
            let until_ms = self.pauses.overdue_ms.filter(|_| !self.is_sole_voter());
            self.state.freshness.note_lead(self.pauses.now_ms, until_ms);
        }
    }

    /// An election is as good a proof.
    pub(super) fn note_election(&mut self) {
        self.pauses.proof = None;
        self.expect_round(self.now.at);
    }

    /// The current leader has sent its term and its commit index.
    pub(super) fn note_contact(&self, commit: LogId) {
        let Pauses { now_ms, draining, .. } = self.pauses;
        let ms = draining.map_or(now_ms, |(began_ms, _)| began_ms).max(1);
        self.state.freshness.commits.lock().hear(commit, ms, self.state.applied_id());
        self.state.raft.leader_heard_ms.store(ms, Ordering::Relaxed);
    }
}

/// The term and the commit index in a message of a leader.
pub(super) fn commit_in(message: &Message) -> Option<LogId> {
    match *message {
        Message::Append { term, commit, .. } | Message::Heartbeat { term, commit, .. } => {
            Some(LogId { term, index: commit })
        }
        _ => None,
    }
}
