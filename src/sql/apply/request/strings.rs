//! The main loop of a request: compiles, binds and dispatches each statement of each SQL string.
//!
//! A string may hold several statements, but has one result. `RequestRun` enters at `run_strings`.
//! `NeedsAlone` means that the log entry cannot share a transaction with others, so the caller
//! rolls back and applies it *alone*. A *script* is the SQL of a load.

use super::RequestRun;
use super::script_errors::TEXT_ROLLED_BACK;
use super::transactions::{ClientTransaction, TEXT_AFTER_REFUSAL};
use crate::apply::observers::partial_results::Position;
use crate::apply::result::{End, PendingRows, Rows, StatementEnd};
use crate::apply::statement::Compiled;
use crate::apply::temporary::temporary_objects::{TEXT_UNUSED, refuse_at_end_of_request};
use crate::fatal::Fatal;
use crate::language::bind::{BindError, Binder, Checks};
use crate::language::tokens::{self, Leading};
use crate::monitor::slow;
use crate::policy::facts::Control;
use crate::statement_cache::Script;
use ferrolite_base::command::{self, Outcome, StatementResult, strict};
use std::time::Instant;

/// How the strings of a request have ended.
pub enum StringsEnd {
    /// `has_failed`: the request stopped at an error, or left a transaction open.
    Ran { outcome: Outcome, has_failed: bool },
    /// The entry must be applied alone.
    NeedsAlone,
}

impl RequestRun<'_> {
    /// Runs the request's strings in order: all of them, or up to the first error if they are one
    /// transaction or the request asks for that.
    pub fn run_strings(&mut self) -> Result<StringsEnd, Fatal> {
        let request = self.request;
        let (done, mut outcome) = self.skip_done()?;
        for (number, string) in request.statements.iter().enumerate().skip(done) {
            self.string.number = number;
            self.string.results_before = outcome.results.len();
            // An empty string separates the requests of different clients: see `Request`.
            if string.sql.is_empty() {
                let is_unfinished = self.end_request(&mut outcome)?;
                if is_unfinished && request.transaction {
                    return Ok(StringsEnd::Ran { outcome, has_failed: true });
                }
            }
            match slow::watched(&string.sql, true, || self.run_string(string))? {
                End::Nothing => self.db.observers.partial_results.string_ended(None),
                End::Result(result) => {
                    self.db.observers.partial_results.string_ended(Some(&result));
                    outcome.results.push(result);
                }
                End::Failed(error) => {
                    self.end_transaction_after(&error)?;
                    self.db.observers.partial_results.string_ended(Some(&error));
                    outcome.results.push(error);
                    if request.transaction {
                        return Ok(StringsEnd::Ran { outcome, has_failed: true });
                    }
                    if self.stops_at_error() {
                        self.correct_results(&mut outcome);
                        break;
                    }
                }
                End::NeedsAlone => {
                    assert!(!self.scope.is_alone, "an entry that is alone needs nothing more");
                    return Ok(StringsEnd::NeedsAlone);
                }
            }
            self.correct_results(&mut outcome);
        }
        let is_unfinished = self.end_request(&mut outcome)?;
        if self.scope.policy.is_script() {
            self.explain_script(&mut outcome)?;
        }
        Ok(StringsEnd::Ran { outcome, has_failed: is_unfinished })
    }

    /// Runs every statement of one string. The result is the rows of the last statement that has
    /// any. If none has, it is the last insert id and the rows affected. The first error ends the
    /// string.
    pub fn run_string(&mut self, string: &command::Statement) -> Result<End, Fatal> {
        if string.sql.is_empty() {
            return Ok(End::Nothing);
        }
        if self.scope.policy.is_script() {
            self.note_script_position(self.within.as_ref().map_or(0, |it| it.position.bytes));
        }
        if self.scope.was_refused {
            return Ok(failed(TEXT_AFTER_REFUSAL.to_owned(), false));
        }
        let within = self.within.take();
        if let Some(text) = self.scope.stop_reason().filter(|_| within.is_none()) {
            return Ok(failed(text.to_owned(), false));
        }
        let started = Instant::now();
        let mut binder = match Binder::new(&string.parameters, self.checks()) {
            Ok(binder) => binder,
            Err(error) => return Ok(failed(error.to_string(), false)),
        };
        if self.db.rules.has_own_counters && within.is_none() {
            self.db.record.last_insert_id = 0;
            self.db.record.rows_affected = 0;
        }
        let mut script = Script::new(&string.sql);
        let mut has_statements = false;
        self.string.rows = PendingRows::None;
        // After a crash, continue behind the last statement that was committed.
        if let Some(within) = within {
            if !script.resume(within.position.bytes) {
                return Err(Fatal::new(format!(
                    "entry {} stopped where no statement ends",
                    self.scope.index
                )));
            }
            binder.resume(within.position.parameters);
            has_statements = true;
            self.string.rows = within.rows;
        }
        // A statement that also fails with postponed keys keeps the error that SQLite gives.
        let mut first_error = None;
        loop {
            if self.scope.policy.is_script() {
                let refused = self.take_catalogue(&mut script)?;
                self.note_script_position(script.position());
                if let Some(refused) = refused {
                    return Ok(failed(refused, false));
                }
            }
            self.string.start =
                Position { bytes: script.position(), parameters: binder.consumed() };
            let refused = match self.is_whole_load() {
                true => self.prepare_load(script.rest())?,
                false => self.end_postponement(script.rest())?,
            };
            if let Some(text) = refused {
                return Ok(failed(text, false));
            }
            if !self.core().reset_for(script.rest())? {
                return Ok(End::NeedsAlone);
            }
            let plan = match self.plan_drop(script.rest())? {
                Ok(plan) => plan,
                Err(text) => return Ok(failed(text, false)),
            };
            let mut compiled = match self.core().compile_next(&mut script) {
                Ok(Some(compiled)) => compiled,
                Ok(None) => break,
                Err(error) => {
                    self.end_drop(plan, false)?;
                    let Some(text) = self.core().compile_error(error)? else {
                        return Ok(End::NeedsAlone);
                    };
                    // If a BEGIN or the like is invalid, what it should protect must not run.
                    let leading = tokens::leading(script.rest());
                    let protects = leading == Leading::Protecting;
                    if protects || self.has_begun() && self.db.connection.is_autocommit() {
                        self.fail_transaction()?;
                    }
                    // The cause may be a parent table or its index that comes later.
                    let inserts = tokens::begins_with(script.rest(), &["insert", "replace"]);
                    if !(inserts && self.may_postpone_keys()) {
                        return Ok(failed(first_error.unwrap_or(text), false));
                    }
                    if !self.scope.is_alone {
                        return Ok(End::NeedsAlone);
                    }
                    self.postpone_keys()?;
                    script.resume(self.string.start.bytes);
                    first_error = Some(text);
                    continue;
                }
            };
            has_statements = true;
            let bound = self.core().limited(|_| binder.bind(&mut compiled.statement));
            let ran =
                match bound.and_then(|()| binder.check_surplus(&string.sql, script.position())) {
                    Ok(()) => {
                        self.string.position =
                            Position { bytes: script.position(), parameters: binder.consumed() };
                        self.run_statement(&mut compiled)?
                    }
                    Err(error) => self.bind_error(error, &compiled)?,
                };
            self.end_drop(plan, matches!(ran, StatementEnd::Done(_)))?;
            let may_give_up = self.scope.policy.is_script()
                && compiled.meta.facts.control == Some(Control::Rollback)
                && self.db.rules.explains_scripts;
            let runs_again = compiled.meta.facts.control.is_none()
                && self.fails_early(compiled.statement.sql(), &ran);
            self.core().keep(compiled);
            let earlier = first_error.take();
            match ran {
                _ if runs_again => {
                    self.postpone_keys()?;
                    script.resume(self.string.start.bytes);
                }
                StatementEnd::Done(_) if may_give_up && self.gives_up(script.rest()) => {
                    return Ok(failed(TEXT_ROLLED_BACK.to_owned(), false));
                }
                StatementEnd::Done(rows) => {
                    self.string.has_unrecorded_rows |= rows.is_some() && self.in_transaction();
                    self.string.rows = std::mem::take(&mut self.string.rows).then(rows)
                }
                StatementEnd::Failed { text, is_read, .. } => {
                    return Ok(failed(earlier.unwrap_or(text), is_read));
                }
                StatementEnd::NeedsAlone => return Ok(End::NeedsAlone),
            }
        }
        if !has_statements
            && let Err(BindError::Client(text)) = binder.check_surplus(&string.sql, usize::MAX)
        {
            return Ok(failed(text, false));
        }
        let time = started.elapsed().as_secs_f64();
        Ok(End::Result(match std::mem::take(&mut self.string.rows) {
            PendingRows::Kept(Rows { columns, rows }) => {
                StatementResult::Rows { columns, rows, time }
            }
            PendingRows::NotKept => {
                self.db.observers.partial_results.note_lost_rows();
                StatementResult::Rows { columns: Vec::new(), rows: Vec::new(), time }
            }
            PendingRows::None if has_statements => StatementResult::Write {
                last_insert_id: self.db.record.last_insert_id,
                rows_affected: self.db.record.rows_affected,
                time,
            },
            PendingRows::None => {
                StatementResult::Write { last_insert_id: 0, rows_affected: 0, time }
            }
        }))
    }

    fn checks(&self) -> Checks {
        let rules = self.db.rules;
        if rules.binds_exactly {
            Checks::All
        } else if rules.checks_placeholders && strict::has_header(&self.request.statements) {
            Checks::Placeholders
        } else {
            Checks::Count
        }
    }

    fn bind_error(&mut self, error: BindError, compiled: &Compiled) -> Result<StatementEnd, Fatal> {
        self.core().pass_over();
        Ok(match error {
            BindError::Client(text) => {
                StatementEnd::Failed { text, is_read: self.scope.policy.is_read(&compiled.meta) }
            }
            BindError::Sqlite(error) => StatementEnd::failed(&self.core().sql_error(error)?),
        })
    }

    /// Runs one statement to its end, in the way that the entry and the statement need.
    fn run_statement(&mut self, compiled: &mut Compiled) -> Result<StatementEnd, Fatal> {
        if self.client.postponed.is_some()
            && let Some(text) = self.watch_keys(compiled.meta)?
        {
            return Ok(StatementEnd::failed(&text));
        }
        if !self.client.dropped.is_empty()
            && let Some(text) = self.watch_dropped(&compiled.meta)?
        {
            return Ok(StatementEnd::failed(&text));
        }
        if let Some(refused) = self.core().admit(compiled)? {
            return Ok(refused);
        }
        let facts = &compiled.meta.facts;
        let ran = match (facts.control, facts.setting) {
            (Some(_), _) if !self.scope.is_alone => StatementEnd::NeedsAlone,
            (Some(control), _) if self.is_whole_load() => {
                self.control_load(control, compiled.statement.sql())?
            }
            (Some(control), _) => self.control(control, compiled.statement.sql())?,
            _ if matches!(self.client.transaction, ClientTransaction::Failed(_)) => self.skipped(),
            (None, Some((setting, value))) => self.run_setting(setting, value)?,
            _ if facts.temporary && !self.db.observers.schema.has_temporary && self.is_last() => {
                StatementEnd::failed(TEXT_UNUSED)
            }
            _ if self.skips_vacuum(&compiled.statement) => StatementEnd::Done(None),
            (None, None) => return self.run_in_core(compiled),
        };
        let StatementEnd::Done(_) = ran else { return Ok(ran) };
        if !self.in_transaction()
            && self.ends_temporary()
            && let Some(text) = refuse_at_end_of_request(self.db)?
        {
            return Ok(StatementEnd::failed(&text));
        }
        Ok(StatementEnd::Done(self.no_columns()))
    }

    /// Runs an ordinary statement: one that neither controls transactions nor changes a setting.
    fn run_in_core(&mut self, compiled: &mut Compiled) -> Result<StatementEnd, Fatal> {
        self.client.has_acted = true;
        if self.scope.is_alone && !self.in_transaction() {
            return match self.run_in_stretch(compiled)? {
                Some(ran) => Ok(ran),
                None => self.run_committed(compiled),
            };
        }
        let ran = self.core().run(compiled)?;
        if !self.scope.is_alone && self.fails_early(compiled.statement.sql(), &ran) {
            return Ok(StatementEnd::NeedsAlone);
        }
        if self.scope.is_alone && self.db.connection.is_autocommit() {
            self.fail_transaction()?;
        }
        Ok(if self.is_trial { self.extend_stretch(ran) } else { ran })
    }
}

fn failed(text: String, is_read: bool) -> End {
    End::Failed(StatementResult::Error { text, is_read })
}
