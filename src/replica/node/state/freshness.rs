//! Tracks how stale this node's data may be, and whether a leader can trust that it still leads.
//! The raft thread records its contacts here, and reads compare `staleness` with their limit.
//!
//! Times are milliseconds after the start of the node, on the clock that counts a suspend.

use super::shared::SharedState;
use ferrolite_base::sys::clock;
use ferrolite_base::sys::mutant::mutant;
use parking_lot::Mutex;
use raft::{Index, LogId};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A lagging replica's staleness is exact to about one part in this many, which bounds the memory.
const RESOLUTION: u64 = 32;

#[derive(Default)]
pub struct Freshness {
    pub(in crate::node) commits: Mutex<Commits>,
    /// When this node last knew that it leads.
    led_ms: AtomicU64,
    /// When the raft thread counts as paused, so that another node may lead. 0: no other node can.
    leads_until_ms: AtomicU64,
    /// The end of this leader's lease; 0: it has none. It is written before any effect of its round
    /// is carried out, such as a vote for another node.
    pub(in crate::node) lease_until_ms: AtomicU64,
    /// The commit index, while this node leads as the only voter. A linearizable read needs no
    /// confirmation then. It is written before any effect of its round is carried out.
    pub(crate) sole_voter_commit: Mutex<Option<Index>>,
}

impl Freshness {
    pub(in crate::node) fn note_lead(&self, now_ms: u64, until_ms: Option<u64>) {
        self.led_ms.store(now_ms, Ordering::Relaxed);
        self.leads_until_ms.store(until_ms.unwrap_or(0), Ordering::Release);
    }
}

/// What the leaders have said about their commit index, and when.
#[derive(Default)]
pub(in crate::node) struct Commits {
    /// The announced terms and commit indexes that are not applied yet, each with its arrival time.
    waiting: VecDeque<(LogId, u64)>,
    /// The last time at which the leader had committed nothing that is not applied here.
    current_ms: Option<u64>,
}

impl Commits {
    /// Records an announcement. It replaces the previous one if that is equal or close in time.
    pub(in crate::node) fn hear(&mut self, mut commit: LogId, now_ms: u64, applied: LogId) {
        self.settle(applied);
        if let (Some(&(_, first_ms)), Some(&(last, _))) =
            (self.waiting.front(), self.waiting.back())
        {
            // A heartbeat may overtake an append, which then announces an older commit index.
            commit.index = commit.index.max(last.index);
            let is_near =
                |ms| now_ms.saturating_sub(ms) <= now_ms.saturating_sub(first_ms) / RESOLUTION;
            if commit == last || self.waiting.iter().nth_back(1).is_some_and(|it| is_near(it.1)) {
                self.waiting.pop_back();
            }
        }
        self.waiting.push_back((commit, now_ms));
    }

    /// Drops applied announcements, and returns `current_ms`. The term must be reached too, because
    /// a new leader knows the true commit index only after it has committed an entry of its own.
    fn settle(&mut self, applied: LogId) -> Option<u64> {
        let is_applied = |it: &LogId| it.index <= applied.index && it.term <= applied.term;
        while let Some((_, ms)) = self.waiting.pop_front_if(|(commit, _)| is_applied(commit)) {
            self.current_ms = Some(ms);
        }
        self.current_ms
    }
}

impl SharedState {
    /// Converts a `moment` from [`clock::boot_now`] to milliseconds since startup.
    pub(crate) fn boot_ms(&self, moment: Instant) -> u64 {
        moment.saturating_duration_since(self.facts.started.0).as_millis() as u64
    }

    /// The time since a moment that [`Self::boot_ms`] has given.
    pub(crate) fn age_of(&self, ms: u64) -> Duration {
        let elapsed = clock::boot_now().saturating_duration_since(self.facts.started.0);
        elapsed.saturating_sub(Duration::from_millis(ms))
    }

    pub(in crate::node) fn applied_id(&self) -> LogId {
        let term = raft::Term(self.applier.applied_term.load(Ordering::Relaxed));
        LogId { term, index: self.applier.applied.get() }
    }

    /// Whether this node leads, and no other can have been elected yet. A read that has arrived
    /// before this call may then run however late: a pause cannot add to what it must see.
    pub(crate) fn has_lease(&self) -> bool {
        let now = if mutant!("lease_ignores_a_suspend") { clock::now() } else { clock::boot_now() };
        self.boot_ms(now) < self.freshness.lease_until_ms.load(Ordering::Acquire)
            || mutant!("weak_read_without_a_lease")
    }

    /// On a leader that was suspended or stopped, and that no quorum has confirmed since: how long
    /// ago it last knew that it leads.
    pub fn unconfirmed_lead_age(&self) -> Option<Duration> {
        let until_ms = self.freshness.leads_until_ms.load(Ordering::Acquire);
        (until_ms != 0 && !self.age_of(until_ms).is_zero())
            .then(|| self.age_of(self.freshness.led_ms.load(Ordering::Relaxed)))
    }

    /// How long ago this node was in contact with the leader. With `is_strict`, the contact counts
    /// only once all that was committed then is applied here. `None`: never.
    pub(crate) fn staleness(&self, is_strict: bool) -> Option<Duration> {
        let leads_from = self.raft.leads_from.load(Ordering::Acquire);
        if self.raft.is_leader.load(Ordering::Acquire)
            && (!is_strict || self.applier.applied.get().0 >= leads_from)
        {
            return Some(self.unconfirmed_lead_age().unwrap_or_default());
        }
        let heard_ms = match self.raft.leader_heard_ms.load(Ordering::Relaxed) {
            0 => return None,
            heard_ms => heard_ms,
        };
        if !is_strict {
            return Some(self.age_of(heard_ms));
        }
        let mut commits = self.freshness.commits.lock();
        let current_ms = commits.settle(self.applied_id());
        // An edge replica notes a contact only when it has applied that much.
        let ms = if commits.waiting.is_empty() { Some(heard_ms) } else { current_ms };
        ms.map(|ms| self.age_of(ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{Index, Term};

    fn at(term: u64, index: u64) -> LogId {
        LogId { term: Term(term), index: Index(index) }
    }

    #[test]
    fn a_contact_counts_when_its_commit_and_an_entry_of_its_term_are_applied() {
        let mut commits = Commits::default();
        for (commit, ms) in [(at(1, 5), 100), (at(1, 9), 200), (at(1, 6), 300), (at(2, 9), 400)] {
            commits.hear(commit, ms, at(1, 4));
        }
        let current = [at(1, 4), at(1, 8), at(1, 9), at(2, 10)].map(|it| commits.settle(it));
        assert_eq!(current, [None, Some(100), Some(300), Some(400)]);
    }

    #[test]
    fn a_steady_lag_is_measured_closely_in_little_memory() {
        let mut commits = Commits::default();
        for index in 1..=200_000_u64 {
            let (now_ms, applied) = (index / 10, at(1, index.saturating_sub(30_000)));
            commits.hear(at(1, index), now_ms, applied);
            assert!(commits.waiting.len() < 500);
            if index > 40_000 {
                let age_ms = now_ms - commits.settle(applied).unwrap();
                assert!((3000..3200).contains(&age_ms), "{age_ms}");
            }
        }
    }
}
