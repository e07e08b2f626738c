//! Walks through the SQL strings of an entry and decides, for each statement, how it must run.

use crate::command::{self, Level, StatementResult};
use crate::db::apply::applier::Applier;
use crate::db::apply::partial_results::Position;
use crate::db::apply::result::{End, PendingRows, Ran, Rows};
use crate::db::apply::run::{ClientTransaction, Run, RunEntry};
use crate::db::apply::schema::StatementInfo;
use crate::db::apply::script_errors::TEXT_ROLLED_BACK;
use crate::db::apply::transactions::{TEXT_AFTER_REFUSAL, TEXT_SKIPPED};
use crate::db::bind::{BindError, Binder};
use crate::db::fatal::{Blame, Fatal, blame};
use crate::db::policy::context::{self, Authority, AuthorityGuard, Control, Noticed};
use crate::db::policy::{authorizer, shadow};
use crate::db::sqlite::memory::Budget;
use crate::db::sqlite::{Cached, PreparedStatement, Script, SqliteError, StatementCache, code};
use crate::db::tokens::{self, Leading};
use std::time::Instant;

impl Applier {
    /// Runs every statement of one string. The result is the rows of the last statement that has
    /// any. If none has, it is the numbers after the last statement. The first error ends the
    /// string.
    pub fn run_string(
        &mut self,
        run: &mut Run<'_>,
        string: &command::Statement,
    ) -> Result<End, Fatal> {
        if string.sql.is_empty() {
            return Ok(End::Nothing);
        }
        if run.entry.is_script {
            run.note_script_position(run.within.as_ref().map_or(0, |it| it.position.bytes));
        }
        if run.client.was_refused {
            return Ok(failed(TEXT_AFTER_REFUSAL.to_owned(), false));
        }
        let within = run.within.take();
        if let Some(text) = run.stop_reason().filter(|_| within.is_none()) {
            return Ok(failed(text.to_owned(), false));
        }
        let started = Instant::now();
        let mut binder = match Binder::new(&string.parameters) {
            Ok(binder) => binder,
            Err(error) => return Ok(failed(error.to_string(), false)),
        };
        let mut script = Script::new(&string.sql);
        let mut any = false;
        run.string.rows = PendingRows::None;
        if let Some(within) = within {
            if !script.resume(within.position.bytes) {
                return Err(Fatal::new(format!(
                    "entry {} stopped where no statement ends",
                    run.entry.index
                )));
            }
            binder.resume(within.position.parameters);
            (any, run.string.rows) = (true, within.rows);
        }
        loop {
            if run.entry.is_script {
                let refused = self.take_catalogue(run, &mut script)?;
                run.note_script_position(script.position());
                if let Some(refused) = refused {
                    return Ok(failed(refused, false));
                }
            }
            let mut cached = match self.next_statement(&mut script, run.entry) {
                Ok(Some(cached)) => cached,
                Ok(None) => break,
                Err(error) if !run.entry.is_alone && blame(&error) == Blame::Unclear => {
                    return Ok(End::NeedsAlone);
                }
                // The schema that is in force cannot be read. No applied entry can have stored such
                // a schema, so the file is damaged.
                Err(error) if error.primary() == code::SQLITE_CORRUPT => {
                    return Err(Fatal::sqlite("reading the schema", &error));
                }
                Err(error) => {
                    let text = self.sql_error(run, error)?;
                    let protects = tokens::leading(script.rest()) == Leading::Protecting;
                    if protects || run.has_begun() && self.connection.is_autocommit() {
                        self.fail_transaction(run)?;
                    }
                    return Ok(failed(text, false));
                }
            };
            any = true;
            let ran = match binder.bind(&mut cached.statement) {
                Ok(()) => {
                    run.string.position =
                        Position { bytes: script.position(), parameters: binder.consumed() };
                    self.run_statement(run, &mut cached)?
                }
                Err(BindError::Client(text)) => Ran::Failed {
                    text,
                    is_read: run.entry.rows_from_reads && cached.meta.readonly,
                    undo: false,
                },
                Err(BindError::Sqlite(error)) => Ran::failed(&self.sql_error(run, error)?),
            };
            let may_give_up = run.entry.is_script
                && cached.meta.noticed.control == Some(Control::Rollback)
                && self.record.level >= Level::FOURTH;
            self.keep_statement(cached, run.entry);
            match ran {
                Ran::Done(_) if may_give_up && run.gives_up(script.rest()) => {
                    return Ok(failed(TEXT_ROLLED_BACK.to_owned(), false));
                }
                Ran::Done(rows) => {
                    run.string.rows = std::mem::take(&mut run.string.rows).then(rows)
                }
                Ran::Failed { text, is_read, .. } => return Ok(failed(text, is_read)),
                Ran::NeedsAlone => return Ok(End::NeedsAlone),
            }
        }
        let time = started.elapsed().as_secs_f64();
        Ok(End::Result(match std::mem::take(&mut run.string.rows) {
            PendingRows::Kept(Rows { columns, rows }) => {
                StatementResult::Rows { columns, rows, time }
            }
            PendingRows::NotKept => {
                self.observers.partial_results.note_lost_rows();
                StatementResult::Rows { columns: Vec::new(), rows: Vec::new(), time }
            }
            PendingRows::None if any => StatementResult::Write {
                last_insert_id: self.record.last_insert_id,
                rows_affected: self.record.rows_affected,
                time,
            },
            PendingRows::None => {
                StatementResult::Write { last_insert_id: 0, rows_affected: 0, time }
            }
        }))
    }

    /// Puts a statement that has run into the cache, if it may be used again.
    pub fn keep_statement(&mut self, cached: Cached<StatementInfo>, entry: RunEntry<'_>) {
        if !entry.is_script && !cached.meta.ddl && !self.plan_depends_on_time(cached.meta.noticed) {
            self.observers.schema.cache(entry.session.is_some()).put(cached);
        }
    }

    /// With samples of the data, SQLite evaluates `ts > datetime('now')` when it prepares a
    /// statement, to choose a plan. A cached statement would keep the plan of an earlier time, but
    /// a node that was just started has a new plan. The two could return other rows before a LIMIT,
    /// or another order.
    fn plan_depends_on_time(&self, noticed: Noticed) -> bool {
        noticed.asks_clock && noticed.reads && self.observers.schema.has_statistics
    }

    /// Takes the next statement from the script. The authorizer checks it.
    pub fn next_statement(
        &mut self,
        script: &mut Script<'_>,
        entry: RunEntry<'_>,
    ) -> Result<Option<Cached<StatementInfo>>, SqliteError> {
        let leading = tokens::leading(script.rest());
        let _guard = AuthorityGuard::new(if leading == Leading::Alter {
            Authority::Altering
        } else {
            Authority::Client
        });
        let _budget = Budget::begin();
        context::with(|c| {
            c.refusal.set(None);
            c.noticed.set(Noticed::NOTHING);
        });
        let describe = |statement: &PreparedStatement| describe(statement, leading);
        let cache = self.observers.schema.cache(entry.session.is_some());
        match entry.is_script {
            // Statements that were compiled for another authority cannot be used, and texts of this
            // kind do not come twice.
            true => StatementCache::new(0).next(&self.connection, script, describe),
            false => cache.next(&self.connection, script, describe),
        }
    }

    /// Runs one statement to its end, in the way that the entry and the statement need.
    pub fn run_statement(
        &mut self,
        run: &mut Run<'_>,
        cached: &mut Cached<StatementInfo>,
    ) -> Result<Ran, Fatal> {
        let number = run.statements;
        run.statements += 1;
        if let Some(text) = run.stop_reason() {
            return Ok(Ran::failed(text));
        }
        if let Some(refusal) = self.refusal(cached)? {
            return Ok(Ran::failed(refusal));
        }
        let noticed = cached.meta.noticed;
        let ran = match (noticed.control, noticed.setting) {
            (Some(_), _) if !run.entry.is_alone => Some(Ran::NeedsAlone),
            (Some(control), _) => Some(self.control(run, control, cached.statement.sql())?),
            _ if matches!(run.client.transaction, ClientTransaction::Failed(_)) => {
                Some(Ran::failed(TEXT_SKIPPED))
            }
            (None, Some((setting, value))) => Some(self.run_setting(run, setting, value)?),
            (None, None) => None,
        };
        match ran {
            Some(Ran::Done(_)) => return Ok(Ran::Done(run.no_columns())),
            Some(ran) => return Ok(ran),
            None => {}
        }
        run.client.has_acted = true;
        let is_session = run.entry.session.is_some();
        let vacuums =
            cached.meta.leading == Leading::Vacuum && !run.in_transaction() && !is_session;
        // SQLite makes its estimates of a changed table from the estimates before. So they could
        // depend on the history of the schema in this process. To prevent that, the schema is read
        // again after each change, as at a start.
        let gathers = noticed.gathers_statistics();
        let statistics =
            gathers || cached.meta.ddl && self.observers.schema.has_statistics && !vacuums;
        if statistics && run.entry.is_alone {
            self.observers.schema.note_new_statistics();
        }
        if run.entry.is_alone && noticed.writes_virtual && self.record.level >= Level::FOURTH {
            self.observers.schema.has_set_option |= shadow::may_set_option(cached.statement.sql());
        }
        match run.entry.is_alone {
            false if noticed.creates_table_as_select() => Ok(Ran::NeedsAlone),
            // ANALYZE visits the tables in an order that depends on what SQLite remembers of the
            // schema.
            false if gathers => {
                self.observers.schema.wants_reload = true;
                Ok(Ran::NeedsAlone)
            }
            // Virtual tables write some data only with the commit, so their content shows where
            // commits were.
            false if vacuums || statistics || noticed.writes_virtual => Ok(Ran::NeedsAlone),
            false if noticed.temporary => Ok(Ran::NeedsAlone),
            false => self.run_in_batch(run, cached, number),
            true if is_session => {
                self.observers.schema.has_temporary |= noticed.temporary;
                self.run_undoable(run, cached, number)
            }
            true if vacuums => self.run_vacuum(run, cached, number),
            true if run.in_transaction() => {
                let ran = self.run_undoable(run, cached, number)?;
                if self.connection.is_autocommit() {
                    self.fail_transaction(run)?;
                }
                Ok(ran)
            }
            true => self.run_committed(run, cached, number),
        }
    }

    /// Why the statement must not run at all. This does not depend on whether the entry is alone.
    fn refusal(&self, cached: &Cached<StatementInfo>) -> Result<Option<&'static str>, Fatal> {
        let meta = cached.meta;
        if meta.refusal.is_some() || !meta.noticed.writes_virtual {
            return Ok(meta.refusal);
        }
        if self.observers.schema.is_tampered {
            return Ok(Some(shadow::TEXT_TAMPERED));
        }
        let takes = meta.ddl && shadow::takes_parents(&self.connection, cached.statement.sql())?;
        Ok(takes.then_some(shadow::TEXT_SHADOW))
    }
}

fn describe(statement: &PreparedStatement, leading: Leading) -> StatementInfo {
    let readonly = statement.is_readonly();
    let dml = leading == Leading::Dml || leading == Leading::With && !readonly;
    let ddl = !readonly && !dml;
    let mut noticed = context::with(|c| c.noticed.get());
    if statement.is_explain() {
        (noticed.control, noticed.setting) = (None, None);
    }
    StatementInfo {
        leading,
        dml,
        readonly,
        ddl,
        refusal: if ddl { authorizer::ddl_refusal(statement.sql()) } else { None },
        noticed,
        mentions_changes: tokens::mentions(statement.sql(), "changes"),
    }
}

fn failed(text: String, is_read: bool) -> End {
    End::Failed(StatementResult::Error { text, is_read })
}
