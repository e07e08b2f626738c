//! The applier executes committed log entries on the only SQLite connection that writes the
//! database. `node::threads::applier_thread` calls [`ApplyMachine::next_task`] and
//! [`ApplyMachine::run`], and carries out the resulting [`Effect`]s. No clock or thread is used
//! here, for the simulator's sake.
//!
//! `input` has the messages, `schedule` turns them into tasks, and `publish` shares the results.
//! The applier gives disk space back (`reclaim`), *stalls* while the disk is full (`stall`), and
//! *halts* on corruption (`damage`, `damaged_wal`). A replica that has diverged is in *quarantine*:
//! it serves nothing until a snapshot replaces its database. A *load* replaces the database with
//! one that a client has sent.

mod damage;
mod damaged_wal;
mod input;
mod publish;
mod reclaim;
mod schedule;
mod stall;

pub use input::{ApplierInput, Committed};
pub use schedule::CompactionPolicy;
pub(crate) use schedule::{BATCH_ENTRIES_MAX, Schedule, Task};

use super::consensus::{RaftInput, ReceivedSnapshot};
use super::database::Database;
use super::handle::{AppliedEntry, ApplyDone, NodeError, SnapshotDone};
use super::repair::crash_note::{CrashNote, blame_machine};
use super::snapshots::pins::Pin;
use super::space;
use super::state::shared::SharedState;
use super::threads::spawn::{
    end_process, stop_for_full_disk, stop_for_temporary_files, stop_process,
};
use ferrolite_base::command::{Action, Command, Outcome, Payload, Settings};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::telemetry::{metrics, vars};
use ferrolite_sql::monitor::applying::Next;
use ferrolite_sql::session::noting_rowids;
use ferrolite_sql::{Fatal, HashSource, Incoming, Item, Readers, Supervised, pace};
use raft::{Index, LogId};
use schedule::Batch;
use stall::Stall;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Entries that stay in the log after a load. The parts of the database are a megabyte each, so a
/// follower that is far behind gets a snapshot of the database sooner.
const TRAILING_LOADED: u64 = 64;

/// What the driver must do after a task, in order.
pub(crate) enum Effect {
    /// The database holds this index. Continues the reads that wait for it.
    Publish(Index),
    /// The database is a snapshot of the leader's, so it can be trusted again.
    Installed,
    /// The log that was there at the start is applied.
    CaughtUp,
    /// The snapshot needs extensions that this node lacks, so the process must end.
    Unusable(String),
    /// Sends a message to the raft thread.
    Report(RaftInput),
    /// Responds to a client whose entry was handed over at `since`.
    Applied { done: ApplyDone, applied: AppliedEntry, since: Instant },
    /// Runs the callback of any other caller.
    Respond(Box<dyn FnOnce() + Send>),
    /// Hashes this snapshot for the divergence check.
    Hash(HashSource, Pin),
    /// Drops applied entries. Their clients need not wait while many values are freed.
    Free(Vec<(LogId, Item)>),
    /// Reports how long the task has taken.
    Took(Work),
}

pub(crate) enum Work {
    Batch,
    Sync,
    Snapshot(LogId),
    Load(LogId),
}

pub(crate) struct ApplyMachine {
    pub schedule: Schedule,
    pub effects: Vec<Effect>,
    writer: Database,
    readers: Arc<Readers>,
    state: Arc<SharedState>,
    /// Tells the next process which entry was being applied at a crash.
    note: CrashNote,
    /// Entries were discarded during startup, so `Effect::CaughtUp` must wait for a snapshot.
    owes_caught_up: bool,
    /// Entries up to here are applied one by one, to find those that need a damaged page.
    unbatched_to: Index,
    /// The pages that were known to be damaged when the `-wal` file was last checked.
    wal_checked_for: Vec<u32>,
    /// Set until the entry for which the disk had no room is applied.
    stall: Option<Stall>,
    /// Reads have prevented a truncation of the `-wal` file, so the next waits until then.
    truncate_at: Option<Instant>,
}

fn log_change(before: &Settings, now: &Settings) {
    if before != now {
        let keys = now.fk_choice().map_or("no choice of -fk".to_owned(), |on| format!("-fk={on}"));
        let (level, zone) = (now.level, now.zone.name());
        log::info!(target: "store", "the cluster is at feature level {level}, with {keys} and the time zone {zone}");
    }
}

impl ApplyMachine {
    pub fn new(
        writer: Database,
        readers: Arc<Readers>,
        state: Arc<SharedState>,
        policy: CompactionPolicy,
        note: CrashNote,
    ) -> ApplyMachine {
        let schedule = Schedule::new(policy, note.careful_to(), state.facts.started.0);
        ApplyMachine {
            stall: None,
            truncate_at: None,
            schedule,
            effects: Vec::new(),
            writer,
            readers,
            state,
            note,
            owes_caught_up: false,
            unbatched_to: Index(0),
            wal_checked_for: Vec::new(),
        }
    }

    pub fn next_task(&mut self, now: Instant) -> Option<Task> {
        self.reclaim(now);
        match self.state.applying.next() {
            _ if self.state.damage.is_halted() => self.discard(),
            Next::Apply if self.stays_stalled(now) => return None,
            Next::Apply => {}
            Next::Wait => return None,
            Next::Discard => self.discard(),
        }
        let task = self.schedule.next(now, self.writer.applied().id.index)?;
        let is_sync = matches!(task, Task::MakeDurable { done: None, .. });
        if is_sync && self.state.damage.is_halted() {
            return None;
        }
        Some(task)
    }

    /// Drops the queued entries, and tells their clients that the outcome is unknown.
    fn discard(&mut self) {
        self.end_stall();
        let response =
            |done: ApplyDone| Effect::Respond(Box::new(|| done(Err(NodeError::LeadershipLost))));
        self.effects.extend(self.schedule.discard().map(response));
    }

    /// Runs a task. `await_log` blocks until the log has synced the entries, which a sole voter
    /// begins to execute before that (`node::threads::early_apply`).
    pub fn run(&mut self, task: Task, now: Instant, await_log: &dyn Fn()) {
        let is_halted = self.state.damage.is_halted();
        match task {
            Task::ShrinkWal if is_halted => {}
            Task::Announce(entry) => {
                await_log();
                self.note.begin(entry);
            }
            Task::Apply(batch) => {
                self.state.is_applying.store(true, Ordering::Relaxed);
                self.apply(batch, now, await_log);
                self.state.applying.task_ended();
            }
            Task::Skip(committed) => {
                await_log();
                self.skip_entry(committed);
            }
            Task::Unreadable { entry, why } => {
                stop_process(&format!("log entry {entry} cannot be read"), &why)
            }
            Task::ShrinkWal => self.shrink_wal(),
            Task::Install(snapshot) if snapshot.incoming.is_placeholder() => self.vacate(*snapshot),
            Task::Install(snapshot) => self.install(*snapshot),
            Task::CaughtUp if is_halted || self.state.applying.next() == Next::Discard => {
                self.owes_caught_up = true
            }
            Task::CaughtUp => self.effects.push(Effect::CaughtUp),
            Task::MakeDurable { trailing, done } => self.make_durable(trailing, done),
            Task::Stop => unreachable!("the driver calls `close`"),
        }
    }

    /// Applies as much of the batch as possible, responds to those clients, and requeues the rest.
    fn apply(
        &mut self,
        Batch { mut items, mut waiters }: Batch,
        now: Instant,
        await_log: &dyn Fn(),
    ) {
        if mutant!("follower_alters_a_value") && !self.state.raft.is_leader.load(Ordering::Acquire)
            || mutant!("previous_release")
        {
            items.iter_mut().for_each(|(_, item)| alter_a_value(item));
        }
        debug_assert_eq!(items.len(), waiters.len(), "each entry has its client's place");
        let count = if items[0].0.index <= self.unbatched_to { 1 } else { items.len() };
        let (last, item) = &items[count - 1];
        let applied = match self.writer.has_space_for(last.index, item) {
            Ok(true) => match self.exchange_for(*last, item) {
                Ok(true) => Ok(vec![Outcome::default()]),
                Ok(false) => self.apply_items(&items[..count], now, await_log),
                Err(fatal) => Err(fatal),
            },
            Ok(false) => Ok(Vec::new()),
            Err(fatal) => Err(fatal),
        };
        let outcomes = match applied {
            Ok(outcomes) => outcomes,
            Err(fatal) => {
                await_log();
                return self.batch_failed(Batch { items, waiters }, &fatal);
            }
        };
        debug_assert!(outcomes.len() <= count, "an entry has one outcome");
        match self.writer.take_shortage().zip(waiters.get(outcomes.len())) {
            Some((shortage, waiter)) => self.begin_stall(shortage, waiter.is_some()),
            None => self.note_progress(),
        }
        if outcomes.len() < items.len() {
            let at = outcomes.len();
            self.schedule
                .put_back(Batch { items: items.split_off(at), waiters: waiters.split_off(at) });
        }
        let writes = items.iter().zip(&waiters).filter(|((_, item), _)| item.has_sql());
        self.state.open_writes.extend(writes.map(|((id, _), waiter)| (*id, waiter.is_some())));
        for ((mut outcome, waiter), (id, _)) in outcomes.into_iter().zip(waiters).zip(&items) {
            if let Some((done, since)) = waiter {
                self.explain_refusal(id.index, &mut outcome);
                let applied = AppliedEntry { id: *id, outcome };
                self.effects.push(Effect::Applied { done, applied, since });
            }
        }
        if let Some((_, Item::Command(Command { action: Action::Hash, .. }))) = items.last() {
            let pinned = self.state.begin_hash(&self.writer);
            self.effects.extend(pinned.map(|(source, pin)| Effect::Hash(source, pin)));
        }
        self.effects.push(Effect::Free(items));
    }

    /// Executes entries in SQLite, and returns the outcomes of those that were completed.
    fn apply_items(
        &mut self,
        items: &[(LogId, Item)],
        now: Instant,
        await_log: &dyn Fn(),
    ) -> Result<Vec<Outcome>, Fatal> {
        let (_, item) = items.last().expect("a batch has an entry");
        if let Some(lack) = self.writer.lack_for(items).map(str::to_owned) {
            self.request_snapshot_for(&lack);
        }
        if let Item::Command(Command { action, .. }) = item {
            match action {
                Action::Verdict { index, hash } => {
                    self.state.on_verdict(*index, *hash);
                    self.effects.push(Effect::Report(RaftInput::Applied));
                }
                Action::Skip { entry } => self.on_skip(*entry),
                Action::Configure(settings) => self.on_settings(settings, items),
                _ => {}
            }
        }
        // A follower that catches up writes as fast as the disk allows. The Raft logs on the same
        // disk (its own, and those of other nodes on the machine) must be able to run in between:
        // if a log waits too long, the leader loses its leadership. Clients wait for the leader's
        // applier, so only followers pause.
        pace(!self.state.raft.is_leader.load(Ordering::Acquire));
        self.writer.expect_wait(!self.state.gate.is_open());
        let supervised = Supervised::by(&self.state.applying);
        let before = self.writer.applied().id;
        let has_runs = self.state.rowid_cache.lock().has_runs();
        let (outcomes, written) =
            noting_rowids(has_runs, || self.writer.apply_batch_when(items, await_log));
        self.state.rowid_cache.lock().note_written(written);
        drop(supervised);
        let outcomes = outcomes?;
        let Some((last, item)) = items[..outcomes.len()].last() else { return Ok(outcomes) };
        if item.reconnects() {
            log_change(&self.state.upgrade.in_force(), &self.writer.settings());
            self.state.publish_setup(&self.writer);
        }
        if let Some(index) = self.writer.take_deviation() {
            self.state.result_mismatch.note(index, self.writer.settings().level, now);
        }
        for (table, column) in self.writer.take_copied_names() {
            let text = format!(
                "INSERT ... SELECT has filled column {column:?} of table {table:?} with its own name"
            );
            if self.state.alarms.raise(Alarm::CopiedName, &text, &text) {
                log::warn!(target: "sql", "{text}");
            }
        }
        let applied = items[..outcomes.len()].iter().map(|(id, _)| *id);
        self.state.rowid_cache.lock().note_applied([before].into_iter().chain(applied));
        self.state.label_outbox_writes(items, &outcomes);
        self.publish(*last);
        metrics::APPLY_ENTRIES.record(outcomes.len() as u64);
        self.effects.push(Effect::Took(Work::Batch));
        Ok(outcomes)
    }

    fn shrink_wal(&mut self) {
        let last = self.writer.applied().id;
        // Some file systems need space to overwrite, and a failure in the middle would stop reads.
        let has_space = || self.state.space.level() == space::DiskState::Ample;
        let squashed = self.writer.squash_wal(|| has_space() && self.note.may_set_back(last));
        let is_pinned = self.state.copy.pins.is_any();
        let tidied = squashed.and_then(|()| self.writer.tidy_up(is_pinned));
        self.after_shrink_wal(tidied);
    }

    /// Quarantines this replica if it has applied an entry that the cluster has skipped. This must
    /// precede the applying of the skip, so that a crash in between repeats the check.
    fn on_skip(&mut self, entry: LogId) {
        if !self.writer.has_skipped(entry).unwrap_or_else(|fatal| self.stop(&fatal)) {
            self.quarantine(&format!("entry {entry} was applied here, but the cluster skipped it"));
        }
    }

    /// At level 1 this node applies the log by its own `-fk`. If the cluster turns out to have the
    /// other value, the results may be wrong. Call it before the settings are applied.
    fn on_settings(&mut self, agreed: &Settings, batch: &[(LogId, Item)]) {
        let own = self.writer.settings();
        let has_data = self.writer.applied().changed > Index(0)
            || batch.iter().any(|(_, item)| item.has_sql());
        // A sole voter could never leave the quarantine, because nobody can send it a snapshot.
        if !own.level.logs_settings()
            && own.foreign_keys != agreed.foreign_keys
            && has_data
            && self.state.has_other_voters()
        {
            self.quarantine(
                "writes were applied here with another value of -fk than the cluster's",
            );
        }
    }

    /// Asks for the leader's snapshot, because the next entries need SQLite extensions that this
    /// node lacks. A single node can only stop.
    fn request_snapshot_for(&mut self, lack: &str) {
        if self.state.raft.members.lock().len() <= 1 {
            stop_process("the log cannot be applied", &lack);
        }
        self.quarantine(lack);
        self.writer.ignore_lack();
    }

    fn quarantine(&mut self, why: &str) {
        self.state.copy.quarantine.begin(why);
        // No other node may get a snapshot of this database, and its hashes are useless.
        self.state.copy.pins.cancel();
        self.effects.push(Effect::Report(RaftInput::Distrust));
    }

    /// Installs a peer's snapshot. If that fails midway, the process ends, and the next start finds
    /// either the old database or the new one.
    fn install(&mut self, snapshot: ReceivedSnapshot) {
        let ReceivedSnapshot { meta, incoming, done } = snapshot;
        self.state.origin.adopt_offer();
        let applied = self.exchange(incoming);
        assert_eq!(applied, meta.last, "the snapshot is what was offered");
        self.state.digests.clear();
        self.state.open_writes.replace(applied.index);
        self.state.copy.hashes.begin_at(applied.index);
        self.state.replica_mismatch.settle(applied.index);
        self.state.agreement.confirm(applied.index);
        self.publish(applied);
        self.effects.push(Effect::Installed);
        self.state.applying.snapshot_installed();
        if std::mem::take(&mut self.owes_caught_up) {
            self.effects.push(Effect::CaughtUp);
        }
        if let Some(lack) = self.writer.lack() {
            return self.effects.push(Effect::Unusable(lack.to_owned()));
        }
        self.effects.push(Effect::Took(Work::Snapshot(applied)));
        vars::store::NUM_RESTORES.add(1);
        self.effects.push(Effect::Report(RaftInput::CopyInstalled(meta)));
        self.effects.push(Effect::Respond(Box::new(move || done(Ok(())))));
    }

    /// Replaces the database with a loaded one, if this entry asks for it and all parts are there.
    /// `false`: apply the entry like any other.
    fn exchange_for(&mut self, id: LogId, item: &Item) -> Result<bool, Fatal> {
        if !item.may_exchange() {
            return Ok(false);
        }
        let request = item.command().and_then(|command| command.request.as_ref());
        self.state.applying.show(id, request, "-- loading a database");
        let Some(incoming) = self.writer.take_load(id, item)? else { return Ok(false) };
        let applied = self.exchange(incoming);
        assert_eq!(applied, id, "the loaded database holds the entry that brought it");
        self.state.agreement.confirm(applied.index);
        self.publish(applied);
        self.effects.push(Effect::Took(Work::Load(applied)));
        let is_alone = self.state.raft.members.lock().len() <= 1;
        let trailing = (!is_alone).then_some(TRAILING_LOADED);
        self.effects
            .push(Effect::Report(RaftInput::DatabaseDurable { durable: applied, trailing }));
        Ok(true)
    }

    /// Replaces the database, and returns the last entry that the new one holds. Running reads
    /// finish first, new ones wait.
    fn exchange(&mut self, incoming: Incoming) -> LogId {
        let exchanged = self.state.exchange(&mut self.writer, &self.readers, incoming);
        exchanged.unwrap_or_else(|fatal| self.stop(&fatal));
        self.publish_skipped();
        self.state.publish_setup(&self.writer);
        let applied = self.writer.applied().id;
        self.schedule.made_durable(applied.index);
        applied
    }

    fn skip_entry(&mut self, committed: Committed) {
        let Committed { entry, done, since } = committed;
        // The entry may not even be readable.
        let command = Command::from_payload(Payload::Shared(Arc::clone(&entry.payload))).ok();
        let outcome =
            self.writer.skip(entry.id, command.as_ref()).unwrap_or_else(|fatal| self.stop(&fatal));
        // The log does not hold an operator's decision, so a replay would execute the entry.
        self.writer.commit_full().unwrap_or_else(|fatal| self.stop(&fatal));
        log::warn!(
            target: "store",
            "entry {} was skipped, because it crashed the nodes that applied it. If -skip-entry is \
             set, do the same on every node of the cluster, and remove the flag from now on",
            entry.id
        );
        let lost =
            format!("entry {} had crashed the nodes that applied it, and has failed", entry.id);
        self.state.alarms.raise(Alarm::EntrySkipped, "", lost);
        self.publish_skipped();
        self.publish(entry.id);
        if let Some(done) = done {
            let applied = AppliedEntry { id: entry.id, outcome };
            self.effects.push(Effect::Applied { done, applied, since });
        }
    }

    fn publish_skipped(&self) {
        let kept = self.writer.kept_statements().unwrap_or_else(|fatal| self.stop(&fatal));
        *self.state.kept_statements.lock() = kept;
        let skipped = self.writer.skipped().unwrap_or_else(|fatal| self.stop(&fatal));
        *self.state.applier.skipped.lock() = skipped;
    }

    fn publish(&mut self, last: LogId) {
        debug_assert_eq!(last, self.writer.applied().id, "the database holds what is published");
        self.state.publish_applied(&self.writer);
        self.effects.push(Effect::Publish(last.index));
    }

    /// Syncs the database, so that it alone holds everything applied. Then the log before it can be
    /// dropped.
    fn make_durable(&mut self, trailing: Option<u64>, done: Option<SnapshotDone>) {
        let is_new = !self.schedule.is_durable_to(self.writer.applied().id.index);
        // An automatic sync may just have come first, and that keeps a longer log.
        let durable = if is_new || trailing.is_some() { self.sync() } else { None };
        if let Some(durable) = durable {
            self.schedule.made_durable(durable.index);
            *self.state.database_size.lock() = (durable.index, database_bytes(self.writer.path()));
            vars::store::NUM_SNAPSHOTS.add(1);
            self.effects.push(Effect::Took(Work::Sync));
            self.effects.push(Effect::Report(RaftInput::DatabaseDurable { durable, trailing }));
        }
        if let Some(done) = done {
            self.effects
                .push(Effect::Respond(Box::new(move || done(Ok(is_new && durable.is_some())))));
        }
    }

    /// Syncs the database and returns its last entry. `None`: it is damaged, or the disk is full.
    fn sync(&mut self) -> Option<LogId> {
        if self.state.damage.is_halted() {
            return None;
        }
        let synced = match mutant!("purged_before_sync") {
            true => Ok(self.writer.applied().id),
            false => self.writer.sync(),
        };
        if let Err(fatal) = &synced
            && !self.recover_from_full_disk(fatal)
        {
            self.halt_or_stop(fatal);
        }
        synced.ok()
    }

    pub fn close(mut self) {
        if !self.schedule.is_durable_to(self.writer.applied().id.index) {
            self.sync();
        }
        // The crash note must stay: acknowledged entries may not be applied.
        if self.leaves_broken_wal() || self.state.damage.is_halted() {
            return;
        }
        // The checkpoint makes the database file of a stopped node complete without its WAL.
        match self.writer.checkpoint_for_stop() {
            Ok(()) => self.note.close(),
            Err(fatal) if fatal.is_of_full_disk() => {
                blame_machine();
                log::warn!(target: "store", "the -wal file stays beside the database: {fatal}");
            }
            Err(fatal) => self.stop(&fatal),
        }
    }

    /// Ends the process. If a full disk is the cause, it waits for space and restarts instead.
    fn stop(&self, fatal: &Fatal) -> ! {
        let what = format!("the database {} cannot be maintained", self.writer.file().display());
        let why = format!("{fatal}; {}", fatal.advice());
        // The wait for space may be long, and the applier must not look busy meanwhile.
        self.state.is_applying.store(false, Ordering::Relaxed);
        self.state.alarms.raise(Alarm::ApplierStopped, "", format!("{what}: {why}"));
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

/// A deliberate bug that the simulator must detect: a write stores 8 instead of 7.
fn alter_a_value(item: &mut Item) {
    if let Item::Encoded(bytes) = item
        && let Ok(mut command) = Command::decode(bytes)
        && let Action::Execute(request) = &mut command.action
    {
        request.statements.iter_mut().for_each(|it| it.sql = it.sql.replace("(7)", "(8)"));
        *item = Item::Command(command);
    }
}

/// Estimates the size of a database from its files.
fn database_bytes(path: &Path) -> u64 {
    let mut wal = path.as_os_str().to_owned();
    wal.push("-wal");
    let bytes = |path: &Path| path.metadata().map_or(0, |file| file.len());
    bytes(path).max(bytes(wal.as_ref()))
}
