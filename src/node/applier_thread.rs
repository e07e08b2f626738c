//! The applier: owns the only SQLite connection that writes. It applies all committed entries that
//! wait in one transaction, publishes the index, and then answers the clients.
//!
//! It waits only for its inbox, the disk, the log's sync (`early`), and room in the inbox of the
//! raft thread. The only foreign code that it runs are short completions, which must return at
//! once.

use super::crash_note::CrashNote;
use super::database::Database;
use super::handle::{AppliedEntry, ApplyDone, NodeError, SnapshotDone};
use super::inbox::{Inbox, InboxSender, Quiet};
use super::quarantine::Hash;
use super::raft_peers::ArrivedCopy;
use super::raft_thread::RaftInput;
use super::space;
use super::spawn::{end_process, stop_for_full_disk, stop_for_temporary_files, stop_process};
use super::state::NodeState;
use super::verify;
use crate::command::{Action, Command, Level, Outcome, Settings};
use crate::db::{Fatal, HashSource, Incoming, Item, Readers, pace};
use crate::telemetry::metrics;
use crate::telemetry::vars;
use raft::{Entry, Index, LogId, Suffrage};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Inputs from the raft thread that may wait here. The raft thread keeps the rest and goes on.
pub const APPLIER_INBOX_MAX: usize = 64;

/// One SQLite transaction takes at most this many entries, and at most this many bytes. This limits
/// how long the first entry waits for the last.
pub(super) const BATCH_ENTRIES_MAX: usize = 1024;
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;

/// How long reads under way may go on when the database is to be replaced.
const READERS_GRACE: Duration = Duration::from_secs(1);

/// Entries that stay in the log after a load. The parts of the database are a megabyte each, so a
/// follower that is far behind gets a copy of the database sooner.
const TRAILING_LOADED: u64 = 64;

/// After so many applied bytes, the database is made durable at once, without waiting for the next
/// look.
const UNCOMPACTED_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// A committed entry, and the client that waits for it here.
pub struct Committed {
    pub entry: Entry,
    pub done: Option<ApplyDone>,
    /// When it was handed over.
    pub since: Instant,
}

pub enum ApplierInput {
    /// In log order, without gaps. Some are committed only once the gate opens (`early`).
    Committed(Vec<Committed>),
    /// The log that was there at start has been handed over.
    CaughtUp,
    /// This entry, which comes later, fails instead of being applied.
    Skip(LogId),
    /// Replace the database with a copy from a peer.
    Install(Box<ArrivedCopy>),
    Snapshot {
        trailing: Option<u64>,
        done: SnapshotDone,
    },
    Stop,
}

impl ApplierInput {
    /// Answers an input that this thread did not take.
    pub fn refuse(self, error: &NodeError) {
        match self {
            // The next start applies them.
            ApplierInput::Committed(entries) => {
                entries
                    .into_iter()
                    .filter_map(|c| c.done)
                    .for_each(|done| done(Err(NodeError::LeadershipLost)));
            }
            ApplierInput::Snapshot { done, .. } => done(Err(error.clone())),
            ApplierInput::Install(copy) => (copy.done)(Err(error.to_string())),
            ApplierInput::CaughtUp | ApplierInput::Skip(_) | ApplierInput::Stop => {}
        }
    }
}

/// When the database is made durable and the log before it is dropped (spec: `-raft-snap*`).
#[derive(Clone, Debug)]
pub struct CompactionPolicy {
    pub entries: u64,
    /// 0: this trigger is off.
    pub log_bytes: u64,
    pub interval: Duration,
}

/// See the module.
pub struct ApplierThread {
    writer: Database,
    readers: Arc<Readers>,
    inbox: Inbox<ApplierInput>,
    raft_tx: InboxSender<RaftInput>,
    state: Arc<NodeState>,
    policy: CompactionPolicy,
    /// The last entry whose result in the database survives a power cut.
    durable: LogId,
    bytes_since_durable: u64,
    /// These entries fail instead of being applied: the nodes have agreed on it, or the operator
    /// wants it.
    skips: Vec<LogId>,
    note: CrashNote,
}

impl ApplierThread {
    pub fn new(
        writer: Database,
        readers: Arc<Readers>,
        inbox: Inbox<ApplierInput>,
        raft_tx: InboxSender<RaftInput>,
        state: Arc<NodeState>,
        policy: CompactionPolicy,
        note: CrashNote,
    ) -> Self {
        let (durable, bytes_since_durable, skips) = (LogId::default(), 0, Vec::new());
        ApplierThread {
            writer,
            readers,
            inbox,
            raft_tx,
            state,
            policy,
            durable,
            bytes_since_durable,
            skips,
            note,
        }
    }

    /// The database is known to survive a power cut up to here.
    pub fn is_durable_to(&mut self, durable: LogId) {
        self.durable = durable;
    }

    /// This entry fails instead of being applied.
    pub fn skip(&mut self, entry: LogId) {
        self.skips.push(entry);
    }

    pub fn run(mut self) {
        let mut next_look = Instant::now() + self.policy.interval;
        let mut batch = Vec::new();
        loop {
            let first = match self.inbox.recv_deadline(next_look) {
                Ok(input) => Some(input),
                Err(Quiet::Timeout) => None,
                Err(Quiet::Disconnected) => return self.close(),
            };
            let mut next = first;
            while let Some(input) = next.take() {
                match input {
                    ApplierInput::Committed(entries) => {
                        batch.extend(entries);
                        if batch_is_full(&batch) {
                            self.apply(&mut batch);
                        }
                    }
                    other => {
                        // Order matters: what came before is applied first.
                        self.apply(&mut batch);
                        if self.handle(other) {
                            return self.close();
                        }
                    }
                }
                next = self.inbox.try_recv();
            }
            self.apply(&mut batch);
            // Do this even if there was no entry: the raft thread may wait for room in this inbox.
            self.tell_raft();
            if self.bytes_since_durable >= UNCOMPACTED_BYTES_MAX {
                self.make_durable(None);
            }
            if Instant::now() >= next_look {
                self.look();
                next_look = Instant::now() + self.policy.interval;
            }
        }
    }

    /// Handles what is not an entry; true when the thread must end.
    fn handle(&mut self, input: ApplierInput) -> bool {
        match input {
            ApplierInput::Committed(_) => unreachable!("handled by the caller"),
            ApplierInput::Skip(entry) => self.skip(entry),
            ApplierInput::Install(copy) => self.install(*copy),
            ApplierInput::CaughtUp => self.state.applier.caught_up.store(true, Ordering::Release),
            ApplierInput::Snapshot { trailing, done } => {
                let new = self.writer.applied().id.index > self.durable.index;
                if new {
                    self.make_durable(trailing);
                }
                done(Ok(new));
            }
            ApplierInput::Stop => return true,
        }
        false
    }

    /// Applies everything in `batch`, in transactions of bounded size, and answers.
    fn apply(&mut self, batch: &mut Vec<Committed>) {
        while !batch.is_empty() {
            let first = batch[0].entry.id;
            if self.skips.contains(&first) {
                self.skip_entry(batch.remove(0));
                continue;
            }
            let mut take = match self.note.is_careful(first.index) {
                true => {
                    self.state.added().gate.pass();
                    self.note.begin(first);
                    1
                }
                false => bounded_prefix(batch, &self.skips),
            };
            let mut items = Vec::with_capacity(take);
            let mut waiters = Vec::with_capacity(take);
            for (at, committed) in batch[..take].iter_mut().enumerate() {
                let item = Item::decode(&committed.entry).unwrap_or_else(|error| {
                    stop_process(
                        &format!("log entry {} cannot be read", committed.entry.id),
                        &error,
                    )
                });
                if at > 0 && item.may_exchange() {
                    take = at;
                    break;
                }
                self.bytes_since_durable += committed.entry.payload.len() as u64;
                let ends_batch = is_check(&item) || item.may_exchange();
                items.push((committed.entry.id, item));
                let since = committed.since;
                waiters.push(committed.done.take().map(|done| Waiter { done, since }));
                if ends_batch {
                    take = at + 1;
                    break;
                }
            }
            batch.drain(..take);
            let exchanged = match items.as_slice() {
                [(id, item)] if item.may_exchange() => self.exchange_for(*id, item, &mut waiters),
                _ => false,
            };
            if exchanged {
                continue;
            }
            if let Some(lack) = self.writer.lack_for(&items).map(str::to_owned) {
                self.take_copy_for(&lack);
            }
            match items.last() {
                Some((
                    _,
                    Item::Command(Command { action: Action::Verdict { index, hash }, .. }),
                )) => {
                    self.hear_verdict(*index, hash);
                }
                Some((_, Item::Command(Command { action: Action::Skip { entry }, .. }))) => {
                    self.hear_skip(*entry)
                }
                Some((_, Item::Command(Command { action: Action::Configure(settings), .. }))) => {
                    self.hear_settings(*settings, &items)
                }
                _ => {}
            }
            self.apply_items(&items, waiters);
            if let Some((id, Item::Command(Command { action: Action::Hash, .. }))) = items.last() {
                self.hash_copy(*id);
            }
        }
    }

    /// For the divergence check: hashes the database as it is after exactly this entry.
    fn hash_copy(&mut self, id: LogId) {
        self.state.copy.hashes.begin(id.index);
        let Some(pin) = self.state.copy.pins.take() else {
            return self.state.copy.hashes.end(id.index, None);
        };
        match HashSource::pin(self.writer.path()) {
            Ok(source) => {
                assert_eq!(source.applied(), id, "nobody else writes this database");
                verify::hash_in_background(source, pin, Arc::clone(&self.state));
            }
            // For example, there are no file descriptors left. Then this node has no hash in this
            // check.
            Err(fatal) => {
                self.state.copy.hashes.end(id.index, None);
                log::warn!(target: "store", "the database cannot be hashed at {id}: {fatal}");
            }
        }
    }

    /// Compares this node's hash with the majority's. Call it before the verdict is applied: if the
    /// process ends in between, it reads the verdict again.
    fn hear_verdict(&mut self, index: Index, hash: &Hash) {
        if self.state.copy.hashes.get(index).is_some_and(|own| own != *hash) {
            self.distrust(&format!("the database differs from the majority's at index {index}"));
        }
    }

    /// The cluster has let an earlier entry fail. Checks that it failed here too. Call it before
    /// the skip is applied, for the same reason.
    fn hear_skip(&mut self, entry: LogId) {
        match self.writer.has_skipped(entry) {
            Ok(true) => {}
            Ok(false) => self
                .distrust(&format!("entry {entry} was applied here, and the cluster let it fail")),
            Err(fatal) => self.stop(&fatal),
        }
    }

    /// At level 1 this node applies the log by its own `-fk`. If the cluster turns out to have the
    /// other value, the results may be wrong. Call it before the settings are applied.
    fn hear_settings(&self, agreed: Settings, batch: &[(LogId, Item)]) {
        let (own, raft) = (self.writer.settings(), &self.state.raft);
        let Settings { level, foreign_keys, .. } = agreed;
        log::info!(target: "store", "the cluster is at feature level {level}, with -fk={foreign_keys}");
        let has_data = self.writer.applied().changed > Index(0)
            || batch.iter().any(|(_, item)| item.has_sql());
        // The only voter could get a snapshot from nobody.
        let voters = raft.members.lock().iter().filter(|it| it.suffrage == Suffrage::Voter).count();
        let is_sole_voter =
            voters <= 1 && (raft.status.lock().voter || raft.is_leader.load(Ordering::Acquire));
        if own.level == Level::FIRST
            && own.foreign_keys != foreign_keys
            && has_data
            && !is_sole_voter
        {
            self.distrust("writes were applied here with another value of -fk than the cluster's");
        }
    }

    /// These entries need extensions of SQLite that this node does not have, for example earlier
    /// versions. Their result is in the leader's database.
    fn take_copy_for(&mut self, lack: &str) {
        if self.state.raft.members.lock().len() <= 1 {
            stop_process("the log cannot be applied", &lack);
        }
        self.distrust(lack);
        self.writer.ignore_lack();
    }

    fn show_setup(&self) {
        *self.state.applier.extensions.lock() = self.writer.extensions().clone();
        self.state.applier.extensions_changed.notify_all();
        self.state.added().upgrade.show(self.writer.settings());
    }

    fn distrust(&self, why: &str) {
        self.state.copy.quarantine.begin(why);
        // No other node may get a copy of this database, and its hashes are useless.
        self.state.copy.pins.cancel();
        let _ = self.raft_tx.send(RaftInput::Distrust);
    }

    /// Takes over a copy of the leader's database. Running reads finish first, new ones wait. If it
    /// fails in the middle, the process ends, and the next start finds either the old database or
    /// the new one.
    fn install(&mut self, copy: ArrivedCopy) {
        let ArrivedCopy { meta, incoming, done } = copy;
        let began = Instant::now();
        let applied = self.exchange(incoming);
        assert_eq!(applied, meta.last, "the copy is what was offered");
        self.state.copy.hashes.begin_at(applied.index);
        self.publish(applied);
        self.state.copy.taken_over.fetch_add(1, Ordering::Release);
        self.state.copy.quarantine.end();
        if let Some(lack) = self.writer.lack() {
            stop_process("the database of the cluster cannot be used", &lack);
        }
        log::info!(target: "store", "took over a copy of the leader's database up to {applied} in {:?}", began.elapsed());
        vars::store::NUM_RESTORES.add(1);
        let _ = self.raft_tx.send(RaftInput::CopyInstalled(meta));
        done(Ok(()));
    }

    /// Replaces the database with a loaded one, if this entry asks for it and all parts are there.
    /// `false`: apply the entry like any other.
    fn exchange_for(&mut self, id: LogId, item: &Item, waiters: &mut Vec<Option<Waiter>>) -> bool {
        let began = Instant::now();
        let incoming = match self.writer.take_load(id, item) {
            Ok(Some(incoming)) => incoming,
            Ok(None) => return false,
            Err(fatal) => self.stop(&fatal),
        };
        let applied = self.exchange(incoming);
        assert_eq!(applied, id, "the loaded database holds the entry that brought it");
        self.publish(applied);
        log::info!(target: "store", "the database was replaced by a loaded one at {applied} in {:?}", began.elapsed());
        let is_alone = self.state.raft.members.lock().len() <= 1;
        let trailing = (!is_alone).then_some(TRAILING_LOADED);
        let _ = self.raft_tx.send(RaftInput::DatabaseDurable { durable: applied, trailing });
        for waiter in waiters.drain(..).flatten() {
            waiter.answer(AppliedEntry { id, outcome: Outcome::default() }, None);
        }
        true
    }

    /// Replaces the database, and returns the last entry that the new one holds. Running reads
    /// finish first, new ones wait.
    fn exchange(&mut self, incoming: Incoming) -> LogId {
        self.state.copy.pins.clear();
        self.readers.hold(READERS_GRACE);
        if let Err(fatal) = self.writer.replace_with(incoming) {
            self.stop(&fatal);
        }
        self.readers.reopen();
        self.state.copy.pins.allow();
        self.show_skipped();
        self.show_setup();
        let applied = self.writer.applied().id;
        self.durable = applied;
        self.bytes_since_durable = 0;
        applied
    }

    fn skip_entry(&mut self, committed: Committed) {
        let Committed { entry, done, .. } = committed;
        self.state.added().gate.pass();
        self.skips.retain(|skip| *skip != entry.id);
        // The entry may not even be readable.
        let command = Command::decode(&entry.payload).ok();
        let outcome = match self.writer.skip(entry.id, command.as_ref()) {
            Ok(outcome) => outcome,
            Err(fatal) => self.stop(&fatal),
        };
        // The log does not hold an operator's decision, so a replay would execute the entry.
        if let Err(fatal) = self.writer.commit_full() {
            self.stop(&fatal);
        }
        log::warn!(
            target: "store",
            "entry {} was not applied but failed: it had ended the nodes that tried. If -skip-entry is set, do the same on \
             every node of the cluster, and leave the flag out from now on",
            entry.id
        );
        self.show_skipped();
        self.publish(entry.id);
        if let Some(done) = done {
            done(Ok(AppliedEntry { id: entry.id, outcome }));
        }
    }

    fn apply_items(&mut self, items: &[(LogId, Item)], waiters: Vec<Option<Waiter>>) {
        // A follower that catches up writes as fast as the disk allows. The Raft logs on the same
        // disk (its own, and those of other nodes on the machine) must get their turn in between:
        // if a log waits too long, the leader loses its leadership. Clients wait for the leader's
        // applier, so only followers pause.
        pace(!self.state.raft.is_leader.load(Ordering::Acquire));
        let started = Instant::now();
        let gate = &self.state.added().gate;
        let outcomes = match self.writer.apply_batch_when(items, &|| gate.pass()) {
            Ok(outcomes) => outcomes,
            Err(fatal) => self.stop(&fatal),
        };
        assert_eq!(outcomes.len(), items.len(), "an outcome for each entry");
        let (last, item) = items.last().expect("never called with nothing");
        let last = *last;
        if item.reconnects() {
            self.show_setup();
        }
        if let Some(index) = self.writer.take_deviation() {
            self.state.added().deviation.note(index);
        }
        self.publish(last);
        metrics::APPLY_ENTRIES.record(items.len() as u64);
        vars::store::FSM_APPLY_DURATION_US.set(started.elapsed().as_micros() as u64);
        let durable_at = gate.opened_at();
        for ((outcome, waiter), (id, _)) in outcomes.into_iter().zip(waiters).zip(items) {
            if let Some(waiter) = waiter {
                waiter.answer(AppliedEntry { id: *id, outcome }, durable_at);
            }
        }
        // Some file systems need room to overwrite, and a failure in the middle would stop reads.
        let has_room = || self.state.space.level() == space::Level::Ample;
        let squashed = self.writer.squash_wal(|| has_room() && self.note.may_set_back(last));
        let is_pinned = self.state.copy.pins.is_any();
        if let Err(fatal) = squashed.and_then(|()| self.writer.tidy_up(is_pinned)) {
            self.stop(&fatal);
        }
    }

    fn show_skipped(&self) {
        match self.writer.skipped() {
            Ok(skipped) => *self.state.applier.skipped.lock() = skipped,
            Err(fatal) => self.stop(&fatal),
        }
    }

    fn publish(&self, last: LogId) {
        let state = &self.state;
        let now = self.writer.applied();
        state.applier.last_entry_time_us.store(now.time_us, Ordering::Relaxed);
        state.applier.changed_index.store(now.changed.0, Ordering::Relaxed);
        state.applier.last_vacuum_us.store(now.vacuum_us, Ordering::Relaxed);
        state.applier.last_optimize_us.store(now.optimize_us, Ordering::Relaxed);
        state.applier.created_us.store(now.created_us, Ordering::Relaxed);
        state.applier.applied_time_us.store(now_us(), Ordering::Relaxed);
        state.applier.applied_term.store(last.term.0, Ordering::Relaxed);
        *state.added().change_list.delivery.lock() = self.writer.delivery();
        *state.added().key_retention.lock() = self.writer.key_retention();
        state.applier.applied.publish(last.index);
        self.tell_raft();
    }

    /// Wakes the raft thread if it waits for what this thread has done.
    fn tell_raft(&self) {
        if self.state.signals.wants_applied.swap(false, Ordering::SeqCst) {
            let _ = self.raft_tx.send(RaftInput::Applied);
        }
    }

    /// Makes the database durable if one of the two triggers says so.
    fn look(&mut self) {
        let entries = self.writer.applied().id.index.0 - self.durable.index.0;
        let by_entries = entries >= self.policy.entries;
        let by_bytes =
            self.policy.log_bytes > 0 && self.bytes_since_durable >= self.policy.log_bytes;
        if entries > 0 && (by_entries || by_bytes) {
            self.make_durable(None);
        }
    }

    /// Commits with a sync, so that the database alone holds everything applied. Then the log
    /// before it can be dropped.
    fn make_durable(&mut self, trailing: Option<u64>) {
        let started = Instant::now();
        match self.writer.commit_full() {
            Ok(durable) => {
                self.durable = durable;
                self.bytes_since_durable = 0;
                *self.state.added().database_size.lock() =
                    (durable.index, super::lag::database_bytes(self.writer.path()));
                vars::store::NUM_SNAPSHOTS.add(1);
                vars::store::SNAPSHOT_CREATE_DURATION.set(started.elapsed().as_millis() as u64);
                let _ = self.raft_tx.send(RaftInput::DatabaseDurable { durable, trailing });
            }
            Err(fatal) => self.stop(&fatal),
        }
    }

    fn close(mut self) {
        if self.writer.applied().id.index > self.durable.index
            && let Err(fatal) = self.writer.commit_full()
        {
            self.stop(&fatal);
        }
        // So that the database file of a stopped node is complete without its WAL.
        if let Err(fatal) = self.writer.checkpoint() {
            self.stop(&fatal);
        }
        self.note.close();
    }

    fn stop(&self, fatal: &Fatal) -> ! {
        let what = format!("the database {} cannot be kept", self.writer.path().display());
        let why = format!("{fatal}; {}", fatal.advice());
        if fatal.is_of_temporary_files() {
            stop_for_temporary_files(&what, &why);
        }
        if fatal.is_of_full_disk() {
            stop_for_full_disk(&what, &why);
        }
        if fatal.is_of_machine() {
            stop_process(&what, &why);
        }
        if fatal.is_damage() {
            self.note.damaged();
        }
        end_process(&what, &why)
    }
}

/// A client whose entry was handed over at `since`.
struct Waiter {
    done: ApplyDone,
    since: Instant,
}

impl Waiter {
    /// Records how long it has waited for the database: the time until `durable_at` was the log's.
    fn answer(self, applied: AppliedEntry, durable_at: Option<Instant>) {
        let since = durable_at.map_or(self.since, |at| at.max(self.since));
        metrics::WRITE_APPLY.took(since.elapsed());
        (self.done)(Ok(applied));
    }
}

/// Whether the database is checked after this entry, or the entry tells the result of a check.
fn is_check(item: &Item) -> bool {
    let is_word = |action: &Action| matches!(action, Action::Verdict { .. } | Action::Skip { .. });
    item.ends_batch() || matches!(item, Item::Command(command) if is_word(&command.action))
}

fn batch_is_full(batch: &[Committed]) -> bool {
    batch.len() >= BATCH_ENTRIES_MAX
}

/// How many entries at the front fit into one transaction; at least one. It stops before an entry
/// that must fail.
fn bounded_prefix(batch: &[Committed], skips: &[LogId]) -> usize {
    let mut bytes = 0;
    for (i, committed) in batch.iter().enumerate() {
        bytes += committed.entry.payload.len();
        let is_skipped = skips.contains(&committed.entry.id);
        if i == BATCH_ENTRIES_MAX || (i > 0 && (is_skipped || bytes > BATCH_BYTES_MAX)) {
            return i;
        }
    }
    batch.len()
}

/// This machine's wall clock, microseconds since the Unix epoch.
pub fn now_us() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_micros() as i64)
}
