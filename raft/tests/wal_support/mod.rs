//! Shared by the tests of the log: random numbers, a simple model of what the log may hold, and a
//! driver that uses both together. It shares no code with the log.
#![allow(dead_code)]

#[path = "../rng/mod.rs"]
mod rng;

use std::sync::Arc;

use raft::disk::SimDisk;
use raft::wal::{Batch, RecoveredLog, Wal, WalError, WalOptions};
use raft::{ClusterId, Entry, EntryKind, HardState, Index, LogId, NodeId, Term};

pub use rng::Rng;

pub const CLUSTER: ClusterId = ClusterId(0x1234_5678_9abc_def0);

pub fn options(boot_salt: u64) -> WalOptions {
    let mut options = WalOptions::new(Some(CLUSTER), boot_salt);
    options.segment_bytes = 8192;
    options
}

pub fn id(term: u64, index: u64) -> LogId {
    LogId { term: Term(term), index: Index(index) }
}

pub fn hard_state(term: u64, vote: Option<&str>) -> HardState {
    HardState { term: Term(term), voted_for: vote.map(|name| NodeId(Arc::from(name))) }
}

/// An entry whose payload depends only on its id.
pub fn entry(term: u64, index: u64, payload_bytes: usize) -> Entry {
    let mut rng = Rng::new(term << 32 | index);
    let payload: Vec<u8> = (0..payload_bytes).map(|_| rng.next_u64() as u8).collect();
    let kind = match index % 5 {
        0 => EntryKind::Noop,
        1 => EntryKind::Membership,
        _ => EntryKind::Command,
    };
    Entry { id: id(term, index), kind, payload: Arc::from(payload) }
}

/// What a log holds after a step.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// The log starts after this entry.
    pub base: LogId,
    pub entries: Vec<Entry>,
    pub hard_state: HardState,
}

impl State {
    pub fn last(&self) -> LogId {
        self.entries.last().map_or(self.base, |entry| entry.id)
    }

    pub fn id_at(&self, index: u64) -> LogId {
        match index.checked_sub(self.base.index.0 + 1) {
            None => self.base,
            Some(position) => self.entries[position as usize].id,
        }
    }

    fn cut(&mut self, after: u64) {
        self.entries.truncate((after - self.base.index.0) as usize);
    }
}

/// All states of the log, step by step, and how many of them are acknowledged.
#[derive(Clone, Default)]
pub struct History {
    pub steps: Vec<State>,
    /// A recovery must find this step or a later one.
    pub durable: usize,
    /// No entry after this one was purged.
    pub purged_to: u64,
}

impl History {
    pub fn new() -> History {
        History { steps: vec![State::default()], durable: 0, purged_to: 0 }
    }

    pub fn now(&self) -> &State {
        self.steps.last().expect("a history has a first state")
    }

    fn step(&mut self, change: impl FnOnce(&mut State)) {
        let mut state = self.now().clone();
        change(&mut state);
        self.steps.push(state);
    }

    /// Adds every step after which a crash may leave this batch.
    pub fn note_batch(&mut self, batch: &Batch<'_>) {
        if let Some(hard_state) = batch.hard_state {
            self.step(|state| state.hard_state = hard_state.clone());
        }
        let mut cut = batch.truncate_after;
        if batch.entries.is_empty()
            && let Some(after) = cut
        {
            self.step(|state| state.cut(after.0));
        }
        for entry in batch.entries {
            self.step(|state| {
                if let Some(after) = cut.take() {
                    state.cut(after.0);
                }
                state.entries.push(entry.clone());
            });
        }
    }

    pub fn note_reset(&mut self, base: LogId) {
        self.step(|state| {
            state.base = base;
            state.entries.clear();
        });
    }

    pub fn note_sync(&mut self) {
        self.durable = self.steps.len() - 1;
    }

    /// Finds the step that a recovery shows and continues from there. Panics if there is none.
    pub fn check(&mut self, wal: &mut Wal, recovered: &RecoveredLog) -> Result<(), WalError> {
        assert_eq!(recovered.cluster_id, CLUSTER);
        let entries = read_all(wal, 700)?;
        let fits = |state: &State| {
            let first = recovered.first;
            if state.hard_state != recovered.hard_state || state.last() != recovered.last {
                return false;
            }
            if first.index.0 < state.base.index.0
                || first.index.0 > self.purged_to.max(state.base.index.0)
            {
                return false;
            }
            state.id_at(first.index.0) == first
                && state.entries[(first.index.0 - state.base.index.0) as usize..] == entries[..]
        };
        let Some(step) = (self.durable..self.steps.len()).find(|step| fits(&self.steps[*step]))
        else {
            let ids: Vec<LogId> = entries.iter().map(|entry| entry.id).collect();
            panic!(
                "recovered {recovered:?} with {ids:?} is none of the steps {}..{}; acknowledged: last {} {:?}, now last {} {:?}",
                self.durable,
                self.steps.len(),
                self.steps[self.durable].last(),
                self.steps[self.durable].hard_state,
                self.now().last(),
                self.now().hard_state,
            );
        };
        // All later steps are lost and must never come back.
        self.steps.truncate(step + 1);
        self.durable = step;
        Ok(())
    }
}

pub fn read_all(wal: &mut Wal, bytes_max: u64) -> Result<Vec<Entry>, WalError> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut next = wal.first().index.next();
    while next <= wal.last().index {
        let part = wal.read(next..wal.last().index.next(), bytes_max)?;
        assert!(!part.is_empty(), "a read makes progress");
        let bytes: usize = part.iter().map(|entry| entry.payload.len()).sum();
        assert!(part.len() == 1 || bytes as u64 <= bytes_max, "a read is bounded");
        next = part[part.len() - 1].id.index.next();
        entries.extend(part);
    }
    Ok(entries)
}

/// The log with its model. Every call may fail at the power cut.
pub struct Driver {
    pub disk: SimDisk,
    pub wal: Wal,
    pub history: History,
}

impl Driver {
    pub fn open(
        disk: &SimDisk,
        history: History,
        boot_salt: u64,
    ) -> Result<Driver, (WalError, History)> {
        Driver::open_with(disk, history, &options(boot_salt))
    }

    pub fn open_with(
        disk: &SimDisk,
        mut history: History,
        options: &WalOptions,
    ) -> Result<Driver, (WalError, History)> {
        match Wal::open(Arc::new(disk.clone()), options) {
            Ok((mut wal, recovered)) => {
                if let Err(error) = history.check(&mut wal, &recovered) {
                    return Err((error, history));
                }
                Ok(Driver { disk: disk.clone(), wal, history })
            }
            Err(error) => Err((error, history)),
        }
    }

    pub fn append(
        &mut self,
        truncate_after: Option<u64>,
        entries: &[Entry],
        hard_state: Option<HardState>,
    ) -> Result<(), WalError> {
        let batch = Batch {
            truncate_after: truncate_after.map(Index),
            entries,
            hard_state: hard_state.as_ref(),
        };
        self.history.note_batch(&batch);
        self.wal.append(&batch)
    }

    pub fn sync(&mut self) -> Result<(), WalError> {
        let durable = self.wal.sync()?.clone();
        self.history.note_sync();
        assert_eq!(durable.last, self.history.now().last());
        assert_eq!(durable.hard_state, self.history.now().hard_state);
        Ok(())
    }

    pub fn purge_to(&mut self, index: u64) -> Result<(), WalError> {
        self.history.purged_to = self.history.purged_to.max(index);
        self.wal.purge_to(Index(index))
    }

    pub fn reset_to(&mut self, base: LogId) -> Result<(), WalError> {
        self.history.note_reset(base);
        self.wal.reset_to(base)?;
        self.history.note_sync();
        Ok(())
    }

    /// Checks that the log shows exactly the last state of the model.
    pub fn check_now(&mut self) -> Result<(), WalError> {
        let state = self.history.now().clone();
        assert_eq!(self.wal.last(), state.last());
        let first = self.wal.first().index.0;
        assert!(
            first >= state.base.index.0 && first <= self.history.purged_to.max(state.base.index.0)
        );
        assert_eq!(self.wal.first(), state.id_at(first));
        let held = first..=state.last().index.0;
        for index in first.saturating_sub(1)..=held.end() + 1 {
            let expected = held.contains(&index).then(|| state.id_at(index));
            assert_eq!(self.wal.id_at(Index(index))?, expected);
        }
        assert_eq!(
            read_all(&mut self.wal, 3000)?,
            state.entries[(first - state.base.index.0) as usize..]
        );
        Ok(())
    }
}

/// Carries out one random operation that is allowed.
pub fn random_op(driver: &mut Driver, rng: &mut Rng) -> Result<(), WalError> {
    let state = driver.history.now().clone();
    let term = state.hard_state.term.0;
    let last = state.last();
    match rng.below(20) {
        0..=9 => {
            let new_term = if rng.one_in(4) { term + 1 } else { term.max(1) };
            let hard_state = (new_term != term).then(|| {
                hard_state(new_term, [None, Some("a"), Some("node-b")][rng.below(3) as usize])
            });
            let floor = driver.wal.first().index.0;
            let cut = (rng.one_in(3) && last.index.0 > floor)
                .then(|| floor + rng.below(last.index.0 - floor + 1));
            let mut index = cut.unwrap_or(last.index.0);
            let count = rng.below(5);
            let entries: Vec<Entry> = (0..count)
                .map(|_| {
                    index += 1;
                    let payload_bytes = match rng.below(12) {
                        0 => rng.below(9000),
                        1..=4 => rng.below(1500),
                        _ => rng.below(100),
                    };
                    entry(new_term.max(1), index, payload_bytes as usize)
                })
                .collect();
            // An entry needs a saved term.
            let hard_state = hard_state.or_else(|| (term == 0).then(|| self::hard_state(1, None)));
            driver.append(cut, &entries, hard_state)
        }
        10..=14 => driver.sync(),
        15 => {
            let span = last.index.0 - state.base.index.0;
            driver.sync()?;
            driver.purge_to(state.base.index.0 + rng.below(span + 1))
        }
        16 => driver.wal.prepare_spare().map(|_| ()),
        17 => driver.wal.mark_durable(),
        18 if rng.one_in(4) => {
            driver.reset_to(id(last.term.0.max(1), last.index.0 + rng.below(20)))
        }
        _ => driver.check_now(),
    }
}
