//! The leader's side of replication: proposals, Append messages, acknowledgements, the commit rule
//! and heartbeats.

use crate::bandwidth::{APPENDS_MAX, BandwidthOptions, PROBE_BYTES_MAX};
use crate::config::Limits;
use crate::effects::{Alarm, LogRange, LogRead};
use crate::lease::{Lease, round_number};
use crate::log::{RaftLog, entry_bytes};
use crate::message::{Envelope, Message};
use crate::progress::{PeerProgress, PeerState};
use crate::quorum;
use crate::reads::Reads;
use crate::replica::{PeerIdentity, PeerStatus, ProposeError, Replica, StepError};
use crate::role::{LeaderState, Role};
use crate::{Entry, EntryKind, Incarnation, Index, LogId, NodeId};
use std::sync::Arc;

/// A peer that denies this often what it had acknowledged has lost it. Rejections of messages that
/// newer ones have overtaken look the same and come in groups. So only one in an election timeout
/// counts, and the count starts again when the peer answers a heartbeat and has the entry.
const DENIALS_ALARM: u32 = 3;

impl LeaderState {
    pub(crate) fn new(term_start: Index, now_ms: u64) -> LeaderState {
        LeaderState {
            peers: Vec::new(),
            term_start,
            heartbeat_due_ms: now_ms,
            commit_rose_ms: now_ms,
            reads: Reads::default(),
            lease: Lease::default(),
            transfer: None,
            declined: None,
            stalled_ms: None,
        }
    }

    pub(crate) fn peer(&mut self, sender: &PeerIdentity) -> Result<&mut PeerProgress, StepError> {
        let peer = self.peers.iter_mut().find(|peer| peer.id == sender.id);
        let peer = peer
            .filter(|peer| peer.incarnation.matches(sender.incarnation))
            .ok_or(StepError::Stranger)?;
        if peer.incarnation == Incarnation(0) {
            peer.incarnation = sender.incarnation;
        }
        Ok(peer)
    }
}

impl Replica {
    /// Appends a command. The command is committed when `Effects::committed` returns an entry with
    /// this id. If it returns an entry of another term at this index, the command is lost.
    ///
    /// # Errors
    /// Nothing was appended; see `ProposeError`.
    pub fn propose(&mut self, payload: Arc<[u8]>) -> Result<LogId, ProposeError> {
        self.check_proposal(payload.len())?;
        Ok(self.append_own(EntryKind::Command, payload))
    }

    /// Like `propose`, but never `Busy`. For a small command that the state machine needs before it
    /// can take further entries.
    ///
    /// # Errors
    /// As `propose`.
    pub fn propose_reserved(&mut self, payload: Arc<[u8]>) -> Result<LogId, ProposeError> {
        match self.check_proposal(payload.len()) {
            Ok(()) | Err(ProposeError::Busy) => Ok(self.append_own(EntryKind::Command, payload)),
            Err(error) => Err(error),
        }
    }

    /// Appends several commands, either all or none. Returns the id of the first; the others follow
    /// it in the same term.
    ///
    /// # Errors
    /// As `propose`.
    ///
    /// # Panics
    /// `payloads` is empty.
    pub fn propose_batch(
        &mut self,
        payloads: impl IntoIterator<Item = Arc<[u8]>>,
    ) -> Result<LogId, ProposeError> {
        let payloads: Vec<Arc<[u8]>> = payloads.into_iter().collect();
        let largest =
            payloads.iter().map(|payload| payload.len()).max().expect("a batch is not empty");
        self.check_proposal(largest)?;
        let first = LogId { term: self.hard.term, index: self.log.last().index.next() };
        for payload in payloads {
            self.append_own(EntryKind::Command, payload);
        }
        Ok(first)
    }

    fn check_proposal(&self, bytes: usize) -> Result<(), ProposeError> {
        let Role::Leader(leader) = &self.role else {
            return Err(ProposeError::NotLeader { leader: self.leader().cloned() });
        };
        // No new entries during a leadership transfer, or the target might never catch up (thesis,
        // section 3.10).
        if let Some(transfer) = &leader.transfer {
            return Err(ProposeError::Transferring { to: transfer.target.clone() });
        }
        let limits = &self.config.limits;
        if bytes as u64 > limits.entry_bytes_max {
            return Err(ProposeError::TooLarge { bytes_max: limits.entry_bytes_max });
        }
        let unlimited = mutant!("no_limit_on_proposals");
        if !unlimited
            && self.log.bytes_between(
                self.commit.min(self.apply_progress.handed_over),
                self.log.last().index,
            ) >= limits.uncommitted_bytes_max
        {
            return Err(ProposeError::Busy);
        }
        Ok(())
    }

    pub(crate) fn append_own(&mut self, kind: EntryKind, payload: Arc<[u8]>) -> LogId {
        assert!(self.is_leader(), "only a leader appends on its own");
        let id = LogId { term: self.hard.term, index: self.log.last().index.next() };
        self.log.append(Entry { id, kind, payload });
        id
    }

    /// Queues the messages of a leader: first the read round, then entries for all peers that may
    /// get more.
    pub(crate) fn flush_leader(&mut self) {
        self.advance_transfer();
        self.start_read_round();
        let limits = self.config.limits.clone();
        let Role::Leader(leader) = &mut self.role else { return };
        let mut appends = Vec::new();
        for (at, peer) in leader.peers.iter_mut().enumerate() {
            let had_snapshot = peer.state == PeerState::Snapshot;
            while let Some(message) = next_append(
                peer,
                &self.log,
                &limits,
                &self.bandwidth,
                self.clock.now_ms,
                self.commit,
                self.apply_progress.applied,
            ) {
                match message {
                    Next::Append { prev, entries } => appends.push((at, prev, entries)),
                    Next::Read(read) => self.out.effects.log_reads.push(read),
                }
            }
            if peer.state == PeerState::Snapshot && !had_snapshot {
                self.out.effects.snapshots_needed.push(peer.id.clone());
            }
        }
        for (at, prev, entries) in appends {
            let to = leader.peers[at].identity();
            let message =
                Message::Append { term: self.hard.term, prev, entries, commit: self.commit };
            self.out.push(
                Envelope {
                    from: self.config.id.clone(),
                    from_incarnation: self.config.incarnation,
                    to: to.id,
                    to_incarnation: to.incarnation,
                    message,
                },
                self.wal_progress.hard_state_is_durable(),
            );
        }
    }

    /// Answers one of `Effects::log_reads` with entries in order, starting at the requested index.
    /// Pass none if they are no longer in the log. Late answers are ignored.
    pub fn log_read(&mut self, peer: &NodeId, entries: Vec<Entry>) {
        let now_ms = self.clock.now_ms;
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(peer) = leader.peers.iter_mut().find(|p| p.id == *peer) else { return };
        if !std::mem::take(&mut peer.reading) || peer.state == PeerState::Snapshot {
            return;
        }
        let follows = entries
            .iter()
            .zip(peer.next.0..)
            .all(|(e, at)| e.id.index.0 == at && self.log.contains(e.id));
        let Some(last) = entries.last().map(|e| e.id.index).filter(|_| follows) else { return };
        let Some(prev) = prev_of(peer.next, &self.log) else { return };
        if peer.is_too_small_for(&entries, self.apply_progress.applied) {
            peer.state = PeerState::Snapshot;
            return self.out.effects.snapshots_needed.push(peer.id.clone());
        }
        peer.sent(last, entries.iter().map(entry_bytes).sum(), now_ms);
        peer.commit_sent = peer.commit_sent.max(self.commit.min(last));
        let to = peer.identity();
        let message = Message::Append { term: self.hard.term, prev, entries, commit: self.commit };
        self.send(&to, message);
    }

    pub(crate) fn on_append_reply(
        &mut self,
        sender: &PeerIdentity,
        matched: Index,
        ends_probe: bool,
    ) -> Result<(), StepError> {
        let now_ms = self.clock.now_ms;
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let peer = leader.peer(sender)?;
        if matched > last {
            return Err(StepError::Malformed("acknowledges more than there is"));
        }
        peer.answers.contact_ms = now_ms;
        if peer.acknowledge(matched, ends_probe, now_ms) {
            // The peer has installed the snapshot, but the caller has not said so yet.
            if peer.state == PeerState::Snapshot && matched >= self.log.purged_to().index {
                peer.probe_from(matched.next());
            }
            self.advance_commit();
            self.after_acknowledgement(sender);
        }
        Ok(())
    }

    /// The logs differ at or before `prev`. Goes back by whole terms with the conflict hint (paper,
    /// end of section 5.3). A rejection that does not belong to the message under way is late and
    /// is ignored.
    pub(crate) fn on_append_reject(
        &mut self,
        sender: &PeerIdentity,
        prev: LogId,
        hint: LogId,
    ) -> Result<(), StepError> {
        let now_ms = self.clock.now_ms;
        let denial_ms = self.config.timing.election_timeout_ms;
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let peer = leader.peer(sender)?;
        peer.answers.contact_ms = now_ms;
        let late = match peer.state {
            PeerState::Snapshot => true,
            PeerState::Probe { sent } => sent.is_none() || prev.index.next() != peer.next,
            PeerState::Replicate => prev.index >= peer.next,
        };
        if late || prev.index < peer.matched || hint.index >= prev.index.next() {
            return Ok(());
        }
        if prev.index == peer.matched && prev.index.0 > 0 {
            // The peer had acknowledged exactly this entry. For a moment, reordered messages can
            // look like that. So ask again when the next heartbeat is answered. If the peer keeps
            // denying, it has lost the entry, and is treated as by a leader of a new term.
            let counts = peer.answers.denials == 0 || now_ms - peer.answers.denied_ms >= denial_ms;
            if counts {
                peer.answers.denials += 1;
                peer.answers.denied_ms = now_ms;
            }
            let acknowledged = peer.matched;
            if peer.answers.denials < DENIALS_ALARM {
                peer.probe_from(acknowledged.next());
                peer.state = PeerState::Probe { sent: Some(acknowledged) };
                return Ok(());
            }
            peer.forget_acknowledgements();
            let (peer, has) = (sender.id.clone(), hint.index);
            self.out.effects.alarms.push(Alarm::PeerLostEntries { peer, acknowledged, has });
        }
        // The last entry at or before the hint that can agree, judged by this log. It is always
        // before `prev`.
        if mutant!("hint_never_moves") {
            peer.probe_from(prev.index.next());
            return Ok(());
        }
        let agree = self.log.last_not_above(hint).index.min(Index(prev.index.0.saturating_sub(1)));
        if peer.state == PeerState::Replicate {
            peer.bandwidth.failures = peer.bandwidth.failures.saturating_add(1);
        }
        peer.probe_from(agree.next());
        Ok(())
    }

    pub(crate) fn on_heartbeat_reply(
        &mut self,
        sender: &PeerIdentity,
        round: u64,
        accepted: Index,
    ) -> Result<(), StepError> {
        let now_ms = self.clock.now_ms;
        let resend_ms = self.config.timing.heartbeat_interval_ms;
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let highest_round = leader.reads.highest_round();
        let peer = leader.peer(sender)?;
        if accepted > last || round_number(round) > highest_round {
            return Err(StepError::Malformed("answers what was never sent"));
        }
        peer.answers.round = peer.answers.round.max(round_number(round));
        peer.bandwidth.asked_ms = None;
        peer.accept(accepted, now_ms);
        peer.syncs.hear(accepted, peer.matched, now_ms, resend_ms);
        if accepted >= peer.matched {
            peer.answers.denials = 0;
        }
        let waited_ms = now_ms - peer.answers.moved_ms;
        match peer.state {
            _ if mutant!("lost_appends_not_sent_again") => {}
            PeerState::Probe { sent: Some(_) } if waited_ms >= resend_ms => {
                peer.probe_from(peer.next)
            }
            // The peer is alive, but it has not accepted all that was sent and there was no
            // progress for a while. Messages were lost, or the peer was restarted and must find
            // again where the logs agree. (If it has accepted everything and only its disk is slow,
            // nothing is sent again.)
            PeerState::Replicate if accepted.next() < peer.next && waited_ms >= 2 * resend_ms => {
                match prev_of(peer.next, &self.log).filter(|_| self.bandwidth.is_ordered) {
                    Some(_) if waited_ms < peer.check_after_ms(resend_ms) => {}
                    // Or the link is slow. The answer to an empty Append behind the others tells.
                    Some(prev) => {
                        peer.answers.moved_ms = now_ms;
                        let (to, term, commit) = (peer.identity(), self.hard.term, self.commit);
                        self.send(&to, Message::Append { term, prev, entries: Vec::new(), commit });
                    }
                    None => {
                        peer.answers.moved_ms = now_ms;
                        peer.probe_from(accepted.next());
                    }
                }
            }
            _ => {}
        }
        self.count_promise(sender, round);
        self.finish_reads();
        Ok(())
    }

    /// The commit rule (paper, figure 2 and section 5.4.2). An entry is committed when a majority
    /// of the voters holds it durably and it is of the current term. All entries before it are then
    /// committed too. The leader counts itself only with what is on its own disk, and only if it is
    /// a voter (thesis, section 4.2.2).
    pub(crate) fn advance_commit(&mut self) {
        let own = if mutant!("own_entry_before_sync") {
            self.log.last().index
        } else {
            self.wal_progress.durable()
        };
        let counts_itself = self.is_voter() || mutant!("removed_leader_counts_itself");
        let Some(membership) = self.memberships.current() else { return };
        let quorum = membership.quorum();
        let Role::Leader(leader) = &mut self.role else { return };
        let mut matched = [Index(0); crate::config::MEMBERS_MAX];
        let mut count = 0;
        let peers =
            leader.peers.iter().filter(|peer| peer.is_voter() || mutant!("learner_counted"));
        let peers = peers.map(|peer| peer.matched);
        for index in peers.chain(counts_itself.then_some(own)) {
            matched[count] = index;
            count += 1;
        }
        let Some(reached) = quorum::reached_by(&mut matched[..count], quorum) else { return };
        let of_own_term =
            self.log.term_at(reached) == Some(self.hard.term) || mutant!("commit_of_older_terms");
        if reached > self.commit && of_own_term {
            leader.commit_rose_ms = self.clock.now_ms;
            if self.commit < leader.term_start {
                // Membership changes are allowed from now on, so `complete_members` should run
                // soon.
                leader.heartbeat_due_ms = self.clock.now_ms;
            }
            self.raise_commit(reached);
            self.after_commit();
        }
    }

    /// Check quorum: whether a quorum (with this node, if it votes) was heard within the leader
    /// lease.
    pub(crate) fn quorum_is_active(&self) -> bool {
        let Some(membership) = self.memberships.current() else { return false };
        let Role::Leader(leader) = &self.role else { return false };
        let own = self.is_voter().then_some(self.clock.now_ms);
        let peers =
            leader.peers.iter().filter(|peer| peer.is_voter()).map(|peer| peer.answers.contact_ms);
        let mut contacts: Vec<u64> = peers.chain(own).collect();
        let heard_ms = quorum::reached_by(&mut contacts, membership.quorum());
        heard_ms.is_some_and(|heard_ms| {
            self.clock.now_ms - heard_ms <= self.config.timing.leader_lease_ms
        })
    }

    pub(crate) fn tick_leader(&mut self) {
        self.check_quorum_and_disk();
        self.tick_transfer();
        self.forget_removed_peers();
        let now_ms = self.clock.now_ms;
        let timing = self.config.timing.clone();
        let commit = self.commit;
        let Role::Leader(leader) = &mut self.role else { return };
        let all = now_ms >= leader.heartbeat_due_ms;
        if all {
            leader.heartbeat_due_ms = now_ms + timing.heartbeat_interval_ms;
            // Without writes there are no acknowledgements and no commits that would trigger these.
            // A learner may have caught up meanwhile.
            self.complete_members();
            self.promote_waiting();
            self.start_lease_round();
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let notify = now_ms.saturating_sub(leader.commit_rose_ms) >= timing.commit_notify_ms;
        let (last, membership) = (self.log.last().index, self.memberships.current_index());
        let targets: Vec<usize> = (0..leader.peers.len())
            .filter(|at| {
                let peer = &leader.peers[*at];
                (all && peer.needs_heartbeat(now_ms, &timing, last, membership))
                    || (notify && peer.commit_sent < commit.min(peer.matched))
            })
            .collect();
        for at in targets {
            self.heartbeat(at);
        }
    }

    /// Sends a heartbeat with the newest round to the peer at position `at`.
    pub(crate) fn heartbeat(&mut self, at: usize) {
        let lease_bits = self.lease_bits();
        let Role::Leader(leader) = &mut self.role else { return };
        let round = leader.reads.highest_round() | lease_bits;
        let peer = &mut leader.peers[at];
        // The peer commits no further than it has acknowledged.
        let commit = self.commit.min(peer.matched);
        let known = self.log.term_at(peer.matched);
        let matched = known.map_or(LogId::default(), |term| LogId { term, index: peer.matched });
        peer.commit_sent = peer.commit_sent.max(commit);
        if let Some(removal) = &mut peer.removal
            && commit >= removal.removed_at
        {
            removal.notified_ms.get_or_insert(self.clock.now_ms);
        }
        let to = peer.identity();
        let membership = self.memberships.current_index();
        peer.heartbeat_sent(self.clock.now_ms, membership);
        let (term, commit) = (self.hard.term, self.commit);
        self.send(&to, Message::Heartbeat { term, round, matched, commit, membership });
    }

    pub(crate) fn leader_deadline_ms(&self, leader: &LeaderState) -> u64 {
        if leader.peers.is_empty() {
            // A leader without peers sends no heartbeats and needs no timer.
            return u64::MAX;
        }
        let mut due_ms = leader.heartbeat_due_ms;
        if leader.peers.iter().any(|peer| peer.commit_sent < self.commit.min(peer.matched)) {
            due_ms = due_ms.min(leader.commit_rose_ms + self.config.timing.commit_notify_ms);
        }
        if let Some(transfer) = &leader.transfer {
            due_ms = due_ms.min(transfer.until_ms);
        }
        due_ms
    }

    pub(crate) fn peer_statuses(&self) -> Vec<PeerStatus> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let status = |peer: &PeerProgress| PeerStatus {
            id: peer.id.clone(),
            matched: peer.matched,
            matched_term: self.log.term_at(peer.matched).unwrap_or_default(),
            next: peer.next,
            state: match peer.state {
                PeerState::Probe { .. } => "probe",
                PeerState::Replicate => "replicate",
                PeerState::Snapshot => "snapshot",
            },
            contact_ms: peer.answers.contact_ms,
            in_flight_bytes: peer.window.bytes(),
        };
        leader.peers.iter().map(status).collect()
    }
}

impl PeerProgress {
    pub(crate) fn identity(&self) -> PeerIdentity {
        PeerIdentity { id: self.id.clone(), incarnation: self.incarnation }
    }
}

enum Next {
    Append { prev: LogId, entries: Vec<Entry> },
    Read(LogRead),
}

fn prev_of(next: Index, log: &RaftLog) -> Option<LogId> {
    let index = Index(next.0 - 1);
    log.term_at(index).map(|term| LogId { term, index })
}

/// Creates the next message for one peer, if one may be sent, and updates the peer's progress.
fn next_append(
    peer: &mut PeerProgress,
    log: &RaftLog,
    limits: &Limits,
    bandwidth: &BandwidthOptions,
    now_ms: u64,
    commit: Index,
    applied: Index,
) -> Option<Next> {
    let last = log.last().index;
    let probing = match peer.state {
        PeerState::Probe { sent: None } => true,
        PeerState::Replicate => false,
        PeerState::Probe { sent: Some(_) } | PeerState::Snapshot => return None,
    };
    let is_full = peer.window.bytes() >= limits.in_flight_bytes_max
        || (bandwidth.is_ordered && peer.window.len() >= APPENDS_MAX);
    if peer.reading || (!probing && (peer.next > last || is_full)) {
        return None;
    }
    let prefers_snapshot = probing && peer.prefers_snapshot(bandwidth);
    let Some(prev) = prev_of(peer.next, log).filter(|_| !prefers_snapshot) else {
        // The log no longer has the entry before `next`, or costs more than a snapshot.
        peer.state = PeerState::Snapshot;
        peer.bandwidth.had_snapshot = true;
        return None;
    };
    let fits_probe = || {
        peer.next >= log.first_in_memory() && log.bytes_between(prev.index, last) <= PROBE_BYTES_MAX
    };
    if peer.next > last || (probing && bandwidth.is_ordered && !fits_probe()) {
        peer.sent(prev.index, 0, now_ms);
        return Some(Next::Append { prev, entries: Vec::new() });
    }
    if peer.next < log.first_in_memory() {
        peer.reading = true;
        let range = LogRange { first: peer.next, last: Index(log.first_in_memory().0 - 1) };
        return Some(Next::Read(LogRead {
            peer: peer.id.clone(),
            range,
            bytes_max: limits.batch_bytes_max,
        }));
    }
    let through = log.last_within(peer.next, limits.batch_bytes_max);
    let entries: Vec<Entry> = log.range(peer.next, through).cloned().collect();
    if peer.is_too_small_for(&entries, applied) {
        peer.state = PeerState::Snapshot;
        return None;
    }
    let bytes = log.bytes_between(prev.index, through);
    peer.sent(through, bytes, now_ms);
    peer.commit_sent = peer.commit_sent.max(commit.min(through));
    Some(Next::Append { prev, entries })
}
