//! The applier's reaction to proven corruption of its database file, such as a bad page checksum.
//! Other replicas apply the entry, so this one must not record a failure. It *halts*: it applies
//! nothing until a snapshot replaces the database. Only a node without other members may let the
//! entry fail, and only if the write cannot have been acknowledged. Damage in SQLite's `-wal` file
//! goes to `damaged_wal` first.
//!
//! So a single node refuses all writes if one that needs the page is applied again after a crash,
//! until `-skip-entry` gives it up. It does the same if every write needs the page, or if 32 failed
//! writes wait for the continuous backup. Once a write has failed, it admits no new member, which
//! would apply that write.

use super::schedule::Batch;
use super::{ApplyMachine, Effect};
use crate::node::consensus::RaftInput;
use crate::node::handle::{AppliedEntry, NodeError};
use crate::node::repair::crash_note::blame_machine;
use crate::node::repair::damage::UNARCHIVED_SKIPS_MAX;
use ferrolite_base::command::{Outcome, Repeat};
use ferrolite_sql::{Fatal, Item};
use raft::{LogId, Membership};

impl ApplyMachine {
    /// Ends the process, unless proven damage explains the failure.
    fn require_damage(&self, fatal: &Fatal) {
        let is_proven = self.state.review_damage(self.writer.file());
        // A virtual table may replace the code of a failed read with any other.
        let is_of_reading = fatal.is_damage()
            || fatal.is_of_machine() && !fatal.is_of_full_disk() && !fatal.is_of_temporary_files();
        if !(fatal.is_bad_page() || is_proven && is_of_reading) {
            self.stop(fatal);
        }
    }

    /// Halts the applier if damage caused the error, and otherwise ends the process.
    pub(super) fn halt_or_stop(&mut self, fatal: &Fatal) {
        self.require_damage(fatal);
        log::error!(target: "store", "nothing more is applied to the damaged database: {fatal}");
        blame_machine();
        self.writer.abandon_transaction();
        self.state.damage.halt(fatal.to_string());
        self.state.copy.quarantine.hold(self.state.has_other_voters());
        self.effects.push(Effect::Report(RaftInput::Applied));
    }

    /// Handles the result of shrinking the `-wal` file, after a batch's clients were answered.
    pub(super) fn after_shrink_wal(&mut self, tidied: Result<(), Fatal>) {
        if self.state.has_other_voters() {
            if tidied.is_ok() {
                self.note.shown(self.writer.applied().id);
            }
            return tidied.unwrap_or_else(|fatal| self.halt_or_stop(&fatal));
        }
        self.note.acknowledge(self.writer.applied().id.index);
        if let Err(fatal) = &tidied {
            self.require_damage(fatal);
        }
        let outcome = match self.repair_wal() {
            Ok(true) => Ok(()),
            Ok(false) => tidied,
            Err(fatal) => Err(fatal),
        };
        outcome.unwrap_or_else(|fatal| self.halt_or_stop(&fatal));
    }

    /// Handles a fatal error in a batch. A single node with a damaged page retries the entries one
    /// by one, and fails the entry that needs the page. Any other damaged node halts.
    pub(super) fn batch_failed(&mut self, mut batch: Batch, fatal: &Fatal) {
        self.require_damage(fatal);
        self.writer.abandon_transaction();
        let may_go_on = fatal.is_damage()
            && !self.state.has_other_voters()
            && self.repair_wal().is_ok()
            && self.writer.start_over().is_ok()
            && self.is_alone();
        if !may_go_on {
            self.schedule.put_back(batch);
            return self.halt_or_stop(fatal);
        }
        let applied = self.writer.applied().id;
        self.publish(applied);
        // The outcomes of what was committed before the failure are lost.
        let committed = batch.items.partition_point(|(id, _)| id.index <= applied.index);
        batch.items.drain(..committed);
        for (done, _) in batch.waiters.drain(..committed).flatten() {
            self.effects.push(Effect::Respond(Box::new(|| done(Err(NodeError::LeadershipLost)))));
        }
        let Some((last, _)) = batch.items.last() else { return };
        let (id, item) = &batch.items[0];
        let is_unacknowledged =
            batch.waiters[0].is_some() || !self.note.may_be_acknowledged(id.index);
        if id.index > self.unbatched_to {
            self.unbatched_to = last.index;
        } else if is_unacknowledged && let Some(outcome) = self.fail_entry(*id, item) {
            let (id, _) = batch.items.remove(0);
            let applied = AppliedEntry { id, outcome };
            if let Some((done, since)) = batch.waiters.remove(0) {
                self.effects.push(Effect::Applied { done, applied, since });
            }
        } else {
            self.halt_or_stop(fatal);
        }
        if !batch.items.is_empty() {
            self.schedule.put_back(batch);
        }
    }

    /// Whether this node is the only member, both now and as of the entry being applied.
    pub(super) fn is_alone(&self) -> bool {
        let then = self.writer.membership().ok().and_then(|it| Membership::decode(&it).ok());
        then.is_some_and(|it| it.members().len() == 1) && self.state.raft.members.lock().len() == 1
    }

    /// Records the entry as failed. `None`: that is not allowed, or could not be written.
    fn fail_entry(&mut self, id: LogId, item: &Item) -> Option<Outcome> {
        if self.state.unarchived_skips() >= UNARCHIVED_SKIPS_MAX {
            return None;
        }
        let mut report = self.state.damage_report()?;
        let outcome = match self.writer.skip(id, Some(item.open(id).ok()?.command()?)) {
            // The damage is among the keys of earlier requests, which other writes do not need.
            Err(fatal) if fatal.is_damage() => {
                report += ". An earlier attempt of this request may have been applied";
                self.writer.start_over().and_then(|()| self.writer.skip(id, None)).ok()?
            }
            skipped => skipped.ok()?,
        };
        // The log does not hold this decision, so a replay must not meet the entry again.
        self.writer.commit_full().ok()?;
        log::error!(target: "store", "entry {id} has failed, because it needs a damaged page");
        self.publish_skipped();
        self.publish(id);
        Some(if outcome.repeat == Repeat::First {
            Outcome::error(report, Repeat::First)
        } else {
            outcome
        })
    }
}
