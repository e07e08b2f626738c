//! Decides on the raft thread when to send a snapshot of the database to a peer, whether to install
//! one that has arrived, and how much of the log to drop. Other threads move the data.

use super::{Consensus, Effect, ReceivedSnapshot};
use crate::node::applier::ApplierInput;
use crate::node::space::snapshot_space::is_lack_of_room;
use crate::node::threads::wal_thread::{LOG_BYTES_KEPT, WalInput};
use raft::{Index, LogId, NodeId, SnapshotMeta, Standing, Suffrage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Snapshots that this node sends at the same time. Each reads the whole database.
const TRANSFERS_USUAL: usize = 2;
/// One more transfer may begin after each such interval, up to `TRANSFERS_MAX`, so that slow links
/// do not hold up the other peers.
const EXTRA_TRANSFER_INTERVAL: Duration = Duration::from_secs(2);
const TRANSFERS_MAX: usize = 16;
/// The pause between two attempts to send a snapshot to the same peer.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// After so many failures in a row the interval grows, as for a peer whose disk is too small.
const FAILURES_AT_ONCE: u32 = 4;
const TRANSFER_RETRY_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// After a snapshot, the log is kept for the peer. But if the peer makes no progress for this time,
/// the log is dropped.
const CATCH_UP_STALL_MAX: Duration = Duration::from_secs(30);
/// The log is also dropped if the peer has not caught up after this time: it is slower than the
/// writes, and the log must not grow for ever.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(600);

pub(super) struct Snapshots {
    /// Running transfers, each with the snapshot's last entry once that is known. The receiver
    /// needs the log after that entry.
    transfers: BTreeMap<NodeId, Option<LogId>>,
    /// Peers that wait for a snapshot, and the time from which they may get it.
    transfers_wanted: BTreeMap<NodeId, Instant>,
    /// Peers that have installed a snapshot and now need the log after it.
    catching_up: BTreeMap<NodeId, CatchUp>,
    /// Peers to which a snapshot could not be sent, and the time until which they wait.
    backoff_until: BTreeMap<NodeId, Instant>,
    /// The failures since the last snapshot that a peer has installed.
    failures: BTreeMap<NodeId, u32>,
    /// Peers that have no room. They get only the header again, and nothing is logged about it.
    without_room: BTreeSet<NodeId>,
    extra_transfer_from: Instant,
    /// The snapshot that is being installed is from a read replica (`damage::from_replica`).
    is_from_replica: bool,
}

impl Snapshots {
    pub(super) fn new(now: Instant) -> Snapshots {
        Snapshots {
            transfers: BTreeMap::new(),
            transfers_wanted: BTreeMap::new(),
            catching_up: BTreeMap::new(),
            backoff_until: BTreeMap::new(),
            failures: BTreeMap::new(),
            without_room: BTreeSet::new(),
            extra_transfer_from: now,
            is_from_replica: false,
        }
    }

    pub(super) fn is_sent_to(&self, peer: &NodeId) -> bool {
        self.transfers.contains_key(peer) || self.transfers_wanted.contains_key(peer)
    }

    /// The peer gets closer to the end of the log, if only by a part of a large entry.
    pub(super) fn note_progress(&mut self, peer: &NodeId, now: Instant) {
        if let Some(catch_up) = self.catching_up.get_mut(peer) {
            catch_up.seen = now;
        }
    }
}

/// A peer that has installed a snapshot.
struct CatchUp {
    matched: Index,
    /// When the peer last made progress.
    seen: Instant,
    until: Instant,
}

impl CatchUp {
    fn new(last: Index, now: Instant) -> CatchUp {
        CatchUp { matched: last, seen: now, until: now + CATCH_UP_TIME_MAX }
    }

    /// Whether the log after `self.matched` must be kept for this peer. The log from
    /// `kept_anyway_from` on is kept in any case.
    fn needs_log(&mut self, matched: Index, kept_anyway_from: Index, now: Instant) -> bool {
        if matched > self.matched {
            self.matched = matched;
            self.seen = now;
        }
        self.matched < kept_anyway_from
            && now.saturating_duration_since(self.seen) < CATCH_UP_STALL_MAX
            && now < self.until
    }
}

impl Consensus {
    pub(super) fn want_snapshot(&mut self, peer: NodeId) {
        let waits = self.snapshots.without_room.contains(&peer) && self.snapshots.is_sent_to(&peer);
        if !waits && !self.snapshots.transfers.contains_key(&peer) {
            let from = self.snapshots.backoff_until.remove(&peer).unwrap_or(self.now.at);
            self.snapshots.transfers_wanted.insert(peer, from);
        }
    }

    pub(super) fn begin_transfers(&mut self) {
        if self.state.damage.is_proven() && self.replica.is_leader() {
            return;
        }
        let now = self.now.at;
        while self.snapshots.transfers.len() < TRANSFERS_USUAL
            || (self.snapshots.transfers.len() < TRANSFERS_MAX
                && now >= self.snapshots.extra_transfer_from)
        {
            let due = self.snapshots.transfers_wanted.iter().filter(|(_, at)| **at <= now);
            let Some((peer, _)) = due.min_by_key(|(_, at)| **at) else { return };
            let peer = peer.clone();
            self.snapshots.transfers_wanted.remove(&peer);
            let address = self.address_of(&peer);
            let repairs_leader = self.replica.leader() == Some(&peer)
                && matches!(self.replica.standing(), Standing::Member(Suffrage::NonVoter));
            if !(self.replica.is_leader() || repairs_leader) || address.is_empty() {
                continue;
            }
            if !self.snapshots.without_room.contains(&peer) {
                log::info!(target: "store", "sending a snapshot of the database to node {peer} at {address}");
            }
            let running = self.snapshots.transfers.insert(peer.clone(), None);
            debug_assert!(running.is_none(), "a peer gets one snapshot at a time");
            self.snapshots.extra_transfer_from = now + EXTRA_TRANSFER_INTERVAL;
            self.effects.push(Effect::SendSnapshot { peer, address });
        }
    }

    /// The receivers of snapshots need the log from this index on, while a snapshot is sent and
    /// until they have caught up. If the next compaction dropped it, they would need another
    /// snapshot, and under a steady load that would never end.
    fn log_needed_from(&mut self) -> Option<Index> {
        let now = self.now.at;
        let log = &self.log;
        let status = self.replica.status();
        self.snapshots.catching_up.retain(|id, catch_up| {
            let peer = status.peers.iter().find(|peer| peer.id == *id);
            let kept_anyway_from =
                Index(log.database_durable.index.0.saturating_sub(log.trailing_entries));
            peer.is_some_and(|peer| catch_up.needs_log(peer.matched, kept_anyway_from, now))
        });
        let under_way = self.snapshots.transfers.values().flatten().map(|last| last.index);
        under_way.chain(self.snapshots.catching_up.values().map(|catch_up| catch_up.matched)).min()
    }

    /// Tells the thread `disk` which part of the log is a loan to the receivers of snapshots.
    pub(super) fn publish_log_need(&mut self) {
        let Snapshots { transfers, catching_up, .. } = &self.snapshots;
        let is_needed = !transfers.is_empty() || !catching_up.is_empty();
        let from = is_needed.then(|| self.log_needed_from()).flatten().map_or(0, |it| it.next().0);
        self.state.space.reclaim.needed_from.store(from, Ordering::Release);
    }

    pub(super) fn transfer_begun(&mut self, peer: NodeId, last: LogId) {
        self.snapshots.transfers.insert(peer, Some(last));
        self.publish_log_need();
    }

    pub(super) fn transfer_ended(&mut self, peer: NodeId, sent: Result<LogId, String>) {
        self.snapshots.transfers.remove(&peer);
        let was_without_room = self.snapshots.without_room.remove(&peer);
        match sent {
            Ok(last) => {
                log::info!(target: "store", "node {peer} has installed a snapshot of the database up to {last}");
                self.replica.snapshot_sent(&peer, last);
                self.snapshots.failures.remove(&peer);
                self.snapshots.catching_up.insert(peer, CatchUp::new(last.index, self.now.at));
                self.state.signals.verify_wanted.store(true, Ordering::Release);
            }
            Err(error) => {
                if is_lack_of_room(&error) {
                    self.snapshots.without_room.insert(peer.clone());
                }
                if !(was_without_room && is_lack_of_room(&error)) {
                    log::warn!(target: "store", "failed to send a snapshot of the database to node {peer}: {error}");
                }
                self.replica.snapshot_failed(&peer);
                let failures = self.snapshots.failures.entry(peer.clone()).or_default();
                *failures = failures.saturating_add(1);
                let pause =
                    TRANSFER_RETRY_INTERVAL * failures.saturating_sub(FAILURES_AT_ONCE).max(1);
                // The Raft core asks again when it hears from the peer.
                let from = self.now.at + pause.min(TRANSFER_RETRY_INTERVAL_MAX);
                self.snapshots.backoff_until.insert(peer, from);
            }
        }
    }

    /// Whether this node has asked for a snapshot, because of damage or for lack of space.
    pub(super) fn awaits_snapshot(&self) -> bool {
        self.state.copy.quarantine.is_held()
            || !self.replica.is_leader() && self.state.space.bypass_from.lock().is_some()
    }

    /// Sends a received snapshot to the applier, unless the Raft core rejects it.
    pub(super) fn snapshot_arrived(&mut self, snapshot: ReceivedSnapshot) {
        let last = self.replica.last();
        // A damaged sole voter is repaired from a read replica that has applied its whole log.
        if self.state.damage.is_proven()
            && self.is_sole_voter()
            && snapshot.meta.last == last
            && self.replica.handed_over() == last.index
        {
            self.snapshots.is_from_replica = true;
            return self.send_applier(ApplierInput::Install(Box::new(snapshot)));
        }
        let mut offered = self.replica.offer_snapshot(&snapshot.meta);
        // In an idle cluster a repair is no newer than the database. Raft accepts such a snapshot
        // only for a distrusted state machine.
        if matches!(offered, Err(raft::SnapshotError::Stale))
            && self.awaits_snapshot()
            && snapshot.meta.last.index == self.replica.handed_over()
        {
            self.replica.distrust_state_machine();
            offered = self.replica.offer_snapshot(&snapshot.meta);
        }
        match offered {
            Ok(()) => {
                // The applier must not await decisions about entries that the snapshot covers.
                self.state.applying.give_up(snapshot.meta.last.index);
                self.state.space.is_installing.store(true, Ordering::Release);
                self.send_applier(ApplierInput::Install(Box::new(snapshot)));
            }
            Err(error) => {
                let why = format!(
                    "the snapshot up to {} cannot be installed: {error:?}",
                    snapshot.meta.last
                );
                self.effects.respond(snapshot.done, Err(why));
            }
        }
    }

    /// Moves the Raft core on to the snapshot that the applier has installed.
    pub(super) fn snapshot_installed(&mut self, meta: SnapshotMeta) {
        debug_assert!(
            meta.last.index <= self.state.applier.applied.get()
                || self.state.copy.quarantine.is_vacated(),
            "the log is reset only after the database holds the snapshot"
        );
        // Record this before the log is reset, or the snapshot's entries would seem to be lost.
        self.log.database_durable = meta.last;
        self.pending.pass(meta.last.index, &mut self.effects);
        if std::mem::take(&mut self.snapshots.is_from_replica) {
            self.state.signals.verify_wanted.store(true, Ordering::Release);
        } else {
            self.replica.snapshot_installed(meta);
            // Raft trusts every snapshot, but a placeholder must get no entries.
            self.follow_repair();
        }
        self.state.space.is_installing.store(false, Ordering::Release);
        self.state.space.note_decline(0);
        self.state.space.poll_soon();
    }

    /// Drops the log that neither the database nor a peer needs any more.
    pub(super) fn database_durable(&mut self, durable: LogId, trailing: Option<u64>) {
        self.log.database_durable = durable;
        // A replica may return before the next review of the peers.
        self.weigh_log_against_snapshot();
        // The Raft core must know what is applied before the Raft log's WAL thread drops it.
        self.report_applied();
        // While this node is alone, no other node needs the tail of the log. A node that joins
        // later gets the database.
        let alone = self.replica.membership().is_none_or(|(_, m)| m.members().len() <= 1);
        let keep = trailing.unwrap_or(if alone { 0 } else { self.log.trailing_entries });
        let known = durable.index.min(self.replica.applied_index());
        let needless = self.log_needed_from().unwrap_or(known).min(known);
        let kept_from = Index(durable.index.0.saturating_sub(keep)).min(needless);
        if needless > self.log.purged_to.index {
            let archived = match self.state.archive_needs_from.load(Ordering::Acquire) {
                0 => Index(u64::MAX),
                from => Index(from - 1),
            };
            let bytes_kept = LOG_BYTES_KEPT;
            self.state.damage.log_kept_after.store(needless.0, Ordering::Release);
            let purge = WalInput::Purge { kept_from, needless, archived, bytes_kept };
            self.effects.push(Effect::Log(purge));
        }
        // The thread `disk` may have waited for this sync.
        let reclaim = &self.state.space.reclaim;
        reclaim.is_for_raft.fetch_or(reclaim.drop_to.load(Ordering::Acquire) > 0, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_not_taken_from_under_a_peer_that_follows_a_snapshot() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let mut catch_up = CatchUp::new(Index(1000), now);
        assert!(
            catch_up.needs_log(Index(0), Index(5000), now + second),
            "it has acknowledged nothing yet"
        );
        assert_eq!(catch_up.matched, Index(1000));
        assert!(catch_up.needs_log(Index(2000), Index(6000), now + 20 * second));
        assert!(
            catch_up.needs_log(Index(2000), Index(6000), now + 45 * second),
            "it moved 25 seconds ago"
        );
        assert!(!catch_up.needs_log(Index(2000), Index(6000), now + 51 * second), "it is gone");
        let mut catch_up = CatchUp::new(Index(1000), now);
        assert!(!catch_up.needs_log(Index(6000), Index(6000), now + second), "it has caught up");
        let mut catch_up = CatchUp::new(Index(1000), now);
        let falls_back = (1..700).find(|s| {
            !catch_up.needs_log(Index(1000 + s), Index(5000 + 10 * s), now + *s as u32 * second)
        });
        assert_eq!(falls_back, Some(CATCH_UP_TIME_MAX.as_secs()), "the log does not grow for ever");
    }
}
