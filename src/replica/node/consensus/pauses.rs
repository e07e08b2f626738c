//! Detects from a late round of the raft thread that the process was suspended. Buffered messages
//! may then be as old as the pause, so they prove neither recent contact nor leadership. The
//! findings go to `node::state::freshness`, where reads check how stale their data may be.

use super::Consensus;
use raft::{LogId, Message, ReadToken};
use std::sync::atomic::Ordering;
use std::time::Instant;

/// A round that is this late counts as following a pause.
const PAUSE_MS_MIN: u64 = 500;
/// For this long after a pause, messages are assumed to come from the buffers.
const DRAIN_MS: u64 = 1000;

/// Times are milliseconds since startup, on the clock that includes suspends.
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
    /// Begins a round. After a pause, a leader asks a quorum to confirm that it still leads.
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

    /// Ends a round. Reads may trust this node's leadership until the round due `at` is overdue.
    pub(super) fn expect_round(&mut self, at: Instant) {
        let wait_ms = at.saturating_duration_since(self.now.at).as_millis() as u64;
        self.pauses.overdue_ms = Some(self.pauses.now_ms + wait_ms + PAUSE_MS_MIN);
        if self.replica.is_leader() && self.pauses.proof.is_none() {
            let until_ms = self.pauses.overdue_ms.filter(|_| !self.is_sole_voter());
            self.state.freshness.note_lead(self.pauses.now_ms, until_ms);
        }
    }

    /// Records a won election, which proves the leadership as a confirmed read does.
    pub(super) fn note_election(&mut self) {
        self.pauses.proof = None;
        self.expect_round(self.now.at);
    }

    /// Records a message from the leader. Just after a pause, it is dated to the pause's start.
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
