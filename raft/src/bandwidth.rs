//! Saves bytes on narrow and metered links. The caller turns each measure on. They decide only when
//! a message is sent, never what it means, so safety does not depend on them.
//!
//! - **Checks instead of repeats.** A leader cannot tell a slow Append from a lost one by the
//!   clock. If Appends arrive in order, it sends an empty one behind them: the peer rejects that
//!   exactly if something was lost.
//! - **Pauses.** A non-voter starts no election, so it may ask for fewer heartbeats.
//! - **A snapshot instead of a long log**, for a non-voter that returns. And one instead of an
//!   entry that the peer has no memory for.

use crate::config::Timing;
use crate::progress::{PeerProgress, PeerState};
use crate::replica::Replica;
use crate::role::Role;
use crate::{Entry, Index, NodeId, Suffrage};

/// A probe may be rejected or repeated, so it carries entries only up to this size. The first entry
/// of a term fits.
pub(crate) const PROBE_BYTES_MAX: u64 = 256;
/// Appends that are under way to one peer. The queue of a transport must be able to hold them.
pub(crate) const APPENDS_MAX: usize = 512;
/// Heartbeat intervals between the heartbeats of a pausing peer that is behind or owes an answer.
const BUSY_INTERVALS: u64 = 5;

/// What the caller has turned on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BandwidthOptions {
    pub(crate) is_ordered: bool,
    pub(crate) snapshot_before: Index,
    /// The pause that this node asks of its leader.
    pub(crate) pause_ms: u64,
    /// Until then, a silent leader is only pausing.
    pub(crate) leader_due_ms: u64,
}

/// The leader's notes on one peer.
#[derive(Debug, Default)]
pub(crate) struct PeerBandwidth {
    pause_ms: u64,
    /// The time and the configuration index of the last heartbeat; `None`: the next is due.
    last_heartbeat: Option<(u64, Index)>,
    /// When the oldest unanswered heartbeat was sent.
    pub(crate) asked_ms: Option<u64>,
    /// See [`Delivery::failures`].
    pub(crate) failures: u32,
    /// A snapshot was tried since the logs last agreed. If the log can serve, it is next.
    pub(crate) had_snapshot: bool,
    entry_bytes_max: Option<u64>,
}

/// How the leader's messages reach one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// How long the peer has been silent, without the pauses that it has asked for.
    pub silent_ms: u64,
    /// How often entries or snapshots were lost since the peer last advanced.
    pub failures: u32,
    /// See [`Replica::limit_entries`].
    pub entry_bytes_max: Option<u64>,
}

impl Replica {
    /// Promises that the Appends to one peer, also the empty ones, normally arrive in the order in
    /// which they were sent. Entries are then sent again only after a rejection. A broken promise
    /// costs bytes and nothing else.
    pub fn expect_ordered_appends(&mut self) {
        self.bandwidth.is_ordered = !mutant!("slow_appends_sent_again");
    }

    /// This node asks its leaders for one heartbeat in `pause_ms` while it is a non-voter. The
    /// caller carries the request to [`Replica::grant_pause`].
    pub fn expect_pause(&mut self, pause_ms: u64) {
        self.bandwidth.pause_ms = pause_ms;
    }

    /// `peer` asks for one heartbeat in `pause_ms`; 0 ends that. It counts only for a non-voter,
    /// and for this term. Entries and commits are still sent at once.
    pub fn grant_pause(&mut self, peer: &NodeId, pause_ms: u64) {
        if let Some(peer) = self.progress_of(peer) {
            peer.bandwidth.pause_ms = pause_ms;
        }
    }

    /// A snapshot is cheaper than the log from before `index`. A non-voter that returns and needs
    /// such entries gets one. If that fails, it gets the log.
    pub fn prefer_snapshot_before(&mut self, index: Index) {
        self.bandwidth.snapshot_before = index;
    }

    /// In this term, `peer` gets a snapshot instead of a longer payload that is applied here. One
    /// that is not applied yet is sent: no snapshot has it, and its commit may need the peer.
    pub fn limit_entries(&mut self, peer: &NodeId, bytes_max: Option<u64>) {
        if let Some(peer) = self.progress_of(peer) {
            peer.bandwidth.entry_bytes_max = bytes_max;
        }
    }

    /// `None`: this node does not lead, or `peer` is not its peer.
    pub fn delivery(&self, peer: &NodeId) -> Option<Delivery> {
        let Role::Leader(leader) = &self.role else { return None };
        let peer = leader.peers.iter().find(|progress| progress.id == *peer)?;
        let (now_ms, contact_ms) = (self.clock.now_ms, peer.answers.contact_ms);
        let since_ms = match peer.pauses() {
            true => peer.bandwidth.asked_ms.unwrap_or(now_ms).max(contact_ms),
            false => contact_ms,
        };
        let PeerBandwidth { failures, entry_bytes_max, .. } = peer.bandwidth;
        Some(Delivery { silent_ms: now_ms - since_ms, failures, entry_bytes_max })
    }

    /// The peer is searching for a leader, or may be gone. Either must not wait for the end of a
    /// pause.
    pub(crate) fn interrupt_pause(&mut self, peer: &NodeId) {
        if let Some(peer) = self.progress_of(peer) {
            peer.bandwidth.last_heartbeat = None;
        }
    }

    /// Whether the leader is silent because this node has asked for it.
    pub(crate) fn leader_is_pausing(&self) -> bool {
        let own = self.memberships.current().and_then(|m| m.get(&self.config.id));
        own.is_some_and(|member| member.suffrage == Suffrage::NonVoter)
            && self.leader().is_some()
            && self.clock.now_ms < self.bandwidth.leader_due_ms
    }

    fn progress_of(&mut self, peer: &NodeId) -> Option<&mut PeerProgress> {
        let Role::Leader(leader) = &mut self.role else { return None };
        leader.peers.iter_mut().find(|progress| progress.id == *peer)
    }
}

impl PeerProgress {
    fn pauses(&self) -> bool {
        self.bandwidth.pause_ms > 0 && self.suffrage == Suffrage::NonVoter && self.removal.is_none()
    }

    /// Whether the peer takes part in a round of heartbeats. `last` is the end of the log, and
    /// `membership` the index of the configuration.
    pub(crate) fn needs_heartbeat(
        &self,
        now_ms: u64,
        timing: &Timing,
        last: Index,
        membership: Index,
    ) -> bool {
        let Some((sent_ms, announced)) = self.bandwidth.last_heartbeat else { return true };
        if !self.pauses() || announced != membership {
            return true;
        }
        let busy_ms = BUSY_INTERVALS * timing.heartbeat_interval_ms;
        let wait_ms = match self.bandwidth.asked_ms {
            // The longer a peer is away, the less often it is called.
            Some(asked_ms) => busy_ms.max((now_ms - asked_ms) / 8),
            None if self.state == PeerState::Replicate && self.matched == last => u64::MAX,
            None => busy_ms,
        };
        now_ms - sent_ms >= wait_ms.min(self.bandwidth.pause_ms)
    }

    pub(crate) fn heartbeat_sent(&mut self, now_ms: u64, membership: Index) {
        self.bandwidth.last_heartbeat = Some((now_ms, membership));
        self.bandwidth.asked_ms.get_or_insert(now_ms);
    }

    /// How long the peer may stand still before a check. A peer that drops entries again and again
    /// (its disk is full) gets them less often.
    pub(crate) fn check_after_ms(&self, heartbeat_interval_ms: u64) -> u64 {
        (2 * heartbeat_interval_ms) << self.bandwidth.failures.saturating_sub(3).min(4)
    }

    /// See [`Replica::limit_entries`].
    pub(crate) fn is_too_small_for(&self, entries: &[Entry], applied: Index) -> bool {
        let Some(bytes_max) = self.bandwidth.entry_bytes_max else { return false };
        let mut in_snapshot = entries.iter().take_while(|entry| entry.id.index <= applied);
        in_snapshot.any(|entry| entry.payload.len() as u64 > bytes_max)
    }

    pub(crate) fn prefers_snapshot(&self, bandwidth: &BandwidthOptions) -> bool {
        self.suffrage == Suffrage::NonVoter
            && self.next < bandwidth.snapshot_before
            && !self.bandwidth.had_snapshot
    }
}
