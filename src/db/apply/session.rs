//! Runs the steps of a session as one connection of SQLite would: in the applier for a `Batch`, and
//! on a layer for an open transaction. Both must come to the same results.
//!
//! All steps run inside one transaction of ours, so a crash leaves nothing of an entry. The
//! client's transaction is a savepoint in it.
//!
//! From feature level 4 on, a read leaves nothing that a later write could notice. So the steps of
//! a transaction give the same results with and without its reads.

use crate::command::{
    Code, Description, Level, Request, SessionState, SqlError, Statement, StepResult, StepRows,
};
use crate::db::apply::alter_column::AlterColumn;
use crate::db::apply::applier::{Applier, SavepointStep};
use crate::db::apply::disk_limit::TEXT_DISK_LIMIT;
use crate::db::apply::drop_table::{DropPlan, DropTable, Dropped};
use crate::db::apply::reserved_rowids::RowidPool;
use crate::db::apply::result::{Ran, Rows};
use crate::db::apply::run::{Run, RunEntry, Used};
use crate::db::apply::schema::StatementInfo;
use crate::db::apply::statement::{
    TEXT_FOREIGN_KEY, TEXT_READ_TIMEOUT, TEXT_TOO_LARGE, TEXT_WRITE_TIMEOUT,
};
use crate::db::apply::step_budget::STEPS_PER_PORTION;
use crate::db::apply::supervision;
use crate::db::apply::temporary_objects::Ending;
use crate::db::fatal::{Blame, Fatal, blame};
use crate::db::policy::context::{self, Changes, Noticed};
use crate::db::policy::settings::{PragmaSetting, PragmaSettings};
use crate::db::session::kind::{self, Control, Kind};
use crate::db::session::statement;
use crate::db::slow;
use crate::db::sqlite::{Cached, Script, SqliteError, code};
use crate::db::tokens::Leading;

const TEXT_FORM: &str = "this form of the statement is not supported";

/// Each savepoint may keep a copy of every page that is changed.
const SAVEPOINTS_MAX: usize = 256;

/// A session while its steps run.
pub struct SessionRun {
    pub state: SessionState,
    /// With `seed`, the key of the random numbers.
    index: u64,
    seed: u64,
    pub is_alone: bool,
    /// Has no statements, only the limit.
    request: Request,
    pub used: Used,
    pub statements: u64,
    total_changes: i64,
    /// The open savepoints by name. One without a name stands for BEGIN.
    savepoints: Vec<Option<String>>,
    /// What the COMMIT must check.
    dropped: Vec<Dropped>,
    /// A statement that may write has run.
    pub has_written: bool,
    /// Without it, a COMMIT that would succeed fails.
    pub may_commit: bool,
    /// The steps are a batch, which has all its reads and may go on after a COMMIT. Otherwise they
    /// are an interactive transaction.
    pub(super) is_whole: bool,
    /// Set if the step that runs takes its rowids from a reservation.
    pub(crate) supply: Option<RowidPool>,
}

/// What a write changes in its session.
pub(super) struct Position(SessionState, Used, u64, i64, bool);

/// How a step ended.
pub enum Stepped {
    Done(StepResult),
    /// The error has rolled back our transaction as well, with all steps so far.
    Lost(SqlError),
    /// The entry must be applied alone.
    NeedsAlone,
}

impl SessionRun {
    pub fn new(state: SessionState, index: u64, seed: u64, steps_max: u64, is_alone: bool) -> Self {
        SessionRun {
            state,
            index,
            seed,
            is_alone,
            request: Request { vm_steps_max: steps_max, ..Request::default() },
            used: Used::nothing(),
            statements: 0,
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

    /// Steps are counted in portions, so a statement may end with a few of them left.
    pub(crate) fn is_out_of_steps(&self) -> bool {
        (1..=self.used.steps.saturating_add(STEPS_PER_PORTION)).contains(&self.request.vm_steps_max)
    }

    pub(super) fn position(&self) -> Position {
        Position(self.state, self.used, self.statements, self.total_changes, self.has_written)
    }

    pub(super) fn return_to(&mut self, position: Position) {
        Position(self.state, self.used, self.statements, self.total_changes, self.has_written) =
            position;
    }

    /// This error has rolled back our transaction.
    pub(super) fn lose(&mut self, error: SqlError) -> Stepped {
        self.savepoints.clear();
        self.dropped.clear();
        self.state.defers_foreign_keys = false;
        if self.is_alone { Stepped::Lost(error) } else { Stepped::NeedsAlone }
    }

    fn run(&self) -> Run<'_> {
        let mut run = Run::of(RunEntry {
            index: self.index,
            seed: self.seed,
            request: &self.request,
            rows_from_reads: true,
            is_script: false,
            is_alone: self.is_alone,
            session: Some(!self.is_autocommit()),
        });
        (run.statements, run.used, run.changes_set) = (self.statements, self.used, true);
        run.ignores_rows = self.state.ignores_rows;
        run
    }
}

fn done() -> Stepped {
    Stepped::Done(Ok(StepRows::default()))
}

fn failed(code: Code, text: impl Into<String>) -> Stepped {
    Stepped::Done(Err(SqlError::new(code, text)))
}

/// The error of a statement that has failed with this text. Feature level 3 defines the code by
/// the text, also if a trigger raises it, and outcomes store both.
fn error_of(run: &Run<'_>, text: String) -> Stepped {
    let code = match text.as_str() {
        TEXT_FOREIGN_KEY => Code::FOREIGN_KEY,
        TEXT_READ_TIMEOUT | TEXT_WRITE_TIMEOUT | TEXT_DISK_LIMIT => Code::INTERRUPT,
        TEXT_TOO_LARGE => Code::TOO_LARGE,
        _ => run.sqlite_code.map_or(Code::ERROR, Code),
    };
    failed(code, text)
}

/// How a statement runs that must have no effect. `None`: it has one.
fn as_read(cached: &Cached<StatementInfo>) -> Option<StatementInfo> {
    let read = StatementInfo { readonly: true, ddl: false, ..cached.meta };
    if cached.statement.is_explain() {
        // What was noticed is about the statement that is explained.
        return Some(StatementInfo { noticed: Noticed::NOTHING, ..read });
    }
    // `PRAGMA journal_mode` is not read-only for SQLite, even without a value.
    (cached.meta.readonly || cached.meta.leading == Leading::Pragma).then_some(read)
}

/// Makes the authorizer use the policy for sessions until it is dropped.
struct SessionPolicy;

impl SessionPolicy {
    fn begin() -> SessionPolicy {
        context::with(|c| c.is_session.set(true));
        SessionPolicy
    }
}

impl Drop for SessionPolicy {
    fn drop(&mut self) {
        context::with(|c| c.is_session.set(false));
    }
}

impl Applier {
    /// Puts the session's PRAGMAs in force. A transaction of ours must be open, and
    /// `uses_changes` must be set if a step may call `changes()`.
    pub fn enter_session(&mut self, session: &SessionRun) -> Result<(), Fatal> {
        // Triggers can see SQLite's own `changes()`, which must not depend on the node. Between two
        // steps it is too late: any write makes full-text tables flush, on this node only.
        if self.observers.counters.uses_changes && self.record.level < Level::FOURTH {
            self.reset_changes()?;
        }
        self.switch_session_settings(PragmaSettings::decode(session.state.pragmas))?;
        if session.state.defers_foreign_keys { self.defer_foreign_keys(true) } else { Ok(()) }
    }

    /// Takes them back. Foreign keys stay as they are until an entry needs them otherwise, because
    /// SQLite compiles all statements again after each change.
    pub fn leave_session(&mut self, session: &SessionRun) -> Result<(), Fatal> {
        if session.state.defers_foreign_keys {
            self.defer_foreign_keys(false)?;
        }
        let foreign_keys = self.pragmas.settings.foreign_keys;
        self.switch_settings(PragmaSettings { foreign_keys, ..PragmaSettings::default() })
    }

    fn switch_session_settings(&mut self, settings: PragmaSettings) -> Result<(), Fatal> {
        self.observers.schema.use_session_settings(settings);
        self.switch_settings(settings)
    }

    pub fn run_step(
        &mut self,
        session: &mut SessionRun,
        step: &Statement,
    ) -> Result<Stepped, Fatal> {
        match session.supply.take() {
            Some(supply) => self.run_step_with_supply(session, step, supply),
            None => self.run_step_as_it_is(session, step),
        }
    }

    pub(super) fn run_step_as_it_is(
        &mut self,
        session: &mut SessionRun,
        step: &Statement,
    ) -> Result<Stepped, Fatal> {
        let _policy = SessionPolicy::begin();
        let total_before = self.connection.total_changes();
        context::with(|c| c.total_changes_base.set(total_before - session.total_changes));
        let is_fourth = self.record.level >= Level::FOURTH;
        let kind = match Kind::of(&step.sql) {
            Kind::Write if !is_fourth && kind::optimizes_full_text(&step.sql) => Kind::Read,
            kind => kind,
        };
        let only_reads = is_fourth && kind.reads();
        let is_counted = match kind {
            // What virtual tables write now, they have gathered for an earlier session.
            Kind::Control(_) => !is_fourth || session.total_changes > 0,
            _ => !only_reads || session.is_whole,
        };
        let stepped = match kind {
            Kind::Control(control) => self.run_control(session, control)?,
            kind => {
                session.has_written |= kind.writes();
                let run = || self.run_step_statement(session, step, only_reads);
                let stepped = slow::watched(&step.sql, true, run)?;
                // A function of an extension can write inside a query, which must be logged then.
                session.has_written |= only_reads
                    && self.connection.total_changes() != total_before
                    && !kind::checks_integrity(&step.sql);
                if kind.writes() && session.is_autocommit() {
                    self.end_deferral(session)?;
                }
                match is_fourth && kind.writes() && !session.is_whole {
                    true => self.flush_ahead_of_reads()?.unwrap_or(stepped),
                    false => stepped,
                }
            }
        };
        if is_counted {
            let base = context::with(|c| c.total_changes_base.get());
            session.total_changes = self.connection.total_changes() - base;
        }
        Ok(match stepped {
            Stepped::Done(Err(error)) if self.connection.is_autocommit() => session.lose(error),
            stepped => stepped,
        })
    }

    /// Where a read could make full-text tables flush, leaves it nothing to flush. Gives the error
    /// if that has ended the transaction.
    fn flush_ahead_of_reads(&mut self) -> Result<Option<Stepped>, Fatal> {
        if !context::with(|c| c.names.borrow().reads_may_flush) || self.connection.is_autocommit() {
            return Ok(None);
        }
        let refused = match self.try_set_savepoint()? {
            None => self.try_release_savepoint()?,
            refused => self.roll_back().map(|()| refused)?,
        };
        Ok(refused.map(|text| failed(Code::ERROR, text)))
    }

    /// Prepares a statement without running it.
    pub fn describe_step(
        &mut self,
        session: &SessionRun,
        sql: &str,
    ) -> Result<Result<Description, SqlError>, Fatal> {
        if AlterColumn::parse(sql).is_some() {
            return Ok(Ok(Description::default()));
        }
        let _policy = SessionPolicy::begin();
        Ok(match self.prepare_step(&mut session.run(), sql)? {
            Ok(cached) => Ok(statement::describe(&cached.statement)),
            Err(Stepped::Done(Err(error))) => Err(error),
            Err(_) => unreachable!("a session that describes is alone"),
        })
    }

    fn prepare_step(
        &mut self,
        run: &mut Run<'_>,
        sql: &str,
    ) -> Result<Result<Cached<StatementInfo>, Stepped>, Fatal> {
        if let Err(error) = statement::check_single(sql).and_then(|()| statement::check_joins(sql))
        {
            return Ok(Err(Stepped::Done(Err(error))));
        }
        Ok(match self.next_statement(&mut Script::new(sql), run.entry) {
            Ok(Some(cached)) => Ok(cached),
            Ok(None) => Err(Stepped::Done(Err(statement::no_statement()))),
            Err(error) if !run.entry.is_alone && blame(&error) == Blame::Unclear => {
                Err(Stepped::NeedsAlone)
            }
            Err(error) if error.primary() == code::SQLITE_CORRUPT => {
                return Err(Fatal::sqlite("reading the schema", &error));
            }
            Err(error) => {
                let text = self.sql_error(run, error)?;
                Err(error_of(run, text))
            }
        })
    }

    fn run_step_statement(
        &mut self,
        session: &mut SessionRun,
        step: &Statement,
        only_reads: bool,
    ) -> Result<Stepped, Fatal> {
        if let Some(alter) = AlterColumn::parse(&step.sql) {
            return self.run_alter_column(session, step, &alter);
        }
        if let Some(drop) = DropTable::parse(&step.sql).filter(|_| self.pragmas.foreign_keys) {
            return self.run_drop_table(session, step, &drop);
        }
        let stepped = self.run_in_sqlite(session, step, only_reads)?;
        if matches!(stepped, Stepped::Done(Ok(_))) && !session.dropped.is_empty() {
            let depth = session.savepoints.len();
            let renamed = session.dropped.iter().filter_map(|it| it.after_rename(&step.sql, depth));
            let renamed: Vec<_> = renamed.collect();
            session.dropped.extend(renamed);
        }
        Ok(stepped)
    }

    /// `only_reads`: the step may be left out of the log, so it must have no effect.
    fn run_in_sqlite(
        &mut self,
        session: &mut SessionRun,
        step: &Statement,
        only_reads: bool,
    ) -> Result<Stepped, Fatal> {
        let mut run = session.run();
        let mut cached = match self.prepare_step(&mut run, &step.sql)? {
            Ok(cached) => cached,
            Err(stepped) => return Ok(stepped),
        };
        let meta = cached.meta;
        let is_fourth = self.record.level >= Level::FOURTH;
        let bind = match (session.state.is_native, is_fourth) {
            (true, _) => statement::bind_natively,
            (false, true) => statement::bind,
            (false, false) => statement::bind_all,
        };
        if let Err(error) = bind(&mut cached.statement, &step.parameters) {
            return Ok(Stepped::Done(Err(error)));
        }
        if meta.noticed.control.is_some() {
            return Ok(failed(Code::ERROR, TEXT_FORM));
        }
        if let Some((setting, value)) = meta.noticed.setting {
            return self.run_session_setting(session, setting, value);
        }
        if only_reads {
            let Some(read) = as_read(&cached) else { return Ok(failed(Code::ERROR, TEXT_FORM)) };
            cached.meta = read;
        }
        self.show_counters(&session.state);
        // These are what requests without a session see of the entries before them.
        let shown = (self.record.last_insert_id, self.record.rows_affected);
        if is_fourth {
            // They stay like this if the statement fails before it runs.
            self.record.last_insert_id = session.state.last_insert_rowid;
            self.record.rows_affected = session.state.changes;
            run.session_changes = Some(session.state.changes);
        }
        let ran = self.run_statement(&mut run, &mut cached)?;
        let is_undone = matches!(ran, Ran::Failed { undo: true, .. });
        let rowid = self.record.last_insert_id;
        let changes = if is_undone { 0 } else { self.record.rows_affected };
        (self.record.last_insert_id, self.record.rows_affected) = shown;
        cached.meta = meta;
        self.keep_statement(cached, run.entry);
        let stepped = match ran {
            Ran::NeedsAlone => Stepped::NeedsAlone,
            Ran::Failed { text, .. } => error_of(&run, text),
            Ran::Done(rows) => {
                let Rows { columns, rows } = rows.unwrap_or_default();
                let rows_affected = meta.dml.then_some(changes.cast_unsigned());
                let last_insert_rowid = (meta.dml && kind::inserts(&step.sql)).then_some(rowid);
                Stepped::Done(Ok(StepRows { columns, rows, rows_affected, last_insert_rowid }))
            }
        };
        (session.statements, session.used) = (run.statements, run.used);
        session.has_written |= meta.dml;
        // As in SQLite, a statement that fails sets them too.
        if meta.dml && (is_fourth || matches!(stepped, Stepped::Done(Ok(_)))) {
            (session.state.last_insert_rowid, session.state.changes) = (rowid, changes);
        }
        Ok(stepped)
    }

    fn run_alter_column(
        &mut self,
        session: &mut SessionRun,
        step: &Statement,
        alter: &AlterColumn<'_>,
    ) -> Result<Stepped, Fatal> {
        if let Err(error) = statement::check_single(&step.sql) {
            return Ok(Stepped::Done(Err(error)));
        }
        if !step.parameters.is_empty() {
            return Ok(failed(Code::ARGUMENTS, "ALTER COLUMN takes no parameters"));
        }
        if !session.is_alone {
            return Ok(Stepped::NeedsAlone);
        }
        self.show_counters(&session.state);
        supervision::show(&step.sql, session.statements);
        let mut run = session.run();
        let stepped = match self.alter_column(&mut run, alter)? {
            None => done(),
            Some(text) => error_of(&run, text),
        };
        (session.statements, session.used) = (run.statements, run.used);
        Ok(stepped)
    }

    fn run_drop_table(
        &mut self,
        session: &mut SessionRun,
        step: &Statement,
        drop: &DropTable,
    ) -> Result<Stepped, Fatal> {
        if !session.is_alone {
            return Ok(Stepped::NeedsAlone);
        }
        let depth = session.savepoints.len();
        let planned = self.run_check(session, |applier, run, dropped| {
            applier.plan_drop(run, drop, depth, dropped)
        })?;
        let dropped = match planned {
            Ok(DropPlan::AsInSqlite) => return self.run_in_sqlite(session, step, false),
            Ok(DropPlan::Rebuild) => None,
            Ok(DropPlan::Deferred(dropped)) => Some(dropped),
            Err(refused) => return Ok(refused),
        };
        let settings = self.pragmas.settings;
        self.switch_settings(settings.with(PragmaSetting::ForeignKeys, 0))?;
        let stepped = self.run_in_sqlite(session, step, false)?;
        session.dropped.extend(dropped.filter(|_| matches!(stepped, Stepped::Done(Ok(_)))));
        self.switch_settings(settings).map(|()| stepped)
    }

    /// Runs queries of our own within the session's limits. Their error is that of the step.
    fn run_check<T>(
        &mut self,
        session: &mut SessionRun,
        check: impl FnOnce(&mut Applier, &mut Run<'_>, &[Dropped]) -> Result<T, SqliteError>,
    ) -> Result<Result<T, Stepped>, Fatal> {
        let mut run = session.run();
        let checked = match check(self, &mut run, &session.dropped) {
            Ok(value) => Ok(value),
            Err(error) => Err(self.sql_error(&mut run, error)?),
        };
        let checked = checked.map_err(|text| error_of(&run, text));
        session.used = run.used;
        Ok(checked)
    }

    /// Makes `last_insert_rowid()` and `changes()` those of the session.
    fn show_counters(&self, state: &SessionState) {
        self.connection.set_last_insert_rowid(state.last_insert_rowid);
        let (changes, total_changes) = (state.changes, self.connection.total_changes());
        context::with(|c| c.changes.set(Changes::Hidden { changes, total_changes }));
    }

    fn run_session_setting(
        &mut self,
        session: &mut SessionRun,
        setting: PragmaSetting,
        value: i64,
    ) -> Result<Stepped, Fatal> {
        match setting {
            PragmaSetting::DeferForeignKeys => {
                session.state.defers_foreign_keys = value != 0;
                self.defer_foreign_keys(value != 0)?;
            }
            // As in SQLite, it does nothing there.
            PragmaSetting::ForeignKeys if !session.is_autocommit() => {}
            _ => {
                let settings = self.pragmas.settings.with(setting, value);
                session.state.pragmas = settings.encode();
                self.switch_session_settings(settings)?;
            }
        }
        Ok(done())
    }

    fn end_deferral(&mut self, session: &mut SessionRun) -> Result<(), Fatal> {
        match std::mem::take(&mut session.state.defers_foreign_keys) {
            true => self.defer_foreign_keys(false),
            false => Ok(()),
        }
    }

    pub fn run_control(
        &mut self,
        session: &mut SessionRun,
        control: Control,
    ) -> Result<Stepped, Fatal> {
        use SavepointStep::{Release, RollBackTo, Set};
        let open = session.savepoints.len();
        let (steps, at): (&[SavepointStep], usize) = match &control {
            Control::Begin(_) if open > 0 => {
                return Ok(failed(Code::ERROR, "cannot start a transaction within a transaction"));
            }
            Control::Commit | Control::Rollback if open == 0 => {
                return Ok(Stepped::Done(Err(statement::no_transaction(&control))));
            }
            Control::Savepoint(_) if open == SAVEPOINTS_MAX => {
                let text = format!("more than {SAVEPOINTS_MAX} savepoints are open");
                return Ok(failed(Code::ERROR, text));
            }
            Control::Begin(_) | Control::Savepoint(_) => (&[Set], open),
            Control::Commit => (&[Release], 0),
            Control::Rollback => (&[RollBackTo, Release], 0),
            Control::Release(name) | Control::RollbackTo(name) => {
                let is_it = |open: &Option<String>| {
                    open.as_ref().is_some_and(|open| open.eq_ignore_ascii_case(name))
                };
                let Some(at) = session.savepoints.iter().rposition(is_it) else {
                    return Ok(Stepped::Done(Err(statement::no_transaction(&control))));
                };
                (
                    if matches!(control, Control::Release(_)) { &[Release] } else { &[RollBackTo] },
                    at,
                )
            }
        };
        if steps == [Release] && at == 0 {
            if self.violates_foreign_keys() {
                return Ok(failed(Code::FOREIGN_KEY, TEXT_FOREIGN_KEY));
            }
            if !session.dropped.is_empty()
                && let Err(refused) = self.run_check(session, Applier::check_dropped)?
            {
                return Ok(refused);
            }
            if !session.is_whole
                && let Some(error) = self.refuse_leftovers(&session.state, Ending::Commit)?
            {
                return Ok(Stepped::Done(Err(error)));
            }
            if !session.may_commit {
                return Ok(Stepped::Done(Err(statement::conflict())));
            }
        }
        for step in steps {
            if let Some(text) = self.move_client_savepoint(*step, at)? {
                self.roll_back()?;
                return Ok(failed(Code::ERROR, text));
            }
        }
        if steps == [Release] && at > 0 {
            session.dropped.iter_mut().for_each(|dropped| dropped.depth = dropped.depth.min(at));
        } else {
            session.dropped.retain(|dropped| dropped.depth <= at);
        }
        match control {
            Control::Begin(_) => session.savepoints.push(None),
            Control::Savepoint(name) => session.savepoints.push(Some(name)),
            Control::RollbackTo(_) => session.savepoints.truncate(at + 1),
            _ => session.savepoints.truncate(at),
        }
        if session.is_autocommit() {
            self.end_deferral(session)?;
        }
        Ok(done())
    }
}
