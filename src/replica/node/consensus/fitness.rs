//! Judges periodically whether this node is *fit* to lead: healthy and up to date. A leader reads
//! the result before it hands over to a voter of higher priority (`node::leadership`).

use super::Consensus;
use crate::node::leadership::Backoff;
use crate::node::space::DiskState;
use ferrolite_transport::net::Fitness;
use raft::Index;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A fit node has applied what was committed this long ago.
const LAG_MAX: Duration = Duration::from_secs(1);
/// A node without a leader for this long counts as cut off, because an election takes less.
const ABSENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct FitnessRecord {
    backoff: Backoff,
    /// The highest commit index that a leader has announced. The log here may end before it.
    pub(super) commit_heard: Index,
    /// A commit index that is not applied yet, and since when it is known.
    awaited: Option<(Index, Instant)>,
    is_behind: bool,
    leader_known_at: Option<Instant>,
}

impl FitnessRecord {
    fn note_applied(&mut self, applied: Index, commit: Index, now: Instant) {
        if let Some((index, since)) = self.awaited {
            let is_late = now > since + LAG_MAX;
            if applied < index {
                self.is_behind |= is_late;
                return;
            }
            // A node with a steady lag reaches each index too, but late.
            self.is_behind &= is_late;
        }
        let commit = commit.max(self.commit_heard);
        self.awaited = (applied < commit).then_some((commit, now));
        self.is_behind &= self.awaited.is_some();
    }
}

impl Consensus {
    pub(super) fn judge_fitness(&mut self) {
        let now = self.now.at;
        self.fitness.note_applied(self.applied_seen, self.replica.commit(), now);
        let fitness = match self.why_unfit() {
            Some(why) => {
                self.fitness.backoff.restart(now);
                Fitness::Unfit(why.to_owned())
            }
            None => Fitness::after(self.fitness.backoff.left(now)),
        };
        *self.state.leadership.fitness.lock() = fitness;
        if self.replica.leader().is_some() {
            self.fitness.leader_known_at = Some(now);
        }
    }

    /// Backs off after an involuntary loss of the leadership, because its cause may recur.
    pub(super) fn note_lost_leadership(&mut self) {
        if !self.state.leadership.is_yielding.load(Ordering::Acquire) {
            self.fitness.backoff.fail(self.now.at);
            self.judge_fitness();
        }
    }

    fn why_unfit(&self) -> Option<&'static str> {
        let Consensus { state, fitness, now, .. } = self;
        if state.damage.is_proven() || state.damage.is_halted() {
            Some("has a damaged database")
        } else if state.copy.quarantine.is_on() || state.agreement.differs() {
            Some("has a replica that differs")
        } else if state.space.level() >= DiskState::Low || state.space.stall().is_some() {
            Some("is short of disk space")
        } else if state.upgrade.is_rising() {
            Some("takes no writes at this feature level")
        } else if self.blockage.is_suspected(now.at) {
            Some("could not send its entries when it last led")
        } else if fitness.leader_known_at.is_none_or(|at| now.at > at + ABSENCE_MAX) {
            Some("has had no contact with a leader")
        } else {
            (fitness.is_behind || !self.caught_up).then_some("is catching up")
        }
    }
}
