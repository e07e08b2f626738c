//! Turns the applier's inputs ([`Schedule::push`]) into tasks ([`Schedule::next`]). It decides
//! which entries share a SQLite transaction, and when the database is *made durable*: synced, so
//! that the Raft log before that point can be dropped. It uses no clock, thread or database.

use super::{ApplierInput, Committed};
use crate::node::consensus::ReceivedSnapshot;
use crate::node::handle::{ApplyDone, SnapshotDone};
use ferrolite_base::command::Action;
use ferrolite_sql::Item;
use raft::{Index, LogId};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// One SQLite transaction takes at most this many entries, and at most this many bytes. This limits
/// how long the first entry waits for the last.
pub(crate) const BATCH_ENTRIES_MAX: usize = 1024;
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;

/// After so many applied bytes, the database is made durable at once, without waiting for the next
/// check.
const UNCOMPACTED_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// When the database is made durable and the log before it is dropped (spec: `-raft-snap*`).
#[derive(Clone, Debug)]
pub struct CompactionPolicy {
    pub entries: u64,
    /// A threshold in applied bytes, checked like `entries` once per `interval`. 0 turns it off.
    pub log_bytes: u64,
    pub interval: Duration,
}

/// One piece of work on the database.
pub(crate) enum Task {
    /// Records the next entry in the crash note, so that another crash can be attributed to it.
    Announce(LogId),
    Apply(Batch),
    /// The entry fails instead of being applied.
    Skip(Committed),
    Unreadable {
        entry: LogId,
        why: String,
    },
    /// Shortens SQLite's WAL after a batch, when its clients have their responses.
    ShrinkWal,
    Install(Box<ReceivedSnapshot>),
    CaughtUp,
    /// Syncs the database. `done` is told whether anything was applied since the last sync.
    MakeDurable {
        trailing: Option<u64>,
        done: Option<SnapshotDone>,
    },
    Stop,
}

/// Entries for one transaction. An entry that may replace the database is alone in its batch. An
/// entry that belongs to a check of the database ends its batch.
#[derive(Default)]
pub(crate) struct Batch {
    pub items: Vec<(LogId, Item)>,
    /// For each entry: its client, and when it was handed over.
    pub waiters: Vec<Option<(ApplyDone, Instant)>>,
}

pub(crate) struct Schedule {
    policy: CompactionPolicy,
    /// The rest of a batch that was applied only in part.
    rest: Option<Batch>,
    entries: VecDeque<Committed>,
    /// An input that waits behind `entries`, and blocks further inputs.
    behind: Option<ApplierInput>,
    /// These entries fail instead of being applied: the nodes have agreed on it, or the operator
    /// wants it.
    skips: Vec<LogId>,
    /// After a crash, entries up to here are applied one by one, to find the one that caused it.
    careful_to: Index,
    announced: Option<LogId>,
    needs_wal_shrink: bool,
    /// The last entry whose result in the database survives a power cut.
    durable: Index,
    bytes_since_durable: u64,
    check_at: Instant,
}

impl Schedule {
    pub fn new(policy: CompactionPolicy, careful_to: Index, now: Instant) -> Schedule {
        Schedule {
            check_at: now + policy.interval,
            policy,
            rest: None,
            entries: VecDeque::new(),
            behind: None,
            skips: Vec::new(),
            careful_to,
            announced: None,
            needs_wal_shrink: false,
            durable: Index(0),
            bytes_since_durable: 0,
        }
    }

    /// Whether `push` may be called before the next task.
    pub fn has_capacity(&self) -> bool {
        self.behind.is_none() && self.entries.len() < BATCH_ENTRIES_MAX
    }

    pub fn push(&mut self, input: ApplierInput) {
        assert!(self.behind.is_none(), "inputs keep their order");
        match input {
            ApplierInput::Committed(entries) => {
                if let (Some(last), Some(next)) = (self.entries.back(), entries.first()) {
                    debug_assert_eq!(
                        next.entry.id.index,
                        last.entry.id.index.next(),
                        "entries arrive without a gap"
                    );
                }
                self.entries.extend(entries);
            }
            other => self.behind = Some(other),
        }
    }

    pub fn skip(&mut self, entry: LogId) {
        self.skips.push(entry);
    }

    /// Returns the unapplied part of a batch to the front of the queue.
    pub fn put_back(&mut self, rest: Batch) {
        debug_assert!(self.rest.is_none(), "no entry that was put back is lost");
        debug_assert!(!rest.items.is_empty(), "a batch has an entry");
        self.rest = Some(rest);
    }

    /// Drops the queued entries, and returns their callbacks. A snapshot or the next start makes up
    /// for the entries.
    pub fn discard(&mut self) -> impl Iterator<Item = ApplyDone> {
        let begun = self.rest.take().into_iter().flat_map(|rest| rest.waiters).flatten();
        begun.map(|(done, _)| done).chain(self.entries.drain(..).filter_map(|it| it.done))
    }

    /// Takes the callbacks of the queued entries. The entries stay queued.
    pub fn take_clients(&mut self) -> impl Iterator<Item = ApplyDone> {
        let begun = self.rest.iter_mut().flat_map(|rest| &mut rest.waiters);
        let begun = begun.filter_map(|waiter| waiter.take().map(|(done, _)| done));
        begun.chain(self.entries.iter_mut().filter_map(|it| it.done.take()))
    }

    #[cfg(test)]
    pub fn has_rest(&self) -> bool {
        self.rest.is_some()
    }

    pub fn is_durable_to(&self, index: Index) -> bool {
        index <= self.durable
    }

    /// Records that the database was synced with `index` as its last entry.
    pub fn made_durable(&mut self, index: Index) {
        self.durable = index;
        self.bytes_since_durable = 0;
    }

    /// When a task may be due without a new input.
    pub fn due_at(&self) -> Instant {
        self.check_at
    }

    /// Returns the next task, if one is due. `applied` is the database's current index.
    pub fn next(&mut self, now: Instant, applied: Index) -> Option<Task> {
        if std::mem::take(&mut self.needs_wal_shrink) && !self.is_durable_to(applied) {
            return Some(Task::ShrinkWal);
        }
        if let Some(rest) = self.rest.take() {
            self.needs_wal_shrink = true;
            return Some(Task::Apply(rest));
        }
        if let Some(first) = self.entries.front() {
            return Some(self.task_for(first.entry.id));
        }
        match self.behind.take() {
            Some(ApplierInput::Committed(_)) => unreachable!("entries have their own queue"),
            Some(ApplierInput::Skip(entry)) => self.skip(entry),
            Some(ApplierInput::Install(snapshot)) => return Some(Task::Install(snapshot)),
            Some(ApplierInput::CaughtUp) => return Some(Task::CaughtUp),
            Some(ApplierInput::Snapshot { trailing, done }) => {
                return Some(Task::MakeDurable { trailing, done: Some(done) });
            }
            Some(ApplierInput::Stop) => return Some(Task::Stop),
            None => {}
        }
        self.needs_sync(now, applied).then_some(Task::MakeDurable { trailing: None, done: None })
    }

    fn needs_sync(&mut self, now: Instant, applied: Index) -> bool {
        debug_assert!(self.durable <= applied, "only what is applied is durable");
        let entries = applied.0 - self.durable.0;
        let bytes = self.bytes_since_durable;
        let is_due = now >= self.check_at;
        if is_due {
            self.check_at = now + self.policy.interval;
        }
        let CompactionPolicy { entries: entries_max, log_bytes, .. } = self.policy;
        let is_enough = entries >= entries_max || (log_bytes > 0 && bytes >= log_bytes);
        let is_needed = entries > 0 && (bytes >= UNCOMPACTED_BYTES_MAX || (is_due && is_enough));
        if is_needed {
            // If the sync fails, the next attempt waits for more entries.
            self.bytes_since_durable = 0;
        }
        is_needed
    }

    fn task_for(&mut self, first: LogId) -> Task {
        if self.skips.contains(&first) {
            self.skips.retain(|skip| *skip != first);
            return Task::Skip(self.entries.pop_front().expect("it is the first"));
        }
        let is_careful = first.index <= self.careful_to;
        // Announce the entry before decoding it, because decoding may crash too.
        if is_careful && self.announced != Some(first) {
            self.announced = Some(first);
            return Task::Announce(first);
        }
        self.batch(if is_careful { 1 } else { self.entries.len().min(BATCH_ENTRIES_MAX) })
    }

    /// Takes at least one entry from the queue, and stops before an entry that must be skipped.
    fn batch(&mut self, entries_max: usize) -> Task {
        let mut batch = Batch::default();
        let mut bytes = 0;
        batch.items.reserve_exact(entries_max);
        batch.waiters.reserve_exact(entries_max);
        while let Some(Committed { entry, .. }) = self.entries.front() {
            let is_first = batch.items.is_empty();
            bytes += entry.payload.len();
            if !is_first && (bytes > BATCH_BYTES_MAX || self.skips.contains(&entry.id)) {
                break;
            }
            let item = match Item::decode(entry) {
                Ok(item) if item.may_exchange() && !is_first => break,
                Ok(item) => item,
                Err(why) => return Task::Unreadable { entry: entry.id, why: why.to_string() },
            };
            let is_last = is_check(&item) || item.may_exchange();
            let Committed { entry, done, since } = self.entries.pop_front().expect("just seen");
            self.bytes_since_durable += entry.payload.len() as u64;
            debug_assert!(
                batch.items.last().is_none_or(|(id, _)| id.index.next() == entry.id.index),
                "a batch has no gap"
            );
            batch.items.push((entry.id, item.unpacked()));
            batch.waiters.push(done.map(|done| (done, since)));
            if is_last || batch.items.len() == entries_max {
                break;
            }
        }
        debug_assert!(
            batch.items.len() == 1 || !batch.items.iter().any(|(_, item)| item.may_exchange()),
            "an entry that may replace the database is alone"
        );
        self.needs_wal_shrink = true;
        Task::Apply(batch)
    }
}

/// Whether the database is checked after this entry, or the entry tells the result of a check.
fn is_check(item: &Item) -> bool {
    let is_result = |it: &Action| matches!(it, Action::Verdict { .. } | Action::Skip { .. });
    item.ends_batch() || matches!(item, Item::Command(command) if is_result(&command.action))
}

#[cfg(test)]
mod tests;
