//! One replica: a state machine without IO.
//!
//! Inputs are method calls, outputs are the values in [`Effects`]; the thread that owns the replica
//! carries them out. There is no IO, clock, random source or thread here. The time is what the last
//! `tick` said, and random numbers come from `Config::seed`. The same inputs in the same order give
//! the same outputs.
//!
//! The owner's loop does this: `tick(now)`, then any number of inputs (`step`, `propose`,
//! `durable`, ...), then `take_effects()`. Several inputs before one `take_effects` form a batch:
//! all their proposals go to each peer in one message and to disk in one append.
//!
//! The other methods are in files by topic: `election`, `follower`, `replication`, `reads`,
//! `lease`, `transfer`, `change`, `snapshot`, `contacts`, `bandwidth`, `slow_disk`.

use crate::apply_progress::ApplyProgress;
use crate::bandwidth::BandwidthOptions;
use crate::clock::Clock;
use crate::config::{Config, ConfigError, INDEX_MAX, Incarnation, TERM_MAX};
use crate::contacts::Contacts;
use crate::effects::{Alarm, Append, Effects, LogRange, RoleChange, RoleKind};
use crate::lease::Promises;
use crate::log::{RaftLog, entry_bytes};
use crate::membership::{Membership, MembershipError, MembershipHistory};
use crate::message::{Envelope, Message};
use crate::role::{FollowerState, Role, Votes};
use crate::wal_progress::WalProgress;
use crate::{Entry, EntryKind, HardState, Index, LogId, NodeId, Term};
use std::sync::Arc;

/// How many messages may wait for the disk. Beyond that the oldest are dropped, as a network might
/// do.
const HELD_MESSAGES_MAX: usize = 1024;

/// The state that a restart found on disk. `RecoveredState::default()` is a node that never ran.
#[derive(Clone, Debug, Default)]
pub struct RecoveredState {
    /// The saved term and vote.
    pub hard_state: HardState,
    /// The entry before the first one in the log; `LogId::default()` if the log starts at index 1.
    pub purged_to: LogId,
    /// The last entry of the log; equal to `purged_to` if the log is empty.
    pub last: LogId,
    /// The first entry of each term in the log, in order.
    pub terms: Vec<LogId>,
    /// The last entry that the state machine has applied, as it reports itself.
    pub applied: LogId,
    /// The state machine is a snapshot from a peer and has applied nothing since. Only then may the
    /// log end before `applied` or contradict it: it was not reset yet.
    pub applied_is_snapshot: bool,
    /// Configurations by rising index: the one in force at `applied`, and all that the log holds
    /// after it.
    pub memberships: Vec<(Index, Membership)>,
    /// The newest entries of the log. The caller may pass any number of them, also none. They need
    /// not be read again later.
    pub entries: Vec<Entry>,
}

impl RecoveredState {
    /// Adds one entry of the log to `terms` and `memberships`. Call it for all entries in order.
    /// `purged_to`, `applied` and the membership at `applied` must be set before.
    ///
    /// # Errors
    /// The payload of a membership entry is not valid.
    pub fn scan(&mut self, entry: &Entry) -> Result<(), MembershipError> {
        if self.terms.last().is_none_or(|run| run.term < entry.id.term) {
            self.terms.push(entry.id);
        }
        let known = self.memberships.last().map_or(Index(0), |(index, _)| *index);
        if entry.kind == EntryKind::Membership && entry.id.index > known {
            self.memberships.push((entry.id.index, Membership::decode(&entry.payload)?));
        }
        Ok(())
    }
}

/// Why a replica refuses to start: the state on disk is not consistent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    /// The settings are not valid.
    #[error("configuration: {0}")]
    Config(ConfigError),
    /// The configurations are not valid.
    #[error("membership: {0}")]
    Membership(MembershipError),
    /// The description of the log contradicts itself.
    #[error("log: {0}")]
    Log(&'static str),
    /// The log holds an entry of a later term than the saved one. So the saved term and vote were
    /// lost.
    #[error("the log holds term {log} but the saved term is {hard_state}")]
    TermLost {
        /// The saved term.
        hard_state: Term,
        /// The highest term in the log or the state machine.
        log: Term,
    },
    /// The log starts after the last applied entry, so entries in between are missing.
    #[error("the log begins after index {purged_to} but the database has applied only {applied}")]
    Gap {
        /// The last applied entry.
        applied: Index,
        /// The entry before the first one in the log.
        purged_to: Index,
    },
    /// The state machine has applied an entry that is not in the log: the log has lost its end. A
    /// vote that is based on such a log could undo acknowledged writes.
    #[error("the database has applied {applied} but the log ends at {last}")]
    LogLostEntries {
        /// The last applied entry.
        applied: LogId,
        /// The last entry of the log.
        last: LogId,
    },
}

/// Why a proposal was refused. Nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This node does not lead.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// `Limits::uncommitted_bytes_max` is reached; try again later.
    Busy,
    /// A leadership transfer is running.
    Transferring {
        /// The node that should lead next.
        to: NodeId,
    },
    /// The payload is larger than `Limits::entry_bytes_max`.
    TooLarge {
        /// That limit.
        bytes_max: u64,
    },
}

/// Why a message was ignored. The replica is not harmed. The transport may log it or disconnect the
/// peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepError {
    /// The message is for another node, or this node sent it to itself.
    Misdirected,
    /// The message is for an earlier incarnation of this node. This node does not know what that
    /// one promised.
    OtherIncarnation,
    /// An answer from a node or incarnation that is not a member.
    Stranger,
    /// Contents that a correct peer never sends.
    Malformed(&'static str),
}

/// Why `bootstrap` refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootstrapError {
    /// The node already has a log, a vote or a configuration.
    NotPristine,
    /// This node (in this incarnation) is not a voter of the given configuration.
    NotVoter,
}

/// The state of a replica, for status pages and tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The current role.
    pub role: RoleKind,
    /// The current term and vote.
    pub hard_state: HardState,
    /// The leader of the current term, if it is known.
    pub leader: Option<NodeId>,
    /// The last entry of the log, durable or not.
    pub last: LogId,
    /// The entry before the first one in the log.
    pub purged_to: LogId,
    /// The log is on disk up to this index.
    pub durable: Index,
    /// The commit index.
    pub commit: Index,
    /// Entries up to this index were given to the state machine.
    pub handed_over: Index,
    /// The state machine has applied entries up to this index.
    pub applied: Index,
    /// The configuration in force.
    pub membership: Option<Arc<Membership>>,
    /// The index of its entry.
    pub membership_index: Index,
    /// Bytes of the log entries that are in memory.
    pub tail_bytes: u64,
    /// The leader's view of its peers. Empty if this node does not lead.
    pub peers: Vec<PeerStatus>,
}

/// The leader's view of one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The peer.
    pub id: NodeId,
    /// Its log durably equals the leader's up to this index (matchIndex).
    pub matched: Index,
    /// The term of the entry at `matched`; 0 if that entry is no longer in the log.
    pub matched_term: Term,
    /// The next entry to send (nextIndex).
    pub next: Index,
    /// "probe", "replicate" or "snapshot"; see `progress`.
    pub state: &'static str,
    /// When it last answered, in milliseconds of the caller's clock.
    pub contact_ms: u64,
    /// Bytes that were sent and not acknowledged yet.
    pub in_flight_bytes: u64,
}

/// One member of a Raft cluster.
///
/// Invariant: `applied <= handed_over <= min(commit, durable)`, where an installed snapshot counts
/// as durable. All of these only rise, except `durable`.
#[derive(Debug)]
pub struct Replica {
    pub(crate) config: Config,
    pub(crate) hard: HardState,
    pub(crate) log: RaftLog,
    pub(crate) memberships: MembershipHistory,
    pub(crate) role: Role,
    /// The votes of this term so far, if this node's candidacy has timed out and no leader is
    /// known. Voters with slow disks may still elect it.
    pub(crate) overdue_votes: Option<Votes>,
    pub(crate) clock: Clock,
    pub(crate) promises: Promises,
    pub(crate) commit: Index,
    pub(crate) apply_progress: ApplyProgress,
    pub(crate) wal_progress: WalProgress,
    pub(crate) contacts: Contacts,
    pub(crate) bandwidth: BandwidthOptions,
    pub(crate) out: PendingEffects,
}

/// The effects for the next `take_effects`, and messages that wait for the disk.
#[derive(Debug, Default)]
pub(crate) struct PendingEffects {
    pub(crate) effects: Effects,
    held: Vec<Envelope>,
    role_reported: Option<RoleChange>,
}

impl Replica {
    /// Creates a follower from the state on disk. The first `tick` starts its timers.
    ///
    /// # Errors
    /// The state on disk is not consistent. The node must not serve anything from it.
    pub fn new(config: Config, recovered: RecoveredState) -> Result<Replica, RecoverError> {
        config.validate().map_err(RecoverError::Config)?;
        let found = recovered;
        let mut log =
            RaftLog::new(found.purged_to, found.last, found.terms).map_err(RecoverError::Log)?;
        log.load(found.entries).map_err(RecoverError::Log)?;
        if found.hard_state.term < found.last.term || found.hard_state.term < found.applied.term {
            let log = found.last.term.max(found.applied.term);
            return Err(RecoverError::TermLost { hard_state: found.hard_state.term, log });
        }
        let memberships =
            MembershipHistory::new(found.memberships).map_err(RecoverError::Membership)?;
        let mut wal_progress = WalProgress::new(log.last().index);
        let mut memberships = memberships;
        if found.applied_is_snapshot && !log.contains(found.applied) {
            // The process stopped after it installed a snapshot and before it reset the log. Finish
            // that now. The log's entries after the snapshot may contradict it, so they are
            // dropped.
            let (index, membership) = memberships
                .at(found.applied.index)
                .ok_or(RecoverError::Log("a snapshot without a membership"))?;
            let membership = Arc::clone(membership);
            memberships.reset(index, membership);
            log.reset(found.applied);
            wal_progress.reset(found.applied);
        }
        if found.applied.index < log.purged_to().index {
            return Err(RecoverError::Gap {
                applied: found.applied.index,
                purged_to: log.purged_to().index,
            });
        }
        if !log.contains(found.applied) {
            return Err(RecoverError::LogLostEntries { applied: found.applied, last: log.last() });
        }
        if memberships.current_index() > log.last().index {
            return Err(RecoverError::Log("a membership from beyond the end of the log"));
        }
        let applied = found.applied.index;
        let clock = Clock::new(&config);
        Ok(Replica {
            config,
            hard: found.hard_state,
            log,
            memberships,
            role: Role::Follower(FollowerState::default()),
            overdue_votes: None,
            clock,
            promises: Promises::default(),
            // Applied entries are committed. The leader tells what else is.
            commit: applied,
            apply_progress: ApplyProgress::new(applied),
            wal_progress,
            contacts: Contacts::new(),
            bandwidth: BandwidthOptions::default(),
            out: PendingEffects::default(),
        })
    }

    /// Makes an empty node the first member of a new cluster. Its log starts with `membership`, in
    /// term 1. Call this on one node only; the others get the configuration from its log.
    ///
    /// # Errors
    /// The node is not empty, or it is not a voter of `membership`.
    pub fn bootstrap(&mut self, membership: Membership) -> Result<LogId, BootstrapError> {
        // A crash during an earlier `bootstrap` can leave the term without the entry. Then
        // `bootstrap` may be repeated.
        let pristine = self.hard.term <= Term(1)
            && self.hard.voted_for.is_none()
            && self.log.last() == LogId::default()
            && self.memberships.current().is_none();
        if !pristine {
            return Err(BootstrapError::NotPristine);
        }
        if !membership.is_voter(&self.config.id, self.config.incarnation) {
            return Err(BootstrapError::NotVoter);
        }
        self.set_hard_state(Term(1), None);
        let id = LogId { term: Term(1), index: Index(1) };
        self.log.append(Entry { id, kind: EntryKind::Membership, payload: membership.encode() });
        self.memberships.push(id.index, Arc::new(membership));
        self.membership_changed();
        if self.clock.started {
            self.timers_start();
        }
        Ok(id)
    }

    /// Sets the time without acting on timeouts. A caller that may have been paused does this, then
    /// passes on the inputs that have waited, and only then calls `tick`. So its own delay does not
    /// count as the silence of its peers or its disk.
    pub fn set_time(&mut self, now_ms: u64) {
        self.clock.now_ms = self.clock.now_ms.max(now_ms);
    }

    /// Sets the time to `now_ms` of a monotonic clock, and acts on the timeouts that have passed. A
    /// lower value than before is ignored. Call it no later than `next_deadline_ms`, and call it or
    /// `set_time` before other inputs.
    pub fn tick(&mut self, now_ms: u64) {
        self.set_time(now_ms);
        if !self.clock.started {
            self.clock.started = true;
            self.assume_promise();
            self.timers_start();
        }
        self.count_withheld_vote();
        match self.role {
            Role::Leader(_) => self.tick_leader(),
            _ => self.tick_follower(),
        }
        self.forget_non_members();
    }

    fn timers_start(&mut self) {
        self.clock.reset_election(&self.config.timing);
        // A single voter has nobody to wait for, so it leads at once.
        if self.is_sole_voter() {
            self.campaign();
        }
    }

    /// The latest time at which `tick` must be called again, in milliseconds.
    pub fn next_deadline_ms(&self) -> u64 {
        match &self.role {
            Role::Leader(leader) => self.leader_deadline_ms(leader),
            _ => self.clock.election_due_ms.min(self.withheld_vote_due_ms()),
        }
    }

    /// Handles a message from a peer.
    ///
    /// # Errors
    /// The message was ignored; the error says why.
    pub fn step(&mut self, envelope: Envelope) -> Result<(), StepError> {
        self.check_envelope(&envelope)?;
        let Envelope { from, from_incarnation, message, .. } = envelope;
        let sender = PeerIdentity { id: from, incarnation: from_incarnation };
        if let Message::Heartbeat { term, round, .. } = message {
            self.hear_release(term, round);
        }
        if let Some(message) = self.check_term(&sender, message)? {
            self.dispatch(&sender, message)?;
        }
        self.assert_invariants();
        Ok(())
    }

    fn check_envelope(&self, envelope: &Envelope) -> Result<(), StepError> {
        if envelope.to != self.config.id || envelope.from == self.config.id {
            return Err(StepError::Misdirected);
        }
        if !envelope.to_incarnation.matches(self.config.incarnation)
            || self.must_ignore_unknown_incarnation(envelope.to_incarnation)
        {
            return Err(StepError::OtherIncarnation);
        }
        if envelope.from_incarnation == Incarnation(0) {
            return Err(StepError::Malformed("a message without an incarnation"));
        }
        if envelope.message.term() > TERM_MAX {
            return Err(StepError::Malformed("the term is too high"));
        }
        let position = match &envelope.message {
            Message::PreVote { last, .. }
            | Message::Vote { last, .. }
            | Message::Moved { last, .. } => last.index,
            Message::Append { prev, commit, .. } => prev.index.max(*commit),
            Message::AppendReply { matched, .. } => *matched,
            Message::AppendReject { prev, hint, .. } => prev.index.max(hint.index),
            Message::Heartbeat { matched, commit, membership, .. } => {
                matched.index.max(*commit).max(*membership)
            }
            Message::HeartbeatReply { accepted, matched, .. } => (*accepted).max(*matched),
            Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::TimeoutNow { .. } => Index(0),
        };
        if position.0 > INDEX_MAX {
            return Err(StepError::Malformed("an index is too high"));
        }
        Ok(())
    }

    /// Whether a message to an unknown incarnation (0) must be ignored.
    ///
    /// A membership that an operator wrote by hand does not know the incarnations of its members.
    /// It was made from an existing log, so it means nodes that have a log. A node without any
    /// configuration has lost its data, with everything that it had promised, and must not vote or
    /// acknowledge in the name of that data. When such a node is added as a new member, messages
    /// carry its new incarnation.
    fn must_ignore_unknown_incarnation(&self, to: Incarnation) -> bool {
        to == Incarnation(0)
            && self.memberships.current().is_none()
            && !mutant!("emptied_node_answers")
    }

    fn dispatch(&mut self, sender: &PeerIdentity, message: Message) -> Result<(), StepError> {
        match message {
            Message::PreVote { term, last } => self.on_pre_vote(sender, term, last),
            Message::PreVoteReply { term, granted } => {
                self.on_pre_vote_reply(sender, term, granted)?
            }
            Message::Vote { last, .. } => self.on_vote(sender, last),
            Message::VoteReply { granted, .. } => self.on_vote_reply(sender, granted)?,
            Message::Append { prev, entries, commit, .. } => {
                self.on_append(sender, prev, entries, commit)?
            }
            Message::AppendReply { matched, .. } => self.on_append_reply(sender, matched, true)?,
            Message::AppendReject { prev, hint, .. } => {
                self.on_append_reject(sender, prev, hint)?
            }
            Message::Heartbeat { round, matched, commit, membership, .. } => {
                self.on_heartbeat(sender, round, matched, commit)?;
                self.on_leader_membership(membership);
            }
            Message::HeartbeatReply { round, accepted, matched, .. } => {
                // Heartbeats overtake Appends. Only the answer to a probe shows that no older
                // rejection is still to come.
                self.on_append_reply(sender, matched, !self.bandwidth.is_ordered)?;
                self.on_heartbeat_reply(sender, round, accepted)?;
            }
            Message::TimeoutNow { .. } => self.on_timeout_now(sender)?,
            Message::Moved { id, incarnation, last, address, .. } => {
                self.on_moved(id, incarnation, last, &address)
            }
        }
        Ok(())
    }

    /// Reports that all appends up to and including `seq` are on disk. `last` is `Append::last` of
    /// that append.
    ///
    /// # Panics
    /// There was no such append, or its last entry was another one. So the log does not hold what
    /// the replica believes.
    pub fn durable(&mut self, seq: u64, last: LogId) {
        let before = self.wal_progress.durable();
        let saving_since_ms = self.wal_progress.hard_state_since_ms();
        self.wal_progress.reported(seq, last);
        self.clock.synced_ms = self.clock.now_ms;
        assert!(self.wal_progress.durable() >= before, "what is durable stays durable");
        if self.wal_progress.hard_state_is_durable() {
            if let Some(since_ms) = saving_since_ms {
                self.clock.saved_vote(since_ms);
            }
            self.out.release_held();
            self.on_hard_state_durable();
        }
        // A leader's own log counts towards the commit index only when it is durable, like that of
        // a follower (thesis, section 10.2.1).
        self.advance_commit();
        self.assert_invariants();
    }

    /// Reports that the state machine has applied all entries up to `index`.
    ///
    /// # Panics
    /// The entry was never handed over, so it cannot be applied.
    pub fn applied(&mut self, index: Index) {
        self.apply_progress.apply(index);
        self.release_memory();
    }

    /// Returns everything that the inputs since the last call made necessary.
    pub fn take_effects(&mut self) -> Effects {
        match self.role {
            Role::Leader(_) => self.flush_leader(),
            _ => self.flush_follower(),
        }
        self.hand_over();
        self.issue_append();
        self.report_role();
        self.report_contacts();
        self.release_memory();
        self.assert_invariants();
        std::mem::take(&mut self.out.effects)
    }

    fn issue_append(&mut self) {
        let Some(issue) = self.wal_progress.issue(self.log.last(), self.clock.now_ms) else {
            return;
        };
        self.allow_for_append(issue.first);
        let last = self.log.last();
        let entries = if issue.first > last.index {
            Vec::new()
        } else {
            self.log.range(issue.first, last.index).cloned().collect()
        };
        assert!(self.out.effects.append.is_none(), "one append for each taking of effects");
        self.out.effects.append = Some(Append {
            seq: issue.seq,
            hard_state: issue.hard_state.then(|| self.hard.clone()),
            reset_to: issue.reset_to,
            truncate_after: issue.truncate_after,
            entries,
            last,
        });
    }

    /// Hands committed entries over to the state machine, but only those that are durable in this
    /// node's own log. So the state machine never has an entry that the log lacks after a restart.
    fn hand_over(&mut self) {
        let durable = if mutant!("applied_before_durable") {
            self.commit
        } else {
            self.wal_progress.durable()
        };
        self.apply_progress.log_reached(self.verified().min(durable));
        let goal = self.apply_progress.limit(self.commit.min(durable));
        let handed = self.apply_progress.handed_over;
        if self.apply_progress.installing.is_some()
            || self.apply_progress.distrusted
            || goal <= handed
        {
            return;
        }
        let in_memory = self.log.first_in_memory();
        let mut first = handed.next();
        if first < in_memory {
            let last = goal.min(Index(in_memory.0 - 1));
            self.out.effects.committed_in_log = Some(LogRange { first, last });
            self.apply_progress.hand_over_in_log(last);
            first = last.next();
        }
        if first > goal {
            return;
        }
        let capacity = self
            .config
            .limits
            .unapplied_bytes_max
            .saturating_sub(self.apply_progress.unapplied_bytes());
        if capacity == 0 {
            // The rest follows when the state machine has applied more.
            return;
        }
        let last = self.log.last_within(first, capacity).min(goal);
        for entry in self.log.range(first, last) {
            self.apply_progress.hand_over(entry.id.index, entry_bytes(entry));
            self.out.effects.committed.push(entry.clone());
        }
    }

    /// Holds back all entries from `first` on until this is called again. `None` releases them.
    /// Votes and replication do not depend on it.
    pub fn withhold_from(&mut self, first: Option<Index>) {
        self.apply_progress.withheld_from = first;
    }

    /// Drops durable entries from memory. Without peers, nobody asks again for entries that were
    /// handed over.
    fn release_memory(&mut self) {
        let durable = self.wal_progress.durable();
        let alone = self.memberships.current().is_none_or(|m| m.members().len() <= 1);
        if alone {
            self.log.release(durable.min(self.apply_progress.handed_over), 0);
        }
        // On a leader, a client may wait for the result of an entry that was not handed over yet.
        // If the entry were read back from the log, the result could not be matched to the client.
        // `propose` bounds how many bytes these entries have.
        let until =
            if self.is_leader() { durable.min(self.apply_progress.handed_over) } else { durable };
        self.log.release(until, self.config.limits.tail_bytes_max);
    }

    /// Reports that the log on disk has dropped its entries up to and including `to`.
    ///
    /// # Panics
    /// The state machine has not applied all of these entries.
    pub fn purged(&mut self, to: LogId) {
        assert!(to.index <= self.apply_progress.applied, "only what is applied may leave the log");
        self.log.purge(to);
    }

    pub(crate) fn set_hard_state(&mut self, term: Term, voted_for: Option<NodeId>) {
        assert!(term >= self.hard.term, "the term never falls (paper, figure 2)");
        assert!(
            term > self.hard.term
                || self.hard.voted_for.is_none()
                || self.hard.voted_for == voted_for,
            "a vote is never taken back in its term (paper, section 5.2)"
        );
        let changed = HardState { term, voted_for };
        if changed != self.hard {
            let term_forgotten = mutant!("term_not_persisted") && changed.voted_for.is_none();
            let vote_forgotten = mutant!("vote_not_persisted") && changed.term == self.hard.term;
            self.hard = changed;
            if !term_forgotten && !vote_forgotten {
                self.wal_progress.hard_state_changed();
            }
        }
    }

    /// Queues a message. While the term or vote is not durable, the message is held back: the
    /// receiver might act on something that a crash can still undo (thesis, section 3.8).
    pub(crate) fn send(&mut self, to: &PeerIdentity, message: Message) {
        let envelope = Envelope {
            from: self.config.id.clone(),
            from_incarnation: self.config.incarnation,
            to: to.id.clone(),
            to_incarnation: to.incarnation,
            message,
        };
        let durable = self.wal_progress.hard_state_is_durable();
        let early_vote =
            mutant!("vote_before_sync") && matches!(envelope.message, Message::VoteReply { .. });
        let early_call =
            mutant!("own_vote_before_sync") && matches!(envelope.message, Message::Vote { .. });
        self.out.push(envelope, durable || early_vote || early_call);
    }

    pub(crate) fn alarm(&mut self, alarm: Alarm) {
        self.out.effects.alarms.push(alarm);
    }

    pub(crate) fn membership_changed(&mut self) {
        self.contacts.changed();
        if let Some(roster) = self.roster() {
            self.out.effects.membership = Some(roster);
        }
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.memberships
            .current()
            .is_some_and(|m| m.is_voter(&self.config.id, self.config.incarnation))
    }

    /// Whether this node is a voter in the configuration in force, or in an older one that may come
    /// into force again.
    pub(crate) fn is_voter_in_any_membership(&self) -> bool {
        if mutant!("removed_leader_never_stands") {
            return self.is_voter();
        }
        if mutant!("learner_stands") {
            return self.memberships.any(|m| m.get(&self.config.id).is_some());
        }
        self.memberships.any(|m| m.is_voter(&self.config.id, self.config.incarnation))
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.memberships
            .current()
            .is_some_and(|m| m.is_sole_voter(&self.config.id, self.config.incarnation))
    }

    pub(crate) fn raise_commit(&mut self, index: Index) {
        assert!(
            index >= self.commit || mutant!("commit_goes_back"),
            "the commit index never falls (paper, figure 2)"
        );
        assert!(index <= self.log.last().index, "only what is in the log is committed");
        self.commit = index;
        if self.is_leader() {
            // A leader's log holds all committed entries.
            self.apply_progress.allowed = index;
        }
        self.memberships.committed(index);
    }

    /// The leader of the current term, if it is known.
    pub fn leader(&self) -> Option<&NodeId> {
        match &self.role {
            Role::Leader(_) => Some(&self.config.id),
            Role::Follower(following) => following.leader.as_ref(),
            _ => None,
        }
    }

    /// Whether this node leads the current term.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// The current term.
    pub fn term(&self) -> Term {
        self.hard.term
    }

    /// The commit index.
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The configuration in force, with the index of its entry.
    pub fn membership(&self) -> Option<(Index, &Arc<Membership>)> {
        self.memberships.current().map(|m| (self.memberships.current_index(), m))
    }

    /// A snapshot of the replica's state.
    pub fn status(&self) -> Status {
        Status {
            role: self.role.kind(),
            hard_state: self.hard.clone(),
            leader: self.leader().cloned(),
            last: self.log.last(),
            purged_to: self.log.purged_to(),
            durable: self.wal_progress.durable(),
            commit: self.commit,
            handed_over: self.apply_progress.handed_over,
            applied: self.apply_progress.applied,
            membership: self.memberships.current().cloned(),
            membership_index: self.memberships.current_index(),
            tail_bytes: self.log.bytes_in_memory(),
            peers: self.peer_statuses(),
        }
    }

    fn report_role(&mut self) {
        let now = RoleChange {
            term: self.hard.term,
            role: self.role.kind(),
            leader: self.leader().cloned(),
        };
        if self.out.role_reported.as_ref() != Some(&now) {
            self.out.role_reported = Some(now.clone());
            self.contacts.changed();
            self.out.effects.role = Some(now);
        }
    }

    /// Runs after every input, in release builds too.
    fn assert_invariants(&self) {
        let apply_progress = &self.apply_progress;
        assert!(
            apply_progress.applied <= apply_progress.handed_over,
            "only what was handed over is applied"
        );
        assert!(
            apply_progress.handed_over <= self.commit,
            "only committed entries are handed over (paper, section 5.3)"
        );
        let durable = self.wal_progress.durable().max(apply_progress.installed);
        let durable = if mutant!("applied_before_durable") { self.commit } else { durable };
        assert!(
            apply_progress.handed_over <= durable,
            "the state machine knows no more than the log"
        );
        assert!(self.commit <= self.log.last().index, "committed entries are in the log");
        assert!(
            self.wal_progress.durable() <= self.log.last().index,
            "durable entries are in the log"
        );
        assert!(
            self.log.purged_to().index <= apply_progress.applied,
            "only applied entries have left the log"
        );
        assert!(
            self.log.last().term <= self.hard.term,
            "no entry is from a later term than the current one"
        );
        if let Role::Leader(leader) = &self.role {
            assert!(
                self.hard.voted_for.as_ref() == Some(&self.config.id),
                "a leader voted for itself"
            );
            assert!(
                leader.term_start <= self.log.last().index,
                "a leader's log holds its first entry"
            );
        }
    }
}

impl PendingEffects {
    pub(crate) fn push(&mut self, envelope: Envelope, may_leave: bool) {
        if may_leave {
            self.effects.messages.push(envelope);
            return;
        }
        if self.held.len() == HELD_MESSAGES_MAX {
            self.held.remove(0);
        }
        self.held.push(envelope);
    }

    fn release_held(&mut self) {
        self.effects.messages.append(&mut self.held);
    }
}

/// The node at the other end of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerIdentity {
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
}
