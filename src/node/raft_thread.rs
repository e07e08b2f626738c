//! The raft thread: owns the [`Replica`], tells it everything that happens, and does what the
//! replica asks for.
//!
//! It never reads or writes a disk, and never blocks. Messages for peers go into the queues of
//! `net`, whose threads own the sockets. What a full inbox of the WAL thread or the applier does
//! not take waits in an outbox here. So every other thread may wait for this one.

use super::applier_thread::{ApplierInput, Committed};
use super::clock::EntryClock;
use super::handle::{
    AdminError, ApplyDone, ChangeDone, NodeError, ReadDone, SnapshotDone, TransferDone,
};
use super::inbox::{Inbox, Quiet};
use super::log_read::LogReadDone;
use super::outbox::Outbox;
use super::pending::Pending;
use super::raft_admin::Transferring;
use super::raft_commits::Commits;
use super::raft_peers::{ArrivedCopy, PeerNotes};
use super::raft_proposals::Proposals;
use super::raft_turns::Turns;
use super::replay::Replay;
use super::skips::Skips;
use super::space::Level;
use super::state::NodeState;
use super::wal_thread::{LOG_BYTES_KEPT, LOG_BYTES_KEPT_TIGHT, WalInput};
use crate::command::SqlError;
use raft::{
    Change, Effects, Entry, Envelope, Incarnation, Index, LogId, LogRange, NodeId, ReadToken,
    Replica, RoleChange, RoleKind, SnapshotMeta, Standing, Suffrage, Term,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};
use std::time::{Duration, Instant};

/// Inputs that may wait here. When the inbox is full, callers block for `-raft-apply-timeout`. The
/// WAL thread and the applier block too; that is safe, because this thread waits only for its
/// inbox.
pub const RAFT_INBOX_MAX: usize = 4096;

/// Inputs that one round takes before it carries out the effects. This bounds the size of one
/// append.
const ROUND_INPUTS_MAX: usize = 1024;

/// How long a node that has lost the leadership waits for the outcome of the entries that it had
/// proposed.
const OUTCOME_WAIT: Duration = Duration::from_secs(3);

/// How long the only voter waits at its start until the unacknowledged end of its log is applied.
const TAIL_WAIT_MAX: Duration = Duration::from_millis(500);

/// The longest sleep when the replica has no deadline of its own soon.
const SLEEP_MAX: Duration = Duration::from_secs(1);

pub enum RaftInput {
    Propose {
        payload: Vec<u8>,
        done: ApplyDone,
    },
    ReadIndex(ReadDone),
    /// A transaction asks for a turn, keeps it, or gives it back.
    TakeTurn(u64, ReadDone),
    RenewTurn(u64),
    EndTurn(u64),
    /// From the thread `validate`: whether each of the first transactions of its group commits.
    Validated(Vec<Result<(), SqlError>>),
    ChangeMembership {
        change: Change,
        done: ChangeDone,
    },
    Transfer {
        target: Option<NodeId>,
        done: TransferDone,
    },
    /// From a peer, with its address.
    Message(Envelope, Arc<str>),
    /// A node of this cluster has called from this address.
    HeardOf {
        id: NodeId,
        incarnation: Incarnation,
        address: Arc<str>,
    },
    /// From the network: another node told its commit index in an answer.
    HearCommit {
        term: Term,
        index: Index,
    },
    /// From the network: a peer's connection has ended.
    LostContact(NodeId),
    Snapshot {
        trailing: Option<u64>,
        done: SnapshotDone,
    },
    /// From the WAL thread: append `seq`, whose last entry is `last`, and all before it are on
    /// disk.
    Durable {
        seq: u64,
        last: LogId,
        log_bytes: u64,
    },
    /// Read entries that are applied, for a copy of the log elsewhere.
    ReadLog {
        range: LogRange,
        done: LogReadDone,
    },
    /// From the WAL thread: entries that were asked for.
    Entries(Vec<Entry>),
    /// From the WAL thread: entries for a peer that is behind.
    PeerEntries {
        peer: NodeId,
        entries: Vec<Entry>,
    },
    /// From the WAL thread: the log now starts after this entry.
    Purged {
        purged_to: LogId,
        log_bytes: u64,
    },
    /// From the applier: the database alone holds everything up to here, even after a power cut.
    DatabaseDurable {
        durable: LogId,
        trailing: Option<u64>,
    },
    /// From the applier: something was applied, and this thread waits for that.
    Applied,
    /// From a peer: it needs a copy of the database, even if the log would be enough.
    CopyWanted(NodeId),
    /// From a copy's thread: what it contains.
    CopyBegun {
        peer: NodeId,
        last: LogId,
    },
    /// From a copy's thread, at its end: the peer has taken the copy over, or the reason why not.
    CopyEnded {
        peer: NodeId,
        sent: Result<LogId, String>,
    },
    /// From a peer: a copy of its database.
    CopyArrived(Box<ArrivedCopy>),
    /// From the applier: the database is that copy now.
    CopyInstalled(SnapshotMeta),
    /// The database differs from the others.
    Distrust,
    /// Apply the entry that was withheld because it had ended this process.
    TryAgain,
    Stop,
}

impl RaftInput {
    /// Answers an input that this thread did not take.
    pub fn refuse(self, error: NodeError) {
        match self {
            RaftInput::Propose { done, .. } => done(Err(error)),
            RaftInput::ReadIndex(done) | RaftInput::TakeTurn(_, done) => done(Err(error)),
            RaftInput::ChangeMembership { done, .. } => {
                done(Err(AdminError::Failed(error.to_string())))
            }
            RaftInput::Transfer { done, .. } => done(Err(AdminError::Failed(error.to_string()))),
            RaftInput::Snapshot { done, .. } => done(Err(error)),
            RaftInput::CopyArrived(copy) => (copy.done)(Err(error.to_string())),
            _ => {}
        }
    }
}

/// Where the log on disk begins and how large it is, for `/status` and compaction.
pub struct LogBounds {
    pub purged_to: LogId,
    pub bytes: u64,
    /// The last entry that the database is known to hold durably.
    pub database_durable: LogId,
    /// Entries that are kept for slow followers although the database holds them durably.
    pub trailing_entries: u64,
    /// The last entry that was in the log at start: reads wait until it is applied.
    pub last_at_start: Index,
    /// At the start, the database held everything that this node had ever applied.
    pub is_whole: bool,
}

/// A read that waits for its index.
struct WaitingRead {
    token: ReadToken,
    done: ReadDone,
}

/// See the module.
pub struct RaftThread {
    pub(super) replica: Replica,
    inbox: Inbox<RaftInput>,
    pub(super) outbox: Outbox,
    pub(super) state: Arc<NodeState>,
    pub(super) clock: EntryClock,
    pub(super) log: LogBounds,
    started: Instant,
    /// Who waits.
    pub(super) pending: Pending,
    pub(super) transferring: Option<Transferring>,
    pub(super) notes: PeerNotes,
    pub(super) proposals: Proposals,
    pub(super) turns: Turns,
    pub(super) commits: Commits,
    reads: VecDeque<WaitingRead>,
    read_token_last: u64,
    /// Keeps the order of what goes to the applier.
    replay: Replay,
    /// The last entry that the applier got before it was committed (`early`).
    pub(super) early_to: Index,
    pub(super) skips: Skips,
    caught_up: bool,
    /// The end of `TAIL_WAIT_MAX`, while the node waits.
    tail_until: Option<Instant>,
    /// Sequence numbers of the last append that was asked for, and of the last that was reported
    /// durable.
    append_last: u64,
    durable_last: u64,
}

impl RaftThread {
    pub fn new(
        replica: Replica,
        inbox: Inbox<RaftInput>,
        outbox: Outbox,
        state: Arc<NodeState>,
        clock: EntryClock,
        log: LogBounds,
        notes: PeerNotes,
    ) -> Self {
        RaftThread {
            replica,
            inbox,
            outbox,
            clock,
            log,
            started: state.facts.started.0,
            state,
            pending: Pending::default(),
            transferring: None,
            notes,
            proposals: Proposals::default(),
            turns: Turns::default(),
            commits: Commits::default(),
            reads: VecDeque::new(),
            read_token_last: 0,
            replay: Replay::default(),
            early_to: Index(0),
            skips: Skips::default(),
            caught_up: false,
            tail_until: None,
            append_last: 0,
            durable_last: 0,
        }
    }

    /// Sets the entries that must not be applied, as the log and the last process tell.
    pub fn set_skips(&mut self, skips: Skips) {
        self.skips = skips;
    }

    pub fn run(mut self) {
        self.replica.expect_ordered_appends();
        self.replica.tick(0);
        if self.state.copy.quarantine.is_on() {
            self.state.copy.pins.cancel();
            self.replica.distrust_state_machine();
        }
        self.carry_out();
        let mut wake = Instant::now();
        loop {
            let first = match self.inbox.recv_deadline(wake) {
                Ok(input) => Some(input),
                Err(Quiet::Timeout) => None,
                Err(Quiet::Disconnected) => return self.stop(),
            };
            self.replica.tick(self.now_ms());
            let mut next = first;
            let mut taken = 0;
            while let Some(input) = next.take() {
                if matches!(input, RaftInput::Stop) {
                    return self.stop();
                }
                self.take(input);
                taken += 1;
                if taken < ROUND_INPUTS_MAX {
                    next = self.inbox.try_recv();
                }
            }
            self.tell_applied();
            self.expire_turns();
            self.propose_held();
            self.carry_out();
            self.ask_for_applied();
            self.grant_turn();
            self.pending.expire(Instant::now());
            self.look_at_contacts();
            // Proposals that would have to wait here need not wake this thread. The end of its
            // sleep must come from the same look at the clock. Otherwise the pause could end
            // between two looks, and nothing would end the sleep.
            let look_at = self.look_at_proposals_at();
            let gathers = self.append_last > self.durable_last || look_at.is_some();
            self.inbox.set_busy(&self.state.raft.gathers, gathers);
            let sleep_end = Instant::now() + self.sleep();
            let wakes =
                [look_at, self.tail_until, self.turns.look_at(), self.proposals.needs_lock_at()];
            wake = wakes.into_iter().flatten().fold(sleep_end, Instant::min);
        }
    }

    /// The applied index may be higher than the index handed over: a copy of the database has just
    /// been taken over, and the replica does not know it yet.
    fn tell_applied(&mut self) {
        let applied = self.state.applier.applied.get().min(self.replica.handed_over());
        self.replica.applied(applied);
    }

    /// If something waits until more is applied, the applier must wake this thread. Otherwise it
    /// does not.
    fn ask_for_applied(&mut self) {
        let blocked = !self.proposals.is_empty() && self.gathers_until(Instant::now()).is_none();
        let waits = blocked
            || self.commits.waits_for_applied()
            || self.tail_until.is_some()
            || !self.outbox.is_empty()
            || self.replay.waits_for_applied()
            || self.replica.waits_for_applied();
        self.state.signals.wants_applied.store(waits, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        // The applier may have applied something before it saw the flag. So look once more.
        if waits && self.state.applier.applied.get() > self.replica.applied_index() {
            self.tell_applied();
            self.propose_held();
            self.carry_out();
        }
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// How long the replica has nothing to do.
    fn sleep(&self) -> Duration {
        let left_ms = self.replica.next_deadline_ms().saturating_sub(self.now_ms());
        Duration::from_millis(left_ms.max(1)).min(SLEEP_MAX)
    }

    fn take(&mut self, input: RaftInput) {
        match input {
            RaftInput::Propose { payload, done } => self.hold(payload, done),
            RaftInput::ReadIndex(done) => self.read_index(done),
            RaftInput::TakeTurn(id, done) => self.ask_for_turn(id, done),
            RaftInput::RenewTurn(id) => self.turns.renew(id),
            RaftInput::EndTurn(id) => self.end_turn(id),
            RaftInput::Validated(verdicts) => self.commits.take_verdicts(verdicts),
            RaftInput::ChangeMembership { change, done } => self.change_membership(change, done),
            RaftInput::Transfer { target, done } => self.transfer(target, done),
            RaftInput::Message(envelope, address) => self.message(envelope, &address),
            RaftInput::HeardOf { id, incarnation, address } => {
                self.replica.heard_of(&id, incarnation, &address)
            }
            RaftInput::HearCommit { term, index } => self.replica.hear_commit(term, index),
            RaftInput::LostContact(peer) => self.replica.lost_contact(&peer),
            RaftInput::Snapshot { trailing, done } => {
                self.send_applier(ApplierInput::Snapshot { trailing, done })
            }
            RaftInput::Durable { seq, last, log_bytes } => {
                self.log.bytes = log_bytes;
                self.durable_last = seq;
                self.replica.durable(seq, last);
            }
            RaftInput::ReadLog { range, done } => {
                self.outbox.send_wal(WalInput::ReadForArchive(range, done))
            }
            RaftInput::Entries(entries) => self.replay.took(entries, &mut self.outbox),
            RaftInput::PeerEntries { peer, entries } => self.peer_entries(&peer, entries),
            RaftInput::Purged { purged_to, log_bytes } => {
                self.log.bytes = log_bytes;
                self.log.purged_to = purged_to;
                self.replica.purged(purged_to);
            }
            RaftInput::DatabaseDurable { durable, trailing } => {
                self.database_durable(durable, trailing)
            }
            RaftInput::Applied => {}
            RaftInput::CopyWanted(peer) => self.want_copy(peer),
            RaftInput::CopyBegun { peer, last } => self.copy_begun(peer, last),
            RaftInput::CopyEnded { peer, sent } => self.copy_ended(peer, sent),
            RaftInput::CopyArrived(copy) => self.copy_arrived(*copy),
            RaftInput::CopyInstalled(meta) => {
                self.copy_installed(meta);
                // Do this before the acknowledgement: the peer may then ask where this log ends.
                self.publish();
            }
            RaftInput::Distrust => self.replica.distrust_state_machine(),
            RaftInput::TryAgain => self.skips.suspect(None),
            RaftInput::Stop => unreachable!("handled by the loop"),
        }
    }

    // ---- reads

    fn read_index(&mut self, done: ReadDone) {
        self.read_token_last += 1;
        let token = ReadToken(self.read_token_last);
        match self.replica.read_index(token) {
            Ok(()) => self.reads.push_back(WaitingRead { token, done }),
            Err(raft::ReadError::NotLeader { .. }) => done(Err(NodeError::NotLeader)),
            Err(raft::ReadError::Busy) => done(Err(NodeError::EnqueueTimeout)),
        }
    }

    /// Takes the waiting read of this token. Tokens come back nearly in order.
    fn take_read(&mut self, token: ReadToken) -> WaitingRead {
        let at = self
            .reads
            .iter()
            .position(|read| read.token == token)
            .expect("the replica answers only what was asked");
        self.reads.remove(at).expect("just found")
    }

    // ---- what the replica asks for

    fn carry_out(&mut self) {
        self.settle_skips();
        let mut effects = self.replica.take_effects();
        self.state.raft.term.store(self.replica.term().0, Ordering::Release);
        if let Some(append) = effects.append.take() {
            self.skips.appended(&append);
            self.append_last = append.seq;
            let early = self.early_entries(&append);
            self.outbox.send_wal(WalInput::Append(append));
            early.into_iter().for_each(|entries| self.send_applier(entries));
        }
        if let Some(range) = effects.committed_in_log {
            self.pending.pass(range.last);
            let first = range.first.max(self.early_to.next());
            if first <= range.last {
                self.replay.read_back(LogRange { first, ..range });
            }
        }
        self.hand_over(std::mem::take(&mut effects.committed));
        self.answer_reads(&effects);
        self.serve_peers(&mut effects);
        if let Some(change) = effects.role.take() {
            self.role_changed(&change);
        }
        if let Some(target) = effects.transfer_failed.take() {
            self.transfer_failed(&target);
        }
        self.check_caught_up();
        self.replay.go_on(self.replica.applied_index(), &mut self.outbox);
        self.outbox.flush();
        self.publish();
    }

    /// Looks for entries that must fail. Call it before anything is handed to the applier.
    fn settle_skips(&mut self) {
        for entry in self.skips.decided(self.replica.commit(), self.replica.handed_over()) {
            self.send_applier(ApplierInput::Skip(entry));
        }
        self.replica.withhold_from(self.skips.withheld_from());
        if !self.skips.is_waiting() && self.state.copy.suspect.lock().is_some() {
            *self.state.copy.suspect.lock() = None;
        }
    }

    fn hand_over(&mut self, committed: Vec<Entry>) {
        if committed.is_empty() {
            return;
        }
        self.notes.backlog.add(&committed);
        let (pending, since) = (&mut self.pending, Instant::now());
        let with_waiters = committed.into_iter().map(|entry| {
            let done = pending.take(entry.id, since);
            Committed { entry, done, since }
        });
        let new: Vec<_> = with_waiters.filter(|it| it.entry.id.index > self.early_to).collect();
        if !new.is_empty() {
            self.send_applier(ApplierInput::Committed(new));
        }
    }

    fn answer_reads(&mut self, effects: &Effects) {
        for (token, index) in &effects.readable {
            (self.take_read(*token).done)(Ok(self.readable(*index)));
        }
        for token in &effects.failed_reads {
            (self.take_read(*token).done)(Err(NodeError::NotLeader));
        }
    }

    fn role_changed(&mut self, change: &RoleChange) {
        let leads = change.role == RoleKind::Leader;
        if leads {
            let id = self.replica.id();
            log::info!(target: "store", "this node (ID={id}, addr={}) is now Leader", self.address_of(id));
            // At the start, a node that is alone lacks nothing; see `check_caught_up`.
            let lacks_nothing = !self.caught_up && self.log.is_whole && self.is_sole_voter();
            let term_start = self.replica.term_start().filter(|_| !lacks_nothing);
            let leads_from = term_start.unwrap_or_default();
            self.state.raft.leads_from.store(leads_from.0, Ordering::Release);
        } else if self.state.raft.is_leader.load(Ordering::Acquire) {
            // The next leader may still commit the entries. So wait a while for the outcome.
            self.pending.give_until(Instant::now() + OUTCOME_WAIT);
        }
        self.settle_transfer(change);
        self.show_leader();
        self.state.raft.is_leader.store(leads, Ordering::Release);
    }

    /// The address of a node; empty if it is not known.
    pub(super) fn address_of(&self, id: &NodeId) -> String {
        self.replica.address_of(id).map_or_else(String::new, |address| address.to_string())
    }

    // ---- the way to the applier

    pub(super) fn send_applier(&mut self, input: ApplierInput) {
        self.replay.send(input, &mut self.outbox);
    }

    /// Once the log that was there at the start is with the applier, reads do not show the past any
    /// more.
    fn check_caught_up(&mut self) {
        if self.caught_up {
            return;
        }
        // Another leader may have removed entries that were never committed.
        let goal = self.log.last_at_start.min(self.replica.last().index);
        let settled = match self.replica.is_leader() {
            true => self.replica.commit() > self.log.last_at_start,
            false => {
                self.replica.leader().is_some()
                    && self.replica.commit() >= goal
                    && self.takes_part()
            }
        };
        let tail_until = self.tail_until.take();
        if settled && self.log.is_whole && self.is_sole_voter() {
            // No client has an answer to a write that is not applied here. So reads need not wait
            // until the rest of the log is applied, which may take minutes. They wait a moment
            // nevertheless: a client without an answer looks for its write, and repeats it if it
            // does not find it.
            let until = tail_until.unwrap_or_else(|| Instant::now() + TAIL_WAIT_MAX);
            if self.state.applier.applied.get() < goal && Instant::now() < until {
                self.tail_until = Some(until);
                return;
            }
            self.caught_up = true;
            self.state.applier.caught_up.store(true, Ordering::Release);
        } else if settled && self.replica.handed_over() >= goal {
            self.caught_up = true;
            self.send_applier(ApplierInput::CaughtUp);
        }
    }

    fn is_sole_voter(&self) -> bool {
        self.replica.is_leader()
            && self.replica.membership().is_some_and(|(_, m)| m.voters().count() == 1)
    }

    /// Whether the leader counts this node as a full member, not as one that still catches up.
    fn takes_part(&self) -> bool {
        matches!(self.replica.standing(), Standing::Member(Suffrage::Voter | Suffrage::NonVoter))
    }

    // ---- compaction

    fn database_durable(&mut self, durable: LogId, trailing: Option<u64>) {
        self.log.database_durable = durable;
        // The replica must know what is applied before the WAL thread drops it.
        self.tell_applied();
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
            let bytes_kept = match self.state.space.level() {
                Level::Ample => LOG_BYTES_KEPT,
                _ => LOG_BYTES_KEPT_TIGHT,
            };
            self.outbox.send_wal(WalInput::Purge { kept_from, needless, archived, bytes_kept });
        }
    }

    // ---- what others may see

    fn publish(&self) {
        let replica = &self.replica;
        let mut status = self.state.raft.status.lock();
        status.state = if self.notes.is_retired() { "Shutdown" } else { role_name(replica.role()) };
        status.term = replica.term().0;
        let last = replica.last();
        status.last_log_index = last.index.0;
        status.last_log_term = last.term.0;
        status.commit_index = replica.commit().0;
        status.last_snapshot_index = self.log.database_durable.index.0;
        status.last_snapshot_term = self.log.database_durable.term.0;
        status.log_bytes = self.log.bytes;
        if let Some((index, membership)) = replica.membership() {
            let own = membership.get(replica.id());
            let voters = membership.voters().count() as u64;
            status.voter = own.is_some_and(|m| m.suffrage == Suffrage::Voter);
            status.configuration_index = index.0;
            status.num_peers = if status.voter { voters - 1 } else { 0 };
        }
    }

    fn stop(mut self) {
        // Others may have these entries, and will apply them.
        self.pending.fail_all(&NodeError::LeadershipLost);
        self.refuse_turns(&NodeError::Stopped);
        self.commits.refuse_all(&NodeError::Stopped);
        self.proposals.refuse_all(&NodeError::Stopped);
        if let Some(waiting) = self.transferring.take() {
            (waiting.done)(Err(AdminError::Unknown));
        }
        for read in self.reads.drain(..) {
            (read.done)(Err(NodeError::Stopped));
        }
        // Drop the inbox first. Otherwise the other threads could wait for room in it while this
        // one waits for room in theirs.
        while let Some(input) = self.inbox.try_recv() {
            input.refuse(NodeError::Stopped);
        }
        drop(self.inbox);
        self.replay.refuse(&NodeError::Stopped);
        self.outbox.close();
    }
}

/// The words that clients of `/status` expect (spec: `store.raft.state`).
fn role_name(role: RoleKind) -> &'static str {
    match role {
        RoleKind::Leader => "Leader",
        RoleKind::Follower => "Follower",
        RoleKind::PreCandidate | RoleKind::Candidate => "Candidate",
    }
}
