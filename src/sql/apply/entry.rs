//! Applies one log entry: dispatches on its action, and records it as the applied entry.
//!
//! `group` first tries an entry in the transaction that it shares with its neighbours. If that is
//! impossible, as for DDL, the entry is applied *alone*, in transactions of its own. A *repeat* is
//! an entry whose request id was applied before: it gets the stored outcome and does not run.

use crate::apply::applier::Applier;
use crate::apply::configure;
use crate::apply::entry_guard::{EntryGuard, EntryInputs};
use crate::apply::group::row_bytes;
use crate::apply::item::Item;
use crate::apply::limits::{disk_limit, large, marks, supervision};
use crate::apply::loads::load_parts::TEXT_GIVEN_UP;
use crate::apply::maintenance;
use crate::apply::observers::counters;
use crate::apply::observers::observer::{EntryEnd, EntryStart, Observer};
use crate::apply::observers::partial_results::Lost;
use crate::apply::observers::schema::may_fail_partly;
use crate::apply::request::{RequestRun, staged_script};
use crate::apply::result::Applied;
use crate::apply::retries::request_ids::SHORT_OUTCOME_BYTES_MAX;
use crate::apply::retries::{key_limit, outbox};
use crate::apply::rowids::sequences;
use crate::apply::session::{batch, commit};
use crate::fatal::Fatal;
use crate::own_table::extensions::InForce;
use crate::own_table::record::{self, EntryProgress};
use crate::session::kind::{self, Determinism};
use ferrolite_base::command::{
    Action, Batch, Command, LoadScript, Outcome, Repeat, StatementResult, codec, strict, time,
};
use raft::LogId;

const TEXT_IS_ALONE: &str = "an entry that is alone needs nothing more";
const TEXT_SKIPPED: &str = "the request was not applied: it had ended the nodes that tried";

/// The entry that follows the applied one.
pub(crate) struct Entry<'a> {
    pub db: &'a mut Applier,
    pub id: LogId,
}

/// The result of trying an entry in its group. Unless it is applied, the caller must roll back.
pub(super) enum InGroup {
    Applied(Outcome),
    NeedsAlone,
    /// With this entry, the group's transaction takes too much disk space.
    TooLarge,
}

impl Entry<'_> {
    /// Applies the entry inside the open transaction. See [`EntryInputs::may_split`].
    pub(super) fn apply_in_group(
        &mut self,
        item: &Item,
        may_split: bool,
    ) -> Result<InGroup, Fatal> {
        self.db.memory.note_item(self.id.index, item)?;
        let item = item.open(self.id)?;
        let inputs = EntryInputs::of(&self.db.record, item.command());
        let guard = EntryGuard::enter(EntryInputs { may_split, ..inputs });
        Ok(match self.try_in_group(&item)? {
            _ if guard.has_outgrown_group() => InGroup::TooLarge,
            Some(outcome) => InGroup::Applied(outcome),
            None => InGroup::NeedsAlone,
        })
    }

    /// Returns `None` if the entry must be applied alone.
    fn try_in_group(&mut self, item: &Item) -> Result<Option<Outcome>, Fatal> {
        debug_assert_eq!(
            self.id.index,
            self.db.record.applied.index.next(),
            "entries apply in order"
        );
        debug_assert!(!self.db.connection.is_autocommit(), "the group has a transaction");
        let index = self.id.index;
        let mut applied = match item {
            Item::Noop => Applied::default(),
            Item::Encoded(_) | Item::Long(_) => unreachable!("it is decoded"),
            Item::Membership(bytes) => {
                self.db.with_foreign_keys_off(|db| {
                    record::write_membership(&db.connection, index, bytes)
                })?;
                Applied::default()
            }
            Item::Command(command) => match self.db.outcome_of_repeat(command)? {
                Some(repeat) => {
                    self.note_time(command.unix_time_us);
                    if let Action::LoadCommit(commit)
                    | Action::LoadScript(LoadScript { parts: commit, .. }) = &command.action
                    {
                        self.db.with_foreign_keys_off(|db| {
                            db.observers.load_parts.forget_load(commit.load)
                        })?;
                    }
                    repeat.into()
                }
                None => match self.run_in_group(command)? {
                    Some(applied) => applied,
                    None => return Ok(None),
                },
            },
        };
        self.end(item.command(), &mut applied, Disposition::Applied(Lost::Nothing))?;
        Ok(Some(applied.outcome))
    }

    /// Runs a command that is not a repeat. Returns `None` if it must be applied alone.
    fn run_in_group(&mut self, command: &Command) -> Result<Option<Applied>, Fatal> {
        // A cluster that has only its settings has not been written to, and has no time yet.
        if let Action::Configure(wanted) = &command.action {
            if configure::changes_sqlite(self.db, wanted) {
                self.start_limits(command, false)?;
            }
            return Ok(Some(self.apply_bookkeeping(&command.action)?.into()));
        }
        self.start(command, false)?;
        let db = &mut *self.db;
        let id = self.id;
        let applied = match &command.action {
            _ if db.large.refuses_entry() => Some(large::refuse(db, command)?),
            _ if key_limit::refuses(db, id.index, command)? => {
                Some(key_limit::refuse(db, command)?)
            }
            // Queued writes of several clients go alone if the disk may lack room. Otherwise the
            // refusal of one would drop all others.
            _ if db.large.mark.is_some() && db.large.is_queued() => None,
            Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
                RequestRun::new(db, id, command, request, false).run_in_group()?
            }
            Action::Batch(steps) => {
                batch::apply(db, id.index, command.seed, steps, false)?.map(Applied::from)
            }
            Action::Commit(steps) => commit::apply(db, id.index, steps, false)?,
            // This barrier replaces a refused write, whose idempotency key must stay unused.
            Action::Barrier if db.rules.asks_for_space && command.request.is_some() => {
                return large::refuse(db, command).map(Some);
            }
            Action::Vacuum | Action::Optimize { .. } => None,
            Action::LoadScript(script) if db.observers.load_parts.has(&script.parts) => None,
            action => return Ok(Some(self.apply_bookkeeping(action)?.into())),
        };
        if let Some(applied) = &applied {
            self.note_change(Some(command), applied);
        }
        Ok(applied)
    }

    /// Applies an action that changes only the reserved table.
    fn apply_bookkeeping(&mut self, action: &Action) -> Result<Outcome, Fatal> {
        let db = &mut *self.db;
        let index = self.id.index;
        let error = |text| Outcome::error(text, Repeat::First);
        match action {
            Action::Reserve(reservation) => return sequences::reserve(db, reservation),
            Action::LoadChunk(chunk) => {
                let refused = db.with_foreign_keys_off(|db| {
                    db.observers.load_parts.add(chunk, db.record.time_us)
                })?;
                return Ok(refused.map(error).unwrap_or_default());
            }
            Action::LoadCommit(commit) => {
                return db
                    .with_foreign_keys_off(|db| db.observers.load_parts.refuse(commit))
                    .map(error);
            }
            Action::LoadScript(_) => return Ok(error(TEXT_GIVEN_UP)),
            Action::ChangesSent(upto) => db.observers.changes.note_sent(*upto),
            Action::KeepChanges(wanted) => db.keep_changes(index, *wanted)?,
            // The writer opens its connection anew when this or `UseExtensions` is committed.
            Action::Configure(wanted) => return configure::apply(db, self.id, wanted),
            Action::Hash => db.record.digest.begin_anew(index, db.record.level),
            Action::UseExtensions(extensions) => {
                let in_force = InForce { extensions: extensions.clone(), since: index };
                db.with_foreign_keys_off(|db| in_force.write(&db.connection))?;
            }
            Action::Barrier | Action::Verdict { .. } | Action::Skip { .. } | Action::Decide(_) => {}
            Action::Execute(_)
            | Action::Request(_)
            | Action::Script(_)
            | Action::Batch(_)
            | Action::Commit(_)
            | Action::Vacuum
            | Action::Optimize { .. } => unreachable!("it runs SQL"),
        }
        Ok(Outcome::default())
    }

    /// Records that the entry may have changed data. A commit counts only if it has taken effect,
    /// because a commit that was validated on top of it checks this (`Commit::follows`).
    fn note_change(&mut self, command: Option<&Command>, applied: &Applied) {
        let is_change = match command.map(|it| &it.action) {
            Some(Action::Commit(_)) => applied.has_effects,
            Some(Action::Vacuum | Action::Optimize { .. }) => self.db.rules.counts_maintenance,
            _ => true,
        };
        if is_change {
            self.db.record.changed = self.id.index;
        }
    }

    /// Whether every statement of the entry has failed and changed nothing. (`INSERT OR FAIL` can
    /// fail and still change rows.) All nodes must agree, even one that `lost` results in a crash.
    fn has_only_failed(
        &self,
        command: &Command,
        applied: &Applied,
        lost: Lost,
    ) -> Result<bool, Fatal> {
        let outcome = &applied.outcome;
        if matches!(command.action, Action::LoadCommit(_)) {
            // Only a refused load gets here. An accepted one replaces the database instead.
            return Ok(true);
        }
        if matches!(command.action, Action::LoadScript(_)) && outcome.request_error.is_some() {
            return Ok(true);
        }
        if self.db.rules.releases_key_after_rollback
            && command.action.request().is_some_and(strict::has_added_transaction)
        {
            let is_undone = outcome.results.last().is_some_and(StatementResult::is_error);
            return Ok(is_undone || outcome.request_error.is_some());
        }
        let has_failed = !outcome.results.is_empty() || lost == Lost::Errors;
        if lost == Lost::Results
            || !has_failed
            || !outcome.results.iter().all(StatementResult::is_error)
        {
            return Ok(false);
        }
        if self.db.rules.knows_effects {
            return Ok(!applied.has_effects);
        }
        let statements = command.action.request().into_iter().flat_map(|it| &it.statements);
        let texts = statements.map(|statement| statement.sql.as_str());
        Ok(counters::total(&self.db.connection) == 0
            && !may_fail_partly(&self.db.connection, texts)?)
    }

    /// Makes the entry the applied one, inside the open transaction. `command` is what it holds.
    fn end(
        &mut self,
        command: Option<&Command>,
        applied: &mut Applied,
        how: Disposition,
    ) -> Result<(), Fatal> {
        if let Some(command) = command.filter(|command| command.outbox().is_some()) {
            outbox::settle(&command.action, applied);
        }
        let id = self.id;
        let outcome = &applied.outcome;
        let mut request = command.and_then(|command| command.request.as_ref());
        // After a request that only failed, a client may correct what was wrong and send the same
        // request again under the same key.
        if let (Some(command), Disposition::Applied(lost)) = (command, how)
            && request.is_some_and(|request| request.is_from_client())
            && (applied.is_refused
                || !applied.is_cancelled && self.has_only_failed(command, applied, lost)?)
        {
            request = None;
        }
        let result_bytes = request.map_or(0, |_| row_bytes(std::slice::from_ref(outcome)));
        // When disks are nearly full, the stored rows of a delete must not get it refused.
        let is_spared = result_bytes > 0
            && self.db.record.level.keeps_all_keys()
            && command.is_some_and(|it| {
                codec::is_marked_seed(it.seed)
                    && it.outbox().is_none()
                    && key_limit::only_deletes(&it.action)
            });
        let entry = EntryEnd {
            id,
            level: self.db.record.level,
            time_us: self.db.record.time_us,
            command,
            outcome,
            request,
            is_incomplete: matches!(how, Disposition::Applied(lost) if lost != Lost::Nothing)
                || applied.has_local_result
                || is_spared && outcome.encode_timeless(SHORT_OUTCOME_BYTES_MAX).is_none()
                || command.is_some_and(has_local_results),
            is_skipped: how == Disposition::Skipped,
        };
        let write = |db: &mut Applier| db.observers.entry_ended(&db.connection, &entry);
        // Result rows that are stored for repeats count as the client's use of disk space.
        // Otherwise `DELETE ... RETURNING` could fill the disk with them.
        match result_bytes > 0 && !is_spared {
            true => self.db.with_foreign_keys_off(write)?,
            false => marks::record(self.db, write)?,
        }
        self.db.record.applied = id;
        self.db.note_digest();
        Ok(())
    }

    /// Applies an entry in transactions of its own. No transaction is open before and after.
    pub fn apply_alone(&mut self, item: &Item) -> Result<Outcome, Fatal> {
        let id = self.id;
        self.db.memory.note_item(id.index, item)?;
        let item = item.open(id)?;
        let Item::Command(command) = &*item else {
            return Err(Fatal::new(format!(
                "entry {id} holds no SQL, yet could not be applied in a transaction"
            )));
        };
        // Only entries that are not repeats get here: a repeat gets its outcome inside its group.
        if self.db.record.progress.statements == 0 && self.db.outcome_of_repeat(command)?.is_some()
        {
            return Err(Fatal::new(format!("entry {id} repeats another, yet was to be applied")));
        }
        let wants_reload = std::mem::take(&mut self.db.observers.schema.wants_reload);
        if wants_reload || matches!(command.action, Action::Optimize { .. }) {
            self.db.observers.schema.reload(&self.db.connection)?;
        }
        let _guard = EntryGuard::enter(EntryInputs::of(&self.db.record, Some(command)));
        self.start(command, true)?;
        let mut applied = self.run_alone(command)?;
        let lost = self.db.observers.partial_results.lost();
        let changed = self.db.record.changed;
        if let Some(text) = self.commit_alone(command, &mut applied, lost)? {
            // Virtual tables write some of their data only now, and that has failed.
            self.db.record.changed = changed;
            applied = Outcome::error(text, Repeat::First).into();
            self.db.begin()?;
            if let Some(text) = self.commit_alone(command, &mut applied, Lost::Nothing)? {
                return Err(Fatal::new(format!("committing entry {id}: {text}")));
            }
        }
        debug_assert!(self.db.connection.is_autocommit(), "the entry has committed");
        debug_assert_eq!(self.db.record.applied, id, "its last commit has recorded it");
        self.db.observers.partial_results.forget();
        Ok(applied.outcome)
    }

    /// Runs the command, and leaves its last transaction open for `commit_alone`.
    fn run_alone(&mut self, command: &Command) -> Result<Applied, Fatal> {
        let db = &mut *self.db;
        let id = self.id;
        Ok(match &command.action {
            _ if db.large.refuses_entry() => {
                db.begin()?;
                large::refuse(db, command)?
            }
            _ if key_limit::refuses(db, id.index, command)? => {
                db.begin()?;
                key_limit::refuse(db, command)?
            }
            Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
                RequestRun::new(db, id, command, request, true).run_alone()?
            }
            Action::LoadScript(script) => staged_script::run(db, id, command, script)?,
            Action::Batch(steps) => {
                batch::apply(db, id.index, command.seed, steps, true)?.expect(TEXT_IS_ALONE).into()
            }
            Action::Commit(steps) => {
                commit::apply(db, id.index, steps, true)?.expect(TEXT_IS_ALONE)
            }
            Action::Vacuum => maintenance::apply_vacuum(db)?.into(),
            Action::Optimize { mask } => maintenance::apply_optimize(db, *mask)?.into(),
            _ => {
                return Err(Fatal::new(format!(
                    "entry {id} could not be applied in a transaction"
                )));
            }
        })
    }

    /// Ends the open transaction as the last one of the entry. If it cannot be committed, rolls
    /// back and gives SQLite's message.
    fn commit_alone(
        &mut self,
        command: &Command,
        applied: &mut Applied,
        lost: Lost,
    ) -> Result<Option<String>, Fatal> {
        // Only an entry that is alone has rows of progress, so no counter may show their removal.
        let before = self.db.save_counters();
        self.db.with_foreign_keys_off(|applier| applier.observers.partial_results.remove_rows())?;
        self.db.restore_counters(&before);
        self.note_change(Some(command), applied);
        self.end(Some(command), applied, Disposition::Applied(lost))?;
        self.db.record.progress = EntryProgress::default();
        self.db.try_commit("committing an entry")
    }

    /// See [`Writer::skip`](crate::Writer::skip).
    pub fn skip(&mut self, command: Option<&Command>) -> Result<Outcome, Fatal> {
        let id = self.id;
        self.db.check_follows(id)?;
        self.db.begin()?;
        let mut outcome = None;
        if let Some(command) = command {
            self.note_time(command.unix_time_us);
            outcome = self.db.outcome_of_repeat(command)?;
        }
        let text = command.and_then(Command::outbox).map_or(TEXT_SKIPPED, |_| outbox::TEXT_SKIPPED);
        let outcome = outcome.unwrap_or_else(|| Outcome::error(text, Repeat::First));
        let kept = self.db.record.progress.statements;
        let mut applied = Applied::from(outcome);
        self.note_change(command, &applied);
        self.db.with_foreign_keys_off(|applier| {
            if kept > 0 {
                applier.observers.partial_results.remove_all_rows()?;
                if applier.rules.records_kept_statements {
                    record::write_kept(&applier.connection, id.index, kept)?;
                }
            }
            record::write_skipped(&applier.connection, id, applier.record.level)
        })?;
        self.end(command, &mut applied, Disposition::Skipped)?;
        self.db.record.progress = EntryProgress::default();
        self.db.commit("skipping an entry")?;
        Ok(applied.outcome)
    }

    fn note_time(&mut self, unix_time_us: i64) {
        self.db.record.time_us =
            time::after_at(self.db.record.level, self.db.record.time_us, unix_time_us);
        if self.db.record.created_us == 0 {
            self.db.record.created_us = self.db.record.time_us;
        }
    }

    /// Puts the entry under the leader's decisions about time, memory and disk space.
    fn start_limits(&mut self, command: &Command, is_alone: bool) -> Result<(), Fatal> {
        let mut refusals = supervision::entry_begins(self.id, command, self.db.rules);
        self.db.memory.entry_begins(self.id.index, command, refusals.memory.take());
        large::entry_begins(self.db, self.id, command, is_alone, refusals)
    }

    /// Resets the connection for the entry, so that its SQL sees the same state on every replica.
    fn start(&mut self, command: &Command, is_alone: bool) -> Result<(), Fatal> {
        debug_assert_eq!(
            self.db.rules.level, self.db.record.level,
            "an entry runs by the rules of its level"
        );
        let id = self.id;
        let progress = self.db.record.progress;
        self.start_limits(command, is_alone)?;
        self.note_time(command.unix_time_us);
        // A request that writes no row returns the counters of the previous write, by any user. A
        // user with restricted grants must not see those.
        if command.grants().is_some() && progress.statements == 0 {
            self.db.record.last_insert_id = 0;
            self.db.record.rows_affected = 0;
        }
        // A session sets its own PRAGMAs, and a reservation of rowids needs none.
        if !matches!(command.action, Action::Batch(_) | Action::Commit(_) | Action::Reserve(_)) {
            self.db.switch_settings(progress.settings)?;
        }
        let time_us = self.db.record.time_us;
        let entry = EntryStart { index: id.index, time_us, command, progress: &progress, is_alone };
        self.db.observers.entry_began(&self.db.connection, &entry)?;
        if is_alone {
            disk_limit::entry_begins(&self.db.connection)?;
        }
        if !self.db.rules.knows_effects
            && self.db.observers.counters.uses_changes
            && !self.db.connection.is_autocommit()
        {
            self.db.reset_changes()?;
        }
        Ok(())
    }
}

/// Whether the outcome has results that differ between nodes. It must not be stored then.
fn has_local_results(command: &Command) -> bool {
    let Action::Batch(batch @ Batch { told: None, .. }) = &command.action else { return false };
    command.request.is_some()
        && batch.steps.iter().any(|step| kind::determinism(&step.statement.sql) != Determinism::All)
}

/// How an entry got its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disposition {
    /// The entry has run. The value says which of its results were lost in a crash.
    Applied(Lost),
    /// The entry was not applied: the nodes have agreed on that, or the operator wants it.
    Skipped,
}
