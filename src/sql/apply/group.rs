//! Applies a batch of log entries for the `Writer`, with as few commits as possible.
//!
//! A *group* is a run of entries that share one SQLite transaction. An entry that cannot share one,
//! such as DDL, is applied *alone*. Replicas group differently, so no outcome may depend on it.

use crate::apply::applier::Applier;
use crate::apply::entry::{Entry, InGroup};
use crate::apply::item::Item;
use crate::apply::limits::{large, supervision};
use crate::fatal::{self, Fatal};
use ferrolite_base::command::{Outcome, Repeat, StatementResult};
use ferrolite_base::sys::clock;
use raft::LogId;
use std::time::Duration;

/// After this time a transaction takes no further entries. The outcomes do not depend on it. But a
/// few short entries may write gigabytes. In one transaction they would make one huge WAL and one
/// huge checkpoint, during which nothing else could use the disk.
const TRANSACTION_TIME_MAX: Duration = Duration::from_millis(200);

/// A batch ends when its outcomes hold this many bytes of rows. Each entry may return 16 MiB.
const ROW_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) fn row_bytes(outcomes: &[Outcome]) -> usize {
    outcomes.iter().flat_map(|outcome| &outcome.results).map(StatementResult::row_bytes).sum()
}

/// What the entry after a group of entries needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// The entry needs transactions of its own.
    Alone,
    /// The entry can begin the next group.
    More,
}

/// See [`Writer::apply_batch_when`](crate::Writer::apply_batch_when).
/// Appends to `outcomes`.
pub(crate) fn apply_batch(
    db: &mut Applier,
    entries: &[(LogId, Item)],
    outcomes: &mut Vec<Outcome>,
    await_durable: &dyn Fn(),
) -> Result<(), Fatal> {
    fatal::forget_failures();
    let mut expected = db.record.applied.index;
    for (id, _) in entries {
        expected = expected.next();
        db.check_follows_at(*id, expected)?;
    }
    let _metered = db.observers.checkpoints.meter(&db.connection, db.rules.has_marks);
    let outcomes_before = outcomes.len();
    let index_before = db.record.applied.index;
    db.in_context(|db| Groups { db, outcomes, await_durable }.apply_all(entries))?;
    debug_assert_eq!(
        (outcomes.len() - outcomes_before) as u64,
        db.record.applied.index.0 - index_before.0,
        "each applied entry has one outcome"
    );
    Ok(())
}

struct Groups<'a> {
    db: &'a mut Applier,
    outcomes: &'a mut Vec<Outcome>,
    /// Blocks until the entries are durable in the log. Nothing is committed before.
    await_durable: &'a dyn Fn(),
}

impl Groups<'_> {
    /// Returns early if waiting clients should get the outcomes so far first.
    fn apply_all(&mut self, mut rest: &[(LogId, Item)]) -> Result<(), Fatal> {
        while let Some((first, _)) = rest.first() {
            if !self.outcomes.is_empty()
                && supervision::has_clients()
                && row_bytes(self.outcomes) > ROW_BYTES_MAX
            {
                return Ok(());
            }
            let is_begun = self.db.record.progress.statements > 0;
            let (together, next) = if is_begun || self.db.needs_alone == Some(*first) {
                (0, Next::Alone)
            } else if first.index <= self.db.singly_to {
                let (done, next) = self.apply_together(&rest[..1])?;
                (done, if done == 0 { next } else { Next::More })
            } else {
                self.apply_together(rest)?
            };
            debug_assert!(
                together == 0 || self.db.connection.is_autocommit(),
                "a group ends with its commit"
            );
            rest = &rest[together..];
            if let (Next::Alone, [(id, item), after @ ..]) = (next, rest) {
                // This entry may take minutes, and the clients of earlier ones must not wait.
                if !self.outcomes.is_empty() && supervision::has_clients() {
                    self.db.needs_alone = Some(*id);
                    return Ok(());
                }
                (self.await_durable)();
                let outcome = Entry { db: self.db, id: *id }
                    .apply_alone(item)
                    .map_err(|fatal| fatal.at_entry(id.index))?;
                self.outcomes.push(outcome);
                rest = after;
            }
        }
        Ok(())
    }

    /// Applies entries in one transaction: up to the first that needs transactions of its own, or
    /// until the transaction has taken long. Gives their number and what the next entry needs.
    fn apply_together(&mut self, entries: &[(LogId, Item)]) -> Result<(usize, Next), Fatal> {
        debug_assert_eq!(
            self.db.record.progress.statements, 0,
            "a half-applied entry goes on alone"
        );
        let began = clock::now();
        let before = self.db.record.clone();
        let mut next = Next::Alone;
        let first = self.outcomes.len();
        let mut upto = entries.len();
        // An entry may turn out to need its own transaction. What it did must not remain, so
        // everything is rolled back, and a second round applies the entries before it again. They
        // have the same outcomes then.
        for round in 0..2 {
            self.db.begin()?;
            let mut done = 0;
            let mut rows = 0;
            for (id, item) in &entries[..upto] {
                let may_split = round == 0 && self.db.rules.asks_for_space;
                self.db.large.join(*id, done == 0);
                let tried =
                    Entry { db: self.db, id: *id }.apply_in_group(item, may_split && done > 0);
                let outcome = match tried.map_err(|fatal| fatal.at_entry(id.index))? {
                    InGroup::Applied(outcome) => outcome,
                    InGroup::NeedsAlone => break,
                    InGroup::TooLarge => {
                        // The size includes earlier entries, so retry this one in a new group.
                        next = if done > 0 { Next::More } else { Next::Alone };
                        break;
                    }
                };
                // The next entry must not inherit violations of deferred foreign keys.
                if self.db.connection.counts_deferred_violations() {
                    break;
                }
                if self.db.connection.is_autocommit() {
                    return Err(Fatal::new(format!("entry {id} ended the transaction unnoticed")));
                }
                rows += row_bytes(std::slice::from_ref(&outcome));
                self.outcomes.push(outcome);
                done += 1;
                // Marked entries wait for the leader's check of disk space (`marks`).
                let is_marked = |item: &Item| self.db.rules.has_marks && item.is_marked();
                if done < upto
                    && (rows > ROW_BYTES_MAX
                        || is_marked(item) != is_marked(&entries[done].1)
                        // Only a transaction with a single entry can be refused.
                        || is_marked(item) && !supervision::groups_marked()
                        || may_split && (large::is_half_full() || self.db.memory.must_wait)
                        || clock::since(began) >= TRANSACTION_TIME_MAX)
                {
                    upto = done;
                    next = Next::More;
                    break;
                }
            }
            if done == upto {
                break;
            }
            if round > 0 {
                return Err(Fatal::new(format!(
                    "entry {} had a different result the second time",
                    entries[done].0
                )));
            }
            self.db.roll_back()?;
            self.db.record = before.clone();
            self.outcomes.truncate(first);
            upto = done;
            if upto == 0 {
                self.db.large.leave_group();
                return Ok((0, Next::Alone));
            }
        }
        if self.db.try_commit_when("committing entries", self.await_durable)?.is_none() {
            return Ok((upto, next));
        }
        // The commit has failed on some client's data. To find out whose, the first entry that ran
        // SQL is applied alone, after the entries before it.
        let mut tried = entries[..upto].iter().zip(&self.outcomes[first..]);
        let suspect = tried
            .position(|((_, item), outcome)| item.has_sql() && outcome.repeat == Repeat::First);
        self.db.record = before;
        self.outcomes.truncate(first);
        match suspect {
            Some(0) => {
                self.db.large.leave_group();
                Ok((0, Next::Alone))
            }
            Some(before_it) => self.apply_together(&entries[..before_it]),
            None => Err(Fatal::new(format!("entries from {} cannot be committed", entries[0].0))),
        }
    }
}
