//! Rowids that the leader has reserved ahead, so that most reservations need no log entry.
//!
//! Ids must rise in the order of acknowledgement, and other inserts get theirs above all that are
//! reserved. So the cache serves only a *run*: a time in one term in which nothing is proposed but
//! reservations and concurrent commits, and no commit writes a rowid in or above the cache.
//! A response from it waits for a quorum, like a linearizable read, because a newer leader may have
//! given out larger ids. What is left after a run is a gap.

use super::Consensus;
use crate::node::handle::{AppliedEntry, ApplyDone};
use ferrolite_base::command::{Action, Command, FeatureLevel, Reservation, RowidRange, codec};
use parking_lot::Mutex;
use raft::{LogId, Term};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// A table gets as many rowids ahead as it has had reservations in the run, within these limits.
/// So a short run leaves no gap, and a long one wastes at most half.
const AHEAD_MIN: u32 = 16;
const AHEAD_MAX: u32 = 1024;

#[derive(Default)]
pub(super) struct RowidCache {
    term: Term,
    is_in_run: bool,
    /// The applier's thread fills it, in the order of the log.
    shared: Arc<Mutex<Cache>>,
}

#[derive(Default)]
struct Cache {
    run: u64,
    tables: BTreeMap<String, Table>,
}

#[derive(Default)]
struct Table {
    /// The end of the last reservation that was applied.
    spare: Range<i64>,
    reservations: u32,
    is_filling: bool,
    /// The largest rowid that a commit has written in the run.
    largest: i64,
}

impl Table {
    fn first_for(&self, wanted: &RowidRange) -> Option<i64> {
        let first = self.spare.start.max(wanted.first);
        (first.saturating_add(wanted.count.into()) <= self.spare.end).then_some(first)
    }
}

impl Cache {
    fn end_run(&mut self) {
        self.run += 1;
        self.tables.clear();
    }

    /// Accounts for the commits that were applied. Their clients may have chosen rowids themselves.
    fn follow(&mut self, written: &Mutex<BTreeMap<String, i64>>) {
        for (name, rowid) in std::mem::take(&mut *written.lock()) {
            self.tables.entry(name).and_modify(|table| table.largest = rowid.max(table.largest));
        }
        if self.tables.values().any(|it| !it.spare.is_empty() && it.largest >= it.spare.start) {
            self.end_run();
        }
    }

    /// The first rowid of each range, if it has them all.
    fn take(&mut self, wanted: &[RowidRange]) -> Option<Vec<i64>> {
        let first = |it: &RowidRange| self.tables.get(&it.table)?.first_for(it);
        let firsts: Vec<i64> = wanted.iter().map(first).collect::<Option<_>>()?;
        for (wanted, first) in wanted.iter().zip(&firsts) {
            let table = self.tables.get_mut(&wanted.table).expect("just found");
            table.spare.start = first + i64::from(wanted.count);
            debug_assert!(
                table.spare.start <= table.spare.end,
                "only reserved rowids are given out"
            );
            table.reservations = table.reservations.saturating_add(1);
        }
        Some(firsts)
    }

    /// What the log is asked for instead.
    fn enlarge(&mut self, wanted: &RowidRange) -> RowidRange {
        let table = self.tables.entry(wanted.table.clone()).or_default();
        let fills = table.reservations >= AHEAD_MIN && !table.is_filling;
        let ahead = if fills { table.reservations.min(AHEAD_MAX) } else { 0 };
        table.is_filling |= fills;
        RowidRange { count: wanted.count.saturating_add(ahead), ..wanted.clone() }
    }

    /// Adds what the log has granted to a reservation of `run`.
    fn fill(&mut self, run: u64, granted: &[RowidRange], wanted: &[RowidRange]) {
        for (granted, wanted) in granted.iter().zip(wanted) {
            let Some(table) = self.tables.get_mut(&granted.table) else { continue };
            if run != self.run {
                // Its client gets larger ids than these.
                table.spare = 0..0;
                continue;
            }
            let is_adjacent = table.spare.end == granted.first;
            table.spare =
                if is_adjacent { table.spare.start } else { granted.first }..granted.end();
            table.is_filling &= granted.count == wanted.count;
        }
    }
}

impl RowidCache {
    /// Call it with everything that is proposed.
    pub(super) fn note_proposal(&mut self, payload: &[u8]) {
        let keeps_order = || codec::is_reservation(payload) || codec::is_concurrent_commit(payload);
        if self.is_in_run && codec::is_write(payload) && !keeps_order() {
            self.end_run();
        }
    }

    fn end_run(&mut self) {
        self.is_in_run = false;
        self.shared.lock().end_run();
    }
}

impl Consensus {
    /// Responds to a reservation from the cache, or gives what must be proposed for it. Any other
    /// proposal comes back as it is.
    pub(super) fn reserve_from_cache(
        &mut self,
        payload: Vec<u8>,
        done: ApplyDone,
    ) -> Option<(Vec<u8>, ApplyDone)> {
        let is_served =
            codec::is_reservation(&payload) && self.state.upgrade.level() >= FeatureLevel::FIFTH;
        if !is_served {
            return Some((payload, done));
        }
        let Ok(Command { action: Action::Reserve(Reservation { wanted }), .. }) =
            Command::decode(&payload)
        else {
            return Some((payload, done));
        };
        let (term, rowids) = (self.replica.term(), &mut self.rowid_cache);
        // The holder of the write lock takes its rowids from above the cache.
        if std::mem::replace(&mut rowids.term, term) != term || self.write_lock.is_taken() {
            rowids.end_run();
        }
        rowids.is_in_run = true;
        let shared = Arc::clone(&rowids.shared);
        let (mut cache, state) = (shared.lock(), Arc::clone(&self.state));
        cache.follow(&state.largest_rowids);
        if let Some(firsts) = cache.take(&wanted) {
            let outcome = Reservation::outcome(firsts);
            self.read_index(Box::new(move |index| {
                done(index.map(|index| AppliedEntry { id: LogId { term, index }, outcome }));
            }));
            return None;
        }
        let asked = Reservation { wanted: wanted.iter().map(|it| cache.enlarge(it)).collect() };
        let run = cache.run;
        drop(cache);
        // Without its request id: a repetition must not get the stored rowids, which go to others.
        let mut enlarged = Command::encode_unstamped(&Action::Reserve(asked.clone()), None);
        if let Some(wait_max) = codec::wait_max(&payload) {
            codec::limit_wait(&mut enlarged, wait_max);
        }
        codec::set_label(&mut enlarged, codec::label(&payload));
        let filled: ApplyDone = Box::new(move |mut applied| {
            let mut cache = shared.lock();
            match applied.as_mut().map(|it| (asked.granted(&it.outcome.results), it)) {
                Ok((Some(granted), entry)) => {
                    cache.fill(run, &granted, &wanted);
                    cache.follow(&state.largest_rowids);
                    if run == cache.run {
                        let firsts = cache.take(&wanted).unwrap_or_default();
                        entry.outcome.results = Reservation::outcome(firsts).results;
                    }
                }
                _ => cache.tables.values_mut().for_each(|table| table.is_filling = false),
            }
            drop(cache);
            done(applied);
        });
        Some((enlarged, filled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: i64, count: u32) -> RowidRange {
        RowidRange { table: "t".to_owned(), first, count }
    }

    #[test]
    fn reservations_that_overlap_share_one_filling_and_get_rising_rowids() {
        let (mut cache, one) = (Cache::default(), [range(1, 1)]);
        cache.tables.insert("t".to_owned(), Table { reservations: 20, ..Table::default() });
        assert_eq!([(); 2].map(|()| cache.enlarge(&one[0]).count), [21, 1]);
        for (granted, first) in [(range(101, 21), 101), (range(122, 1), 102)] {
            cache.fill(0, &[granted], &one);
            assert_eq!(cache.take(&one), Some(vec![first]));
        }
        assert_eq!(cache.take(&[range(110, 2)]), Some(vec![110]), "above an explicit rowid");
        assert_eq!(cache.take(&[range(1, 12)]), None);
        assert_eq!(
            cache.take(&[range(1, 1), RowidRange { table: "u".into(), ..range(1, 1) }]),
            None
        );
        assert_eq!(cache.take(&one), Some(vec![112]));
        cache.run += 1;
        cache.fill(0, &[range(123, 1)], &one);
        assert_eq!(cache.take(&one), None, "a larger rowid was given out");
    }
}
