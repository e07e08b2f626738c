//! Runs the steps (statements) of a client's session as one SQLite connection would. The way in is
//! [`SessionRun::run_step`]. `batch`, `whole_batch` and `commit` call it for log entries. An open
//! transaction calls it on its overlay, a private view of the database, with equal results.
//!
//! `control` handles BEGIN, COMMIT and savepoints, and `alter_column` adds ALTER COLUMN.
//! `copy_rows`, `drop_table` and `violations` let a transaction rebuild a table with foreign keys.
//!
//! All steps run inside one transaction of ours, so a crash leaves nothing of an entry. The
//! client's transaction is a savepoint in it.
//!
//! From feature level 4 on, a read leaves nothing that a later write could notice. So the steps of
//! a transaction give the same results with and without its reads.
//!
//! `changes()` and `last_insert_rowid()` are kept for each session, as in SQLite, except that the
//! internal writes of a full-text table at a COMMIT or SAVEPOINT do not set them. `total_changes()`
//! begins at 0 in each transaction or batch.

mod alter_column;
pub(super) mod batch;
pub(super) mod commit;
mod control;
mod copy_rows;
pub(super) mod drop_table;
pub(super) mod violations;
mod whole_batch;

use crate::apply::applier::Applier;
use crate::apply::key_choice::is_question;
use crate::apply::limits::disk_limit::TEXT_DISK_LIMIT;
use crate::apply::limits::step_budget::STEPS_PER_PORTION;
use crate::apply::observers::counters;
use crate::apply::observers::schema::{StatementInfo, may_gather_statistics};
use crate::apply::result::{Rows, StatementEnd};
use crate::apply::rowids::reserved_rowids::RowidPool;
use crate::apply::statement::{
    Compiled, Core, Parts, Policy, Route, Scope, TEXT_FOREIGN_KEY, TEXT_READ_TIMEOUT,
    TEXT_TOO_LARGE, TEXT_WRITE_TIMEOUT,
};
use crate::fatal::Fatal;
use crate::language::bind::Checks;
use ferrolite_base::command::{
    Code, Description, ResponseLimit, SessionState, SqlError, Statement, StepResult, StepRows,
};

use crate::language::tokens::{self, Leading};
use crate::monitor::slow;
use crate::policy::facts::StatementFacts;
use crate::policy::settings::{PragmaSetting, PragmaSettings};
use crate::policy::{change_counts, grants, shadow};
use crate::session::kind::{self, Kind};
use crate::session::statement;
use crate::statement_cache::Script;
use alter_column::AlterColumn;
use copy_rows::CopyRows;
use drop_table::{DropPlan, DropTable, Dropped, may_change_schema};
use ferrolite_sqlite::SqliteError;

const TEXT_FORM: &str = "this form of the statement is not supported";

/// A session while its steps run.
pub struct SessionRun {
    pub state: SessionState,
    pub(crate) scope: Scope,
    total_changes: i64,
    /// The open savepoints by name. One without a name stands for BEGIN.
    savepoints: Vec<Option<String>>,
    /// The dropped parent tables, whose foreign keys the COMMIT must check.
    dropped: Vec<Dropped>,
    /// A statement that may write has run.
    pub has_written: bool,
    /// If false, a COMMIT that would succeed fails with a conflict.
    pub(super) may_commit: bool,
    /// The steps are a batch, which has all its reads and may go on after a COMMIT. Otherwise they
    /// are an interactive transaction.
    is_whole: bool,
    /// Set if the step that runs takes its rowids from a reservation.
    pub(crate) supply: Option<RowidPool>,
}

/// How a step ended.
pub enum Stepped {
    Done(StepResult),
    /// The error has rolled back our transaction as well, with all steps so far.
    Lost(SqlError),
    /// The entry cannot share a transaction with others: roll back, and apply it alone.
    NeedsAlone,
}

impl SessionRun {
    pub fn new(state: SessionState, index: u64, seed: u64, steps_max: u64, is_alone: bool) -> Self {
        let policy = Policy {
            route: Route::Session,
            returns_read_rows: true,
            discards_rows: false,
            qualifies_columns: false,
            allows_temporary: true,
            steps_max,
            response_limit: (!state.is_exact).then(ResponseLimit::of_any_size),
        };
        SessionRun {
            state,
            scope: Scope::new(policy, index, seed, is_alone),
            total_changes: 0,
            savepoints: Vec::new(),
            dropped: Vec::new(),
            has_written: false,
            may_commit: true,
            is_whole: false,
            supply: None,
        }
    }

    pub fn is_autocommit(&self) -> bool {
        self.savepoints.is_empty()
    }

    /// See `Scope::row_hash`. `None` below feature level 6.
    pub(crate) fn row_hash(&self, db: &Applier) -> Option<u64> {
        db.rules.digests_values.then_some(self.scope.row_hash)
    }

    /// Whether the budget of VM steps is used up. They count in portions, so a few may be left.
    pub(crate) fn is_out_of_steps(&self) -> bool {
        let steps_max = self.scope.policy.steps_max;
        steps_max > 0 && self.scope.used.steps.saturating_add(STEPS_PER_PORTION) >= steps_max
    }

    /// Forgets the client's transaction, after `error` has rolled back ours.
    fn lose(&mut self, error: SqlError) -> Stepped {
        self.savepoints.clear();
        self.dropped.clear();
        self.state.defers_foreign_keys = false;
        if self.scope.is_alone { Stepped::Lost(error) } else { Stepped::NeedsAlone }
    }

    fn core<'a>(&'a mut self, db: &'a mut Applier) -> Core<'a> {
        let in_transaction = !self.is_autocommit();
        Core { db, scope: &mut self.scope, in_transaction, ends_temporary: false }
    }

    /// The error of a statement that has failed with this text. Feature level 3 defines the code by
    /// the text, also if a trigger raises it, and outcomes store both.
    fn error_of(&self, text: String) -> Stepped {
        let code = match text.as_str() {
            TEXT_FOREIGN_KEY => Code::FOREIGN_KEY,
            TEXT_READ_TIMEOUT | TEXT_WRITE_TIMEOUT | TEXT_DISK_LIMIT => Code::INTERRUPT,
            TEXT_TOO_LARGE => Code::TOO_LARGE,
            text if is_question(text) => Code::FOREIGN_KEY,
            _ => self.scope.sqlite_code.map_or(Code::ERROR, Code),
        };
        failed(code, text)
    }
}

fn done() -> Stepped {
    Stepped::Done(Ok(StepRows::default()))
}

fn failed(code: Code, text: impl Into<String>) -> Stepped {
    Stepped::Done(Err(SqlError::new(code, text)))
}

/// Describes the statement as a read, so that it runs without effects. `None`: it is a write.
fn as_read(compiled: &Compiled) -> Option<StatementInfo> {
    let read = StatementInfo { readonly: true, ddl: false, ..compiled.meta };
    if compiled.statement.is_explain() {
        // The facts are about the statement that is explained.
        return Some(StatementInfo { facts: StatementFacts::NOTHING, ..read });
    }
    // `PRAGMA journal_mode` is not read-only for SQLite, even without a value.
    (compiled.meta.readonly || compiled.meta.leading == Leading::Pragma).then_some(read)
}

impl SessionRun {
    /// Puts the session's PRAGMAs in force. A transaction of ours must be open, and
    /// `uses_changes` must be set if a step may call `changes()`.
    pub fn enter(&self, db: &mut Applier) -> Result<(), Fatal> {
        debug_assert!(
            !db.connection.is_autocommit(),
            "a session runs inside a transaction of ours"
        );
        // Triggers can see SQLite's own `changes()`, which must not depend on the node. Between two
        // steps it is too late: any write makes full-text tables flush, on this node only.
        if db.observers.counters.uses_changes && !db.rules.leader_decides {
            db.reset_changes()?;
        }
        switch_session_settings(db, PragmaSettings::decode(self.state.pragmas))?;
        if self.state.defers_foreign_keys { db.defer_foreign_keys(true) } else { Ok(()) }
    }

    /// Resets the session's PRAGMAs. Foreign keys stay as they are until an entry needs them
    /// otherwise, because each change makes SQLite compile some statements again.
    pub fn leave(&self, db: &mut Applier) -> Result<(), Fatal> {
        if self.state.defers_foreign_keys {
            db.defer_foreign_keys(false)?;
        }
        let foreign_keys = db.pragmas.settings.foreign_keys;
        db.switch_settings(PragmaSettings { foreign_keys, ..PragmaSettings::default() })
    }

    pub fn run_step(&mut self, db: &mut Applier, step: &Statement) -> Result<Stepped, Fatal> {
        match self.supply.take() {
            Some(supply) => self.run_step_with_supply(db, step, supply),
            None => self.run_step_as_it_is(db, step),
        }
    }

    /// Runs a write whose new rows take their rowids from `supply`. Its first run leaves no trace
    /// if rowids are missing, so that it can run again.
    fn run_step_with_supply(
        &mut self,
        db: &mut Applier,
        step: &Statement,
        supply: RowidPool,
    ) -> Result<Stepped, Fatal> {
        let is_undoable = supply.is_first_run;
        // Virtual tables notice a savepoint, so with those every run of the step needs one.
        let has_savepoint =
            is_undoable || shadow::with_names(|names| !names.virtual_tables.is_empty());
        if has_savepoint && let Some(text) = db.try_set_savepoint()? {
            db.roll_back()?;
            self.supply = Some(supply);
            return Ok(self.lose(SqlError::new(Code::ERROR, text)));
        }
        let SessionRun { state, scope, total_changes, has_written, .. } = *self;
        db.observers.sequences.supply = Some(supply);
        let stepped = self.run_step_as_it_is(db, step);
        self.supply = db.observers.sequences.supply.take();
        let stepped = stepped?;
        if !has_savepoint || !matches!(stepped, Stepped::Done(_)) {
            return Ok(stepped);
        }
        if is_undoable && self.supply.as_ref().is_some_and(|it| !it.missing.is_empty()) {
            db.roll_back_to_savepoint()?;
            self.state = state;
            self.scope = scope;
            self.total_changes = total_changes;
            self.has_written = has_written;
        }
        Ok(match db.try_release_savepoint()? {
            None => stepped,
            Some(text) => self.lose(SqlError::new(Code::ERROR, text)),
        })
    }

    fn run_step_as_it_is(&mut self, db: &mut Applier, step: &Statement) -> Result<Stepped, Fatal> {
        self.scope.sqlite_code = None;
        self.scope.has_effects = false;
        self.scope.policy.discards_rows = self.state.ignores_rows;
        let total_before = db.connection.total_changes();
        change_counts::set_total(total_before, self.total_changes);
        let leader_decides = db.rules.leader_decides;
        let kind = match Kind::of(&step.sql) {
            Kind::Write if !leader_decides && kind::optimizes_full_text(&step.sql) => Kind::Read,
            kind => kind,
        };
        let only_reads = leader_decides && kind.reads();
        let is_counted = match kind {
            // If this session has changed nothing, virtual tables flush an earlier session's rows.
            Kind::Control(_) => !leader_decides || self.total_changes > 0,
            _ => !only_reads || self.is_whole,
        };
        let stepped = match kind {
            Kind::Control(control) => self.run_control(db, control)?,
            kind => {
                let run = || self.run_step_statement(db, step, only_reads);
                let stepped = slow::watched(&step.sql, true, run)?;
                if matches!(&stepped, Stepped::Done(Err(error)) if grants::is_refusal(error)) {
                    return Ok(stepped);
                }
                self.has_written |= kind.writes();
                // A function of an extension can write inside a query, which must be logged then.
                let has_effects = match db.rules.knows_effects {
                    true => self.scope.has_effects,
                    false => db.connection.total_changes() != total_before,
                };
                self.has_written |= only_reads && has_effects && !kind::checks_integrity(&step.sql);
                if kind.writes() && self.is_autocommit() {
                    self.end_deferral(db)?;
                }
                match leader_decides && kind.writes() && !self.is_whole {
                    true => flush_ahead_of_reads(db)?.unwrap_or(stepped),
                    false => stepped,
                }
            }
        };
        if is_counted {
            self.total_changes = counters::total(&db.connection);
        }
        Ok(match stepped {
            Stepped::Done(Err(error)) if db.connection.is_autocommit() => self.lose(error),
            stepped => stepped,
        })
    }

    /// Prepares a statement without running it.
    pub fn describe_step(
        &mut self,
        db: &mut Applier,
        sql: &str,
    ) -> Result<Result<Description, SqlError>, Fatal> {
        if AlterColumn::parse(sql).is_some() {
            return Ok(Ok(Description::default()));
        }
        self.core(db).reset_for(sql)?;
        Ok(match self.prepare_step(db, sql)? {
            Ok(compiled) => Ok(statement::describe(&compiled.statement)),
            Err(Stepped::Done(Err(error))) => Err(error),
            Err(_) => unreachable!("a session that describes is alone"),
        })
    }

    /// Compiles a step. The inner error is the result of a step that does not compile.
    fn prepare_step(
        &mut self,
        db: &mut Applier,
        sql: &str,
    ) -> Result<Result<Compiled, Stepped>, Fatal> {
        if let Err(error) = statement::check_single(sql).and_then(|()| statement::check_joins(sql))
        {
            return Ok(Err(Stepped::Done(Err(error))));
        }
        Ok(match self.core(db).compile_next(&mut Script::new(sql)) {
            Ok(Some(compiled)) => Ok(compiled),
            Ok(None) => Err(Stepped::Done(Err(statement::no_statement()))),
            Err(error) => {
                let text = self.core(db).compile_error(error)?;
                Err(text.map_or(Stepped::NeedsAlone, |text| self.error_of(text)))
            }
        })
    }

    fn run_step_statement(
        &mut self,
        db: &mut Applier,
        step: &Statement,
        only_reads: bool,
    ) -> Result<Stepped, Fatal> {
        if !self.core(db).reset_for(&step.sql)? {
            return Ok(Stepped::NeedsAlone);
        }
        if let Some(alter) = AlterColumn::parse(&step.sql) {
            return match may_change_schema() {
                true => self.run_alter_column(db, step, &alter),
                false => Ok(Stepped::Done(Err(grants::schema_refusal().into()))),
            };
        }
        let is_planned = |_: &DropTable| db.pragmas.foreign_keys && may_change_schema();
        if let Some(drop) = DropTable::parse(&step.sql).filter(is_planned) {
            return self.run_drop_table(db, step, &drop);
        }
        if db.pragmas.foreign_keys
            && db.rules.copies_orphans
            && let Some(rows) = CopyRows::parse(&step.sql).filter(|_| may_change_schema())
        {
            return self.run_copy(db, step, &rows);
        }
        let stepped = self.run_in_sqlite(db, step, only_reads)?;
        if matches!(stepped, Stepped::Done(Ok(_))) && !self.dropped.is_empty() {
            let depth = self.savepoints.len();
            let renamed = self.dropped.iter().filter_map(|it| it.after_rename(&step.sql, depth));
            let renamed: Vec<_> = renamed.collect();
            self.dropped.extend(renamed);
        }
        Ok(stepped)
    }

    /// `only_reads`: the step may be left out of the log, so it must have no effect.
    fn run_in_sqlite(
        &mut self,
        db: &mut Applier,
        step: &Statement,
        only_reads: bool,
    ) -> Result<Stepped, Fatal> {
        let mut compiled = match self.prepare_step(db, &step.sql)? {
            Ok(compiled) => compiled,
            Err(stepped) => return Ok(stepped),
        };
        let meta = compiled.meta;
        let leader_decides = db.rules.leader_decides;
        let Statement { parameters, .. } = step;
        let checks = if db.rules.binds_exactly { Checks::All } else { Checks::Count };
        let budget = db.memory.begin();
        let bound = match (self.state.is_native, leader_decides) {
            (true, _) => statement::bind_natively(&mut compiled.statement, parameters, checks),
            (false, true) => statement::bind(&mut compiled.statement, parameters),
            (false, false) => statement::bind_all(&mut compiled.statement, parameters),
        };
        db.memory.end(budget);
        db.memory.check()?;
        if let Err(error) = bound {
            self.core(db).pass_over();
            return Ok(Stepped::Done(Err(error)));
        }
        if meta.facts.control.is_some() {
            return Ok(failed(Code::ERROR, TEXT_FORM));
        }
        if let Some((setting, value)) = meta.facts.setting {
            return self.run_session_setting(db, setting, value);
        }
        if only_reads {
            let Some(read) = as_read(&compiled) else { return Ok(failed(Code::ERROR, TEXT_FORM)) };
            compiled.meta = read;
        }
        if db.rules.compares_violations && !self.dropped.is_empty() && !compiled.meta.readonly {
            let watch = |core: &mut Core<'_>, dropped: &mut [Dropped]| {
                dropped[0].existing.watch(core, &meta)
            };
            if let Err(refused) = self.run_check(db, &step.sql, watch)? {
                return Ok(refused);
            }
        }
        let ran = self.run_in_core(db, &mut compiled)?;
        compiled.meta = meta;
        self.core(db).keep(compiled);
        self.has_written |= meta.dml;
        Ok(match ran {
            StatementEnd::NeedsAlone => Stepped::NeedsAlone,
            StatementEnd::Failed { text, .. } => self.error_of(text),
            StatementEnd::Done(rows) => {
                let Rows { columns, rows } = rows.unwrap_or_default();
                let rows_affected = meta.dml.then_some(self.state.changes.cast_unsigned());
                let inserts = meta.dml && kind::inserts(&step.sql);
                // Drivers expect what `sqlite3_last_insert_rowid` gives on their connection.
                let is_own = self.state.is_native && db.rules.has_own_counters;
                let rowid =
                    if is_own { self.scope.own_rowid } else { self.state.last_insert_rowid };
                let last_insert_rowid = inserts.then_some(rowid);
                Stepped::Done(Ok(StepRows { columns, rows, rows_affected, last_insert_rowid }))
            }
        })
    }

    /// Runs a bound statement with the counters of the session.
    fn run_in_core(
        &mut self,
        db: &mut Applier,
        compiled: &mut Compiled,
    ) -> Result<StatementEnd, Fatal> {
        self.show_counters(db);
        self.scope.last_insert_rowid = self.state.last_insert_rowid;
        self.scope.changes = self.state.changes;
        // Requests without a session see the record's counters, so a session must restore them.
        let last_insert_id = db.record.last_insert_id;
        let rows_affected = db.record.rows_affected;
        if db.rules.leader_decides {
            db.record.last_insert_id = self.state.last_insert_rowid;
            db.record.rows_affected = self.state.changes;
        }
        let mut core = self.core(db);
        let ran = match core.admit(compiled)? {
            Some(refused) => refused,
            None => core.run(compiled)?,
        };
        db.record.last_insert_id = last_insert_id;
        db.record.rows_affected = rows_affected;
        self.state.last_insert_rowid = self.scope.last_insert_rowid;
        self.state.changes = self.scope.changes;
        Ok(ran)
    }

    fn run_alter_column(
        &mut self,
        db: &mut Applier,
        step: &Statement,
        alter: &AlterColumn<'_>,
    ) -> Result<Stepped, Fatal> {
        if let Err(error) = statement::check_single(&step.sql) {
            return Ok(Stepped::Done(Err(error)));
        }
        if !step.parameters.is_empty() {
            return Ok(failed(Code::ARGUMENTS, "ALTER COLUMN takes no parameters"));
        }
        if !self.scope.is_alone {
            return Ok(Stepped::NeedsAlone);
        }
        self.show_counters(db);
        let altered = self
            .core(db)
            .with_parts(&step.sql, Parts::Write, |core| Ok(alter.run(core)?.map_or(Ok(()), Err)))?;
        Ok(altered.map_or_else(|text| self.error_of(text), |()| done()))
    }

    fn run_drop_table(
        &mut self,
        db: &mut Applier,
        step: &Statement,
        drop: &DropTable,
    ) -> Result<Stepped, Fatal> {
        if !self.scope.is_alone {
            return Ok(Stepped::NeedsAlone);
        }
        let depth = Some(self.savepoints.len()).filter(|depth| *depth > 0);
        let planned =
            self.run_check(db, &step.sql, |core, dropped| drop.plan(core, depth, dropped))?;
        let dropped = match planned {
            Ok(DropPlan::AsInSqlite) => return self.run_in_sqlite(db, step, false),
            Ok(DropPlan::Rebuild) => None,
            Ok(DropPlan::Deferred(dropped)) => Some(dropped),
            Err(refused) => return Ok(refused),
        };
        let settings = db.pragmas.settings;
        db.switch_settings(settings.with(PragmaSetting::ForeignKeys, 0))?;
        let stepped = self.run_in_sqlite(db, step, false)?;
        if matches!(stepped, Stepped::Done(Ok(_))) {
            self.dropped.extend(dropped);
        }
        db.switch_settings(settings)?;
        Ok(stepped)
    }

    /// Runs queries of our own for the step `sql`. Their error is that of the step.
    fn run_check<T>(
        &mut self,
        db: &mut Applier,
        sql: &str,
        check: impl FnOnce(&mut Core<'_>, &mut [Dropped]) -> Result<T, SqliteError>,
    ) -> Result<Result<T, Stepped>, Fatal> {
        let mut dropped = std::mem::take(&mut self.dropped);
        let checked = self.core(db).with_parts(sql, Parts::Check, |core| {
            match check(core, &mut dropped) {
                Ok(value) => Ok(Ok(value)),
                Err(error) => core.sql_error(error).map(Err),
            }
        })?;
        self.dropped = dropped;
        Ok(checked.map_err(|text| self.error_of(text)))
    }

    /// Makes `last_insert_rowid()` and `changes()` those of the session.
    fn show_counters(&self, db: &Applier) {
        let state = &self.state;
        db.connection.set_last_insert_rowid(state.last_insert_rowid);
        change_counts::override_changes(db.connection.total_changes(), state.changes);
    }

    fn run_session_setting(
        &mut self,
        db: &mut Applier,
        setting: PragmaSetting,
        value: i64,
    ) -> Result<Stepped, Fatal> {
        match setting {
            PragmaSetting::DeferForeignKeys => {
                self.state.defers_foreign_keys = value != 0;
                db.defer_foreign_keys(value != 0)?;
            }
            // As in SQLite, `PRAGMA foreign_keys` does nothing inside a transaction.
            PragmaSetting::ForeignKeys if !self.is_autocommit() => {}
            _ => {
                let settings = db.pragmas.settings.with(setting, value);
                self.state.pragmas = settings.encode();
                switch_session_settings(db, settings)?;
            }
        }
        Ok(done())
    }

    fn end_deferral(&mut self, db: &mut Applier) -> Result<(), Fatal> {
        match std::mem::take(&mut self.state.defers_foreign_keys) {
            true => db.defer_foreign_keys(false),
            false => Ok(()),
        }
    }
}

fn switch_session_settings(db: &mut Applier, settings: PragmaSettings) -> Result<(), Fatal> {
    db.observers.schema.use_session_settings(settings);
    db.switch_settings(settings)
}

/// Makes full-text tables flush now if a read could do so later, because reads are not logged.
/// Returns the error if the flush has ended the transaction.
fn flush_ahead_of_reads(db: &mut Applier) -> Result<Option<Stepped>, Fatal> {
    if !shadow::with_names(|names| names.reads_may_flush) || db.connection.is_autocommit() {
        return Ok(None);
    }
    let refused = match db.try_set_savepoint()? {
        None => db.try_release_savepoint()?,
        refused => db.roll_back().map(|()| refused)?,
    };
    Ok(refused.map(|text| failed(Code::ERROR, text)))
}

/// Prepares the connection for an entry with these steps. Begins a transaction if the entry shares
/// none with others.
fn begin_entry<'a>(
    db: &mut Applier,
    mut texts: impl Iterator<Item = &'a str> + Clone,
    is_alone: bool,
) -> Result<(), Fatal> {
    if is_alone {
        let may_gather = || may_gather_statistics(texts.clone());
        db.observers.schema.reload_for_statistics(&db.connection, may_gather)?;
        db.begin()?;
    }
    if !db.rules.knows_effects {
        db.observers.counters.uses_changes |= texts.any(|sql| tokens::mentions(sql, "changes"));
    }
    Ok(())
}
