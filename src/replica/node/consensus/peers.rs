//! Passes Raft messages between the network and the Raft core (`replica`) in each round. It also
//! publishes the members, the leader and each follower's lag, for `/status` and `cluster`.

use super::lag::{Backlog, PeerProgress};
use super::pauses::commit_in;
use super::{Consensus, Effect, Links};
use crate::node::state::status::PeerContact;
use crate::node::threads::wal_thread::WalInput;
use ferrolite_base::sys::long_writes::LONG_BYTES;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::telemetry::vars;
use raft::{Entry, Envelope, Index, LogId, Message, NodeId, Standing, StepError, Suffrage};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the state of the peers is published.
const CONTACTS_INTERVAL: Duration = Duration::from_millis(100);
/// A long entry on a narrow link holds up those for other peers no longer than this.
const READ_BACK_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) struct Peers {
    progress: BTreeMap<NodeId, PeerProgress>,
    pub(super) backlog: Backlog,
    contacts_next: Instant,
    log_ages: LogAges,
    /// The long entry that was last read from the log for a peer, and the end of its turn.
    read_back: Option<(Entry, Instant)>,
    /// These peers need another long entry, and wait for that turn to end.
    postponed: Vec<NodeId>,
    /// Whether this node was a member in the last round.
    standing: Standing,
    /// `-raft-remove-shutdown`: a removed node says that it is shut down.
    retires_when_removed: bool,
}

impl Peers {
    pub(super) fn new(now: Instant, retires_when_removed: bool) -> Peers {
        Peers {
            progress: BTreeMap::new(),
            backlog: Backlog::default(),
            contacts_next: now,
            log_ages: LogAges::default(),
            read_back: None,
            postponed: Vec::new(),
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
    /// Samples of the time in milliseconds and the last index, taken when the log has grown.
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

impl Consensus {
    pub(super) fn message(
        &mut self,
        mut envelope: Envelope,
        address: &Arc<str>,
        links: &dyn Links,
    ) {
        if self.ignores(&envelope.message) {
            return;
        }
        self.note_syncing(&envelope);
        if let Message::Append { term, entries, .. } = &mut envelope.message
            && (self.contradicts_early(entries) || !self.takes(*term, entries))
        {
            // Drop the entries as if the network had lost them. The leader sends them again.
            return;
        }
        // A peer that lacks older entries rejects an Append before it gets any of them.
        if let Message::HeartbeatReply { .. } | Message::AppendReject { .. } = envelope.message {
            let figures = links.figures(&envelope.from);
            self.replica.limit_entries(&envelope.from, figures.write_bytes_max);
            if let Message::HeartbeatReply { .. } = envelope.message {
                self.replica.grant_pause(&envelope.from, figures.pause.as_millis() as u64);
            }
        }
        if let Message::TimeoutNow { .. } | Message::Vote { transfer: true, .. } = envelope.message
        {
            self.state.expect_transfer();
        }
        let news = commit_in(&envelope.message).map(|commit| (envelope.from.clone(), commit));
        let declines = matches!(envelope.message, raft::Message::TimeoutNow { .. })
            && self.declines_transfer();
        match self.without_campaign(declines, |replica| replica.step_from(address, envelope)) {
            // Only the current leader shows that this replica is up to date. An old leader may not
            // know yet that it is not the leader any more.
            Ok(()) => {
                if let Some((from, commit)) = news
                    && (self.replica.leader(), self.replica.term()) == (Some(&from), commit.term)
                {
                    self.note_contact(commit);
                    self.fitness.commit_heard = self.fitness.commit_heard.max(commit.index);
                }
            }
            // The message is late, or from before a restart. Raft expects both.
            Err(StepError::OtherIncarnation | StepError::Stranger) => {}
            Err(error) => log::debug!(target: "raft", "a message was thrown away: {error:?}"),
        }
    }

    /// Passes on what the Raft core wants from other nodes.
    pub(super) fn serve_peers(&mut self, asked: &mut raft::Effects) {
        if let Some(contacts) = asked.contacts.take() {
            self.effects.push(Effect::Connect(contacts));
            self.publish_members();
        }
        for envelope in asked.messages.drain(..) {
            self.effects.push(Effect::Send(envelope));
        }
        for read in asked.log_reads.drain(..) {
            self.effects.push(Effect::Log(WalInput::ReadForPeer(read)));
        }
        for peer in asked.snapshots_needed.drain(..) {
            self.want_snapshot(peer);
        }
        if asked.membership.take().is_some() {
            self.publish_members();
        }
        self.check_standing();
        for alarm in asked.alarms.drain(..) {
            self.raise(alarm);
        }
        self.begin_transfers();
    }

    /// Sends entries from the log to a peer that lags. Peers share a long one or take turns, so
    /// that their copies do not add up.
    pub(super) fn send_read_back(&mut self, peer: NodeId, mut entries: Vec<Entry>) {
        if let [entry] = &mut entries[..]
            && entry.payload.len() > LONG_BYTES
        {
            self.end_read_back();
            let until = self.now.at + READ_BACK_TIME_MAX;
            let (sent, _) = self.peers.read_back.get_or_insert_with(|| (entry.clone(), until));
            if sent.id != entry.id {
                return self.peers.postponed.push(peer);
            }
            entry.payload = Arc::clone(&sent.payload);
        }
        self.replica.log_read(&peer, entries);
    }

    fn end_read_back(&mut self) {
        let now = self.now.at;
        let is_over = |(entry, until): &mut (Entry, Instant)| {
            Arc::strong_count(&entry.payload) == 1 || now >= *until
        };
        if self.peers.read_back.take_if(is_over).is_some() {
            // After an empty answer, Raft asks again.
            for peer in std::mem::take(&mut self.peers.postponed) {
                self.replica.log_read(&peer, Vec::new());
            }
        }
    }

    fn raise(&mut self, alarm: raft::Alarm) {
        let alarm_registry = &self.state.alarms;
        let text = alarm_text(&alarm);
        log::error!(target: "raft", "{text}");
        match alarm {
            raft::Alarm::DiskStalled => alarm_registry.raise(Alarm::DiskStalled, "", text),
            raft::Alarm::TwoLeaders { .. } => alarm_registry.raise(Alarm::TwoLeaders, "", text),
            raft::Alarm::PeerLostEntries { peer, .. } => {
                alarm_registry.raise(Alarm::PeerSetBack, &peer.0, text)
            }
        };
    }

    fn publish_members(&mut self) {
        let Some(roster) = self.replica.roster() else { return };
        let mut members = roster.membership.members().to_vec();
        for member in &mut members {
            member.address = self.address_of(&member.id).into();
        }
        *self.state.raft.members.lock() = members;
        self.state.damage.wake_repair();
        // The address of the leader may be known only now, or may have changed.
        self.publish_leader();
    }

    pub(super) fn publish_leader(&mut self) {
        let leader = self.replica.leader().map(|id| (id.0.to_string(), self.address_of(id)));
        let leader = leader.filter(|(_, address)| !address.is_empty());
        let before = std::mem::replace(&mut *self.state.raft.leader.lock(), leader.clone());
        if leader.is_some() && before != leader {
            vars::store::LEADER_CHANGES_OBSERVED.add(1);
            // The new leader's writes wait until it knows the room of its voters.
            self.peers.contacts_next = self.now.at;
            self.state.space.poll_soon();
        }
        match &leader {
            Some((id, address)) if !self.replica.is_leader() && before != leader => {
                log::info!(target: "store", "node {id} at {address} is now Leader");
            }
            None if before.is_some() => log::info!(target: "store", "Leader is now unknown"),
            _ => {}
        }
    }

    fn check_standing(&mut self) {
        let now = self.replica.standing();
        let before = std::mem::replace(&mut self.peers.standing, now);
        if before != now {
            self.state.role.set_standing(now);
        }
        match now {
            Standing::Removed(index) if before != now => {
                let text =
                    format!("this node was removed from the cluster by the entry at {index}");
                log::warn!(target: "store", "{text}");
                self.state.alarms.raise(Alarm::Removed, "", text);
            }
            Standing::Member(_) if matches!(before, Standing::Removed(_)) => {
                log::info!(target: "store", "this node was added to the cluster again");
                self.state.alarms.clear(Alarm::Removed, "");
            }
            _ => {}
        }
    }

    pub(super) fn poll_contacts(&mut self, links: &dyn Links) {
        let now = self.now.at;
        if now < self.peers.contacts_next {
            return;
        }
        self.peers.contacts_next = now + CONTACTS_INTERVAL;
        self.end_read_back();
        self.judge_fitness();
        self.publish_log_need();
        self.replica.expect_pause(links.heartbeat_pause().as_millis() as u64);
        if !self.replica.is_leader() {
            self.peers.log_ages = LogAges::default();
            self.peers.progress.clear();
            self.state.stalled.lock().clear();
            return self.state.raft.peers.lock().clear();
        }
        let now_ms = self.now_ms();
        let last = self.replica.last().index;
        let status = self.replica.status();
        self.check_lag(&status, now_ms, links);
        let ages = &mut self.peers.log_ages;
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

    fn check_lag(&mut self, status: &raft::Status, now_ms: u64, links: &dyn Links) {
        let notes = &mut self.peers;
        let mut before = std::mem::take(&mut notes.progress);
        for peer in &status.peers {
            let mut advance = before.remove(&peer.id).unwrap_or_default();
            let receipts = links.figures(&peer.id).receipts;
            let failures = self.replica.delivery(&peer.id).unwrap_or_default().failures;
            if advance.note(now_ms, (peer.matched, status.last.index), receipts, failures) {
                self.snapshots.note_progress(&peer.id, self.now.at);
                self.state.advanced_at.lock().insert(peer.id.clone(), self.now.at);
            }
            notes.progress.insert(peer.id.clone(), advance);
        }
        self.state.advanced_at.lock().retain(|id, _| notes.progress.contains_key(id));
        let stalled = notes.progress.iter().filter(|(_, advance)| advance.is_stalled(now_ms));
        *self.state.stalled.lock() = stalled.map(|(id, _)| id.clone()).collect();
        self.weigh_log_against_snapshot();
    }

    /// Decides from where on a replica that returns gets the log instead of a snapshot.
    pub(super) fn weigh_log_against_snapshot(&mut self) {
        if let (index, bytes @ 1..) = *self.state.database_size.lock() {
            self.replica
                .prefer_snapshot_before(self.peers.backlog.snapshot_cheaper_before(index, bytes));
        }
    }
}

fn alarm_text(alarm: &raft::Alarm) -> String {
    use raft::Alarm;
    match alarm {
        Alarm::DiskStalled => {
            "the disk of the log made no progress for too long: stepping down as leader, unless \
             the disks of the other voters are slow too"
                .to_owned()
        }
        Alarm::PeerLostEntries { peer, acknowledged, has } => format!(
            "node {peer} had acknowledged the log up to {acknowledged} and then held it only up to \
             {has}: its data was rolled back, or its disk has lost or damaged a write. The entries \
             are sent again"
        ),
        Alarm::TwoLeaders { term, other } => format!(
            "node {other} claims to lead term {term}, which this node leads: the files of one of \
             them were cloned or rolled back. Stop both and compare them"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
