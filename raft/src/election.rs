//! Elections: pre-vote, vote, protection of a live leader, and stepping down.

use crate::config::TERM_MAX;
use crate::effects::Alarm;
use crate::membership::Membership;
use crate::message::Message;
use crate::quorum::Tally;
use crate::replica::{PeerIdentity, Replica, StepError};
use crate::role::{FollowerState, LeaderState, Role, Votes};
use crate::{EntryKind, Index, LogId, NodeId, Term};
use std::sync::Arc;

impl Replica {
    /// Starts an election now. Does nothing if this node leads, is not a voter, or if its disk
    /// hangs.
    pub fn campaign(&mut self) {
        if self.is_leader() || !self.may_campaign() {
            return;
        }
        // A single voter needs no pre-vote.
        let ask = !self.is_sole_voter() && !mutant!("no_pre_vote");
        if ask { self.become_pre_candidate() } else { self.become_candidate(false) }
    }

    /// Whether this node may start an election.
    ///
    /// It must be a voter of a configuration that is in force or may come into force again. So
    /// learners, non-voters, removed nodes and nodes without a cluster never start one. Neither
    /// does a node that could not save its own vote.
    ///
    /// A node whose own removal is not known to be committed still may. It can be the only node
    /// that can win: when two nodes are left and one of them holds the entry that removes a node,
    /// the other one has the shorter log and cannot win (thesis, section 4.2.2). Its own vote
    /// counts only in configurations in which it is a voter.
    pub(crate) fn may_campaign(&self) -> bool {
        self.is_voter_in_any_membership()
            && !self.disk_stalled()
            && self.hard.term < TERM_MAX
            && self.apply_progress.installing.is_none()
            && !self.apply_progress.distrusted
    }

    pub(crate) fn tick_follower(&mut self) {
        if self.clock.now_ms < self.clock.election_due_ms {
            return;
        }
        if self.clock.wait_for_votes(&self.config.timing) {
            return;
        }
        self.clock.reset_election(&self.config.timing);
        // Until the term and the vote are on disk, the last election has not even begun.
        let is_saved = self.wal_progress.hard_state_is_durable();
        if is_saved && self.may_campaign() {
            self.campaign();
            return;
        }
        if !is_saved && matches!(self.role, Role::Candidate(_)) {
            return;
        }
        if self.leader_is_pausing() {
            self.clock.election_due_ms =
                self.clock.election_due_ms.min(self.bandwidth.leader_due_ms);
            return;
        }
        if let Role::Follower(following) = &mut self.role {
            following.leader = None;
        } else {
            self.abandon_candidacy();
        }
        self.announce_address();
    }

    /// Sends a PreVote although this node may not start an election. The node is a member and hears
    /// no leader, so perhaps its address has changed and nobody knows the new one. The PreVote
    /// changes nothing at the voters, but tells them this node's address and the end of its log
    /// (see `contacts`).
    fn announce_address(&mut self) {
        let member = self.memberships.current().and_then(|m| m.get(&self.config.id));
        let is_member =
            member.is_some_and(|member| member.incarnation.matches(self.config.incarnation));
        if is_member && !self.disk_stalled() {
            let term = Term(self.hard.term.0 + 1).min(TERM_MAX);
            self.send_to_voters(&Message::PreVote { term, last: self.log.last() });
        }
    }

    /// Starts a pre-vote (thesis, section 9.6). The term rises only if a majority would vote for
    /// this node. So a node that returns from a network partition does not depose a working leader.
    fn become_pre_candidate(&mut self) {
        self.clock.reset_election(&self.config.timing);
        let mut poll = Votes::default();
        poll.record(&self.config.id, true);
        if let Role::Candidate(votes) = std::mem::replace(&mut self.role, Role::PreCandidate(poll))
        {
            self.overdue_votes = Some(votes);
        }
        let message = Message::PreVote { term: Term(self.hard.term.0 + 1), last: self.log.last() };
        self.send_to_voters(&message);
    }

    /// Raises the term and asks for votes (paper, section 5.2). `send` holds the requests back
    /// until the new term and vote are durable. Otherwise a candidate could forget its term in a
    /// crash and later collect old votes for a shorter log. For the same reason its own vote counts
    /// only when it is durable.
    pub(crate) fn become_candidate(&mut self, transfer: bool) {
        assert!(self.is_voter_in_any_membership(), "only voters stand for election");
        self.clock.reset_election(&self.config.timing);
        let term = Term(self.hard.term.0 + 1);
        let me = self.config.id.clone();
        self.set_hard_state(term, Some(me));
        self.role = Role::Candidate(Votes::default());
        self.overdue_votes = None;
        self.allow_for_promise();
        if mutant!("own_vote_before_sync") {
            self.on_hard_state_durable();
        }
        let message = Message::Vote { term, last: self.log.last(), transfer };
        self.send_to_voters(&message);
    }

    fn send_to_voters(&mut self, message: &Message) {
        let Some(membership) = self.memberships.current().map(Arc::clone) else { return };
        for member in membership.voters() {
            if member.id != self.config.id {
                let to = PeerIdentity { id: member.id.clone(), incarnation: member.incarnation };
                self.send(&to, message.clone());
            }
        }
    }

    /// The newest term and vote are on disk. Now a candidate's vote for itself counts.
    pub(crate) fn on_hard_state_durable(&mut self) {
        if let Role::Candidate(poll) = &mut self.role {
            poll.record(&self.config.id, true);
            self.count_votes();
        }
    }

    pub(crate) fn count_votes(&mut self) {
        let Some(membership) = self.memberships.current() else { return };
        let (tally, standing) = match &self.role {
            Role::PreCandidate(poll) => (poll.tally(membership), false),
            Role::Candidate(poll) => (poll.tally(membership), true),
            _ => return,
        };
        match (tally, standing) {
            (Tally::Open, _) => {}
            // The election timer keeps running; a later attempt may succeed.
            (Tally::Lost, _) => self.abandon_candidacy(),
            (Tally::Won, false) => self.become_candidate(false),
            // This node's own vote is not durable yet, so the requests have not been sent: a
            // correct peer cannot have answered. Wait for the disk.
            (Tally::Won, true)
                if !self.wal_progress.hard_state_is_durable()
                    && !mutant!("own_vote_before_sync") => {}
            // The last leader may still rely on this node (see `lease`).
            (Tally::Won, true) if self.promised_until_ms().is_some() => {}
            (Tally::Won, true) => self.become_leader(),
        }
    }

    /// Ends a candidacy. Votes that arrive later do not count, unless they are `overdue_votes`.
    pub(crate) fn abandon_candidacy(&mut self) {
        assert!(!self.is_leader(), "a leader steps down");
        self.role = Role::Follower(FollowerState::default());
    }

    fn become_leader(&mut self) {
        assert!(matches!(self.role, Role::Candidate(_)), "only a candidate becomes leader");
        assert!(self.hard.voted_for.as_ref() == Some(&self.config.id), "a leader voted for itself");
        assert!(
            self.wal_progress.hard_state_is_durable() || mutant!("own_vote_before_sync"),
            "a leader's vote for itself is on disk"
        );
        let last = self.log.last();
        self.role = Role::Leader(Box::new(LeaderState::new(last.index.next(), self.clock.now_ms)));
        self.sync_peers(last.index);
        // A leader learns the true commit index only by committing an entry of its own term
        // (thesis, section 6.4; paper, section 5.4.2).
        self.append_own(EntryKind::Noop, Vec::new().into());
    }

    /// Becomes a follower in `term`, of `leader` if it is known.
    pub(crate) fn become_follower(&mut self, term: Term, leader: Option<&PeerIdentity>) {
        self.overdue_votes = None;
        if term > self.hard.term {
            self.set_hard_state(term, None);
        } else if let (Role::Follower(following), Some(leader)) = (&self.role, leader)
            && following.leader.as_ref() == Some(&leader.id)
            && following.leader_incarnation == leader.incarnation
        {
            return;
        }
        self.fail_reads();
        let was_leader = self.is_leader();
        self.role = Role::Follower(FollowerState {
            leader: leader.map(|sender| sender.id.clone()),
            leader_incarnation: leader.map(|sender| sender.incarnation).unwrap_or_default(),
            ..FollowerState::default()
        });
        if was_leader {
            self.clock.reset_election(&self.config.timing);
        }
    }

    pub(crate) fn step_down(&mut self) {
        assert!(self.is_leader(), "only a leader steps down");
        self.become_follower(self.hard.term, None);
    }

    /// The transport has lost its connection from `peer`, so the process there has probably ended.
    /// If `peer` was the leader, this node no longer protects it and starts a pre-vote soon, not
    /// only after a full election timeout. A wrong report does no harm: the leader's next heartbeat
    /// restores everything, and a pre-vote finds no majority among nodes that still hear their
    /// leader. A promise to the leader (see `lease`) holds nevertheless.
    pub fn lost_contact(&mut self, peer: &NodeId) {
        self.interrupt_pause(peer);
        let Role::Follower(following) = &self.role else { return };
        if following.leader.as_ref() != Some(peer) {
            return;
        }
        let timing = &self.config.timing;
        self.clock.leader_heard_ms = self
            .clock
            .leader_heard_ms
            .min(self.clock.now_ms.saturating_sub(timing.election_timeout_ms));
        self.clock.hasten_election(timing);
        self.bandwidth.leader_due_ms = 0;
    }

    /// Whether this node has a live leader other than the `candidate`, and so refuses to vote
    /// (thesis, section 4.2.3). A leader always refuses; without a quorum it steps down by itself.
    pub(crate) fn protects_other_leader(&self, candidate: &PeerIdentity) -> bool {
        if mutant!("no_stickiness") {
            return false;
        }
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(following) => {
                let silent_ms = self.clock.now_ms - self.clock.leader_heard_ms;
                // A leader that asks for votes no longer leads.
                following.leader.as_ref().is_some_and(|leader| *leader != candidate.id)
                    && silent_ms < self.config.timing.election_timeout_ms
            }
            _ => false,
        }
    }

    /// Whether the candidate's log is at least as up to date as this one, first by term and then by
    /// index (paper, section 5.4.1).
    fn is_up_to_date(&self, last: LogId) -> bool {
        if mutant!("vote_compares_index_only") {
            return last.index >= self.log.last().index;
        }
        last >= self.log.last() || mutant!("vote_without_comparing_logs")
    }

    /// Compares the term of a message with this node's (paper, section 5.1). Returns the message if
    /// it is to be handled in the current term.
    pub(crate) fn check_term(
        &mut self,
        sender: &PeerIdentity,
        message: Message,
    ) -> Result<Option<Message>, StepError> {
        let term = message.term();
        match &message {
            // These do not carry the sender's current term, so they must not change this node's
            // term.
            Message::PreVote { .. } | Message::PreVoteReply { granted: true, .. } => {
                return Ok(Some(message));
            }
            Message::Vote { transfer: false, .. } if self.protects_other_leader(sender) => {
                return Ok(None);
            }
            _ => {}
        }
        if term > self.hard.term {
            if message.is_from_leader() {
                self.become_follower(term, Some(sender));
            } else if matches!(message, Message::Vote { .. }) || self.is_member(sender) {
                self.become_follower(term, None);
            } else {
                return Err(StepError::Stranger);
            }
            return Ok(Some(message));
        }
        let old_vote = mutant!("old_votes_counted") && matches!(message, Message::VoteReply { .. });
        if term == self.hard.term || old_vote {
            return Ok(Some(message));
        }
        match message {
            // Tells the sender of the newer term. It may be a deposed leader.
            Message::Append { .. } | Message::Heartbeat { .. } => {
                let none = Index(0);
                let reply = Message::HeartbeatReply {
                    term: self.hard.term,
                    round: 0,
                    accepted: none,
                    matched: none,
                };
                self.send(sender, reply);
            }
            Message::Vote { .. } => {
                let reply = Message::VoteReply { term: self.hard.term, granted: false };
                self.send(sender, reply);
            }
            _ => {}
        }
        Ok(None)
    }

    fn is_member(&self, sender: &PeerIdentity) -> bool {
        let member = self.memberships.current().and_then(|m| m.get(&sender.id));
        member.is_some_and(|m| m.incarnation.matches(sender.incarnation))
    }

    pub(crate) fn on_pre_vote(&mut self, sender: &PeerIdentity, term: Term, last: LogId) {
        self.interrupt_pause(&sender.id);
        // An answer that waits for the disk would be out of date, and depose the winner of the
        // election for which this node is saving its vote.
        let granted = term > self.hard.term
            && self.wal_progress.hard_state_is_durable()
            && self.is_up_to_date(last)
            && !self.protects_other_leader(sender);
        // A refusal carries this node's own term, so that a candidate with an old term learns the
        // new one.
        let term = if granted { term } else { self.hard.term };
        self.send(sender, Message::PreVoteReply { term, granted });
    }

    pub(crate) fn on_pre_vote_reply(
        &mut self,
        sender: &PeerIdentity,
        term: Term,
        granted: bool,
    ) -> Result<(), StepError> {
        self.check_voter(sender)?;
        let Role::PreCandidate(poll) = &mut self.role else { return Ok(()) };
        if !granted || term.0 == self.hard.term.0 + 1 {
            poll.record(&sender.id, granted);
            self.count_votes();
        }
        Ok(())
    }

    /// Handles RequestVote (paper, figure 2). Answers every candidate, member or not, and even if
    /// this node does not believe that it is a voter: the configuration that says so may not have
    /// arrived here yet (thesis, section 4.2.2).
    pub(crate) fn on_vote(&mut self, sender: &PeerIdentity, last: LogId) {
        let free = match &self.hard.voted_for {
            None => !self.is_leader() && self.leader().is_none(),
            Some(voted_for) => *voted_for == sender.id || mutant!("two_votes_in_a_term"),
        };
        let granted = free && self.is_up_to_date(last);
        if granted && mutant!("two_votes_in_a_term") && self.hard.voted_for.is_some() {
            self.clock.reset_election(&self.config.timing);
        } else if granted {
            self.set_hard_state(self.hard.term, Some(sender.id.clone()));
            if matches!(self.role, Role::PreCandidate(_)) {
                self.abandon_candidacy();
            }
            self.clock.reset_election(&self.config.timing);
        } else if matches!(self.role, Role::Candidate(_)) {
            self.clock.retry_split_vote(&self.config.timing);
        }
        // `send` holds either back until the term and the vote are on disk.
        match granted {
            true => self.send_vote(sender),
            false => self.send(sender, Message::VoteReply { term: self.hard.term, granted }),
        }
    }

    pub(crate) fn on_vote_reply(
        &mut self,
        sender: &PeerIdentity,
        granted: bool,
    ) -> Result<(), StepError> {
        self.check_voter(sender)?;
        if let Role::Candidate(poll) = &mut self.role {
            poll.record(&sender.id, granted);
            self.count_votes();
        } else if let Some(mut poll) = self.overdue_votes.take() {
            poll.record(&sender.id, granted);
            let wins = |it: &Arc<Membership>| poll.tally(it) == Tally::Won;
            if self.memberships.current().is_some_and(wins) && self.may_campaign() {
                self.role = Role::Candidate(poll);
                self.count_votes();
            } else {
                self.overdue_votes = Some(poll);
            }
        }
        Ok(())
    }

    fn check_voter(&self, sender: &PeerIdentity) -> Result<(), StepError> {
        let membership = self.memberships.current().ok_or(StepError::Stranger)?;
        if membership.is_voter(&sender.id, sender.incarnation) {
            Ok(())
        } else {
            Err(StepError::Stranger)
        }
    }

    /// The leader asks this node to take over (thesis, section 3.10): no timeout, no pre-vote.
    pub(crate) fn on_timeout_now(&mut self, sender: &PeerIdentity) -> Result<(), StepError> {
        self.hear_leader(sender)?;
        if self.may_campaign() {
            self.become_candidate(true);
        }
        Ok(())
    }

    /// Steps down if no quorum answers (check quorum; thesis, section 6.2), or if this node's own
    /// disk hangs while others work. Nobody else could notice the second case, because the
    /// heartbeats would go on.
    pub(crate) fn check_quorum_and_disk(&mut self) {
        if self.is_sole_voter() {
            // A single voter has no successor.
            return;
        }
        let stalled_ms = self.wal_progress.waiting_since_ms().filter(|_| self.disk_stalled());
        if let Role::Leader(leader) = &mut self.role
            && stalled_ms.is_some()
            && std::mem::replace(&mut leader.stalled_ms, stalled_ms) != stalled_ms
        {
            self.alarm(Alarm::DiskStalled);
        }
        if self.disk_holds_others_back() {
            self.nominate_successor(self.commit);
            self.step_down();
        } else if !self.quorum_is_active() && !mutant!("no_check_quorum") {
            // Perhaps this node cannot receive but the others still get its messages.
            self.nominate_successor(self.commit);
            self.step_down();
        }
    }
}
