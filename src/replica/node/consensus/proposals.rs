//! Decides when the leader appends client requests to the log. `hold` queues a proposal, and each
//! round of the consensus machine calls `propose_held`.
//!
//! While entries of this leader are on their way, new proposals wait for the next batch, as in
//! Nagle's algorithm (RFC 896). When the last of those entries is committed, they wait a little
//! longer, or until the clients that are being answered now have written again. Otherwise two
//! groups of clients would alternate for ever, each with half a batch. A batch of any size costs a
//! sync on each node, a message to each follower, and a wake-up of each thread on its way. Under
//! load that is most of the cost of a write. A client that writes alone never waits, and no client
//! waits longer than `GATHER_MAX`.
//!
//! Whether the disks have room for a proposal is decided in `space::admission`.

use super::{Consensus, Effects};
use crate::activity::{TEXT_WITHDRAWN, WriteRef};
use crate::node::handle::{ApplyDone, CROWDED_BYTES, NodeError};
use crate::node::leadership::Gate;
use crate::node::space::admission::{Backlog, Lack, Verdict, admit};
use crate::node::space::log_files::lack_of_log;
use crate::node::upgrade::RISING_WAIT_MAX;
use ferrolite_base::command::{Action, Command, Outcome, Repeat, Tag, codec};
use ferrolite_base::sys::machine::memory;
use ferrolite_base::telemetry::metrics;
use ferrolite_sql::changes::Delivery;
use raft::{Index, ProposeError, Replica};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Proposals that may wait here. More are refused. Each belongs to an open connection, so a node
/// never gets near this number.
const HELD_MAX: usize = 16_384;

/// The longest time between two batches. If the other nodes are far away, batches overlap.
const GATHER_MAX: Duration = Duration::from_millis(3);

/// After a batch is committed, the next one waits for this percentage of the time that the batch
/// took.
const RETURN_PERCENT: u32 = 70;

/// From this many entries on, the clients of a batch may write again together. A smaller batch
/// comes from one client that writes alone, or alternates with another.
const TOGETHER_MIN: usize = 2;

/// The longest wait for the write lock once the waiting writes use much of the memory budget. Other
/// proposals wait for that memory, and fail after `-raft-apply-timeout`.
pub const CROWDED_WAIT_MAX: Duration = Duration::from_secs(5);

/// If the disk is not measured, because reads hold all connections, writes go on at this interval.
const MEASURE_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Proposals {
    /// Proposals for the next batch, in order of arrival.
    held: VecDeque<Held>,
    behind_lock: BehindLock,
    /// Writes that wait during a *window*: the time in which `commits` validates transactions.
    behind_window: VecDeque<Held>,
    batch: Option<Batch>,
    /// Until when the last round has decided to gather proposals. `None`: it did not wait.
    waits_until: Option<Instant>,
}

/// A proposal that has no position in the log yet.
pub(super) struct Held {
    pub payload: Vec<u8>,
    pub done: ApplyDone,
    pub since: Instant,
    pub kind: Kind,
    /// Identifies the write in the list of activities. 0: it is not listed.
    pub label: u64,
    /// How long its client lets it wait for the write lock.
    pub wait_max: Option<Duration>,
}

/// The proposals that are not simply appended in their order of arrival.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Skip,
    Configure,
    Commit { is_concurrent: bool },
    Other,
}

impl Held {
    /// The label and the wait limit arrive in the bytes that `stamp` overwrites.
    pub(super) fn new(payload: Vec<u8>, done: ApplyDone, since: Instant) -> Held {
        let kind = match Tag::peek(&payload) {
            Some(Tag::Skip) if codec::skipped(&payload).is_some() => Kind::Skip,
            Some(Tag::Configure) => Kind::Configure,
            Some(Tag::Commit) => {
                Kind::Commit { is_concurrent: codec::is_concurrent_commit(&payload) }
            }
            _ => Kind::Other,
        };
        let (label, wait_max) = (codec::label(&payload), codec::wait_max(&payload));
        Held { payload, done, since, kind, label, wait_max }
    }
}

fn is_plain_barrier(payload: &[u8]) -> bool {
    Tag::peek(payload) == Some(Tag::Barrier) && codec::request_id(payload).is_none()
}

/// Why a proposal did not get into the log.
pub(super) enum Unproposed {
    /// The Raft core has no capacity now.
    NoCapacity(Held),
    /// The proposal has failed, and its client has been told.
    Refused,
}

/// Writes that wait for the write lock (`write_lock`).
#[derive(Default)]
struct BehindLock {
    writes: VecDeque<Held>,
    bytes: usize,
    /// The earliest deadline of these writes.
    until: Option<Instant>,
}

impl BehindLock {
    fn push(&mut self, held: Held, wait_max: Duration) {
        self.bytes += held.payload.len();
        let crowded = (self.bytes > CROWDED_BYTES).then_some(CROWDED_WAIT_MAX);
        let waits = held.wait_max.into_iter().chain(crowded);
        let until = held.since + waits.fold(wait_max, Duration::min);
        self.until = Some(self.until.map_or(until, |earlier| earlier.min(until)));
        self.writes.push_back(held);
    }
}

/// The batch that was proposed last.
struct Batch {
    last: Index,
    /// The number of entries whose clients are likely to write again at once.
    entries: usize,
    sent: Instant,
    /// Set when the batch is committed: the deadline for its clients to write again, and the number
    /// of held proposals at which all of them have.
    return_until: Option<(Instant, usize)>,
}

impl Batch {
    /// Until when new proposals wait behind this batch. `held` is their current number.
    fn holds_until(&mut self, commit: Index, held: usize, now: Instant) -> Instant {
        let latest = self.sent + GATHER_MAX;
        if commit < self.last {
            return latest;
        }
        let (until, all) = *self.return_until.get_or_insert_with(|| {
            let together = self.entries >= TOGETHER_MIN;
            let pause = now.saturating_duration_since(self.sent) * RETURN_PERCENT / 100;
            let until = if together { (now + pause).min(latest) } else { now };
            (until, held + self.entries)
        });
        if held < all { until } else { until.min(now) }
    }
}

impl Proposals {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// When the proposals need the next round. `gathers_until` is what
    /// [`Consensus::gathers_until`] says at the end of this one.
    ///
    /// The wait may have ended during the round. The next round is then due at once, because
    /// nothing else would wake the thread for the held proposals.
    pub(super) fn due_at(&self, gathers_until: Option<Instant>, now: Instant) -> Option<Instant> {
        let is_kept_back = self.waits_until.is_some() && !self.held.is_empty();
        gathers_until.or(is_kept_back.then_some(now))
    }

    /// When one of the writes that wait for the write lock cannot wait any longer.
    pub(super) fn needs_lock_at(&self) -> Option<Instant> {
        debug_assert_eq!(
            self.behind_lock.until.is_none(),
            self.behind_lock.writes.is_empty(),
            "no write waits for the lock without a deadline"
        );
        self.behind_lock.until
    }

    pub(super) fn release_blocked_writes(&mut self) {
        self.held.append(&mut self.behind_lock.writes);
        self.behind_lock.bytes = 0;
        self.behind_lock.until = None;
    }

    /// Requeues the writes that have waited for a validation, in front because they are older.
    pub(super) fn release_from_window(&mut self) {
        self.behind_window.drain(..).rev().for_each(|held| self.held.push_front(held));
    }

    fn len(&self) -> usize {
        self.held.len() + self.behind_lock.writes.len() + self.behind_window.len()
    }

    pub(super) fn refuse_all(&mut self, error: &NodeError, effects: &mut Effects) {
        self.release_from_window();
        for held in self.held.drain(..) {
            effects.respond(held.done, Err(error.clone()));
        }
    }
}

impl Consensus {
    /// Keeps a proposal until `propose_held` proposes it.
    pub(super) fn hold(&mut self, payload: Vec<u8>, done: ApplyDone) {
        if self.proposals.len() + self.commits.len() >= HELD_MAX {
            return self.effects.respond(done, Err(NodeError::EnqueueTimeout));
        }
        let leaving = self.write_lock.given_up_by(&payload);
        let Some(held) = self.reserve_from_cache(Held::new(payload, done, self.now.at)) else {
            return;
        };
        // A skip unblocks the applier, and a rising cluster awaits its settings.
        let goes_first = held.kind == Kind::Skip
            || (held.kind == Kind::Configure && self.state.upgrade.is_rising());
        let lock_id = codec::lock_id(&held.payload).or(leaving);
        let holds_lock = lock_id.is_some_and(|id| self.write_lock.is_of(id));
        if goes_first {
            self.proposals.held.push_front(held);
        } else if self.write_lock.is_taken() && !holds_lock && codec::is_write(&held.payload) {
            let wait_max = self.state.write_lock.times.lock().wait;
            self.proposals.behind_lock.push(held, wait_max);
        } else {
            self.proposals.held.push_back(held);
        }
        if let Some(id) = lock_id {
            self.release_write_lock(id);
        }
    }

    /// Cancels waiting writes on request. An earlier attempt of such a write may be in the log, so
    /// a barrier (an empty entry) with the same request id replaces it, to find that out.
    pub(super) fn withdraw_writes(&mut self) {
        let withdrawals = std::mem::take(&mut *self.state.write_lock.withdrawals.lock());
        for (name, cancelled) in withdrawals {
            let wait_max = self.state.write_lock.times.lock().wait;
            for held in std::mem::take(&mut self.proposals.behind_lock).writes {
                let request = codec::request_id(&held.payload);
                let is_meant = match &request {
                    Some(id) => WriteRef::Request(id.clone()).name() == name,
                    None => {
                        // The empty name means all cancelled writes that have no request id.
                        name.is_empty() && self.state.activity.is_unwanted(held.label)
                    }
                };
                if !is_meant {
                    self.proposals.behind_lock.push(held, wait_max);
                    continue;
                }
                let Held { done, since, .. } = held;
                let cancelled = cancelled.clone();
                let done: ApplyDone = Box::new(move |mut applied| {
                    if let Ok(entry) = &mut applied
                        && entry.outcome.repeat == Repeat::First
                    {
                        entry.outcome = Outcome::error(TEXT_WITHDRAWN, Repeat::First);
                        let _ = cancelled.try_send(());
                    }
                    done(applied);
                });
                let payload = Command::encode_unstamped(&Action::Barrier, request.as_ref());
                self.proposals.held.push_back(Held::new(payload, done, since));
            }
        }
    }

    /// The time until which proposals wait for the next batch; `None`: they need not wait.
    pub(super) fn gathers_until(&mut self) -> Option<Instant> {
        if !self.replica.is_leader() {
            return None;
        }
        let batch = self.proposals.batch.as_mut()?;
        let now = self.now.at;
        let until = batch.holds_until(self.replica.commit(), self.proposals.held.len(), now);
        (now < until).then_some(until)
    }

    /// Proposes validated transactions, then other writes, and then starts the next validation.
    pub(super) fn propose_held(&mut self) {
        self.read_measurement();
        self.finish_validation();
        self.propose_in_order();
        self.begin_validation();
        debug_assert!(
            self.commits.is_window_open() || self.proposals.behind_window.is_empty(),
            "writes wait only for a validation that is under way"
        );
    }

    /// Proposes held requests until one must wait, for example for disk space or log capacity.
    fn propose_in_order(&mut self) {
        let sent = self.now.at;
        // If validated transactions have begun a batch in this round, the held writes join it.
        let is_begun = self.proposals.batch.as_ref().is_some_and(|batch| batch.sent == sent);
        self.proposals.waits_until = self.gathers_until().filter(|_| !is_begun);
        let waiting = self.proposals.held.len() as u64;
        let is_rising = self.state.upgrade.is_rising() && self.replica.is_leader();
        let mut at = 0;
        while at < self.proposals.held.len() {
            let Held { payload, kind, since, .. } = &self.proposals.held[at];
            let is_urgent = matches!(kind, Kind::Skip | Kind::Configure);
            // An old entry may need a skip before the level can rise. Reads need barriers.
            if is_rising && !is_urgent && !is_plain_barrier(payload) {
                if sent < *since + RISING_WAIT_MAX {
                    at += 1;
                } else if let Some(late) = self.proposals.held.remove(at) {
                    self.effects.respond(late.done, Err(NodeError::EnqueueTimeout));
                }
                continue;
            }
            // Validation gathers concurrent transactions by itself.
            if self.proposals.waits_until.is_some()
                && *kind != (Kind::Commit { is_concurrent: true })
            {
                // This transaction has held the write lock, so no later commit may overtake it.
                if codec::lock_id(payload).is_some() {
                    break;
                }
                at += 1;
                continue;
            }
            let held = self.proposals.held.remove(at).expect("it is there");
            // While an entry that crashed this node is withheld from the applier, uncommitted and
            // unapplied entries pile up. Keep the capacity for the entry that skips it.
            let waits_for_skip = self.skips.is_waiting() && held.kind != Kind::Skip;
            if waits_for_skip || !is_urgent && !is_rising && !self.prepare_change_list() {
                self.proposals.held.insert(at, held);
                break;
            }
            if self.replica.is_leader() && !is_urgent {
                match self.verdict_on(&held.payload, waiting) {
                    // `stamp` sets the mark, because other entries may still get ahead of this one.
                    Verdict::Propose | Verdict::Mark => {}
                    Verdict::Wait => {
                        self.proposals.held.insert(at, held);
                        break;
                    }
                    Verdict::Refuse(lack) => {
                        let why = match lack {
                            Lack::OfDatabase => self.state.space.text_of_shortage(),
                            Lack::OfLog(needed) => lack_of_log(needed),
                        };
                        let request = codec::request_id(&held.payload);
                        let error = match request.is_some_and(|id| id.is_from_client()) {
                            true => NodeError::RetryToLookUp,
                            false => NodeError::NoSpace(why),
                        };
                        self.effects.respond(held.done, Err(error));
                        continue;
                    }
                }
            }
            if self.replica.is_leader() && matches!(held.kind, Kind::Commit { .. }) {
                self.take_commit(held);
            } else if self.replica.is_leader() && self.commits.holds_back(&held.payload) {
                self.proposals.behind_window.push_back(held);
            } else if let Err(Unproposed::NoCapacity(back)) = self.try_propose(held) {
                self.proposals.held.insert(at, back);
                break;
            }
        }
    }

    /// Asks whether the disks have room for one of so many `waiting` proposals.
    fn verdict_on(&mut self, payload: &[u8], waiting: u64) -> Verdict {
        let awaits_reports = codec::is_write(payload) && !self.knows_room();
        // A batch of this round saves the arithmetic of times.
        let is_late =
            |it: &Batch| it.sent != self.now.at && self.now.at >= it.sent + MEASURE_WAIT_MAX;
        let is_overdue = self.proposals.batch.as_ref().is_none_or(is_late);
        let backlog = Backlog { waiting, awaits_reports, is_overdue, ..self.backlog() };
        let measured = &self.log_space.measured;
        let verdict = admit(measured, &backlog, payload, || self.log_room_for(payload));
        let is_in_doubt = matches!(verdict, Verdict::Mark | Verdict::Wait) && !awaits_reports;
        if is_in_doubt && measured.at < backlog.last {
            self.state.space.poll_soon();
        }
        verdict
    }

    /// Appends the proposal to the log, and returns its index. A round's entries form one batch.
    pub(super) fn try_propose(&mut self, held: Held) -> Result<Index, Unproposed> {
        let Held { mut payload, done, since, kind, label, .. } = held;
        let now = self.now.at;
        if self.replica.is_leader() {
            self.stamp(&mut payload);
        }
        // A commit bypasses the capacity limit: its reads are stripped, so it could not be
        // validated again. It takes no more memory in the log than it would here.
        let is_commit = matches!(kind, Kind::Commit { .. });
        let entry = match is_commit {
            true => memory::into_shared(std::mem::take(&mut payload)),
            false => payload.as_slice().into(),
        };
        let propose = if is_commit { Replica::propose_reserved } else { Replica::propose };
        let is_of_client =
            Tag::peek(&entry).is_some_and(|it| it.has_sql() || it == Tag::LoadCommit);
        let mut gate = self.state.leadership.write_gate.lock();
        if is_of_client && gate.state == Gate::Closed {
            // The write is retried after this error, and succeeds if the quorum lives on.
            self.effects.respond(done, Err(NodeError::NotLeader));
            return Err(Unproposed::Refused);
        }
        let proposed = propose(&mut self.replica, Arc::clone(&entry));
        if is_of_client && let Ok(id) = proposed {
            gate.last_write = id;
        }
        drop(gate);
        match proposed {
            Ok(id) => {
                debug_assert!(!self.commits.holds_back(&entry), "no write overtakes a validation");
                metrics::WRITE_WAIT.took(now.saturating_duration_since(since));
                self.pending.push(id, done, now, &mut self.effects);
                if label != 0 {
                    self.state.activity.logged(label, id);
                }
                self.commits.note_proposal(id, &entry);
                self.charge(id.index, &entry);
                // The entry may write rowids that the leader has cached (`rowid_cache`).
                self.end_runs_for(&entry);
                let batch = self.proposals.batch.take().filter(|batch| batch.sent == now);
                // The client of a concurrent transaction does not write again at once.
                let returns =
                    !codec::is_reservation(&entry) && !codec::is_concurrent_commit(&entry);
                let entries = usize::from(returns) + batch.map_or(0, |batch| batch.entries);
                self.proposals.batch =
                    Some(Batch { last: id.index, entries, sent: now, return_until: None });
                return Ok(id.index);
            }
            Err(ProposeError::Busy) => {
                return Err(Unproposed::NoCapacity(Held { payload, done, ..held }));
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::Transferring { .. }) => {
                self.effects.respond(done, Err(NodeError::NotLeader))
            }
            Err(ProposeError::TooLarge { bytes_max }) => {
                let error =
                    NodeError::TooLarge { bytes: entry.len(), bytes_max: bytes_max as usize };
                self.effects.respond(done, Err(error));
            }
        }
        Err(Unproposed::Refused)
    }

    /// Writes the time and the random seed into a command. The seed also carries the mark.
    pub(super) fn stamp(&mut self, payload: &mut [u8]) {
        let time_us = self.clock.next_time(self.now.wall_us);
        let has_mark =
            codec::is_write(payload) && !self.log_space.measured.fits(&self.backlog(), payload);
        codec::stamp(payload, time_us, codec::marked_seed(self.clock.next_seed(), has_mark));
    }

    /// Whether the change stream is set up as the flags ask, so that it misses no write. If not,
    /// this proposes the setup, and the caller retries when more is applied.
    fn prepare_change_list(&mut self) -> bool {
        let list = &self.state.change_list;
        let (Some(wanted), Some(term_start)) = (list.wanted.get(), self.replica.term_start())
        else {
            return true;
        };
        if self.state.copy.quarantine.is_on() {
            return true;
        }
        let applied = self.replica.applied_index();
        // Unapplied entries of earlier leaders may turn the change stream on or off.
        if applied < term_start {
            return false;
        }
        let missing = match (*list.delivery.lock(), wanted.has_receiver) {
            (None, _) => Action::KeepChanges(wanted.limits),
            (Some(Delivery::Never), true) => Action::ChangesSent(applied),
            (Some(Delivery::Stopped(sent)), true) => Action::ChangesSent(sent),
            _ => return true,
        };
        if applied == self.replica.last().index {
            let mut payload = Command::encode_unstamped(&missing, None);
            self.stamp(&mut payload);
            // If it is refused, the next round tries again.
            let _ = self.replica.propose(payload.as_slice().into());
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_that_ends_before_the_thread_sleeps_does_not_keep_proposals_back() {
        let now = Instant::now();
        let held = Held::new(Vec::new(), Box::new(|_| {}), now);
        let mut proposals =
            Proposals { held: [held].into(), waits_until: Some(now), ..Proposals::default() };
        assert_eq!(proposals.due_at(None, now), Some(now));
        let later = now + GATHER_MAX;
        assert_eq!(proposals.due_at(Some(later), now), Some(later));
        proposals.waits_until = None;
        assert_eq!(proposals.due_at(None, now), None, "they wait for the applier, not for a time");
    }

    #[test]
    fn the_next_batch_waits_for_the_clients_of_the_one_before_and_never_long() {
        let sent = Instant::now();
        let after = |us: u64| sent + Duration::from_micros(us);
        let batch = |entries| Batch { last: Index(9), entries, sent, return_until: None };
        let mut group = batch(8);
        assert_eq!(
            group.holds_until(Index(8), 2, after(100)),
            sent + GATHER_MAX,
            "it is on its way"
        );
        assert_eq!(
            group.holds_until(Index(9), 2, after(1000)),
            after(1700),
            "its clients come back"
        );
        assert_eq!(
            group.holds_until(Index(9), 2, after(1500)),
            after(1700),
            "the time runs from the commit"
        );
        assert_eq!(group.holds_until(Index(9), 9, after(1600)), after(1700), "one is missing");
        assert_eq!(group.holds_until(Index(9), 10, after(1600)), after(1600), "all are back");
        assert_eq!(batch(8).holds_until(Index(9), 2, after(2900)), sent + GATHER_MAX);
        assert!(
            batch(8).holds_until(Index(9), 2, after(50_000)) < after(50_000),
            "a slow one is waited for no more"
        );
        assert_eq!(
            batch(1).holds_until(Index(9), 2, after(1000)),
            after(1000),
            "who writes alone never waits"
        );
    }
}
