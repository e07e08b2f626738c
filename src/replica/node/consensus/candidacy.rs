//! Keeps a follower from standing for election while its data is known to differ from the leader's.
//! It may have the only complete log, so the other voters get only a head start.

use super::Consensus;
use raft::{Replica, RoleKind};
use std::time::Duration;

const HEAD_START: Duration = Duration::from_secs(3);

impl Consensus {
    /// Fires the timeouts of the Raft core. Every round of the consensus machine calls this.
    pub(super) fn tick(&mut self) {
        if self.replica.leader().is_some() {
            self.leader_known_at = self.now.at;
        }
        let now_ms = self.now_ms();
        let is_early = self.now.at < self.leader_known_at + HEAD_START;
        let yields_election = is_early && self.state.agreement.differs() || self.abstains();
        self.without_campaign(yields_election, |it| it.tick(now_ms));
    }

    /// Whether this node refuses a leadership transfer. It does so only briefly, because the leader
    /// may be the replica that is wrong.
    pub(super) fn declines_transfer(&self) -> bool {
        self.state.agreement.differed_at().is_some_and(|at| self.now.at < at + HEAD_START)
    }

    /// Runs `step` on the Raft core, which starts no election meanwhile if `yields_election`.
    pub(super) fn without_campaign<T>(
        &mut self,
        yields_election: bool,
        step: impl FnOnce(&mut Replica) -> T,
    ) -> T {
        // Raft does not campaign while it distrusts its state machine. A quarantined replica must
        // not regain trust here, and a candidacy that a transfer has begun must go on.
        let is_follower = self.replica.role() == RoleKind::Follower;
        if !yields_election || !is_follower || self.state.copy.quarantine.is_on() {
            return step(&mut self.replica);
        }
        self.replica.distrust_state_machine();
        let result = step(&mut self.replica);
        self.replica.trust_state_machine();
        result
    }
}
