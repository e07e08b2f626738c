//! Runs one statement: in the transaction of its batch, or in one of its own. Undoes it if
//! necessary.
//!
//! A client's SQL error is a result. A failure of the machine is fatal. Only [`Applier::sql_error`]
//! decides between the two.

use crate::command::{Column, Ending, Level, VALUE_BYTES, ValueRef};
use crate::db::apply::applier::Applier;
use crate::db::apply::result::{Ran, Rows};
use crate::db::apply::run::Run;
use crate::db::apply::schema::StatementInfo;
use crate::db::apply::step_budget::{Limit, STEPS_PER_PORTION, UNLIMITED};
use crate::db::apply::{added_column, disk_limit, new_trigger, rowids, supervision};
use crate::db::builtins::vector_index;
use crate::db::extensions;
use crate::db::fatal::{Blame, Fatal, blame};
use crate::db::limits::ENTRY_RESULT_BYTES_MAX;
use crate::db::own_table::catalogue;
use crate::db::own_table::record::EntryProgress;
use crate::db::policy::authorizer;
use crate::db::policy::context::{self, Authority, AuthorityGuard, Changes};
use crate::db::policy::functions::NO_ROWID;
use crate::db::policy::random::Random;
use crate::db::sqlite::memory::Budget;
use crate::db::sqlite::{Cached, Connection, PreparedStatement, SqliteError, Step, code};
use crate::db::tables::TableSet;
use crate::db::tokens::Leading;
use crate::db::{session, table_info};

pub const TEXT_FOREIGN_KEY: &str = crate::command::outcome::TEXT_FOREIGN_KEY;
pub const TEXT_WRITE_TIMEOUT: &str = "execute timeout";
pub(crate) const TEXT_MEMORY: &str = "the statement needs too much memory";
pub const TEXT_TOO_LARGE: &str = "the result is larger than 16777216 bytes";
const _: () = assert!(ENTRY_RESULT_BYTES_MAX == 16_777_216);
pub const TEXT_READ_TIMEOUT: &str = "query timeout";
const TEXT_SAME_NAMES: &str = "too many columns of the same name: give them names";

impl Applier {
    /// The common case: inside the transaction of the batch, without a savepoint. If SQLite's own
    /// rollback of a failed statement is not enough, the entry must be applied alone.
    pub fn run_in_batch(
        &mut self,
        run: &mut Run<'_>,
        cached: &mut Cached<StatementInfo>,
        number: u64,
    ) -> Result<Ran, Fatal> {
        let ran = self.run_once(run, cached, number)?;
        let gone = self.connection.is_autocommit();
        let chosen = context::with(|c| c.suspect_digest.get()) != 0;
        let undo = matches!(ran, Ran::Failed { undo: true, .. }) && !run.entry.request.transaction;
        let violated = !run.in_transaction() && self.connection.counts_deferred_violations();
        if gone || chosen || undo || violated {
            return Ok(Ran::NeedsAlone);
        }
        Ok(ran)
    }

    /// Runs one statement in a transaction of its own, which also records that the statement is
    /// done.
    pub fn run_committed(
        &mut self,
        run: &mut Run<'_>,
        cached: &mut Cached<StatementInfo>,
        number: u64,
    ) -> Result<Ran, Fatal> {
        if cached.meta.noticed.gathers_statistics() {
            self.observers.schema.reload(&self.connection)?;
        }
        self.begin_for(run)?;
        run.client.defers_foreign_keys = false;
        let before = self.save_counters();
        let mut ran = self.run_undoable(run, cached, number)?;
        if self.connection.is_autocommit() {
            self.begin()?;
        }
        if let Some(text) = self.commit_statement(run, &ran)? {
            // A virtual table has failed to write some of its data with the commit. That counts as
            // a failure of the statement.
            self.restore_counters(&before);
            ran = Ran::failed(&text);
            self.begin()?;
            self.commit_progress(run, &ran)?;
        }
        Ok(ran)
    }

    /// Runs a statement inside an open transaction with a savepoint, so that it can be undone and
    /// tried again. If the statement fails, the transaction may be rolled back as well.
    pub fn run_undoable(
        &mut self,
        run: &mut Run<'_>,
        cached: &mut Cached<StatementInfo>,
        number: u64,
    ) -> Result<Ran, Fatal> {
        if self.observers.counters.uses_changes && (!run.changes_set || run.stands_alone()) {
            self.reset_changes()?;
        }
        let copies = cached.meta.noticed.creates_table_as_select();
        let undoable = self.needs_savepoint(run, cached);
        let before = self.save_counters();
        if undoable {
            if let Some(text) = self.try_set_savepoint()? {
                return Ok(Ran::failed(&text));
            }
            // Some virtual tables run SQL of their own when a savepoint is set.
            self.connection.set_last_insert_rowid(before.last_insert_rowid);
        }
        let steps_before = run.used.steps;
        let mut ran = self.run_once(run, cached, number)?;
        let digest = context::with(|c| c.suspect_digest.get());
        if digest != 0 && run.ending == Ending::Done {
            // SQLite may have chosen rowids at random. Then it chooses others in a second run. If a
            // second run is impossible because the transaction is gone, the rowids count as random:
            // chance must not decide between two results.
            let mut chosen = true;
            if undoable && !self.connection.is_autocommit() {
                self.roll_back_to_savepoint()?;
                before.forget_changes(&self.connection);
                run.used.steps = steps_before;
                ran = self.run_once(run, cached, number)?;
                chosen = context::with(|c| c.suspect_digest.get()) != digest;
            }
            if chosen {
                self.restore_counters(&before);
                ran =
                    Ran::Failed { text: rowids::TEXT_FULL.to_owned(), is_read: false, undo: true };
            }
        }
        if run.ending != Ending::Done {
            let is_read = run.entry.rows_from_reads && cached.meta.readonly;
            return self.undo_cancelled(run, &before, is_read);
        }
        if self.connection.is_autocommit() {
            assert!(
                matches!(ran, Ran::Failed { .. }),
                "only a failing statement ends a transaction"
            );
            return Ok(ran);
        }
        if copies && matches!(ran, Ran::Done(_)) && random_names(&self.connection, cached.meta)? {
            ran = Ran::Failed { text: TEXT_SAME_NAMES.to_owned(), is_read: false, undo: true };
        }
        if !run.in_transaction() && self.violates_foreign_keys() {
            ran = Ran::Failed { text: TEXT_FOREIGN_KEY.to_owned(), is_read: false, undo: true };
        }
        if undoable {
            if matches!(ran, Ran::Failed { undo: true, .. }) {
                self.roll_back_to_savepoint()?;
            }
            if let Some(text) = self.try_release_savepoint()? {
                ran = Ran::failed(&text);
            }
        } else if matches!(ran, Ran::Failed { undo: true, .. }) {
            self.roll_back()?;
        }
        Ok(ran)
    }

    /// Each savepoint makes virtual tables write the data that they have gathered, which moves the
    /// counters. So a statement inside a transaction gets one only if we may have to undo it: for
    /// a second run with a full table, after a change of the schema, or for too large a result.
    fn needs_savepoint(&self, run: &Run<'_>, cached: &Cached<StatementInfo>) -> bool {
        let meta = cached.meta;
        let always = self.observers.full_tables.is_any() || meta.ddl;
        match run.entry.session {
            Some(true) if self.record.level >= Level::FOURTH && meta.readonly => {
                meta.noticed.optimize.is_some()
            }
            Some(true) if self.record.level >= Level::FOURTH => {
                always || !meta.noticed.writes_virtual && cached.statement.column_count() > 0
            }
            // Any error ends the script, and rolls back its transaction. The largest rowid makes a
            // table full.
            _ if run.script.is_staged && run.in_transaction() => {
                always || cached.statement.sql().contains("9223372036854775807")
            }
            _ => always || !run.in_transaction() || !meta.noticed.writes_virtual,
        }
    }

    /// Runs VACUUM, outside of transactions. After a crash before the progress is committed, it
    /// runs once more, which changes nothing.
    pub fn run_vacuum(
        &mut self,
        run: &mut Run<'_>,
        cached: &mut Cached<StatementInfo>,
        number: u64,
    ) -> Result<Ran, Fatal> {
        let ran = self.run_once(run, cached, number)?;
        if matches!(ran, Ran::Done(_)) {
            self.record.vacuum_us = self.record.time_us;
        }
        self.begin()?;
        catalogue::write(&self.connection, catalogue::move_to_front)?;
        self.commit_progress(run, &ran)?;
        Ok(ran)
    }

    /// As [`Applier::commit_statement`], where every failure is one of the machine.
    fn commit_progress(&mut self, run: &Run<'_>, ran: &Ran) -> Result<(), Fatal> {
        match self.commit_statement(run, ran)? {
            None => Ok(()),
            Some(text) => Err(Fatal::new(format!(
                "committing the progress of entry {}: {text}",
                run.entry.index
            ))),
        }
    }

    /// Commits a statement together with the record that it is done. If it cannot be committed,
    /// rolls back and gives SQLite's message.
    pub fn commit_statement(&mut self, run: &Run<'_>, ran: &Ran) -> Result<Option<String>, Fatal> {
        let (position, result_bytes) = (run.string.position, run.used.result_bytes);
        self.observers.partial_results.statement_ended(run.statements, ran, position, result_bytes);
        let base = context::with(|c| c.total_changes_base.get());
        disk_limit::count_growth(&self.connection)?;
        self.record.progress = EntryProgress {
            statements: run.statements,
            last_insert_rowid: self.connection.last_insert_rowid(),
            total_changes: self.connection.total_changes() - base,
            steps_used: run.used.steps,
            settings: self.pragmas.settings,
            written: EntryProgress::written(run.used.bytes.written()),
        };
        let refused = self.try_commit("committing a statement")?;
        #[cfg(test)]
        if refused.is_none() {
            crate::db::tests::crash_after_statement(run.statements)?;
        }
        Ok(refused)
    }

    /// Runs a bound statement once, with the clock of the entry and the random numbers of the
    /// statement.
    fn run_once(
        &mut self,
        run: &mut Run<'_>,
        cached: &mut Cached<StatementInfo>,
        number: u64,
    ) -> Result<Ran, Fatal> {
        let meta = cached.meta;
        if meta.mentions_changes && !self.observers.counters.uses_changes {
            self.observers.counters.uses_changes = true;
            if (!run.changes_set || run.stands_alone()) && !self.connection.is_autocommit() {
                self.reset_changes()?;
            }
        }
        let marked =
            if meta.readonly { Default::default() } else { self.prepare_sequences(meta.ddl)? };
        let own_table = catalogue::hide(&self.connection, &meta.noticed, meta.ddl)?;
        let limit = self.limit_steps(run, cached);
        let may_be_long = limit.is_some() && self.record.level >= Level::FOURTH;
        supervision::statement_begins(cached.statement.sql(), number, may_be_long);
        let total_before = self.connection.total_changes();
        let began = self.observers.changes.statement_begins(&self.connection, meta)?;
        if let Some(changes) = run.session_changes {
            // Only now: a savepoint and the catalogue may have changed it.
            self.connection.set_changes(changes);
            context::with(|c| c.changes.set(Changes::Counted));
        }
        let stepped = {
            let _guard = AuthorityGuard::new(match meta.leading {
                Leading::Vacuum => Authority::Vacuum,
                Leading::Alter => Authority::Altering,
                _ => Authority::Running,
            });
            context::with(|c| {
                c.random.replace(Random::for_statement(run.entry.index, run.entry.seed, number));
                c.refusal.set(None);
                c.noticed.set(meta.noticed);
                c.suspect_digest.set(0);
            });
            let _budget = (meta.leading != Leading::Vacuum).then(Budget::begin);
            let step = || step_through(&mut cached.statement, run, meta);
            self.observers.sequences.choosing_rowids(&self.connection, step)
        };
        cached.statement.reset();
        // SQLite may have compiled the statement again while it ran, for other tables.
        let written = context::with(|c| c.noticed.get().writes);
        self.observers.written.add(if meta.ddl { TableSet::ALL } else { written });
        // Each statement counts as at least one portion, so that a long list of trivial statements
        // uses up the budget as well.
        run.used.steps = run.used.steps.saturating_add(STEPS_PER_PORTION);
        if let Some(limit) = limit {
            run.used.steps = run.used.steps.saturating_add(limit.end(&self.connection));
        }
        let changes = self.connection.changes();
        // Virtual tables write rows of their own when they are created.
        let counts = meta.dml || self.connection.total_changes() != total_before;
        if meta.dml {
            context::with(|c| c.changes.set(Changes::Counted));
        }
        let (statement, has_failed) = (&cached.statement, stepped.is_err());
        self.observers.changes.statement_ended(
            &self.connection,
            &began,
            statement,
            meta,
            has_failed,
        )?;
        catalogue::show(&self.connection, own_table)?;
        if meta.ddl {
            self.observers.schema.note_change();
            // A failed statement may have left a schema that cannot be read. It is undone later.
            if stepped.is_ok() {
                self.observers.schema.follow_changes(&self.connection)?;
                if meta.leading == Leading::Alter {
                    rowids::follow_renames(&self.connection, meta.noticed.temporary)?;
                }
                // VACUUM may number the catalogue anew, and changes no name.
                if meta.leading != Leading::Vacuum {
                    self.follow_marked_tables(marked)?;
                }
            }
        }
        let sql = cached.statement.sql();
        let completed = match (&stepped, added_column::table_with_new_column(sql)) {
            (Ok(_), Some(table)) if meta.ddl => {
                added_column::rebuild_indexes(&self.connection, &table)
            }
            (Ok(_), None) if meta.ddl && new_trigger::is_create_trigger(sql) => {
                new_trigger::check(&self.connection)
            }
            (Ok(_), None) if meta.ddl && self.extensions.has_vectors => {
                vector_index::check_new(&self.connection, sql)
            }
            _ => Ok(()),
        };
        let rowid = self.connection.last_insert_rowid();
        if rowid != NO_ROWID {
            self.record.last_insert_id = rowid;
        }
        if counts {
            self.record.rows_affected = changes;
        }
        run.changes_set |= meta.dml;
        // Inside a batch, the limit may be smaller than what the entry has left.
        let is_stopped = limit.is_some() && context::with(|c| c.steps_exceeded.get());
        run.ending = supervision::statement_ended(is_stopped && !run.entry.is_alone)?;
        if is_stopped || run.ending != Ending::Done {
            return Ok(if run.entry.is_alone { out_of_steps(run, meta) } else { Ran::NeedsAlone });
        }
        self.judge(run, meta, completed.and(stepped))
    }

    fn judge(
        &mut self,
        run: &mut Run<'_>,
        meta: StatementInfo,
        stepped: Result<Stepped, SqliteError>,
    ) -> Result<Ran, Fatal> {
        let is_read = run.entry.rows_from_reads && meta.readonly;
        match stepped {
            Ok(Stepped::Rows(rows)) => {
                let refused = match meta.noticed.optimize {
                    Some(mask) => self.optimize(mask)?,
                    None => None,
                };
                Ok(match refused {
                    Some(text) => Ran::Failed { text, is_read, undo: true },
                    None => Ran::Done(rows),
                })
            }
            Ok(Stepped::TooLarge) => {
                let text = TEXT_TOO_LARGE.to_owned();
                Ok(Ran::Failed { text, is_read, undo: !meta.readonly })
            }
            Err(error) if !run.entry.is_alone && needs_undoing(&error, meta) => Ok(Ran::NeedsAlone),
            Err(error) => {
                // SQLite undoes all of a statement in autocommit, but here a transaction is open.
                let is_autocommit =
                    run.entry.session == Some(false) && self.record.level >= Level::FOURTH;
                let undo = meta.ddl || is_autocommit && meta.dml && may_leave_rows(&error);
                Ok(Ran::Failed { text: self.sql_error(run, error)?, is_read, undo })
            }
        }
    }

    /// Gives the text for the client if the error is the client's. The open transaction may be
    /// rolled back then.
    pub fn sql_error(&mut self, run: &mut Run<'_>, error: SqliteError) -> Result<String, Fatal> {
        run.sqlite_code = Some(error.code);
        if error.primary() == code::SQLITE_AUTH
            && let Some(refusal) = context::with(|c| c.refusal.take())
        {
            run.client.was_refused |= context::with(|c| c.noticed.get().affects_later_statements);
            return Ok(refusal.to_owned());
        }
        match blame(&error) {
            Blame::Statement => {}
            Blame::Unclear if run.entry.is_alone => self.check_machine()?,
            Blame::Unclear | Blame::Machine => {
                return Err(Fatal::sqlite(&format!("applying entry {}", run.entry.index), &error));
            }
        }
        Ok(match error.primary() {
            code::SQLITE_NOMEM => TEXT_MEMORY.to_owned(),
            _ => extensions::explain(error.text, &self.extensions.refused),
        })
    }

    /// Limits the statement to the rest of the entry's step budget. VACUUM has no limit: its
    /// duration depends on the size of the database.
    pub fn limit_steps(
        &mut self,
        run: &Run<'_>,
        cached: &mut Cached<StatementInfo>,
    ) -> Option<Limit> {
        let steps_max = match run.entry.request.vm_steps_max {
            0 if self.record.level >= Level::FOURTH => UNLIMITED,
            steps_max => steps_max,
        };
        if steps_max == 0 || cached.meta.leading == Leading::Vacuum {
            return None;
        }
        let left = steps_max.saturating_sub(run.used.steps).saturating_sub(STEPS_PER_PORTION);
        let limit = match run.entry.is_alone {
            true => Limit::alone(left, steps_max),
            false => Limit::in_batch(left, run.earlier_steps + run.used.steps, steps_max),
        };
        limit.begin(&self.connection, &mut cached.statement, run.used.bytes);
        Some(limit)
    }
}

/// Whether the newest table has random column names. CREATE TABLE AS SELECT makes equal names
/// unique with numbers: `a`, then `a:1` to `a:4`, then random ones.
fn random_names(connection: &Connection, meta: StatementInfo) -> Result<bool, Fatal> {
    let failed = |error| Fatal::sqlite("examining a new table", &error);
    let schema = if meta.noticed.temporary { "temp" } else { "main" };
    let last = format!(
        "SELECT name FROM {schema}.sqlite_schema WHERE type = 'table' ORDER BY rowid DESC LIMIT 1"
    );
    let Some(table) = connection.query_texts(&last).map_err(failed)?.pop() else {
        return Ok(false);
    };
    let columns = table_info::columns_in(connection, schema, &table).map_err(failed)?;
    let numbered = |name: &str| {
        let (base, number) = name.rsplit_once(':')?;
        Some((base.to_lowercase(), number.parse::<u32>().ok()?))
    };
    let numbered: Vec<_> = columns.iter().filter_map(|column| numbered(&column.name)).collect();
    let last_orderly = |base: &str| numbered.iter().any(|(b, n)| b == base && *n == 4);
    Ok(numbered.iter().any(|(base, number)| *number > 4 && last_orderly(base)))
}

/// Whether the transaction of a batch cannot continue after this error of a statement. SQLite may
/// have rolled back more than the statement, or less (it does not undo a change of the schema by
/// itself). Or it is still open whether the error is the client's.
fn needs_undoing(error: &SqliteError, meta: StatementInfo) -> bool {
    match blame(error) {
        Blame::Statement => {
            meta.ddl || [code::SQLITE_FULL, code::SQLITE_NOMEM].contains(&error.primary())
        }
        Blame::Unclear => true,
        Blame::Machine => false,
    }
}

/// Whether SQLite may not have foreseen this error. Inside a transaction, it then has no journal
/// with which to undo the rows before it.
fn may_leave_rows(error: &SqliteError) -> bool {
    error.primary() != code::SQLITE_CONSTRAINT || error.code == code::SQLITE_CONSTRAINT_DATATYPE
}

/// The result does not depend on how the statement ended: a virtual table may continue after a
/// statement of its own was stopped.
fn out_of_steps(run: &Run<'_>, meta: StatementInfo) -> Ran {
    let text = if meta.readonly { TEXT_READ_TIMEOUT } else { run.limit_text() };
    Ran::Failed {
        text: text.to_owned(),
        is_read: run.entry.rows_from_reads && meta.readonly,
        undo: !meta.readonly,
    }
}

enum Stepped {
    Rows(Option<Rows>),
    TooLarge,
}

/// Runs a statement to its end. Collects the rows if the entry answers them.
fn step_through(
    statement: &mut PreparedStatement,
    run: &mut Run<'_>,
    meta: StatementInfo,
) -> Result<Stepped, SqliteError> {
    let mut collected = None;
    while statement.step_watched()? == Step::Row {
        let is_own_table = || statement.column_bytes(1) == authorizer::RESERVED_TABLE.as_bytes();
        if !answers_rows(run, meta) || meta.noticed.lists_tables && is_own_table() {
            continue;
        }
        let columns = statement.column_count();
        let rows = collected.get_or_insert_with(Vec::new);
        let mut row = Vec::with_capacity(columns);
        for index in 0..columns {
            let value = statement.column(index);
            run.used.result_bytes += VALUE_BYTES;
            if let ValueRef::Text(bytes) | ValueRef::Blob(bytes) = value {
                run.used.result_bytes += bytes.len();
            }
            if run.used.result_bytes > ENTRY_RESULT_BYTES_MAX {
                return Ok(Stepped::TooLarge);
            }
            row.push(value.to_owned());
        }
        rows.push(row);
    }
    let has_shape = statement.column_count() > 0 || run.entry.rows_from_reads && meta.readonly;
    if !answers_rows(run, meta) || !has_shape {
        return Ok(Stepped::Rows(None));
    }
    let qualify = run.entry.request.qualify_columns && meta.readonly;
    let columns = match run.entry.session {
        Some(_) => session::statement::columns(statement),
        None => (0..statement.column_count()).map(|at| column(statement, at, qualify)).collect(),
    };
    Ok(Stepped::Rows(Some(Rows { columns, rows: collected.unwrap_or_default() })))
}

/// `/db/request` answers the rows of every statement. `/db/execute` answers the rows of writes that
/// return some. `/db/load`, queued writes and the scripts of sessions answer none.
fn answers_rows(run: &Run<'_>, meta: StatementInfo) -> bool {
    let is_silent = run.entry.is_script || run.entry.request.queued || run.ignores_rows;
    !is_silent && (run.entry.rows_from_reads || meta.dml)
}

fn column(statement: &PreparedStatement, index: usize, qualify: bool) -> Column {
    let bare = statement.column_name(index);
    let name = match statement.column_table_name(index) {
        Some(table) if qualify => format!("{table}.{bare}"),
        _ => bare.to_owned(),
    };
    Column { name, decl_type: statement.column_decl_type(index).unwrap_or("").to_ascii_lowercase() }
}
