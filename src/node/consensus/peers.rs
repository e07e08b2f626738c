//! What the raft thread exchanges with other nodes: messages, and copies of the database for nodes
//! that need entries from before the start of the log. Part of `raft_thread`.

use super::applier_thread::ApplierInput;
use super::lag::{Advance, Backlog};
use super::raft_thread::RaftThread;
use super::space::Level;
use super::status::PeerContact;
use super::wal_thread::WalInput;
use crate::db::Incoming;
use crate::net::LinkFigures;
use crate::telemetry::vars;
use raft::{
    Contact, Effects, Entry, Envelope, Index, LogId, Message, NodeId, SnapshotMeta, Standing,
    StepError, Suffrage,
};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Between two looks at the peers for `/status` and the reaper.
const CONTACTS_INTERVAL: Duration = Duration::from_millis(100);
/// Copies that this node sends at the same time. Each reads the whole database.
const COPIES_USUAL: usize = 2;
/// Copies over slow links must not hold up the others. So one more begins after each such time, up
/// to `COPIES_MAX`.
const EXTRA_COPY_INTERVAL: Duration = Duration::from_secs(2);
const COPIES_MAX: usize = 16;
/// Between two attempts to send a copy to the same peer.
const COPY_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// After a copy, the log is kept for the peer. But if the peer makes no progress for this time, the
/// log is dropped.
const COPIED_PATIENCE: Duration = Duration::from_secs(30);
/// The log is also dropped if the peer has not caught up after this time: it is slower than the
/// writes, and the log must not grow for ever.
const COPIED_TIME_MAX: Duration = Duration::from_secs(600);

/// What the raft thread asks of the network. Never blocks.
pub trait PeerNetwork: Send {
    /// The nodes to which connections are kept from now on. `send` reaches no other node.
    fn set_contacts(&self, contacts: &[Contact]);
    fn send(&self, envelope: Envelope);
    /// Sends a copy of the database to a peer, on a thread of its own. `RaftInput::CopyBegun` tells
    /// what the copy contains, and `RaftInput::CopyEnded` its end.
    ///
    /// # Errors
    /// There is no thread for it. Then neither input follows.
    fn send_copy(&self, peer: NodeId, address: String) -> io::Result<()>;
    /// What is known of the link to a peer.
    fn figures(&self, _peer: &NodeId) -> LinkFigures {
        LinkFigures::default()
    }
    /// The pause between heartbeats that this node asks for while it is a read replica.
    fn heartbeat_pause(&self) -> Duration {
        Duration::ZERO
    }
}

/// A complete copy of the database that has arrived. `done` hears whether it was taken over.
pub struct ArrivedCopy {
    pub meta: SnapshotMeta,
    pub incoming: Incoming,
    pub done: Box<dyn FnOnce(Result<(), String>) + Send>,
}

/// The raft thread's notes about its peers.
pub struct PeerNotes {
    pub(super) peers: Box<dyn PeerNetwork>,
    /// Copies that are being sent, and the last entry in each. Its receiver needs the log after
    /// that entry.
    copies: BTreeMap<NodeId, Option<LogId>>,
    /// Peers that wait for a copy, and the time from which they may get it.
    copies_wanted: BTreeMap<NodeId, Instant>,
    /// Peers that have taken over a copy and now need the log after it.
    copied: BTreeMap<NodeId, Copied>,
    /// Peers to which a copy could not be sent, and the time until which they wait.
    resting: BTreeMap<NodeId, Instant>,
    extra_copy_from: Instant,
    advances: BTreeMap<NodeId, Advance>,
    pub(super) backlog: Backlog,
    contacts_next: Instant,
    log_ages: LogAges,
    /// Whether this node was a member at the last look.
    standing: Standing,
    /// `-raft-remove-shutdown`: a removed node says that it is shut down.
    retires_when_removed: bool,
}

impl PeerNotes {
    /// With `retires_when_removed`, a removed node says that it is shut down. No member calls it
    /// any more, unless it joins again.
    pub fn new(peers: Box<dyn PeerNetwork>, retires_when_removed: bool) -> Self {
        PeerNotes {
            peers,
            copies: BTreeMap::new(),
            copies_wanted: BTreeMap::new(),
            copied: BTreeMap::new(),
            resting: BTreeMap::new(),
            extra_copy_from: Instant::now(),
            advances: BTreeMap::new(),
            backlog: Backlog::default(),
            contacts_next: Instant::now(),
            log_ages: LogAges::default(),
            standing: Standing::Unknown,
            retires_when_removed,
        }
    }

    pub(super) fn is_retired(&self) -> bool {
        self.retires_when_removed && matches!(self.standing, Standing::Removed(_))
    }
}

/// Tells how old the entries of the log are, to a tenth of a second.
#[derive(Default)]
struct LogAges {
    /// At each time, in milliseconds, the log ended with this entry. Only where it had grown.
    ends: VecDeque<(u64, Index)>,
}

impl LogAges {
    /// Ten minutes of constant writes.
    const ENDS_MAX: usize = 6000;

    fn note(&mut self, now_ms: u64, last: Index) {
        if self.ends.back().is_none_or(|(_, end)| *end < last) {
            self.ends.push_back((now_ms, last));
        }
        if self.ends.len() > Self::ENDS_MAX {
            self.ends.pop_front();
        }
    }

    /// The age of the oldest entry after `matched`; 0: there is none.
    fn behind_ms(&self, now_ms: u64, matched: Index) -> u64 {
        let next = self.ends.partition_point(|(_, end)| *end <= matched);
        self.ends.get(next).map_or(0, |(since_ms, _)| now_ms.saturating_sub(*since_ms))
    }
}

/// See [`PeerNotes`].
struct Copied {
    matched: Index,
    seen: Instant,
    until: Instant,
}

impl Copied {
    fn new(last: Index, now: Instant) -> Copied {
        Copied { matched: last, seen: now, until: now + COPIED_TIME_MAX }
    }

    /// Whether the log after `self.matched` must be kept for this peer. The log from
    /// `kept_anyway_from` on is kept in any case.
    fn needs_log(&mut self, matched: Index, kept_anyway_from: Index, now: Instant) -> bool {
        if matched > self.matched {
            (self.matched, self.seen) = (matched, now);
        }
        self.matched < kept_anyway_from
            && now.saturating_duration_since(self.seen) < COPIED_PATIENCE
            && now < self.until
    }
}

impl RaftThread {
    pub(super) fn message(&mut self, envelope: Envelope, address: &Arc<str>) {
        let brings_entries =
            matches!(&envelope.message, Message::Append { entries, .. } if !entries.is_empty());
        if brings_entries && self.state.space.level() == Level::Full {
            // As if the network had lost it: the leader sends it again.
            return;
        }
        if matches!(envelope.message, Message::HeartbeatReply { .. }) {
            let pause = self.notes.peers.figures(&envelope.from).pause;
            self.replica.grant_pause(&envelope.from, pause.as_millis() as u64);
        }
        let from_leader = envelope.message.is_from_leader().then(|| envelope.from.clone());
        match self.replica.step_from(address, envelope) {
            // Only the current leader shows that this copy is up to date. An old leader may not
            // know yet that it is not the leader any more.
            Ok(()) if from_leader.is_some() && self.replica.leader() == from_leader.as_ref() => {
                let heard_ms = self.state.facts.started.elapsed().as_millis() as u64;
                self.state.raft.leader_heard_ms.store(heard_ms.max(1), Ordering::Relaxed);
            }
            Ok(()) => {}
            // The message is late, or from before a restart. Raft expects both.
            Err(StepError::OtherIncarnation | StepError::Stranger) => {}
            Err(error) => log::debug!(target: "raft", "a message was thrown away: {error:?}"),
        }
    }

    pub(super) fn peer_entries(&mut self, peer: &NodeId, entries: Vec<Entry>) {
        self.replica.log_read(peer, entries);
    }

    /// Carries out what the replica wants from other nodes.
    pub(super) fn serve_peers(&mut self, effects: &mut Effects) {
        if let Some(contacts) = effects.contacts.take() {
            self.notes.peers.set_contacts(&contacts);
            self.show_members();
        }
        for envelope in effects.messages.drain(..) {
            self.notes.peers.send(envelope);
        }
        for read in effects.log_reads.drain(..) {
            self.outbox.send_wal(WalInput::ReadForPeer(read));
        }
        for peer in effects.snapshots_needed.drain(..) {
            self.want_copy(peer);
        }
        if effects.membership.take().is_some() {
            self.show_members();
        }
        self.look_at_standing();
        for alarm in effects.alarms.drain(..) {
            log::error!(target: "raft", "{}", alarm_text(&alarm));
        }
        self.begin_copies();
    }

    fn show_members(&mut self) {
        let Some(roster) = self.replica.roster() else { return };
        let mut members = roster.membership.members().to_vec();
        for member in &mut members {
            member.address = self.address_of(&member.id).into();
        }
        *self.state.raft.members.lock() = members;
        // The address of the leader may be known only now, or may have changed.
        self.show_leader();
    }

    pub(super) fn show_leader(&self) {
        let leader = self.replica.leader().map(|id| (id.0.to_string(), self.address_of(id)));
        let leader = leader.filter(|(_, address)| !address.is_empty());
        let before = std::mem::replace(&mut *self.state.raft.leader.lock(), leader.clone());
        if leader.is_some() && before != leader {
            vars::store::LEADER_CHANGES_OBSERVED.add(1);
        }
        match &leader {
            Some((id, address)) if !self.replica.is_leader() && before != leader => {
                log::info!(target: "store", "node {id} at {address} is now Leader");
            }
            None if before.is_some() => log::info!(target: "store", "Leader is now unknown"),
            _ => {}
        }
    }

    fn look_at_standing(&mut self) {
        let now = self.replica.standing();
        let before = std::mem::replace(&mut self.notes.standing, now);
        match now {
            Standing::Removed(index) if before != now => {
                log::warn!(target: "store", "this node was removed from the cluster by the entry at {index}");
            }
            Standing::Member(_) if matches!(before, Standing::Removed(_)) => {
                log::info!(target: "store", "this node was let into the cluster again");
            }
            _ => {}
        }
    }

    // ---- copies of the database

    pub(super) fn want_copy(&mut self, peer: NodeId) {
        if !self.notes.copies.contains_key(&peer) {
            let from = self.notes.resting.remove(&peer).unwrap_or_else(Instant::now);
            self.notes.copies_wanted.insert(peer, from);
        }
    }

    fn begin_copies(&mut self) {
        let now = Instant::now();
        while self.notes.copies.len() < COPIES_USUAL
            || (self.notes.copies.len() < COPIES_MAX && now >= self.notes.extra_copy_from)
        {
            let next = self
                .notes
                .copies_wanted
                .iter()
                .filter(|(_, at)| **at <= now)
                .min_by_key(|(_, at)| **at)
                .map(|(peer, _)| peer.clone());
            let Some(peer) = next else { return };
            self.notes.copies_wanted.remove(&peer);
            let address = self.address_of(&peer);
            if !self.replica.is_leader() || address.is_empty() {
                continue;
            }
            log::info!(target: "store", "sending a copy of the database to node {peer} at {address}");
            self.notes.copies.insert(peer.clone(), None);
            self.notes.extra_copy_from = now + EXTRA_COPY_INTERVAL;
            if let Err(error) = self.notes.peers.send_copy(peer.clone(), address) {
                self.copy_ended(peer, Err(error.to_string()));
            }
        }
    }

    /// The receivers of copies need the log from this index on, while a copy is sent and until they
    /// have caught up. If the next compaction dropped it, they would need another copy, and under a
    /// steady load that would never end.
    pub(super) fn log_needed_from(&mut self) -> Option<Index> {
        let now = Instant::now();
        let log = &self.log;
        let status = self.replica.status();
        self.notes.copied.retain(|id, copied| {
            let peer = status.peers.iter().find(|peer| peer.id == *id);
            let kept_anyway_from =
                Index(log.database_durable.index.0.saturating_sub(log.trailing_entries));
            peer.is_some_and(|peer| copied.needs_log(peer.matched, kept_anyway_from, now))
        });
        let under_way = self.notes.copies.values().flatten().map(|last| last.index);
        under_way.chain(self.notes.copied.values().map(|copied| copied.matched)).min()
    }

    pub(super) fn copy_begun(&mut self, peer: NodeId, last: LogId) {
        self.notes.copies.insert(peer, Some(last));
    }

    pub(super) fn copy_ended(&mut self, peer: NodeId, sent: Result<LogId, String>) {
        self.notes.copies.remove(&peer);
        match sent {
            Ok(last) => {
                log::info!(target: "store", "node {peer} has taken over a copy of the database up to {last}");
                self.replica.snapshot_sent(&peer, last);
                self.notes.copied.insert(peer, Copied::new(last.index, Instant::now()));
                self.state.signals.verify_wanted.store(true, Ordering::Release);
            }
            Err(error) => {
                log::warn!(target: "store", "a copy of the database did not get through to node {peer}: {error}");
                self.replica.snapshot_failed(&peer);
                // The replica asks again when it hears from the peer.
                self.notes.resting.insert(peer, Instant::now() + COPY_RETRY_INTERVAL);
            }
        }
    }

    /// A complete copy has arrived. The applier takes it over if the replica agrees.
    pub(super) fn copy_arrived(&mut self, copy: ArrivedCopy) {
        match self.replica.offer_snapshot(&copy.meta) {
            Ok(()) => self.send_applier(ApplierInput::Install(Box::new(copy))),
            Err(error) => (copy.done)(Err(format!(
                "the copy up to {} is of no use here: {error:?}",
                copy.meta.last
            ))),
        }
    }

    /// The applier has taken the copy over.
    pub(super) fn copy_installed(&mut self, meta: SnapshotMeta) {
        // Set it before the log is reset. Otherwise the entries that are only in the copy would
        // seem to be lost.
        self.log.database_durable = meta.last;
        self.pending.pass(meta.last.index);
        self.replica.snapshot_installed(meta);
    }

    pub(super) fn look_at_contacts(&mut self) {
        let now = Instant::now();
        if now < self.notes.contacts_next {
            return;
        }
        self.notes.contacts_next = now + CONTACTS_INTERVAL;
        self.replica.expect_pause(self.notes.peers.heartbeat_pause().as_millis() as u64);
        if !self.replica.is_leader() {
            self.notes.log_ages = LogAges::default();
            self.notes.advances.clear();
            self.state.added().stalled.lock().clear();
            return self.state.raft.peers.lock().clear();
        }
        let now_ms = self.now_ms();
        let last = self.replica.last().index;
        let status = self.replica.status();
        self.look_at_lag(&status, now_ms);
        let ages = &mut self.notes.log_ages;
        ages.note(now_ms, last);
        let membership = status.membership;
        let contacts = status.peers.into_iter().map(|peer| PeerContact {
            voter: membership
                .as_ref()
                .and_then(|m| m.get(&peer.id))
                .is_some_and(|m| m.suffrage == Suffrage::Voter),
            id: peer.id.to_string(),
            last_contact_ms: self.replica.delivery(&peer.id).unwrap_or_default().silent_ms,
            matched: LogId { term: peer.matched_term, index: peer.matched },
            behind_ms: ages.behind_ms(now_ms, peer.matched),
        });
        *self.state.raft.peers.lock() = contacts.collect();
    }

    fn look_at_lag(&mut self, status: &raft::Status, now_ms: u64) {
        let notes = &mut self.notes;
        let mut before = std::mem::take(&mut notes.advances);
        for peer in &status.peers {
            let mut advance = before.remove(&peer.id).unwrap_or_default();
            let receipts = notes.peers.figures(&peer.id).receipts;
            let failures = self.replica.delivery(&peer.id).unwrap_or_default().failures;
            if advance.note(now_ms, (peer.matched, status.last.index), receipts, failures)
                && let Some(copied) = notes.copied.get_mut(&peer.id)
            {
                copied.seen = Instant::now();
            }
            notes.advances.insert(peer.id.clone(), advance);
        }
        let stalled = notes.advances.iter().filter(|(_, advance)| advance.is_stalled(now_ms));
        *self.state.added().stalled.lock() = stalled.map(|(id, _)| id.clone()).collect();
        if let (index, bytes @ 1..) = *self.state.added().database_size.lock() {
            self.replica.prefer_snapshot_before(notes.backlog.dearer_before(index, bytes));
        }
    }
}

fn alarm_text(alarm: &raft::Alarm) -> String {
    use raft::Alarm;
    match alarm {
        Alarm::DiskStalled => {
            "the disk of the log made no progress for too long: leadership is given up".to_owned()
        }
        Alarm::PeerLostEntries { peer, acknowledged, has } => format!(
            "node {peer} had acknowledged the log up to {acknowledged} and now holds it only up to {has}: its data was \
             set back. Stop it, empty its directory, and start it again with -join"
        ),
        Alarm::TwoLeaders { term, other } => format!(
            "node {other} claims to lead term {term}, which this node leads: the files of one of them were copied or set \
             back. Stop both and compare them"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_not_taken_from_under_a_peer_that_follows_a_copy() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let mut copied = Copied::new(Index(1000), now);
        assert!(
            copied.needs_log(Index(0), Index(5000), now + second),
            "it has acknowledged nothing yet"
        );
        assert_eq!(copied.matched, Index(1000));
        assert!(copied.needs_log(Index(2000), Index(6000), now + 20 * second));
        assert!(
            copied.needs_log(Index(2000), Index(6000), now + 45 * second),
            "it moved 25 seconds ago"
        );
        assert!(!copied.needs_log(Index(2000), Index(6000), now + 51 * second), "it is gone");
        let mut copied = Copied::new(Index(1000), now);
        assert!(!copied.needs_log(Index(6000), Index(6000), now + second), "it has caught up");
        let mut copied = Copied::new(Index(1000), now);
        let falls_back = (1..700).find(|s| {
            !copied.needs_log(Index(1000 + s), Index(5000 + 10 * s), now + *s as u32 * second)
        });
        assert_eq!(falls_back, Some(COPIED_TIME_MAX.as_secs()), "the log does not grow for ever");
    }

    #[test]
    fn a_peer_is_behind_by_the_age_of_the_oldest_entry_that_it_lacks() {
        let mut ages = LogAges::default();
        for (now_ms, last) in [(100, 5), (200, 5), (300, 9), (400, 12)] {
            ages.note(now_ms, Index(last));
        }
        let behind_ms = |matched| ages.behind_ms(1000, Index(matched));
        assert_eq!([behind_ms(4), behind_ms(5), behind_ms(8), behind_ms(11)], [900, 700, 700, 600]);
        assert_eq!(behind_ms(12), 0);
    }
}
