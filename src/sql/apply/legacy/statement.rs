//! Replaces `Core::run` up to feature level 4. When a statement fails, this code guesses what
//! SQLite has kept, sometimes wrongly. It must stay so, because old entries are replayed exactly.

use super::rowids;
use crate::apply::maintenance;
use crate::apply::observers::schema::StatementInfo;
use crate::apply::result::StatementEnd;
use crate::apply::statement::execute::Stepped;
use crate::apply::statement::{
    Compiled, Core, Route, TEXT_FOREIGN_KEY, TEXT_TOO_LARGE, is_fatal_to_group,
};
use crate::fatal::Fatal;
use crate::language::tokens;
use crate::policy::shadow;
use crate::table_info;
use ferrolite_base::command::Ending;
use ferrolite_sqlite::{Connection, SqliteError, code};

const TEXT_SAME_NAMES: &str = "too many columns of the same name: give them names";

/// A running statement. It runs twice if SQLite may have chosen rowids at random (`rowids`).
struct Legacy<'a, 'b> {
    core: &'a mut Core<'b>,
    compiled: &'a mut Compiled,
    /// The leader's decision about its last run.
    ending: Ending,
    /// The [`rowids::scoped_digest`] of its last run.
    rowid_digest: u64,
    /// The statement has failed, and its effects must still be undone.
    must_undo: bool,
}

pub(crate) fn run(core: &mut Core<'_>, compiled: &mut Compiled) -> Result<StatementEnd, Fatal> {
    let meta = compiled.meta;
    let vacuums = core.vacuums(&compiled.meta);
    let facts = meta.facts;
    let is_alone = core.scope.is_alone;
    let statistics = core.changes_statistics(&meta);
    let schema = &mut core.db.observers.schema;
    if is_alone {
        if statistics {
            schema.note_new_statistics();
        }
        if facts.writes_virtual && core.db.rules.leader_decides {
            schema.has_set_option |= shadow::may_set_option(compiled.statement.sql());
        }
        schema.has_temporary |= facts.temporary;
    } else if facts.creates_table_as_select() {
        return Ok(StatementEnd::NeedsAlone);
    } else if vacuums || statistics || facts.writes_virtual || facts.temporary {
        // ANALYZE visits the tables in an order that depends on what SQLite remembers.
        schema.wants_reload |= facts.gathers_statistics();
        return Ok(StatementEnd::NeedsAlone);
    }
    let mut legacy =
        Legacy { core, compiled, ending: Ending::Done, rowid_digest: 0, must_undo: false };
    let ran = match is_alone {
        false => legacy.run_in_group()?,
        true if vacuums => legacy.run_once()?,
        true => legacy.run_undoable()?,
    };
    let Core { db, scope, .. } = legacy.core;
    // Only sessions take their counters from the scope.
    if meta.dml && (db.rules.leader_decides || matches!(ran, StatementEnd::Done(_))) {
        scope.last_insert_rowid = db.record.last_insert_id;
        scope.changes = if legacy.must_undo { 0 } else { db.record.rows_affected };
    }
    Ok(ran)
}

impl Legacy<'_, '_> {
    fn run_in_group(&mut self) -> Result<StatementEnd, Fatal> {
        let ran = self.run_once()?;
        let Core { db, scope, in_transaction, .. } = &*self.core;
        let gone = db.connection.is_autocommit();
        let chosen = self.rowid_digest != 0;
        // A request that is a transaction is undone as a whole.
        let undo = self.must_undo && (scope.policy.is_session() || !in_transaction);
        let violated = !in_transaction && db.connection.counts_deferred_violations();
        Ok(if gone || chosen || undo || violated { StatementEnd::NeedsAlone } else { ran })
    }

    /// Runs the statement with a savepoint, so that it can be undone and tried again.
    fn run_undoable(&mut self) -> Result<StatementEnd, Fatal> {
        if self.core.db.observers.counters.uses_changes && self.begins_without_changes() {
            self.core.db.reset_changes()?;
        }
        let meta = self.compiled.meta;
        let undoable = self.needs_savepoint();
        let before = self.core.db.save_counters();
        if undoable {
            if let Some(text) = self.core.db.try_set_savepoint()? {
                return Ok(StatementEnd::failed(&text));
            }
            // Some virtual tables run SQL of their own when a savepoint is set.
            self.core.db.connection.set_last_insert_rowid(before.last_insert_rowid);
        }
        let steps_before = self.core.scope.used.steps;
        let mut ran = self.run_once()?;
        let digest = self.rowid_digest;
        if digest != 0 && self.ending == Ending::Done {
            // SQLite may have chosen rowids at random. Then it chooses others in a second run. If a
            // second run is impossible because the transaction is gone, the rowids count as random:
            // chance must not decide between two results.
            let mut chosen = true;
            if undoable && !self.core.db.connection.is_autocommit() {
                self.core.db.roll_back_to_savepoint()?;
                before.forget_changes(&self.core.db.connection);
                self.core.scope.used.steps = steps_before;
                ran = self.run_once()?;
                chosen = self.rowid_digest != digest;
            }
            if chosen {
                self.core.db.restore_counters(&before);
                ran = self.refuse(rowids::TEXT_FULL);
            }
        }
        if self.ending != Ending::Done {
            self.must_undo = true;
            let text = self.core.undo_cancelled(self.ending, &before)?;
            return Ok(self.core.failed(text, &meta));
        }
        if self.core.db.connection.is_autocommit() {
            assert!(
                matches!(ran, StatementEnd::Failed { .. }),
                "only a failure ends a transaction"
            );
            return Ok(ran);
        }
        let has_copied =
            meta.facts.creates_table_as_select() && matches!(ran, StatementEnd::Done(_));
        if has_copied && random_names(&self.core.db.connection, meta)? {
            ran = self.refuse(TEXT_SAME_NAMES);
        }
        if !self.core.in_transaction && self.core.db.violates_foreign_keys() {
            ran = self.refuse(TEXT_FOREIGN_KEY);
        }
        if undoable {
            if self.must_undo {
                self.core.db.roll_back_to_savepoint()?;
            }
            if let Some(text) = self.core.db.try_release_savepoint()? {
                ran = StatementEnd::failed(&text);
                self.must_undo = false;
            }
        } else if self.must_undo {
            self.core.db.roll_back()?;
        }
        Ok(ran)
    }

    fn refuse(&mut self, text: &str) -> StatementEnd {
        self.must_undo = true;
        StatementEnd::failed(text)
    }

    /// `changes()` is 0 for the first write of a request, and for each statement that is committed
    /// by itself.
    fn begins_without_changes(&self) -> bool {
        let Core { scope, in_transaction, .. } = &*self.core;
        let commits_by_itself = scope.is_alone && !in_transaction && !scope.policy.is_session();
        commits_by_itself || !scope.has_set_changes
    }

    fn needs_savepoint(&self) -> bool {
        let db = &self.core.db;
        let meta = &self.compiled.meta;
        let statement = &self.compiled.statement;
        let always = db.observers.full_tables.is_any() || meta.ddl;
        match self.core.scope.policy.route {
            _ if !self.core.in_transaction => true,
            Route::Session if db.rules.leader_decides && meta.readonly => {
                meta.facts.optimize.is_some()
            }
            Route::Session if db.rules.leader_decides => {
                always || !meta.facts.writes_virtual && statement.column_count() > 0
            }
            // Any error ends the script, and rolls back its transaction. The largest rowid makes a
            // table full.
            Route::StagedScript => always || statement.sql().contains("9223372036854775807"),
            _ => always || !meta.facts.writes_virtual,
        }
    }

    fn run_once(&mut self) -> Result<StatementEnd, Fatal> {
        let meta = self.compiled.meta;
        if !self.core.db.observers.counters.uses_changes
            && tokens::mentions(self.compiled.statement.sql(), "changes")
        {
            self.core.db.observers.counters.uses_changes = true;
            if self.begins_without_changes() && !self.core.db.connection.is_autocommit() {
                self.core.db.reset_changes()?;
            }
        }
        let core = &mut *self.core;
        let executed = core.execute(self.compiled)?;
        core.scope.has_set_changes |= meta.dml;
        self.ending = executed.ending;
        self.rowid_digest = executed.rowid_digest;
        self.must_undo = false;
        if !core.scope.is_alone && is_fatal_to_group(&executed, &meta) {
            return Ok(StatementEnd::NeedsAlone);
        }
        let (text, must_undo) = match executed.stepped {
            _ if executed.is_stopped || executed.ending != Ending::Done => {
                (core.limit_text(&meta), !meta.readonly)
            }
            Ok(Stepped::Rows(rows)) => match maintenance::optimize_for(core.db, &meta)? {
                Some(text) => (text, true),
                None => return Ok(StatementEnd::Done(rows)),
            },
            Ok(Stepped::TooLarge | Stepped::OverLimit(_)) => {
                (TEXT_TOO_LARGE.to_owned(), !meta.readonly)
            }
            Err(error) => {
                let is_autocommit = core.scope.policy.is_session()
                    && !core.in_transaction
                    && core.db.rules.leader_decides;
                let undo = meta.ddl || is_autocommit && meta.dml && may_leave_rows(&error);
                (core.sql_error(error)?, undo)
            }
        };
        self.must_undo = must_undo;
        Ok(core.failed(text, &meta))
    }
}

/// Whether the newest table has random column names. CREATE TABLE AS SELECT makes equal names
/// unique with numbers: `a`, then `a:1` to `a:4`, then random ones.
fn random_names(connection: &Connection, meta: StatementInfo) -> Result<bool, Fatal> {
    let failed = |error| Fatal::sqlite("examining a new table", &error);
    let schema = if meta.facts.temporary { "temp" } else { "main" };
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

/// Whether SQLite may not have foreseen this error. Inside a transaction, it then has no journal
/// with which to undo the rows before it.
fn may_leave_rows(error: &SqliteError) -> bool {
    error.primary() != code::SQLITE_CONSTRAINT || error.code == code::SQLITE_CONSTRAINT_DATATYPE
}
