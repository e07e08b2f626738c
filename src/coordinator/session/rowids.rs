//! The rowids that a concurrent transaction has reserved and not used yet. Pure.
//!
//! They serve only the request that has reserved them. An insert of a later request must get a
//! larger rowid than every insert that was acknowledged in between.

use crate::command::{Reservation, RowidRange, StatementResult};
use crate::db::session::RowidPool;
use std::collections::BTreeMap;

/// A write that still lacks rowids after so many reservations takes the write lock instead.
const ATTEMPTS_MAX: u32 = 4;
/// The most writes for which one reservation provides.
const WRITES_AHEAD_MAX: usize = 4096;

#[derive(Default)]
pub struct Rowids {
    spare: Vec<RowidRange>,
    wanted: Reservation,
    /// The reservations of the current write.
    attempts: u32,
    /// How many rowids of each table the request has used.
    used: BTreeMap<String, u32>,
}

impl Rowids {
    pub fn supply(&self) -> RowidPool {
        RowidPool::new(self.spare.clone())
    }

    /// The write has run. Gives the rowids that it has used.
    pub fn settle(&mut self, supply: RowidPool) -> Vec<RowidRange> {
        (self.spare, self.attempts) = (supply.available, 0);
        self.spare.retain(|range| range.count > 0);
        for RowidRange { table, count, .. } in &supply.used {
            let used = self.used.entry(table.clone()).or_default();
            *used = used.saturating_add(*count);
        }
        supply.used
    }

    /// The write lacks rowids. `steps_left` includes it.
    pub fn want(&mut self, supply: RowidPool, steps_left: usize) {
        let later_writes = steps_left.clamp(1, WRITES_AHEAD_MAX) as u32 - 1;
        let more = |range: RowidRange| {
            // A request with many inserts reserves for ever more of them, but never more rowids
            // ahead than it has used. So it wastes at most half.
            let used = self.used.get(&range.table).copied().unwrap_or(0);
            let ahead = range.count.saturating_mul(later_writes).min(used);
            let count = range.count.saturating_mul(1 << self.attempts).saturating_add(ahead);
            RowidRange { count, ..range }
        };
        self.wanted = Reservation { wanted: supply.missing.into_iter().map(more).collect() };
        self.attempts += 1;
    }

    pub fn reservation(&self) -> Reservation {
        self.wanted.clone()
    }

    /// Takes the results of that reservation.
    pub fn receive(&mut self, results: &[StatementResult]) {
        match std::mem::take(&mut self.wanted).granted(results) {
            Some(ranges) => self.spare.extend(ranges),
            // The table has changed or has no sequence.
            None => self.attempts = ATTEMPTS_MAX,
        }
    }

    pub fn are_unobtainable(&self) -> bool {
        self.attempts >= ATTEMPTS_MAX
    }
}
