//! The rowids that a transaction has reserved and not used yet. A transaction without the write
//! lock reserves the rowids of its new rows from the leader, so that inserts do not collide.
//!
//! Rowids serve only the request that has reserved them. An insert of a later request must get a
//! larger rowid than every insert that was acknowledged in between.
//!
//! `Transaction` runs a write with [`Rowids::supply`]. If that is too small, it calls `want`, and
//! runs the write again after `receive`. A write that keeps needing one rowid reserves it ahead, as
//! a guess, and so runs only once.

use ferrolite_base::command::{Reservation, RowidRange, StatementResult};
use ferrolite_sql::session::RowidPool;
use parking_lot::Mutex;
use raft::LogId;
use std::collections::BTreeMap;

/// A write that still lacks rowids after so many reservations takes the write lock instead.
const ATTEMPTS_MAX: u32 = 4;
/// The most writes for which one reservation provides.
const WRITES_AHEAD_MAX: usize = 4096;

/// Limits for the number and the length of the SQL texts in [`SingleInserts`].
const TEXTS_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 2048;

/// Runs in a row with exactly one rowid before a guess is made. A wrong guess leaves a gap.
const RUNS_MIN: u32 = 16;

/// The SQL texts that have used exactly one rowid: in which table, and how many times in a row.
#[derive(Default)]
pub(in crate::coordinator) struct SingleInserts(Mutex<BTreeMap<String, (String, u32)>>);

impl SingleInserts {
    pub fn table_of(&self, sql: &str) -> Option<String> {
        self.0.lock().get(sql).filter(|(_, runs)| *runs >= RUNS_MIN).map(|(table, _)| table.clone())
    }

    pub fn note(&self, sql: &str, used: &[RowidRange]) {
        let mut texts = self.0.lock();
        let table = match used {
            [RowidRange { table, count: 1, .. }] if sql.len() <= TEXT_BYTES_MAX => table,
            _ => return drop(texts.remove(sql)),
        };
        if let Some((_, runs)) = texts.get_mut(sql).filter(|(known, _)| known == table) {
            *runs = runs.saturating_add(1);
            return;
        }
        // Texts with literals never come again, and must not stay for ever.
        if texts.len() >= TEXTS_MAX {
            texts.clear();
        }
        texts.insert(sql.to_owned(), (table.clone(), 1));
    }
}

#[derive(Default)]
pub struct Rowids {
    spare: Vec<RowidRange>,
    wanted: Reservation,
    /// How many reservations the current write has made, without a guess.
    attempts: u32,
    /// The table in which the current write has reserved a rowid before it ran.
    guess: Option<String>,
    /// How many rowids of each table the request has used.
    used: BTreeMap<String, u32>,
    /// Log entries that back the transaction's reservations, the last of each term. They go to the
    /// leader with the commit (`node::consensus::rowid_cache`).
    pub witnesses: Vec<LogId>,
}

impl Rowids {
    pub fn begin_request(&mut self) {
        *self = Rowids { witnesses: std::mem::take(&mut self.witnesses), ..Rowids::default() };
    }

    pub fn supply(&self) -> RowidPool {
        let mut supply = RowidPool::new(self.spare.clone());
        supply.is_guessed = self.guess.is_some();
        supply
    }

    /// The write is likely to need one rowid of `table`. True: it must be reserved first.
    pub fn guess(&mut self, table: String, steps_left: usize) -> bool {
        let has_spare = self.spare.iter().any(|range| range.table == table);
        if has_spare || self.attempts > 0 || self.guess.is_some() {
            return false;
        }
        self.ask_for(vec![RowidRange { table: table.clone(), first: 0, count: 1 }], steps_left);
        self.guess = Some(table);
        true
    }

    /// Takes the supply back after a write has run. Returns the rowids that the write has used.
    pub fn settle(&mut self, supply: RowidPool) -> Vec<RowidRange> {
        self.spare = supply.available;
        self.attempts = 0;
        // An unused guess is dropped: only using it shows that it lies above the table's rows.
        let guess = self.guess.take();
        let unused = guess.filter(|table| supply.used.iter().all(|used| used.table != *table));
        self.spare.retain(|range| range.count > 0 && Some(&range.table) != unused.as_ref());
        for RowidRange { table, count, .. } in &supply.used {
            let used = self.used.entry(table.clone()).or_default();
            *used = used.saturating_add(*count);
        }
        supply.used
    }

    /// Prepares a reservation for a write that lacks rowids. `steps_left` includes that write.
    pub fn want(&mut self, supply: RowidPool, steps_left: usize) {
        // A guess may lie too low, so the write reserves all its rowids anew.
        let mut missing = supply.missing;
        if let Some(table) = self.guess.take() {
            self.spare.retain(|range| range.table != table);
            for used in supply.used.into_iter().filter(|used| used.table == table) {
                match missing.iter_mut().find(|range| range.table == table) {
                    Some(range) => range.count = range.count.saturating_add(used.count),
                    None => missing.push(used),
                }
            }
        }
        self.ask_for(missing, steps_left);
        self.attempts += 1;
    }

    fn ask_for(&mut self, missing: Vec<RowidRange>, steps_left: usize) {
        let later_writes = steps_left.clamp(1, WRITES_AHEAD_MAX) as u32 - 1;
        let more = |range: RowidRange| {
            // A request with many inserts reserves for ever more of them, but never more rowids
            // ahead than it has used. So it wastes at most half.
            let used = self.used.get(&range.table).copied().unwrap_or(0);
            let ahead = range.count.saturating_mul(later_writes).min(used);
            let count = range.count.saturating_mul(1 << self.attempts).saturating_add(ahead);
            RowidRange { count, ..range }
        };
        self.wanted = Reservation { wanted: missing.into_iter().map(more).collect() };
    }

    pub fn reservation(&self) -> Reservation {
        self.wanted.clone()
    }

    /// Takes the leader's response to [`Rowids::reservation`].
    pub fn receive(&mut self, results: &[StatementResult]) {
        if let Some(witness) = self.wanted.witness(results) {
            self.witnesses.retain(|earlier| earlier.term != witness.term);
            self.witnesses.push(witness);
        }
        match std::mem::take(&mut self.wanted).granted(results) {
            Some(ranges) => self.spare.extend(ranges),
            None if self.guess.is_some() => {}
            // The table has changed or has no sequence.
            None => self.attempts = ATTEMPTS_MAX,
        }
    }

    pub fn are_unobtainable(&self) -> bool {
        self.attempts >= ATTEMPTS_MAX
    }
}
