//! Applies one entry: inside the transaction of its batch, or alone in transactions of its own.

use crate::command::{
    Action, Batch, Command, Commit, KeepChanges, LoadScript, Outcome, Repeat, StatementResult, time,
};
use crate::db::apply::applier::Applier;
use crate::db::apply::disk_limit::{self, Bytes};
use crate::db::apply::item::Item;
use crate::db::apply::load_parts::TEXT_GIVEN_UP;
use crate::db::apply::observer::{EntryEnd, EntryStart, Observer};
use crate::db::apply::partial_results::{self, Lost, Within};
use crate::db::apply::result::End;
use crate::db::apply::run::Run;
use crate::db::apply::schema::may_fail_partly;
use crate::db::apply::statement::TEXT_FOREIGN_KEY;
use crate::db::apply::supervision;
use crate::db::fatal::Fatal;
use crate::db::own_table::extensions::InForce;
use crate::db::own_table::record::{self, EntryProgress};
use crate::db::own_table::{catalogue, settings};
use crate::db::policy::context;
use crate::db::policy::settings::PragmaSettings;
use crate::db::session::kind::{self, Agreed};
use crate::db::slow;
use raft::{Index, LogId};

const TEXT_IS_ALONE: &str = "an entry that is alone needs nothing more";
const TEXT_SKIPPED: &str = "the request was not applied: it had ended the nodes that tried";

impl Applier {
    /// Applies an entry inside the open transaction. `None`: it must be applied alone, and the
    /// caller must roll back.
    pub fn apply_in_batch(&mut self, id: LogId, item: &Item) -> Result<Option<Outcome>, Fatal> {
        let item = item.open(id)?;
        let outcome = match &*item {
            Item::Noop => Outcome::default(),
            Item::Encoded(_) => unreachable!("it is decoded"),
            Item::Membership(bytes) => {
                self.with_foreign_keys_off(|applier| {
                    record::write_membership(&applier.connection, id.index, bytes)
                })?;
                Outcome::default()
            }
            Item::Command(command) => {
                let outcome = match self.answer_repeat(command)? {
                    Some(repeat) => {
                        self.note_time(command.unix_time_us);
                        if let Action::LoadCommit(commit)
                        | Action::LoadScript(LoadScript { parts: commit, .. }) = &command.action
                        {
                            self.with_foreign_keys_off(|applier| {
                                applier.observers.load_parts.forget_load(commit.load)
                            })?;
                        }
                        Some(repeat)
                    }
                    None => self.apply_command_in_batch(id, command)?,
                };
                let Some(outcome) = outcome else { return Ok(None) };
                outcome
            }
        };
        self.end_entry(id, item.command(), &outcome, How::Applied(Lost::Nothing))?;
        Ok(Some(outcome))
    }

    fn apply_command_in_batch(
        &mut self,
        id: LogId,
        command: &Command,
    ) -> Result<Option<Outcome>, Fatal> {
        // A cluster that has only its settings has not been written to, and has no time yet.
        if !matches!(command.action, Action::Configure(_)) {
            self.begin_entry(id, command, EntryProgress::default(), false)?;
        }
        match &command.action {
            Action::Barrier
            | Action::Hash
            | Action::Verdict { .. }
            | Action::Skip { .. }
            | Action::Decide(_) => Ok(Some(Outcome::default())),
            Action::Vacuum | Action::Optimize { .. } => Ok(None),
            Action::Reserve(reservation) => self.reserve(reservation).map(Some),
            Action::LoadChunk(chunk) => {
                let time_us = self.record.time_us;
                let refused = self.with_foreign_keys_off(|applier| {
                    applier.observers.load_parts.add(chunk, time_us)
                })?;
                Ok(Some(match refused {
                    Some(text) => Outcome::error(text, Repeat::First),
                    None => Outcome::default(),
                }))
            }
            Action::LoadCommit(commit) => {
                let text = self
                    .with_foreign_keys_off(|applier| applier.observers.load_parts.refuse(commit))?;
                Ok(Some(Outcome::error(text, Repeat::First)))
            }
            Action::LoadScript(script) if self.observers.load_parts.has(&script.parts) => Ok(None),
            Action::LoadScript(_) => Ok(Some(Outcome::error(TEXT_GIVEN_UP, Repeat::First))),
            Action::ChangesSent(upto) => {
                self.observers.changes.note_sent(*upto);
                Ok(Some(Outcome::default()))
            }
            Action::KeepChanges(wanted) => {
                self.keep_changes(id.index, *wanted)?;
                Ok(Some(Outcome::default()))
            }
            Action::Configure(wanted) => {
                // The writer opens its connection anew when this entry is committed.
                if wanted.level >= self.record.level {
                    self.record.level = wanted.level;
                    self.with_foreign_keys_off(|applier| {
                        settings::write(&applier.connection, *wanted)
                    })?;
                }
                Ok(Some(Outcome::default()))
            }
            Action::UseExtensions(extensions) => {
                // The writer loads them when this entry is committed.
                let in_force = InForce { extensions: extensions.clone(), since: id.index };
                self.with_foreign_keys_off(|applier| in_force.write(&applier.connection))?;
                Ok(Some(Outcome::default()))
            }
            Action::Batch(batch) => {
                self.record.changed = id.index;
                self.apply_steps(id.index, command.seed, batch, false)
            }
            Action::Commit(commit) => {
                let Some(outcome) = self.apply_commit(id.index, commit, false)? else {
                    return Ok(None);
                };
                self.note_change(id, Some(command), &outcome);
                Ok(Some(outcome))
            }
            Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
                let mut run = Run::new(id, command, request, false);
                let Some(outcome) = self.run_request_in_batch(&mut run)? else { return Ok(None) };
                self.end_run(&run)?;
                self.record.changed = id.index;
                Ok(Some(outcome))
            }
        }
    }

    /// Records that the entry may have changed data. A commit counts only if it has taken effect,
    /// because that is how the next one of its group knows.
    fn note_change(&mut self, id: LogId, command: Option<&Command>, outcome: &Outcome) {
        let is_commit = command.is_some_and(|it| matches!(it.action, Action::Commit(_)));
        if !is_commit || (outcome.repeat == Repeat::First && Commit::has_succeeded(outcome)) {
            self.record.changed = id.index;
        }
    }

    pub fn keep_changes(&mut self, index: Index, wanted: KeepChanges) -> Result<(), Fatal> {
        self.with_foreign_keys_off(|applier| {
            applier.observers.changes.keep(&applier.connection, index, wanted)
        })?;
        // Statements that are prepared would go on as before. A rollback forgets them again.
        self.observers.schema.note_change();
        self.observers.schema.follow_changes(&self.connection)
    }

    /// What to answer if the command's request was applied before.
    pub fn answer_repeat(&mut self, command: &Command) -> Result<Option<Outcome>, Fatal> {
        match &command.request {
            Some(id) => self.observers.request_ids.answer(id),
            None => Ok(None),
        }
    }

    /// Every statement of the entry that has just run has failed and has changed nothing.
    /// (`INSERT OR FAIL` can fail and still change something.)
    /// Every node must say the same, also one that had lost results in a crash.
    fn has_only_failed(
        &self,
        command: &Command,
        outcome: &Outcome,
        lost: Lost,
    ) -> Result<bool, Fatal> {
        if matches!(command.action, Action::LoadCommit(_)) {
            // It was refused: a load that is not exchanges the database, and never gets here.
            return Ok(true);
        }
        if matches!(command.action, Action::LoadScript(_)) && outcome.request_error.is_some() {
            return Ok(true);
        }
        let has_failed = !outcome.results.is_empty() || lost == Lost::Errors;
        if lost == Lost::Results
            || !has_failed
            || !outcome.results.iter().all(StatementResult::is_error)
            || self.connection.total_changes() != context::with(|c| c.total_changes_base.get())
        {
            return Ok(false);
        }
        let statements = command.action.request().into_iter().flat_map(|it| &it.statements);
        let texts = statements.map(|statement| statement.sql.as_str());
        Ok(!may_fail_partly(&self.connection, texts)?)
    }

    /// Makes the entry the applied one, inside the open transaction. `command` is what it holds.
    fn end_entry(
        &mut self,
        id: LogId,
        command: Option<&Command>,
        outcome: &Outcome,
        how: How,
    ) -> Result<(), Fatal> {
        let mut request = command.and_then(|command| command.request.as_ref());
        // After a request that only failed, a client may correct what was wrong and send the same
        // request again under the same key.
        if let (Some(command), How::Applied(lost)) = (command, how)
            && request.is_some_and(|request| request.is_from_client())
            && self.has_only_failed(command, outcome, lost)?
        {
            request = None;
        }
        let entry = EntryEnd {
            id,
            level: self.record.level,
            time_us: self.record.time_us,
            command,
            outcome,
            request,
            is_incomplete: matches!(how, How::Applied(lost) | How::Cancelled(lost) if lost != Lost::Nothing)
                || command.is_some_and(has_local_results),
            is_skipped: how == How::Skipped,
        };
        self.with_foreign_keys_off(|applier| {
            applier.observers.entry_ended(&applier.connection, &entry)
        })?;
        self.record.applied = id;
        Ok(())
    }

    fn run_request_in_batch(&mut self, run: &mut Run<'_>) -> Result<Option<Outcome>, Fatal> {
        if run.entry.request.transaction {
            self.set_savepoint()?;
        }
        let Some((mut outcome, mut failed)) = self.run_strings(run)? else { return Ok(None) };
        if !run.entry.request.transaction {
            return Ok(Some(outcome));
        }
        if !failed && self.violates_foreign_keys() {
            failed = true;
            outcome = Outcome::error(TEXT_FOREIGN_KEY, Repeat::First);
        }
        if failed {
            self.roll_back_to_savepoint()?;
        }
        self.release_savepoint()?;
        Ok(Some(outcome))
    }

    /// Runs the request's strings in order: all of them, or up to the first error if they are one
    /// transaction. Also tells whether it stopped at an error. `None`: the entry must be applied
    /// alone.
    fn run_strings(&mut self, run: &mut Run<'_>) -> Result<Option<(Outcome, bool)>, Fatal> {
        let mut outcome = Outcome::default();
        let request = run.entry.request;
        let done = self.skip_done(run, &mut outcome)?;
        for (number, string) in request.statements.iter().enumerate().skip(done) {
            (run.string.number, run.string.results_before) = (number, outcome.results.len());
            // An empty string separates the requests of different clients: see `Request`.
            if string.sql.is_empty() && self.end_request(run, &mut outcome)? && request.transaction
            {
                return Ok(Some((outcome, true)));
            }
            match slow::watched(&string.sql, true, || self.run_string(run, string))? {
                End::Nothing => self.observers.partial_results.string_ended(None),
                End::Result(result) => {
                    self.observers.partial_results.string_ended(Some(&result));
                    outcome.results.push(result);
                }
                End::Failed(error) => {
                    self.observers.partial_results.string_ended(Some(&error));
                    outcome.results.push(error);
                    if request.transaction {
                        return Ok(Some((outcome, true)));
                    }
                }
                End::NeedsAlone => {
                    assert!(!run.entry.is_alone, "an entry that is alone needs nothing more");
                    return Ok(None);
                }
            }
            run.correct_results(&mut outcome, &mut self.observers.partial_results);
        }
        let is_unfinished = self.end_request(run, &mut outcome)?;
        if run.entry.is_script {
            self.explain_script(run, &mut outcome)?;
        }
        Ok(Some((outcome, is_unfinished)))
    }

    /// Takes over what was done before a crash. Gives how many of the request's strings are done.
    fn skip_done(&mut self, run: &mut Run<'_>, outcome: &mut Outcome) -> Result<usize, Fatal> {
        let Some(resumed) = run.resumed.take() else { return Ok(0) };
        let mut done = resumed.strings;
        outcome.results = resumed.results;
        self.observers.partial_results.resume(resumed.lost);
        run.used.result_bytes = resumed.result_bytes;
        match resumed.within {
            Some(Within { failed: Some((text, is_read)), .. }) => {
                let error = StatementResult::Error { text, is_read };
                self.observers.partial_results.string_ended(Some(&error));
                outcome.results.push(error);
                done += 1;
            }
            within => run.within = within,
        }
        if done > run.entry.request.statements.len() {
            return Err(Fatal::new(format!(
                "more of entry {} is done than it has",
                run.entry.index
            )));
        }
        Ok(done)
    }

    /// Applies an entry in transactions of its own. No transaction is open before and after.
    pub fn apply_alone(&mut self, id: LogId, item: &Item) -> Result<Outcome, Fatal> {
        let item = item.open(id)?;
        let Item::Command(command) = &*item else {
            return Err(Fatal::new(format!(
                "entry {id} holds no SQL, yet could not be applied in a transaction"
            )));
        };
        let progress = self.record.progress;
        // Only entries that are not repeats get here: a repeat is answered inside its batch.
        if progress.statements == 0 && self.answer_repeat(command)?.is_some() {
            return Err(Fatal::new(format!("entry {id} repeats another, yet was to be applied")));
        }
        if std::mem::take(&mut self.observers.schema.wants_reload)
            || matches!(command.action, Action::Optimize { .. })
        {
            self.observers.schema.reload(&self.connection)?;
        }
        self.begin_entry(id, command, progress, true)?;
        let mut is_cancelled = false;
        let mut outcome = match &command.action {
            Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
                let mut run = Run::new(id, command, request, true);
                run.statements = progress.statements;
                run.used.steps = progress.steps_used;
                run.used.bytes = Bytes::begin(progress.bytes_written());
                if progress.statements > 0 {
                    run.resumed = Some(partial_results::resume(&self.connection)?);
                }
                let outcome = if request.transaction {
                    self.run_as_transaction(&mut run)?
                } else {
                    self.run_alone(&mut run)?
                };
                self.end_run(&run)?;
                is_cancelled = run.used.is_cancelled();
                outcome
            }
            Action::Batch(batch) => {
                self.begin_steps_alone(batch.steps.iter().map(|step| &step.statement))?;
                self.apply_steps(id.index, command.seed, batch, true)?.expect(TEXT_IS_ALONE)
            }
            Action::Commit(commit) => {
                self.begin_steps_alone(commit.steps.iter().map(|step| &step.statement))?;
                self.apply_commit(id.index, commit, true)?.expect(TEXT_IS_ALONE)
            }
            Action::LoadScript(script) => self.run_staged(id, command, script)?,
            Action::Vacuum => {
                supervision::show("VACUUM", 0);
                let request_error = self.vacuum()?;
                self.observers.changes.add_schema("VACUUM");
                self.begin()?;
                catalogue::write(&self.connection, catalogue::move_to_front)?;
                Outcome { request_error, ..Outcome::default() }
            }
            Action::Optimize { mask } => {
                supervision::show("PRAGMA optimize", 0);
                self.begin()?;
                let request_error = self.optimize_or_undo(*mask)?;
                self.observers.schema.note_new_statistics();
                Outcome { request_error, ..Outcome::default() }
            }
            _ => {
                return Err(Fatal::new(format!(
                    "entry {id} could not be applied in a transaction"
                )));
            }
        };
        let lost = self.observers.partial_results.lost();
        let how = if is_cancelled { How::Cancelled(lost) } else { How::Applied(lost) };
        let changed = self.record.changed;
        if let Some(text) = self.commit_alone(id, command, &outcome, how)? {
            // Virtual tables write some of their data only now, and that has failed.
            self.record.changed = changed;
            outcome = Outcome::error(text, Repeat::First);
            self.begin()?;
            let how = How::Applied(Lost::Nothing);
            if let Some(text) = self.commit_alone(id, command, &outcome, how)? {
                return Err(Fatal::new(format!("committing entry {id}: {text}")));
            }
        }
        Ok(outcome)
    }

    /// Ends the open transaction as the last one of the entry. If it cannot be committed, rolls
    /// back and gives SQLite's message.
    fn commit_alone(
        &mut self,
        id: LogId,
        command: &Command,
        outcome: &Outcome,
        how: How,
    ) -> Result<Option<String>, Fatal> {
        // Only an entry that is alone has these rows, so nobody may notice that they go.
        let before = self.save_counters();
        self.with_foreign_keys_off(|applier| applier.observers.partial_results.remove_rows())?;
        self.restore_counters(&before);
        self.note_change(id, Some(command), outcome);
        self.end_entry(id, Some(command), outcome, how)?;
        self.record.progress = EntryProgress::default();
        self.try_commit("committing an entry")
    }

    /// See [`Writer::skip`](crate::db::Writer::skip).
    pub fn skip(&mut self, id: LogId, command: Option<&Command>) -> Result<Outcome, Fatal> {
        self.check_follows(id)?;
        self.begin()?;
        let mut outcome = None;
        if let Some(command) = command {
            self.note_time(command.unix_time_us);
            outcome = self.answer_repeat(command)?;
        }
        let outcome = outcome.unwrap_or_else(|| Outcome::error(TEXT_SKIPPED, Repeat::First));
        let is_begun = self.record.progress.statements > 0;
        self.note_change(id, command, &outcome);
        self.with_foreign_keys_off(|applier| {
            if is_begun {
                applier.observers.partial_results.remove_all_rows()?;
            }
            record::write_skipped(&applier.connection, id)
        })?;
        self.end_entry(id, command, &outcome, How::Skipped)?;
        self.record.progress = EntryProgress::default();
        self.commit("skipping an entry")?;
        Ok(outcome)
    }

    fn note_time(&mut self, unix_time_us: i64) {
        self.record.time_us = time::after_at(self.record.level, self.record.time_us, unix_time_us);
        if self.record.created_us == 0 {
            self.record.created_us = self.record.time_us;
        }
    }

    /// Runs a request without `transaction`: each statement in a transaction of its own. Leaves a
    /// new transaction open.
    fn run_alone(&mut self, run: &mut Run<'_>) -> Result<Outcome, Fatal> {
        let (outcome, _) = self.run_strings(run)?.expect("checked in run_strings");
        self.begin()?;
        Ok(outcome)
    }

    /// Runs a request with `transaction`. Leaves a transaction open: that of the request, or a new
    /// one if it was rolled back.
    fn run_as_transaction(&mut self, run: &mut Run<'_>) -> Result<Outcome, Fatal> {
        self.begin()?;
        let (mut outcome, mut failed) = self.run_strings(run)?.expect("checked in run_strings");
        if !failed && self.violates_foreign_keys() {
            failed = true;
            outcome = Outcome::error(TEXT_FOREIGN_KEY, Repeat::First);
        }
        if failed {
            self.roll_back()?;
            self.begin()?;
        }
        Ok(outcome)
    }

    /// Sets the clock and the state of the connection to what the entry may know.
    fn begin_entry(
        &mut self,
        id: LogId,
        command: &Command,
        progress: EntryProgress,
        is_alone: bool,
    ) -> Result<(), Fatal> {
        supervision::entry_begins(id, command, self.record.level);
        self.note_time(command.unix_time_us);
        // A session puts its own in force, and a reservation needs none.
        if !matches!(command.action, Action::Batch(_) | Action::Commit(_) | Action::Reserve(_)) {
            self.switch_settings(progress.settings)?;
        }
        context::with(|c| c.now_us.set(Some(self.record.time_us)));
        let time_us = self.record.time_us;
        let entry = EntryStart { index: id.index, time_us, command, progress: &progress, is_alone };
        self.observers.entry_began(&self.connection, &entry)?;
        if is_alone {
            disk_limit::entry_begins(&self.connection)?;
        }
        if self.observers.counters.uses_changes && !self.connection.is_autocommit() {
            self.reset_changes()?;
        }
        Ok(())
    }

    /// Undoes what the statements of an entry may leave in the connection.
    pub fn end_run(&mut self, run: &Run<'_>) -> Result<(), Fatal> {
        if run.client.defers_foreign_keys {
            self.defer_foreign_keys(false)?;
        }
        self.switch_settings(PragmaSettings::default())
    }
}

/// Whether the outcome has results that differ between nodes. It must not be stored then.
fn has_local_results(command: &Command) -> bool {
    let Action::Batch(batch @ Batch { told: None, .. }) = &command.action else { return false };
    command.request.is_some()
        && batch.steps.iter().any(|step| kind::agreed(&step.statement.sql) != Agreed::All)
}

/// How an entry got its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum How {
    /// Perhaps without some results.
    Applied(Lost),
    /// It keeps its key although it may only have failed: a resent attempt may wait behind it.
    Cancelled(Lost),
    /// It was not applied: the nodes have agreed on that, or the operator wants it.
    Skipped,
}
