//! A concurrent transaction asks the leader for a *reservation* of rowids, so that its inserts
//! collide with no others. The leader reserves extra rowids through the log and caches them here,
//! so most reservations need no entry. The ways in are `reserve_at_once` and `reserve_from_cache`.
//!
//! Ids must rise in the order of acknowledgement, and other inserts get theirs above all that are
//! reserved. So the cache serves a table only for a *run*, which ends when a write puts a row in or
//! above its spare rowids. All runs end with the term, with a change of the schema, and when
//! somebody gets the write lock. What is left after a run is a gap.
//!
//! A deposed leader's rowids are unique, but its successor may have given out larger ones.
//! The leader responds at once nevertheless, and names a *witness*: its next
//! log entry, which it has not sent yet. If that entry is ever committed, all that later leaders
//! have committed follows it, so the rowids were in order. Otherwise the transaction conflicts. At
//! lower levels, the response waits for a quorum like a linearizable read.

use super::Consensus;
use super::proposals::Held;
use crate::node::handle::{AppliedEntry, ApplyDone};
use crate::node::state::shared::SharedState;
use ferrolite_base::command::{Action, Command, Commit, Reservation, RowidRange, Tag, codec};
use ferrolite_base::sys::mutant::mutant;
use raft::{Index, LogId, Term};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A table gets as many rowids ahead as it has had reservations in the run, within these limits.
/// So a short run leaves no gap, and a long one wastes at most half.
const AHEAD_MIN: u32 = 16;
const AHEAD_MAX: u32 = 1024;

/// If no write has become the witness after this time, the leader logs a barrier.
const WITNESS_WAIT_MAX: Duration = Duration::from_millis(100);
/// How many terms are remembered. A transaction with a witness from an older term conflicts.
const TERMS_MAX: usize = 64;

/// Spare rowids by table. The applier's thread adds them in log order, and any thread takes them.
#[derive(Default)]
pub(crate) struct RowidCache {
    term: Term,
    /// Incremented whenever a run ends, to recognise reservations from an earlier run.
    generation: u64,
    tables: BTreeMap<String, Table>,
    /// The witness that responses name now. `None`: there is no run, or no other voter.
    witness: Option<LogId>,
    /// When a response has first named this witness.
    named_at: Option<Instant>,
    /// By term, the last entry that this node has applied.
    term_ends: BTreeMap<Term, Index>,
}

#[derive(Default)]
struct Table {
    /// The generation in which the table's run began.
    since: u64,
    /// Rowids that are reserved in the log and not given out yet.
    spare: Range<i64>,
    reservations: u32,
    /// A reservation with extra rowids is on its way through the log.
    is_filling: bool,
    /// The largest rowid that was written in the run.
    largest: i64,
}

impl Table {
    fn first_for(&self, wanted: &RowidRange) -> Option<i64> {
        let first = self.spare.start.max(wanted.first);
        (first.saturating_add(wanted.count.into()) <= self.spare.end).then_some(first)
    }

    fn is_overtaken(&self) -> bool {
        self.spare.end > 0 && self.largest >= self.spare.start
    }
}

impl RowidCache {
    pub(super) fn end_all_runs(&mut self) {
        self.generation += 1;
        self.tables.clear();
    }

    fn end_run_if_overtaken(&mut self, name: &str) {
        if self.tables.get(name).is_some_and(Table::is_overtaken) {
            self.generation += 1;
            self.tables.remove(name);
        }
    }

    pub(in crate::node) fn has_runs(&self) -> bool {
        !self.tables.is_empty()
    }

    /// Takes the largest rowid that a batch has written to each table, before it is acknowledged.
    pub(in crate::node) fn note_written(&mut self, written: BTreeMap<String, i64>) {
        for (name, rowid) in written {
            if matches!(name.as_str(), "sqlite_schema" | "sqlite_sequence") {
                self.end_all_runs();
            } else if let Some(table) = self.tables.get_mut(&name) {
                table.largest = rowid.max(table.largest);
                self.end_run_if_overtaken(&name);
            }
        }
    }

    pub(in crate::node) fn note_applied(&mut self, entries: impl Iterator<Item = LogId>) {
        self.term_ends.extend(entries.map(|id| (id.term, id.index)));
        while self.term_ends.len() > TERMS_MAX {
            self.term_ends.pop_first();
        }
    }

    /// Takes all wanted ranges and returns the first rowid of each, or takes none.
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

    /// Returns the range to reserve through the log: `wanted`, plus extra rowids for a busy table.
    fn enlarge(&mut self, wanted: &RowidRange) -> RowidRange {
        let new = Table { since: self.generation, ..Table::default() };
        let table = self.tables.entry(wanted.table.clone()).or_insert(new);
        let fills = table.reservations >= AHEAD_MIN && !table.is_filling;
        let ahead = if fills { table.reservations.min(AHEAD_MAX) } else { 0 };
        table.is_filling |= fills;
        RowidRange { count: wanted.count.saturating_add(ahead), ..wanted.clone() }
    }

    /// Adds what the log has granted to a reservation of that generation, and gives the first rowid
    /// of each range for its client.
    fn fill(&mut self, generation: u64, granted: &[RowidRange], wanted: &[RowidRange]) -> Vec<i64> {
        for (granted, wanted) in granted.iter().zip(wanted) {
            let Some(table) = self.tables.get_mut(&granted.table) else { continue };
            if generation < table.since {
                // This older reservation gets larger rowids, so the spare ones are void.
                table.spare = 0..0;
                continue;
            }
            let is_adjacent = table.spare.end == granted.first;
            let start = if is_adjacent { table.spare.start } else { granted.first };
            table.spare = start..granted.end();
            table.is_filling &= granted.count == wanted.count;
            // A later write of the same batch has been noted already.
            self.end_run_if_overtaken(&granted.table);
        }
        if let Some(firsts) = self.take(wanted) {
            return firsts;
        }
        // The run of one table has ended, so the client gets the granted rowids of all.
        for (granted, wanted) in granted.iter().zip(wanted) {
            if let Some(table) = self.tables.get_mut(&granted.table).filter(|it| it.spare.end > 0) {
                table.spare.start = granted.first + i64::from(wanted.count);
            }
        }
        granted.iter().map(|range| range.first).collect()
    }
}

/// The ranges that a reservation asks for. `None` for other payloads.
fn wanted_rowids(payload: &[u8]) -> Option<Vec<RowidRange>> {
    if !codec::is_reservation(payload) {
        return None;
    }
    match Command::decode(payload).ok()?.action {
        Action::Reserve(reservation) => Some(reservation.wanted),
        _ => None,
    }
}

impl SharedState {
    /// The response to a proposal, if it is a reservation that need not wait for a quorum.
    pub(in crate::node) fn reserve_at_once(
        &self,
        payload: &[u8],
        now: Instant,
    ) -> Option<AppliedEntry> {
        let wanted = wanted_rowids(payload)?;
        // An empty reservation asks for a read index. A leader that was paused is likely deposed.
        if wanted.is_empty() || self.unconfirmed_lead_age().is_some() {
            return None;
        }
        let mut cache = self.rowid_cache.lock();
        let firsts = cache.take(&wanted)?;
        if cache.witness.is_some() {
            cache.named_at.get_or_insert(now);
        }
        let outcome = Reservation::outcome_with_witness(firsts, cache.witness);
        drop(cache);
        Some(AppliedEntry { id: self.applied_id(), outcome })
    }
}

impl Consensus {
    /// Ends all runs if this proposed entry may write rowids that the cache would not hear of.
    pub(super) fn end_runs_for(&self, payload: &[u8]) {
        let keeps_runs = match Tag::peek(payload) {
            // The applier reports these rowids to `note_written` before any client sees them.
            Some(Tag::Execute | Tag::Request | Tag::Batch | Tag::Reserve) => true,
            Some(Tag::Commit) => codec::is_concurrent_commit(payload),
            _ => !codec::is_write(payload),
        };
        if !keeps_runs {
            self.state.rowid_cache.lock().end_all_runs();
        }
    }

    /// Makes the next entry the witness. Runs last in a round, before the new entries are sent.
    pub(super) fn publish_witness(&self) {
        let mut cache = self.state.rowid_cache.lock();
        let next = LogId { term: self.replica.term(), index: self.replica.last().index.next() };
        if !self.replica.is_leader() || cache.term != next.term {
            cache.end_all_runs();
        }
        if cache.witness != Some(next) {
            cache.named_at = None;
        }
        let is_needed = cache.named_at.is_some() || cache.has_runs() && !self.is_sole_voter();
        cache.witness = is_needed.then_some(next);
    }

    /// Logs an empty entry as the witness on an idle cluster, so transactions survive a failover.
    pub(super) fn log_overdue_witness(&mut self) {
        let named_at = self.state.rowid_cache.lock().named_at;
        if named_at.is_some_and(|at| self.now.at >= at + WITNESS_WAIT_MAX) {
            self.log_witness();
        }
    }

    /// Ends all runs and logs the witness, so that a leadership transfer causes no conflict.
    pub(super) fn close_rowid_cache(&mut self) {
        self.state.rowid_cache.lock().end_all_runs();
        if self.state.rowid_cache.lock().named_at.is_some() {
            self.log_witness();
        }
    }

    fn log_witness(&mut self) {
        let payload = Command::encode_unstamped(&Action::Barrier, None);
        // If it is refused, the next round tries again.
        let _ = self.try_propose(Held::new(payload, Box::new(drop), self.now.at));
    }

    /// Whether the rowids of the transaction were in order, as far as the applied entries tell.
    /// A witness of this term is committed with the transaction at the latest.
    pub(super) fn has_witnesses(&self, commit: &Commit) -> bool {
        let is_applied =
            |id: &LogId| self.state.rowid_cache.lock().term_ends.get(&id.term) >= Some(&id.index);
        commit.witnesses.iter().all(|id| id.term == self.replica.term() || is_applied(id))
            || mutant!("rowids_without_a_witness")
    }

    /// Returns `None` after serving a reservation from the cache. Otherwise returns what to
    /// propose: an enlarged reservation that refills the cache, or any other proposal unchanged.
    pub(super) fn reserve_from_cache(&mut self, held: Held) -> Option<Held> {
        let Some(wanted) = wanted_rowids(&held.payload) else {
            return Some(held);
        };
        let done = held.done;
        let term = self.replica.term();
        let state = Arc::clone(&self.state);
        let mut cache = state.rowid_cache.lock();
        if cache.term != term {
            cache.term = term;
            cache.end_all_runs();
        }
        if let Some(firsts) = cache.take(&wanted) {
            let outcome = Reservation::outcome(firsts);
            self.read_index(Box::new(move |index| {
                done(index.map(|index| AppliedEntry { id: LogId { term, index }, outcome }));
            }));
            return None;
        }
        let asked = Reservation { wanted: wanted.iter().map(|it| cache.enlarge(it)).collect() };
        let generation = cache.generation;
        drop(cache);
        // Omit the request id: a retry must not get the stored range, parts of which go to others.
        let enlarged = Command::encode_unstamped(&Action::Reserve(asked.clone()), None);
        let filled: ApplyDone = Box::new(move |mut applied| {
            let mut cache = state.rowid_cache.lock();
            match applied.as_mut().map(|it| (asked.granted(&it.outcome.results), it)) {
                Ok((Some(granted), entry)) => {
                    let firsts = cache.fill(generation, &granted, &wanted);
                    entry.outcome.results = Reservation::outcome(firsts).results;
                }
                _ => cache.tables.values_mut().for_each(|table| table.is_filling = false),
            }
            drop(cache);
            done(applied);
        });
        Some(Held { payload: enlarged, done: filled, ..held })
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
        let (mut cache, one) = (RowidCache::default(), [range(1, 1)]);
        cache.tables.insert("t".to_owned(), Table { reservations: 20, ..Table::default() });
        assert_eq!([(); 2].map(|()| cache.enlarge(&one[0]).count), [21, 1]);
        for (granted, first) in [(range(101, 21), 101), (range(122, 1), 102)] {
            assert_eq!(cache.fill(0, &[granted], &one), [first]);
        }
        assert_eq!(cache.take(&[range(110, 2)]), Some(vec![110]), "above an explicit rowid");
        assert_eq!(cache.take(&[range(1, 12)]), None);
        assert_eq!(
            cache.take(&[range(1, 1), RowidRange { table: "u".into(), ..range(1, 1) }]),
            None
        );
        assert_eq!(cache.take(&one), Some(vec![112]));
        cache.tables.get_mut("t").unwrap().since = 1;
        cache.fill(0, &[range(123, 1)], &one);
        assert_eq!(cache.take(&one), None, "a larger rowid was given out");
    }

    #[test]
    fn a_write_in_the_batch_of_a_reservation_ends_only_the_run_of_its_table() {
        let mut cache = RowidCache::default();
        let wanted = [range(1, 1), RowidRange { table: "u".into(), ..range(1, 1) }];
        let granted = wanted.each_ref().map(|it| RowidRange { count: 9, ..cache.enlarge(it) });
        cache.note_written([("u".to_owned(), 10)].into());
        assert_eq!(cache.fill(0, &granted, &wanted), [1, 1]);
        assert_eq!(wanted.map(|it| cache.take(&[it])), [Some(vec![2]), None]);
    }
}
