//! The consensus machine: wraps the Raft core ([`Replica`]) with batching, transactions and
//! snapshots, without clock, thread or socket. A *round* takes the time and the new inputs, and
//! leaves [`Effect`]s. `node::threads::raft_thread` drives it, in the server and in the simulator.
//!
//! It reads the progress of other threads from [`SharedState`], and publishes its own there before
//! any effect of the round is carried out.
//!
//! Begin with `input`, `effects` and [`Consensus::round`]. A write passes `proposals`, `pending`
//! and `dispatch`, which uses `replay`, `skips` and `decisions`. Reads use `reads` and `pauses`.
//! Transactions use `write_lock`, `commits` and `rowid_cache`. Followers are served by `peers`,
//! `lag` and `snapshots`. Who leads is steered by `admin`, `candidacy`, `fitness` and `blockage`.
//! `log_space` keeps the log within the disk, and `memory` decides about writes that need too much.

mod admin;
mod blockage;
mod candidacy;
mod commits;
mod decisions;
mod dispatch;
mod effects;
mod fitness;
mod input;
mod lag;
mod log_space;
mod memory;
mod pauses;
mod peers;
pub(crate) mod pending;
mod proposals;
mod reads;
pub(crate) mod replay;
mod rowid_cache;
mod skips;
mod snapshots;
#[cfg(test)]
mod tests;
mod write_lock;

pub(crate) use effects::{Effect, Effects, Wait};
pub(crate) use input::{Links, Now};
pub use input::{RaftInput, ReceivedSnapshot};
pub(crate) use proposals::CROWDED_WAIT_MAX;
pub(crate) use rowid_cache::RowidCache;
pub use skips::Skips;

use super::applier::ApplierInput;
use super::handle::{AdminError, NodeError, TransferDone};
use super::history::clock::EntryClock;
use super::state::shared::SharedState;
use super::threads::wal_thread::WalInput;
use ferrolite_base::sys::mutant::mutant;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::monitor::applying::Next;
use raft::{Index, LogId, NodeId, Replica, RoleChange, RoleKind, Suffrage};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long a node that has lost the leadership waits for the outcome of the entries that it had
/// proposed.
const OUTCOME_WAIT: Duration = Duration::from_secs(3);

/// The longest time between two rounds.
const SLEEP_MAX: Duration = Duration::from_secs(1);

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

pub(crate) struct Consensus {
    replica: Replica,
    state: Arc<SharedState>,
    now: Now,
    effects: Effects,
    clock: EntryClock,
    log: LogBounds,
    log_space: log_space::LogSpace,
    proposals: proposals::Proposals,
    pending: pending::Pending,
    reads: reads::Reads,
    write_lock: write_lock::WriteLock,
    commits: commits::Commits,
    peers: peers::Peers,
    pauses: pauses::Pauses,
    blockage: blockage::Blockage,
    fitness: fitness::FitnessRecord,
    snapshots: snapshots::Snapshots,
    /// The callback of the leadership transfer that this node has begun.
    transferring: Option<TransferDone>,
    /// Keeps the order of what goes to the applier.
    replay: replay::Replay,
    /// The last entry that the applier got before it was committed (`node::threads::early_apply`).
    early_to: LogId,
    /// The applied index at the start of the last round.
    applied_seen: Index,
    skips: Skips,
    caught_up: bool,
    /// At the last round, a quarantine kept the replica from applying and campaigning.
    was_fenced: bool,
    /// The last round in which the replica knew a leader.
    leader_known_at: Instant,
    /// Until when the only voter waits at its start for the end of its log to be applied.
    tail_until: Option<Instant>,
    /// Sequence numbers of the last append that was asked for, and of the last that was reported
    /// durable.
    append_last: u64,
    durable_last: u64,
}

impl Consensus {
    /// With `retires_when_removed`, a node that is removed from the cluster reports `Shutdown`.
    pub fn new(
        replica: Replica,
        state: Arc<SharedState>,
        clock: EntryClock,
        log: LogBounds,
        retires_when_removed: bool,
    ) -> Consensus {
        let started = state.facts.started.0;
        Consensus {
            replica,
            state,
            now: Now { at: started, boot: started, received: started, wall_us: 0 },
            effects: Effects::default(),
            clock,
            log,
            log_space: Default::default(),
            proposals: Default::default(),
            pending: Default::default(),
            reads: Default::default(),
            write_lock: Default::default(),
            commits: Default::default(),
            peers: peers::Peers::new(started, retires_when_removed),
            pauses: Default::default(),
            blockage: Default::default(),
            fitness: Default::default(),
            snapshots: snapshots::Snapshots::new(started),
            transferring: None,
            replay: Default::default(),
            early_to: LogId::default(),
            applied_seen: Index(0),
            skips: Skips::default(),
            caught_up: false,
            was_fenced: false,
            leader_known_at: started,
            tail_until: None,
            append_last: 0,
            durable_last: 0,
        }
    }

    /// Sets the entries that must not be applied, which startup found in the log and crash note.
    pub fn set_skips(&mut self, skips: Skips) {
        self.skips = skips;
    }

    /// Call it once, before the first round.
    pub fn start(&mut self, now: Now) {
        self.now = now;
        self.detect_pause();
        self.replica.expect_ordered_appends();
        self.replica.use_leases();
        self.replica.tick(0);
        if self.state.copy.quarantine.has_marker() {
            self.state.copy.pins.cancel();
        }
        self.follow_repair();
        self.follow_replica();
    }

    /// Handles the inputs and timeouts, proposes what is due, and returns when to run again.
    pub fn round(
        &mut self,
        now: Now,
        inputs: impl Iterator<Item = RaftInput>,
        links: &dyn Links,
    ) -> Wait {
        let term = self.replica.term();
        let commit = self.replica.commit();
        self.now = now;
        self.follow_repair();
        // Inputs come before timeouts: after a pause of this node, the responses that keep it the
        // leader are among them.
        match mutant!("timeouts_before_the_inbox") {
            false => self.replica.set_time(self.now_ms()),
            true => self.replica.tick(self.now_ms()),
        }
        self.set_lease_clocks();
        self.detect_pause();
        self.withdraw_writes();
        inputs.for_each(|input| self.take(input, links));
        self.tick();
        self.check_blockage(links);
        self.report_applied();
        self.reclaim();
        self.expire_write_lock();
        self.decide();
        self.propose_held();
        self.log_overdue_witness();
        self.follow_replica();
        self.grant_write_lock();
        self.pending.expire(now.at, &mut self.effects);
        self.poll_contacts(links);
        self.publish_witness();
        debug_assert!(self.replica.term() >= term, "the term never goes back");
        debug_assert!(self.replica.commit() >= commit, "what is committed stays committed");
        let wait = self.wait();
        self.expect_round(wait.until);
        wait
    }

    /// A replica that must apply nothing before its repair must not be elected.
    fn follow_repair(&mut self) {
        let quarantine = &self.state.copy.quarantine;
        let is_fenced =
            quarantine.is_fenced() || quarantine.is_held() && self.state.damage.is_halted();
        if is_fenced {
            self.replica.distrust_state_machine();
        } else if self.was_fenced {
            self.replica.trust_state_machine();
        }
        self.was_fenced = is_fenced;
    }

    /// What the driver must do. Call it after `start`, each round, and `stop`.
    pub fn effects(&mut self) -> impl Iterator<Item = Effect> {
        self.effects.drain()
    }

    /// Whether the applier has advanced since the last round.
    pub fn has_news_of_applier(&self) -> bool {
        let applied = self.state.applier.applied.get();
        applied != self.applied_seen
            || applied.min(self.replica.handed_over()) > self.replica.applied_index()
    }

    /// Takes the last inputs, proposes nothing more, and responds to everybody who still waits.
    pub fn stop(&mut self, inputs: impl Iterator<Item = RaftInput>, links: &dyn Links) {
        inputs.for_each(|input| self.take(input, links));
        self.state.rowid_cache.lock().end_all_runs();
        let stopped = NodeError::Stopped;
        self.state.applying.give_up(Index(u64::MAX));
        // Others may have these entries, and will apply them.
        self.pending.fail_all(&NodeError::LeadershipLost, &mut self.effects);
        self.refuse_write_lock(&stopped);
        self.commits.refuse_all(&stopped, &mut self.effects);
        self.proposals.refuse_all(&stopped, &mut self.effects);
        self.end_transfer(Err(AdminError::Unknown));
        self.reads.refuse_all(&stopped, &mut self.effects);
        self.replay.refuse(&stopped, &mut self.effects);
        debug_assert!(
            self.proposals.is_empty() && self.proposals.needs_lock_at().is_none(),
            "no proposal waits after the stop"
        );
    }

    fn wait(&mut self) -> Wait {
        let gathers_until = self.gathers_until();
        let propose_at = self.proposals.due_at(gathers_until, self.now.at);
        let left_ms = self.replica.next_deadline_ms().saturating_sub(self.now_ms());
        let tick_at = self.now.at + Duration::from_millis(left_ms.max(1)).min(SLEEP_MAX);
        let others = [
            propose_at,
            self.tail_until,
            self.write_lock.due_at(),
            self.holder_yields_at(),
            self.skips.decisions.due_at,
        ];
        Wait {
            until: others.into_iter().flatten().fold(tick_at, Instant::min),
            for_applied: (!self.proposals.is_empty() && gathers_until.is_none())
                || self.commits.waits_for_applied()
                || self.tail_until.is_some()
                || self.replay.waits_for_applied()
                || self.replica.waits_for_applied(),
            gathers: self.append_last > self.durable_last || propose_at.is_some(),
        }
    }

    /// Tells the Raft core what is applied, up to what it has handed over. The database is ahead of
    /// that when a snapshot has just been installed.
    fn report_applied(&mut self) {
        let before = std::mem::replace(&mut self.applied_seen, self.state.applier.applied.get());
        if self.applied_seen > before && self.replica.is_leader() {
            self.state.space.measure_ahead(self.applied_seen);
        }
        self.replica.applied(self.applied_seen.min(self.replica.handed_over()));
    }

    fn now_ms(&self) -> u64 {
        self.ms_of(self.now.at)
    }

    fn ms_of(&self, moment: Instant) -> u64 {
        moment.saturating_duration_since(self.state.facts.started.0).as_millis() as u64
    }

    fn take(&mut self, input: RaftInput, links: &dyn Links) {
        match input {
            RaftInput::Propose { payload, done } => self.hold(payload, done),
            RaftInput::ReadIndex(done) => _ = self.read_index(done),
            RaftInput::TakeTurn(id, done) => self.request_write_lock(id, done),
            RaftInput::RenewTurn(id) => self.write_lock.renew(id, false, self.now.at),
            RaftInput::HoldWriteLock(id) => self.write_lock.renew(id, true, self.now.at),
            RaftInput::EndTurn(id) => self.release_write_lock(id),
            RaftInput::Validated(verdicts) => self.commits.take_verdicts(verdicts),
            RaftInput::ChangeMembership { change, done } => self.change_membership(change, done),
            RaftInput::Transfer { target, done } => self.transfer(target, done),
            RaftInput::Message(envelope, address) => self.message(envelope, &address, links),
            RaftInput::HeardOf { id, incarnation, address } => {
                self.replica.heard_of(&id, incarnation, &address)
            }
            RaftInput::HearCommit { term, index } => self.replica.hear_commit(term, index),
            RaftInput::LostContact(peer) => self.replica.lost_contact(&peer),
            RaftInput::Snapshot { trailing, done } => {
                self.send_applier(ApplierInput::Snapshot { trailing, done })
            }
            RaftInput::Durable { seq, last, log_bytes } => {
                debug_assert!(seq >= self.durable_last, "syncs are reported in order");
                debug_assert!(seq <= self.append_last, "only what was appended becomes durable");
                self.state.alarms.clear(Alarm::DiskStalled, "");
                self.log.bytes = log_bytes;
                self.durable_last = seq;
                self.log_space.durable(seq);
                self.replica.durable(seq, last);
            }
            RaftInput::ReadLog { range, done } => {
                self.effects.push(Effect::Log(WalInput::ReadForArchive(range, done)))
            }
            RaftInput::Entries(entries) => {
                self.replay.took(entries, self.now.at, &mut self.effects)
            }
            RaftInput::PeerEntries { peer, entries } => self.send_read_back(peer, entries),
            RaftInput::Purged { purged_to, log_bytes } => {
                self.log.bytes = log_bytes;
                self.log.purged_to = purged_to;
                self.state.damage.log_kept_after.store(purged_to.index.0, Ordering::Release);
                self.replica.purged(purged_to);
                self.state.applying.purged(purged_to.index);
            }
            RaftInput::DatabaseDurable { durable, trailing } => {
                self.database_durable(durable, trailing)
            }
            RaftInput::Applied => {}
            RaftInput::CopyWanted(peer) => self.want_snapshot(peer),
            RaftInput::CopyBegun { peer, last } => self.transfer_begun(peer, last),
            RaftInput::CopyEnded { peer, sent } => self.transfer_ended(peer, sent),
            RaftInput::CopyArrived(snapshot) => self.snapshot_arrived(*snapshot),
            RaftInput::CopyInstalled(meta) => self.snapshot_installed(meta),
            RaftInput::Distrust => self.replica.distrust_state_machine(),
            RaftInput::TryAgain => self.skips.suspect(None),
            RaftInput::Stop => unreachable!("the driver calls `stop`"),
        }
    }

    /// Turns what the Raft core asks for into effects.
    fn follow_replica(&mut self) {
        self.settle_skips();
        let mut asked = self.replica.take_effects();
        self.state.raft.term.store(self.replica.term().0, Ordering::Release);
        self.log_space.end_round(asked.append.as_ref());
        if let Some(append) = asked.append.take() {
            self.append(append);
        }
        self.settle_decisions();
        self.hand_over(asked.committed_in_log, std::mem::take(&mut asked.committed));
        self.complete_reads(&asked);
        self.serve_peers(&mut asked);
        if let Some(change) = asked.role.take() {
            self.role_changed(&change);
        }
        self.publish_lease();
        if let Some(target) = asked.transfer_failed.take() {
            self.transfer_failed(&target);
        }
        self.check_caught_up();
        // Entries that the applier discards must not keep the snapshot behind them waiting.
        let discards = self.state.applying.next() == Next::Discard || self.state.damage.is_halted();
        let taken = if discards { Index(u64::MAX) } else { self.replica.applied_index() };
        self.replay.go_on(taken, &mut self.effects);
        self.publish();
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
            self.note_election();
            self.state.space.note_decline(0);
        } else if self.state.raft.is_leader.load(Ordering::Acquire) {
            // The next leader may still commit the entries. So wait a while for the outcome.
            self.pending.give_until(self.now.at + OUTCOME_WAIT);
            self.note_lost_leadership();
        }
        self.settle_transfer(change);
        self.publish_leader();
        self.state.raft.is_leader.store(leads, Ordering::Release);
    }

    /// The address of a node; empty if it is not known.
    fn address_of(&self, id: &NodeId) -> String {
        self.replica.address_of(id).map_or_else(String::new, |address| address.to_string())
    }

    fn publish(&self) {
        let replica = &self.replica;
        let mut status = self.state.raft.status.lock();
        status.state = if self.peers.is_retired() { "Shutdown" } else { role_name(replica.role()) };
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
}

/// The words that clients of `/status` expect (spec: `store.raft.state`).
fn role_name(role: RoleKind) -> &'static str {
    match role {
        RoleKind::Leader => "Leader",
        RoleKind::Follower => "Follower",
        RoleKind::PreCandidate | RoleKind::Candidate => "Candidate",
    }
}
