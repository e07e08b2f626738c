//! A follower's side of replication: AppendEntries and heartbeats (Raft paper, figure 2 and section
//! 5.3).

use crate::effects::Alarm;
use crate::membership::Membership;
use crate::message::Message;
use crate::replica::{PeerIdentity, Replica, StepError};
use crate::role::Role;
use crate::{Entry, EntryKind, Index, LogId, Term};
use std::sync::Arc;

impl Replica {
    /// Follows the sender of a message that only the leader of the current term sends.
    pub(crate) fn hear_leader(&mut self, sender: &PeerIdentity) -> Result<(), StepError> {
        if self.is_leader() {
            // A term has at most one leader (paper, section 5.2), so some node has voted twice. A
            // message must never stop the process, but the operator must know.
            self.alarm(Alarm::TwoLeaders { term: self.hard.term, other: sender.id.clone() });
            return Err(StepError::Malformed("a second leader in one term"));
        }
        self.become_follower(self.hard.term, Some(sender));
        self.clock.heard_leader(&self.config.timing);
        let silence_max_ms =
            self.bandwidth.pause_ms.saturating_add(self.config.timing.election_timeout_ms);
        self.bandwidth.leader_due_ms = self.clock.now_ms.saturating_add(silence_max_ms);
        Ok(())
    }

    pub(crate) fn on_append(
        &mut self,
        sender: &PeerIdentity,
        prev: LogId,
        entries: Vec<Entry>,
        commit: Index,
    ) -> Result<(), StepError> {
        let memberships = self.check_entries(prev, &entries)?;
        self.hear_leader(sender)?;
        // The leader's log holds everything that is committed here (leader completeness, paper
        // section 5.4.3). So entries up to the commit index are not compared again. They may
        // already be gone from this log.
        if prev.index >= self.commit && !self.log.contains(prev) {
            let hint = self.log.last_not_above(LogId { term: prev.term, index: prev.index });
            self.send(sender, Message::AppendReject { term: self.hard.term, prev, hint });
            return Ok(());
        }
        let through = Index(prev.index.0 + entries.len() as u64);
        // Entries that agree with this leader's log, and committed entries, never change. A message
        // that contradicts them is not from a correct leader.
        let settled = self.commit.max(self.verified());
        let held = entries.iter().filter(|e| e.id.index >= self.log.purged_to().index);
        if held.take_while(|e| e.id.index <= settled).any(|e| !self.log.contains(e.id)) {
            return Err(StepError::Malformed("an entry contradicts a settled one"));
        }
        if self.tail_is_full() {
            // There is no memory for these entries. The leader sends them again.
            return Ok(());
        }
        if mutant!("append_cuts_what_matches")
            && prev.index >= self.commit
            && prev.index < self.log.last().index
        {
            self.truncate_after(prev.index);
        }
        self.take_entries(entries, memberships);
        // Everything that is committed agrees with the leader's log.
        let verified = through.max(self.commit);
        self.verified_through(verified, commit);
        if let Role::Follower(following) = &mut self.role {
            following.answer_owed = true;
        }
        Ok(())
    }

    /// Refuses entries whose indexes are not consecutive after `prev`, whose terms fall or exceed
    /// the leader's, or whose membership is not valid. Returns the decoded memberships.
    fn check_entries(
        &self,
        prev: LogId,
        entries: &[Entry],
    ) -> Result<Vec<(Index, Arc<Membership>)>, StepError> {
        let mut memberships = Vec::new();
        let mut before = prev;
        for entry in entries {
            if entry.id.index != before.index.next()
                || entry.id.term < before.term
                || entry.id.term > self.hard.term
            {
                return Err(StepError::Malformed("entries that do not follow each other"));
            }
            if entry.kind == EntryKind::Membership {
                let membership = Membership::decode(&entry.payload)
                    .map_err(|_| StepError::Malformed("a membership that cannot be read"))?;
                memberships.push((entry.id.index, Arc::new(membership)));
            }
            before = entry.id;
        }
        Ok(memberships)
    }

    pub(crate) fn verified(&self) -> Index {
        if let Role::Follower(following) = &self.role { following.verified } else { Index(0) }
    }

    fn tail_is_full(&self) -> bool {
        let waiting = self.log.bytes_between(self.wal_progress.durable(), self.log.last().index);
        let limits = &self.config.limits;
        waiting > limits.tail_bytes_max.max(limits.in_flight_bytes_max * 2)
    }

    /// Skips entries that the log already holds, and replaces only entries that really conflict. A
    /// late or repeated message must never remove newer entries that match (paper, figure 2,
    /// AppendEntries, rules 3 and 4).
    fn take_entries(&mut self, entries: Vec<Entry>, memberships: Vec<(Index, Arc<Membership>)>) {
        let mut memberships = memberships.into_iter().peekable();
        let mut changed = false;
        for entry in entries {
            let id = entry.id;
            let above = id.index > self.commit || mutant!("compacted_entry_is_a_conflict");
            let is_new = above && !self.log.contains(id);
            if is_new {
                if id.index <= self.log.last().index {
                    changed |= self.truncate_after(Index(id.index.0 - 1));
                }
                self.log.append(entry);
            }
            if let Some((_, membership)) = memberships.next_if(|(index, _)| *index == id.index)
                && is_new
            {
                self.memberships.push(id.index, membership);
                changed = true;
            }
        }
        if changed {
            self.membership_changed();
        }
    }

    /// Removes the entries after `index`. Returns whether an earlier configuration came into force
    /// again.
    fn truncate_after(&mut self, index: Index) -> bool {
        assert!(index >= self.commit, "committed entries are never removed (paper, section 5.4.3)");
        self.log.truncate_after(index);
        self.wal_progress.truncated_after(index);
        if let Role::Follower(following) = &mut self.role {
            assert!(
                following.verified <= index || mutant!("append_cuts_what_matches"),
                "what agreed with this leader is not removed for it"
            );
        }
        self.memberships.truncate_after(index)
    }

    /// This log equals the leader's up to `verified`, and the leader's commit index is `commit`.
    /// Entries up to both are committed here (paper, figure 2, AppendEntries, rule 5; the bound is
    /// what was really compared).
    fn verified_through(&mut self, verified: Index, commit: Index) {
        let Role::Follower(following) = &mut self.role else { return };
        following.verified = following.verified.max(verified);
        following.committed = following.committed.max(commit);
        self.apply_progress.commit_heard = self.apply_progress.commit_heard.max(commit);
        let unverified = mutant!("commit_of_unverified_entries");
        let committed = following.committed.min(if unverified {
            self.log.last().index
        } else {
            following.verified
        });
        if committed > self.commit || mutant!("commit_goes_back") {
            self.raise_commit(committed);
        }
    }

    /// Some node has said that everything up to `index` is committed, and its term was at most
    /// `term` then. Clients that wait for a commit are answered sooner, because this node need not
    /// wait for the leader's next message.
    ///
    /// Why this is safe: the leader's log holds all entries that were committed in terms up to its
    /// own (paper, section 5.4.3). Where this log agrees with the leader's, it holds the same
    /// entries. So the report counts up to there, now or when more of the log agrees. A report
    /// about a later term than this node's is ignored: the leader that this node follows may be
    /// deposed and may lack those entries.
    pub fn hear_commit(&mut self, term: Term, index: Index) {
        if term > self.hard.term && !mutant!("commit_heard_from_a_later_term") {
            return;
        }
        if let Role::Follower(following) = &self.role {
            self.verified_through(following.verified, index);
        }
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        sender: &PeerIdentity,
        round: u64,
        matched: LogId,
        commit: Index,
    ) -> Result<(), StepError> {
        self.hear_leader(sender)?;
        let round = self.promise(round);
        // This log may differ after the last entry that it has acknowledged.
        let commit = if mutant!("commit_of_unverified_entries") {
            commit
        } else {
            commit.min(matched.index)
        };
        // `matched` is what this node acknowledged earlier. If the log still holds it, the log is
        // verified up to there, also after a restart.
        if matched.index > self.commit && self.log.contains(matched) {
            self.verified_through(matched.index, commit);
        } else {
            self.verified_through(self.commit, commit);
        }
        let Role::Follower(following) = &self.role else { return Ok(()) };
        let accepted = following.verified;
        let matched = accepted.min(self.wal_progress.durable());
        let matched = if mutant!("acknowledged_before_sync") { accepted } else { matched };
        self.send(
            sender,
            Message::HeartbeatReply { term: self.hard.term, round, accepted, matched },
        );
        Ok(())
    }

    /// Acknowledges durable entries. One answer covers all Appends that one sync made durable.
    pub(crate) fn flush_follower(&mut self) {
        let durable = self.wal_progress.durable();
        let durable =
            if mutant!("acknowledged_before_sync") { self.log.last().index } else { durable };
        let Role::Follower(following) = &mut self.role else { return };
        let Some(leader) = following.leader.clone() else { return };
        let matched = following.verified.min(durable);
        let all = matched == following.verified;
        if matched > following.acknowledged || (following.answer_owed && all) {
            following.acknowledged = following.acknowledged.max(matched);
            following.answer_owed &= !all;
            let to = PeerIdentity { id: leader, incarnation: following.leader_incarnation };
            self.send(&to, Message::AppendReply { term: self.hard.term, matched });
        }
    }
}
