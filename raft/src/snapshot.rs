//! Installing snapshots, as far as the log is concerned. The caller transfers the bytes; the
//! replica only tracks the state.
//!
//! On the leader, `Effects::snapshots_needed` names a peer. The caller streams a snapshot of the
//! state machine to it and then calls `snapshot_sent` or `snapshot_failed`.
//!
//! On the follower, the caller asks `offer_snapshot` when the snapshot is complete and verified. If
//! it is accepted, the caller replaces the state machine durably and marks it as a snapshot. Then
//! it calls `snapshot_installed`, which resets the log. After a crash between these two steps, the
//! next start resets the log (`RecoveredState::applied_is_snapshot`).

use crate::membership::Membership;
use crate::progress::PeerState;
use crate::replica::Replica;
use crate::role::Role;
use crate::{Index, LogId, NodeId};
use std::sync::Arc;

/// What a snapshot of the state machine contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last entry that was applied to it.
    pub last: LogId,
    /// The index of the configuration that was in force at `last`.
    pub membership_index: Index,
    /// That configuration.
    pub membership: Membership,
}

/// Why a snapshot must not be installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotError {
    /// This state machine has already applied as much or more; it must not go back.
    Stale,
    /// This node leads, so it has every committed entry.
    Leading,
    /// Another snapshot is being installed, or the current term is not on disk yet. Try again.
    InProgress,
    /// The snapshot is from a later term than this node has seen, or it contradicts itself or this
    /// log.
    Malformed,
}

impl Replica {
    /// A peer has installed a snapshot that ends at `last`. Replication continues after it.
    pub fn snapshot_sent(&mut self, peer: &NodeId, last: LogId) {
        let own_last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(peer) =
            leader.peers.iter_mut().find(|p| p.id == *peer && p.state == PeerState::Snapshot)
        else {
            return;
        };
        if last.index <= own_last {
            peer.probe_from(last.index.next());
        }
    }

    /// The transfer of a snapshot to `peer` failed. The snapshot is requested again when the peer
    /// answers a heartbeat.
    pub fn snapshot_failed(&mut self, peer: &NodeId) {
        let Role::Leader(leader) = &mut self.role else { return };
        if mutant!("failed_snapshot_not_sent_again") {
            return;
        }
        if let Some(peer) =
            leader.peers.iter_mut().find(|p| p.id == *peer && p.state == PeerState::Snapshot)
        {
            // The next answer to a heartbeat starts a new probe. That finds again that the log does
            // not reach back far enough.
            peer.state = PeerState::Probe { sent: Some(peer.matched) };
            peer.bandwidth.failures = peer.bandwidth.failures.saturating_add(1);
        }
    }

    /// Asks whether a complete and verified snapshot is to be installed. After `Ok`, the caller
    /// replaces the state machine and then calls `snapshot_installed`. If it cannot, it must stop.
    /// Until then the replica hands over no committed entries and starts no election.
    ///
    /// # Errors
    /// The snapshot must not be installed.
    pub fn offer_snapshot(&mut self, meta: &SnapshotMeta) -> Result<(), SnapshotError> {
        if self.is_leader() {
            return Err(SnapshotError::Leading);
        }
        // After a crash, a replica cannot start from a state machine whose term is newer than the
        // saved one.
        if self.apply_progress.installing.is_some() || !self.wal_progress.hard_state_is_durable() {
            return Err(SnapshotError::InProgress);
        }
        // A state machine that is known to be wrong may also be replaced by a snapshot of the same
        // index.
        let least = if self.apply_progress.distrusted {
            self.apply_progress.handed_over
        } else {
            self.apply_progress.handed_over.next()
        };
        if meta.last.index < least && !mutant!("old_snapshot_installed") {
            return Err(SnapshotError::Stale);
        }
        if meta.last.term > self.hard.term || meta.membership_index > meta.last.index {
            return Err(SnapshotError::Malformed);
        }
        if meta.last.index <= self.commit && !self.log.contains(meta.last) {
            // The snapshot contradicts committed entries: it is from another history.
            return Err(SnapshotError::Malformed);
        }
        self.apply_progress.installing = Some(meta.last);
        self.give_up_candidacy();
        Ok(())
    }

    /// The offered snapshot has replaced the state machine, durably.
    ///
    /// # Panics
    /// No snapshot was offered, or another one.
    pub fn snapshot_installed(&mut self, meta: SnapshotMeta) {
        let offered = self.apply_progress.installing.take();
        assert_eq!(offered, Some(meta.last), "only what was offered is installed");
        let index = meta.last.index;
        if self.log.contains(meta.last) {
            // The log agrees with the snapshot and goes on after it, so all of it stays valid
            // (paper, figure 13).
            self.raise_commit(self.commit.max(index));
        } else {
            assert!(self.commit < index, "committed entries agree with every snapshot");
            self.log.reset(meta.last);
            self.wal_progress.reset(meta.last);
            self.raise_commit(index);
            self.memberships.reset(meta.membership_index, Arc::new(meta.membership));
            self.membership_changed();
            if let Role::Follower(following) = &mut self.role {
                following.verified = index;
            }
        }
        self.apply_progress.install(index);
        self.apply_progress.distrusted = false;
    }

    /// The caller has found that its state machine differs from those of the other nodes. Until a
    /// snapshot has replaced it, the replica hands over no entries and starts no election. The log
    /// is not affected, and neither are votes and acknowledgements.
    ///
    /// The snapshot may end exactly where the wrong state machine stands. Otherwise a cluster
    /// without new writes could never repair it. If this node leads, the caller must transfer the
    /// leadership.
    pub fn distrust_state_machine(&mut self) {
        self.apply_progress.distrusted = true;
        self.give_up_candidacy();
    }

    /// Takes back [`Replica::distrust_state_machine`], for when no node is left that could send a
    /// snapshot. The replica hands over entries again, and may be elected.
    pub fn trust_state_machine(&mut self) {
        self.apply_progress.distrusted = false;
    }

    /// Ends a candidacy. Votes that are still under way must not make a node leader while its state
    /// machine is being replaced.
    fn give_up_candidacy(&mut self) {
        self.overdue_votes = None;
        if matches!(self.role, Role::PreCandidate(_) | Role::Candidate(_)) {
            self.abandon_candidacy();
        }
    }
}
