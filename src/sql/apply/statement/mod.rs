//! Runs one statement of a client, for both front ends (`request` and `session`). The way in is
//! [`Core`], which owns undo, the counters such as `changes()`, and the check of foreign keys.
//!
//! `compile` prepares the statement, and `execute` runs it under a `guard`. `scope` is the state
//! between statements, and `parts` runs our own SQL on a statement's behalf. `added_column`,
//! `copied_names` and `new_trigger` handle special statements.
//!
//! # When a statement fails
//!
//! Every statement runs inside a transaction of ours, where SQLite undoes less than it would in
//! autocommit. So [`Core::judge`] asks SQLite what remains, and says what else must be undone:
//!
//! | the statement | outside of a client's transaction | inside of one |
//! |---|---|---|
//! | fails with `OR FAIL` or `RAISE(FAIL)` | its earlier rows stay, as in SQLite | the same |
//! | fails otherwise | it is undone | what SQLite keeps stays |
//! | leaves a deferred foreign key violated | it is undone | the COMMIT decides |
//! | is DDL and fails | it is undone | it is undone |
//! | returns too many rows | it is undone | it is undone; with a virtual table, the transaction is |
//! | is a write that passes a limit, or is cancelled | it is undone | the transaction is undone |
//!
//! Where a group of log entries shares a transaction, no savepoint is set. If anything must be
//! undone there, the group is rolled back and the entry is applied alone, with the same results.
//! The front ends see from the connection whether their transaction has ended.
//!
//! A client's SQL error is a result. A failure of the machine is fatal. Only [`Core::sql_error`]
//! decides between the two.

mod added_column;
mod compile;
mod copied_names;
pub(super) mod execute;
mod guard;
mod new_trigger;
mod parts;
mod scope;
#[cfg(test)]
mod tests;

pub(crate) use copied_names::CopiedNames;
pub(crate) use parts::Parts;
pub(crate) use scope::{BudgetUsage, Policy, Route, Scope};

use crate::apply::applier::Applier;
use crate::apply::limits::{large, supervision};
use crate::apply::observers::counters::Saved;
use crate::apply::observers::schema::{self, StatementInfo};
use crate::apply::result::{Rows, StatementEnd};
use crate::apply::temporary::temporary_objects;
use crate::apply::{legacy, maintenance};
use crate::extensions;
use crate::fatal::{ErrorCause, Fatal, error_cause};
use crate::integrity::digest;
use crate::language::tokens::Leading;
use crate::limits::{ENTRY_RESULT_BYTES_MAX, SHORT_ERROR_BYTES, shortened_error};
use crate::policy::{authorizer, change_counts, random};
use crate::statement_cache::Cached;
use execute::{Executed, Stepped, schema_steps};
use ferrolite_base::command::{Ending, MemoryLimit};
use ferrolite_sqlite::{Aftermath, SqliteError, code};
use guard::{StatementGuard, StatementInputs};

pub const TEXT_FOREIGN_KEY: &str = ferrolite_base::command::outcome::TEXT_FOREIGN_KEY;
pub const TEXT_WRITE_TIMEOUT: &str = "execute timeout";
pub(crate) const TEXT_MEMORY: &str = "the statement needs too much memory";
pub const TEXT_TOO_LARGE: &str = "the result is larger than 16777216 bytes";
const _: () = assert!(ENTRY_RESULT_BYTES_MAX == 16_777_216);
pub const TEXT_READ_TIMEOUT: &str = "query timeout";
const TEXT_CANCELLED: &str = "the statement was cancelled, and has changed nothing";
const TEXT_TIMED_OUT: &str =
    "execute timeout: the statement ran for longer than -db-write-timeout, and has changed nothing";

/// A client's statement, and the facts from its compilation.
pub(crate) type Compiled = Cached<StatementInfo>;

/// The connection as one statement of a client finds it. A front end calls [`Core::reset_for`] and
/// [`Core::compile_next`], binds the values, and then calls [`Core::admit`], [`Core::run`] and
/// [`Core::keep`].
pub(crate) struct Core<'a> {
    pub db: &'a mut Applier,
    pub scope: &'a mut Scope,
    /// The statement is one of several that the client commits together.
    pub in_transaction: bool,
    /// The temporary objects of a request end with this statement.
    pub ends_temporary: bool,
}

/// The result of a statement, before anything is undone.
enum RunOutcome {
    Done(Option<Rows>),
    Failed(String, Undo),
}

/// What we must undo, beyond what SQLite has undone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Undo {
    Nothing,
    Statement,
    Transaction,
}

impl Applier {
    /// The error of a statement that needs more memory than it may take.
    pub(crate) fn memory_refusal(&self) -> String {
        self.settings.write_memory.as_ref().map_or(TEXT_MEMORY.to_owned(), MemoryLimit::refusal)
    }
}

impl Core<'_> {
    /// Runs the statement that has just passed [`Core::admit`]. A transaction of ours must be open,
    /// unless it [vacuums](Core::vacuums). After a failure, that transaction may be gone.
    pub fn run(&mut self, compiled: &mut Compiled) -> Result<StatementEnd, Fatal> {
        if !self.db.rules.knows_effects {
            return legacy::statement::run(self, compiled);
        }
        let meta = &compiled.meta;
        debug_assert!(
            !self.db.connection.is_autocommit()
                || meta.readonly
                || self.vacuums(meta)
                || self.scope.policy.is_session(),
            "a request's write commits only with its progress"
        );
        if self.db.large.refuses_statement(self.scope.statements - 1) {
            return self.refuse(meta);
        }
        self.scope.has_local_result |= meta.is_local && self.scope.policy.returns_rows(meta);
        let ran = match self.scope.is_alone {
            true => self.run_alone(compiled)?,
            false => self.run_in_group(compiled)?,
        };
        if matches!(ran, StatementEnd::Done(_)) && !compiled.meta.readonly {
            self.add_to_digest(&compiled.meta);
            if self.db.rules.reports_copied_names && compiled.meta.dml && self.scope.changes > 0 {
                self.report_copied_names(compiled.statement.sql())?;
            }
        }
        Ok(ran)
    }

    /// Fails a statement that begins a transaction for which the leader has found no disk space.
    fn refuse(&mut self, meta: &StatementInfo) -> Result<StatementEnd, Fatal> {
        if !self.scope.is_alone {
            return Ok(StatementEnd::NeedsAlone);
        }
        let before = self.db.save_counters();
        self.scope.changes = 0;
        self.undo_cancelled(Ending::NoSpace, &before).map(|text| self.failed(text, meta))
    }

    /// Adds the statement's writes to the hashes that replicas compare. Writes that are undone are
    /// left out, because replicas may have stopped at different rows.
    fn digest_writes(&mut self, outcome: &RunOutcome, has_effects: bool, meta: &StatementInfo) {
        let written = self.db.connection.take_written();
        let stays = match outcome {
            RunOutcome::Done(_) => true,
            RunOutcome::Failed(_, undo) => {
                *undo == Undo::Nothing && has_effects && !self.db.connection.is_autocommit()
            }
        };
        if !stays {
            return;
        }
        self.db.record.digest.add_written(written);
        // Other statements write only what SQLite derives from rows, such as statistics.
        if written.rows != 0 && (meta.dml || meta.facts.creates_table_as_select()) {
            self.scope.row_hash = digest::chain(self.scope.row_hash, written.rows);
        }
    }

    /// Adds the counters of a successful write to the digest. A failed write adds none, because
    /// replicas may stop it at different rows. If it fails on only some, their digests still
    /// differ.
    fn add_to_digest(&mut self, meta: &StatementInfo) {
        let Scope { index, statements, changes, last_insert_rowid, .. } = *self.scope;
        // Except after DML, the counters only show what virtual tables have flushed.
        let changes = if meta.dml { changes } else { 0 };
        let rowid = if meta.dml { last_insert_rowid } else { 0 };
        let drawn = random::drawn();
        self.db.record.digest.add([index, statements, changes as u64, rowid as u64, drawn]);
    }

    /// Runs the statement without a savepoint, and returns `NeedsAlone` if it would need one.
    fn run_in_group(&mut self, compiled: &mut Compiled) -> Result<StatementEnd, Fatal> {
        if compiled.meta.needs_own_transaction() || large::must_split() {
            return Ok(StatementEnd::NeedsAlone);
        }
        let executed = self.execute(compiled)?;
        let connection = &self.db.connection;
        let meta = &compiled.meta;
        let has_effects = executed.has_effects;
        // A function may have written, of which the authorizer knows nothing.
        let is_unforeseen = has_effects && meta.readonly || connection.writes_virtual();
        if is_unforeseen || is_fatal_to_group(&executed, meta) || connection.is_autocommit() {
            return Ok(StatementEnd::NeedsAlone);
        }
        self.scope.has_effects |= has_effects;
        let outcome = self.judge(executed, meta)?;
        self.digest_writes(&outcome, has_effects, meta);
        Ok(match outcome {
            RunOutcome::Done(rows) => StatementEnd::Done(rows),
            RunOutcome::Failed(text, Undo::Nothing) => self.failed(text, meta),
            RunOutcome::Failed(..) => StatementEnd::NeedsAlone,
        })
    }

    fn run_alone(&mut self, compiled: &mut Compiled) -> Result<StatementEnd, Fatal> {
        let meta = &{ compiled.meta };
        if meta.changes_schema() && !meta.is_no_op {
            self.announce_schema_change(meta)?;
        }
        let before = self.db.save_counters();
        let rowid_before = self.scope.last_insert_rowid;
        if self.vacuums(meta) {
            let ending = self.decide_about_vacuum()?;
            if ending != Ending::Done {
                return self.undo_cancelled(ending, &before).map(|text| self.failed(text, meta));
            }
            large::before_vacuum(self.db, self.scope.statements)?;
        }
        let has_savepoint = self.needs_savepoint(compiled);
        if has_savepoint && let Some(text) = self.db.try_set_savepoint()? {
            self.db.roll_back()?;
            return Ok(self.failed(text, meta));
        }
        let executed = self.execute(compiled)?;
        self.db.observers.schema.has_set_option |= self.db.connection.take_full_text_command();
        let has_effects = executed.has_effects;
        let ending = executed.ending;
        let outcome = match ending {
            Ending::Done => self.judge(executed, meta)?,
            _ => RunOutcome::Failed(self.undo_cancelled(ending, &before)?, Undo::Transaction),
        };
        self.digest_writes(&outcome, has_effects, meta);
        let (ran, undo) = match outcome {
            RunOutcome::Done(rows) => (StatementEnd::Done(rows), Undo::Nothing),
            RunOutcome::Failed(text, undo) => (self.failed(text, meta), undo),
        };
        match undo {
            Undo::Nothing => self.scope.has_effects |= has_effects,
            Undo::Statement => self.undo_statement(compiled, has_savepoint)?,
            Undo::Transaction => {
                // Replicas may stop at different rows, so no counter may show how far it came.
                self.db.roll_back()?;
                self.db.restore_counters(&before);
                self.scope.changes = 0;
                self.scope.last_insert_rowid = rowid_before;
            }
        }
        if has_savepoint
            && !self.db.connection.is_autocommit()
            && let Some(text) = self.db.try_release_savepoint()?
        {
            return Ok(self.failed(text, meta));
        }
        Ok(ran)
    }

    /// Waits for the leader's decision whether to cancel a VACUUM, which cannot be stopped once it
    /// runs. It counts as many steps as a change of the schema, so it needs a decision as often.
    fn decide_about_vacuum(&self) -> Result<Ending, Fatal> {
        let number = self.scope.statements - 1;
        let inputs =
            StatementInputs { sql: "VACUUM", number, may_be_long: true, ..Default::default() };
        let guard = StatementGuard::enter(self, inputs);
        supervision::count_steps(schema_steps());
        Ok(guard.finish(false)?.ending)
    }

    /// Decides the result and what to undo, by the table at the top of this file.
    fn judge(&mut self, executed: Executed, meta: &StatementInfo) -> Result<RunOutcome, Fatal> {
        let Executed { stepped, is_stopped, has_effects, aftermath, .. } = executed;
        let if_written = |undo| if meta.readonly && !has_effects { Undo::Nothing } else { undo };
        if is_stopped {
            return Ok(RunOutcome::Failed(self.limit_text(meta), if_written(Undo::Transaction)));
        }
        let is_violated = !self.in_transaction && self.db.violates_foreign_keys();
        let would_commit = matches!(aftermath, None | Some(Aftermath::Kept));
        Ok(match stepped {
            _ if is_violated && would_commit => {
                RunOutcome::Failed(self.db.with_question(TEXT_FOREIGN_KEY), Undo::Statement)
            }
            Ok(Stepped::Rows(rows)) => match self.complete(meta)? {
                None => RunOutcome::Done(rows),
                Some(text) => RunOutcome::Failed(text, Undo::Statement),
            },
            Ok(Stepped::TooLarge) => {
                RunOutcome::Failed(TEXT_TOO_LARGE.to_owned(), if_written(Undo::Statement))
            }
            Ok(Stepped::OverLimit(text)) => RunOutcome::Failed(text, if_written(Undo::Statement)),
            Err(error) => {
                let is_half_done = (has_effects || is_violated) && !would_commit;
                // SQLite does not take back the text of a schema that it cannot read.
                let must_undo = meta.ddl || is_half_done && !self.in_transaction;
                let undo = if must_undo { Undo::Statement } else { Undo::Nothing };
                RunOutcome::Failed(self.sql_error(error)?, undo)
            }
        })
    }

    /// Does our own part of a statement that has succeeded in SQLite. `Some` is a late error.
    fn complete(&mut self, meta: &StatementInfo) -> Result<Option<String>, Fatal> {
        match maintenance::optimize_for(self.db, meta)? {
            None if self.ends_temporary => temporary_objects::refuse_at_end_of_request(self.db),
            refused => Ok(refused),
        }
    }

    /// Each savepoint makes virtual tables write the data that they have gathered, which moves the
    /// counters. So inside a transaction only a statement that we may have to undo gets one.
    fn needs_savepoint(&self, compiled: &Compiled) -> bool {
        let meta = &compiled.meta;
        match self.in_transaction {
            false => !self.vacuums(meta),
            true if meta.changes_schema() => true,
            true => meta.dml && !meta.facts.writes_virtual && compiled.statement.column_count() > 0,
        }
    }

    fn undo_statement(&mut self, compiled: &Compiled, has_savepoint: bool) -> Result<(), Fatal> {
        if compiled.statement.counts_changes() {
            // As in SQLite, the rows of its triggers still count, and so does its last rowid.
            change_counts::discount(std::mem::take(&mut self.scope.changes));
            self.db.record.rows_affected = 0;
        }
        match has_savepoint && !self.db.connection.is_autocommit() {
            true => self.db.roll_back_to_savepoint(),
            false => self.db.roll_back(),
        }
    }

    /// Removes every trace of a cancelled statement that depends on how far it came, and gives its
    /// error. The other statements of its request do not run.
    pub(super) fn undo_cancelled(
        &mut self,
        ending: Ending,
        before: &Saved,
    ) -> Result<String, Fatal> {
        debug_assert!(ending != Ending::Done, "only a cancelled statement is undone here");
        self.db.roll_back()?;
        self.db.restore_counters(before);
        self.scope.used.cancel();
        self.scope.sqlite_code = Some(code::SQLITE_INTERRUPT);
        let text = match ending {
            Ending::TimedOut => TEXT_TIMED_OUT,
            Ending::NoSpace => large::TEXT_NO_SPACE,
            _ => TEXT_CANCELLED,
        };
        Ok(text.to_owned())
    }

    /// Gives the text for the client if the error is the client's. The open transaction may be
    /// rolled back then.
    pub fn sql_error(&mut self, mut error: SqliteError) -> Result<String, Fatal> {
        self.db.memory.check()?;
        self.scope.sqlite_code = Some(error.code);
        if error.primary() == code::SQLITE_AUTH
            && let Some(refusal) = authorizer::take_refusal()
        {
            self.scope.was_refused |= authorizer::facts().affects_later_statements;
            return Ok(refusal.to_owned());
        }
        match error_cause(&error) {
            ErrorCause::Statement => {}
            ErrorCause::Unclear if self.scope.is_alone => self.db.check_machine()?,
            ErrorCause::Unclear | ErrorCause::Machine => {
                return Err(Fatal::sqlite(&format!("applying entry {}", self.scope.index), &error));
            }
        }
        if self.db.rules.counts_descriptions && error.text.len() > SHORT_ERROR_BYTES {
            match self.scope.used.result_bytes + error.text.len() {
                bytes @ ..=ENTRY_RESULT_BYTES_MAX => self.scope.used.result_bytes = bytes,
                _ => error.text = shortened_error(&error.text),
            }
        }
        Ok(match error.primary() {
            code::SQLITE_NOMEM => self.db.memory_refusal(),
            _ => {
                self.db.with_question(extensions::explain(error.text, &self.db.extensions.refused))
            }
        })
    }

    pub(super) fn failed(&self, text: String, meta: &StatementInfo) -> StatementEnd {
        StatementEnd::Failed { text, is_read: self.scope.policy.is_read(meta) }
    }

    pub(super) fn limit_text(&self, meta: &StatementInfo) -> String {
        if meta.readonly { TEXT_READ_TIMEOUT } else { self.scope.limit_text() }.to_owned()
    }

    /// The statement is a VACUUM that runs outside of any transaction.
    pub fn vacuums(&self, meta: &StatementInfo) -> bool {
        meta.leading == Leading::Vacuum && !self.in_transaction && !self.scope.policy.is_session()
    }

    /// Whether the planner's statistics may change. DDL counts, since SQLite derives new estimates.
    pub(super) fn changes_statistics(&self, meta: &StatementInfo) -> bool {
        meta.facts.gathers_statistics()
            || meta.ddl && self.db.observers.schema.has_statistics && !self.vacuums(meta)
    }

    fn announce_schema_change(&mut self, meta: &StatementInfo) -> Result<(), Fatal> {
        if self.changes_statistics(meta) {
            self.db.observers.schema.note_new_statistics();
        }
        self.db.observers.schema.has_temporary |= meta.facts.temporary;
        schema::connect_virtual_tables(&self.db.connection)
    }
}

/// Whether a group's transaction cannot continue after this statement: SQLite may have rolled back
/// more or less than the statement, or the error may not be the client's.
pub(super) fn is_fatal_to_group(executed: &Executed, meta: &StatementInfo) -> bool {
    let is_fatal = |error: &SqliteError| match error_cause(error) {
        ErrorCause::Statement => {
            meta.ddl || [code::SQLITE_FULL, code::SQLITE_NOMEM].contains(&error.primary())
        }
        ErrorCause::Unclear => true,
        ErrorCause::Machine => false,
    };
    executed.is_stopped
        || executed.ending != Ending::Done
        || executed.stepped.as_ref().is_err_and(is_fatal)
}
