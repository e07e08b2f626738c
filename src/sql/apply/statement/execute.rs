//! Runs a statement once, with its clock, random numbers, counters and limits, and reports what it
//! has done. The caller, `Core::run`, decides from that report what to undo. Limits are counted in
//! steps of SQLite's VM and not in time, so that every replica stops a statement alike. `rules` has
//! the switches that depend on the feature level, so that old entries replay exactly.

use super::guard::{StatementGuard, StatementInputs};
use super::{Compiled, Core, Scope, added_column, new_trigger};
use crate::apply::changes::RowsOutcome;
use crate::apply::legacy::rowids;
use crate::apply::limits::step_budget::{
    self, Limit, Metered, Metering, STEPS_PER_PORTION, UNLIMITED,
};
use crate::apply::observers::schema::StatementInfo;
use crate::apply::result::Rows;
use crate::apply::rowids::sequences::{self, TablesWithHighWater};
use crate::apply::rules::Rules;
use crate::builtins::vector_index;
use crate::changes::tables::TableSet;
use crate::fatal::Fatal;
use crate::language::tokens::Leading;
use crate::limits::{ENTRY_RESULT_BYTES_MAX, response_too_large};
use crate::monitor::applying::long_steps;
use crate::own_table::catalogue;
use crate::policy::authorizer::{self, Authority, AuthorityGuard};
use crate::policy::change_counts;
use crate::policy::functions::NO_ROWID;
use crate::session::{self, spool};
use crate::unfit_rows;
use ferrolite_base::command::{Column, Ending, VALUE_BYTES, ValueRef};
use ferrolite_sqlite::memory::Budget;
use ferrolite_sqlite::schema_copies;
use ferrolite_sqlite::{Aftermath, PreparedStatement, SqliteError, Step};
use std::collections::BTreeSet;

/// The estimated cost in steps of reloading the schema, which SQLite does not count.
pub(super) fn schema_steps() -> u64 {
    long_steps() / 5
}

/// The facts about one run of a statement.
pub(in crate::apply) struct Executed {
    pub stepped: Result<Stepped, SqliteError>,
    /// A limit has ended the statement. `stepped` means nothing then, because a virtual table may
    /// continue after a statement of its own was stopped.
    pub is_stopped: bool,
    /// Whether the leader has let the statement complete or has cancelled it (`supervision`).
    pub ending: Ending,
    /// See [`rowids::scoped_digest`].
    pub rowid_digest: u64,
    /// Some of its writes are in the open transaction.
    pub has_effects: bool,
    /// What SQLite did with the writes of a failed statement. `None`: it has not failed.
    pub aftermath: Option<Aftermath>,
}

pub(in crate::apply) enum Stepped {
    /// The statement ran to its end. `None`: it returns no result set.
    Rows(Option<Rows>),
    TooLarge,
    /// The `ResponseLimit` does not allow its rows. This is the error.
    OverLimit(String),
}

impl Core<'_> {
    /// Runs the bound statement that has just passed [`Core::admit`].
    pub(in crate::apply) fn execute(&mut self, compiled: &mut Compiled) -> Result<Executed, Fatal> {
        let meta = compiled.meta;
        let rules = self.db.rules;
        let is_ddl = meta.ddl && !meta.is_no_op;
        // Tables with reserved rowids have high-water marks, which must follow a RENAME or DROP.
        let marked = match meta.readonly || !rules.reserves_rowids {
            true => TablesWithHighWater::new(),
            false => self.db.observers.sequences.prepare(&self.db.connection, is_ddl)?,
        };
        let may_reset = rules.resets_sequences && meta.dml && meta.facts.writes_sequence;
        let counters =
            may_reset.then(|| sequences::counters_with_high_water(self.db)).transpose()?;
        // The statement must not find the node's internal table in `sqlite_schema`.
        let own_table = catalogue::hide(&self.db.connection, &meta.facts, meta.ddl)?;
        let limit = self.limit_steps(compiled);
        let may_be_long = limit.is_some() && rules.cancels_statements;
        let number = self.scope.statements - 1;
        let sql = compiled.statement.sql();
        let inputs =
            StatementInputs { sql, number, may_be_long, random_position: Some(number), limit };
        let mut guard = StatementGuard::enter(self, inputs);
        if may_be_long && rules.cancels_all_work && meta.changes_schema() && !meta.is_no_op {
            step_budget::estimate(schema_steps());
        }
        let total_before = self.db.connection.total_changes();
        let began = self.db.observers.changes.statement_begins(&self.db.connection, meta)?;
        // Earlier writes of virtual tables go into the digest now, not as this statement's.
        self.db.digest_flushes();
        if is_ddl {
            self.db.memory.schema_changes(&self.db.connection, compiled.statement.sql());
        }

        let mut executed = match meta.leading {
            Leading::Vacuum => {
                schema_copies::reserve_for_vacuum();
                self.step(compiled)
            }
            _ => self.limited(|core| core.step(compiled)),
        };
        self.db.memory.check()?;

        let (metered, mut captured) = guard.end_run(&self.db.connection);
        executed.is_stopped = self.count_steps(metered);
        let db = &mut *self.db;
        // SQLite may have compiled the statement again while it ran, for other tables.
        let written = authorizer::facts().writes;
        db.observers.written.add(if is_ddl { TableSet::ALL } else { written });
        // Virtual tables write rows of their own when they are created.
        let has_own_counters = rules.has_own_counters;
        if meta.dml || !has_own_counters && db.connection.total_changes() != total_before {
            db.record.rows_affected = db.connection.changes();
        }
        if meta.dml {
            change_counts::clear_override();
        }
        if rules.knows_effects && executed.aftermath == Some(Aftermath::Unjournaled) {
            captured.mark_last_deletion_uncertain();
        }
        let fate = match (&executed.stepped, rules.knows_effects) {
            (Ok(_), _) => RowsOutcome::Succeeded,
            (Err(_), true) if executed.has_effects => RowsOutcome::FailedPartly,
            (Err(_), true) => RowsOutcome::FailedWholly,
            (Err(_), false) => RowsOutcome::FailedSomehow,
        };
        db.observers.changes.statement_ended(
            &db.connection,
            &began,
            compiled,
            captured,
            fate,
            rules,
        )?;
        catalogue::show(&db.connection, own_table)?;
        if let Some(before) = counters.filter(|_| executed.stepped.is_ok() && !executed.is_stopped)
        {
            sequences::follow_resets(db, before, &compiled.statement.expanded_sql())?;
        }
        debug_assert!(!meta.is_no_op || compiled.statement.does_nothing(), "it is still a no-op");
        if is_ddl {
            db.observers.schema.note_change();
            // A failed statement may have left a schema that cannot be read. It is undone later.
            if executed.stepped.is_ok() {
                executed.stepped = self.follow_ddl(compiled, marked)?.and(executed.stepped);
            }
        }
        let rowid = self.db.connection.last_insert_rowid();
        if has_own_counters && meta.dml {
            self.db.record.last_insert_id = self.scope.own_rowid;
        } else if !has_own_counters && rowid != NO_ROWID {
            self.db.record.last_insert_id = rowid;
        }
        // In a shared transaction the limit is lower, so a stopped statement is retried alone.
        let runs_again = executed.is_stopped && !self.scope.is_alone;
        let effects = guard.finish(runs_again)?;
        Ok(Executed { ending: effects.ending, rowid_digest: effects.rowid_digest, ..executed })
    }

    /// Steps the statement. No SQL of ours runs here, so every change is the client's.
    fn step(&mut self, compiled: &mut Compiled) -> Executed {
        let db = &mut *self.db;
        let scope = &mut *self.scope;
        let connection = &db.connection;
        let meta = &compiled.meta;
        let statement = &mut compiled.statement;
        if db.rules.knows_effects || db.rules.leader_decides && scope.policy.is_session() {
            connection.set_changes(scope.changes);
            change_counts::clear_override();
        }
        if db.rules.knows_effects {
            connection.set_last_insert_rowid(scope.last_insert_rowid);
        }
        let hides_rootpage =
            scope.policy.is_session() || db.rules.is_reproducible && !meta.is_local;
        let page_writes = connection.page_writes();
        let watch = db.observers.journaling.statement_begins(connection, meta, statement);
        let stepped = {
            let authority = match meta.leading {
                Leading::Vacuum => Authority::Vacuum,
                Leading::Alter => Authority::Altering,
                _ => Authority::Running,
            };
            let _guard = AuthorityGuard::running(authority, hides_rootpage, meta.facts);
            let _budget = (meta.leading != Leading::Vacuum).then(Budget::begin);
            let step = || step_through(statement, scope, meta, &db.rules);
            db.observers.sequences.choosing_rowids(connection, step)
        };
        let aftermath = stepped.is_err().then(|| statement.aftermath());
        if let Some(watch) = watch {
            watch.end(aftermath == Some(Aftermath::Undone));
        }
        statement.reset();
        scope.own_rowid = statement.take_own_rowid();
        if db.rules.knows_effects && !meta.readonly {
            scope.changes = connection.changes();
            scope.last_insert_rowid = connection.last_insert_rowid();
        }
        let has_written = connection.page_writes() != page_writes
            || !meta.readonly && connection.writes_virtual();
        let has_effects = has_written && aftermath != Some(Aftermath::Undone);
        Executed {
            stepped,
            is_stopped: false,
            ending: Ending::Done,
            rowid_digest: 0,
            has_effects,
            aftermath,
        }
    }

    /// Does our own work after a change of the schema. The inner error fails the statement.
    fn follow_ddl(
        &mut self,
        compiled: &Compiled,
        marked: TablesWithHighWater,
    ) -> Result<Result<(), SqliteError>, Fatal> {
        let db = &mut *self.db;
        let meta = &compiled.meta;
        let sql = compiled.statement.sql();
        db.observers.schema.follow_changes(&db.connection)?;
        if meta.leading == Leading::Alter {
            rowids::follow_renames(&db.connection, meta.facts.temporary)?;
        }
        // VACUUM may number the catalogue anew, and changes no name.
        if meta.leading != Leading::Vacuum {
            sequences::follow_high_water(db, marked)?;
        }
        let schema = if meta.facts.temporary && db.rules.has_temporary_in_requests {
            "temp"
        } else {
            "main"
        };
        let budget = db.memory.begin();
        let followed = match added_column::table_with_new_column(sql) {
            Some(table) => added_column::rebuild_indexes(&db.connection, schema, &table),
            None if new_trigger::is_create_trigger(sql) => {
                new_trigger::check(&db.connection, db.rules)
            }
            None if db.extensions.has_vectors => vector_index::check_new(&db.connection, sql),
            None => Ok(()),
        };
        db.memory.end(budget);
        let followed = followed.and_then(|()| db.memory.check_schema(&db.connection));
        db.memory.check().map(|()| followed)
    }

    /// Limits the statement to the rest of the entry's step budget. VACUUM has no limit: its
    /// duration depends on the size of the database.
    pub(super) fn limit_steps(&self, compiled: &mut Compiled) -> Option<Limit> {
        let Scope { policy, used, earlier_steps, is_alone, .. } = &*self.scope;
        let steps_max = match policy.steps_max {
            0 if self.db.rules.cancels_statements => UNLIMITED,
            steps_max => steps_max,
        };
        if steps_max == 0 || compiled.meta.leading == Leading::Vacuum {
            return None;
        }
        let left = steps_max.saturating_sub(used.steps).saturating_sub(STEPS_PER_PORTION);
        let limit = match is_alone {
            true => Limit::alone(left, steps_max),
            false => Limit::in_batch(left, earlier_steps + used.steps, steps_max),
        };
        compiled.statement.forget_steps();
        Some(limit)
    }

    pub(super) fn begin_metering(&self, limit: Limit) -> Metering {
        limit.begin(&self.db.connection, self.scope.used.bytes, self.scope.policy.is_session())
    }

    /// Charges the statement's steps to the budget. Returns true if a limit has ended it.
    pub(super) fn count_steps(&mut self, metered: Metered) -> bool {
        // Steps are counted in portions. Each statement costs at least one, so that a long list of
        // trivial statements uses up the budget as well.
        let steps = STEPS_PER_PORTION + metered.steps;
        self.scope.used.steps = self.scope.used.steps.saturating_add(steps);
        metered.is_exceeded
    }
}

/// Runs a statement to its end. Collects the rows if the entry returns them.
fn step_through(
    statement: &mut PreparedStatement,
    scope: &mut Scope,
    meta: &StatementInfo,
    rules: &Rules,
) -> Result<Stepped, SqliteError> {
    let mut collected = None;
    let mut has_spooled = false;
    let limit = scope.policy.response_limit.filter(|_| rules.limits_responses);
    let mut response_bytes = scope.used.response_bytes;
    // A cursor's rows may exceed the limit. They go to its spool, and the result is their hash.
    let may_spool = || meta.readonly && spool::is_open();
    while statement.step_watched()? == Step::Row {
        let is_own_table = || statement.column_bytes(1) == authorizer::RESERVED_TABLE.as_bytes();
        if !scope.policy.returns_rows(meta) || meta.facts.lists_tables && is_own_table() {
            continue;
        }
        let columns = statement.column_count();
        let rows = collected.get_or_insert_with(Vec::new);
        let mut row = Vec::with_capacity(columns);
        for index in 0..columns {
            let value = statement.column(index);
            scope.used.result_bytes += VALUE_BYTES;
            if let ValueRef::Text(bytes) | ValueRef::Blob(bytes) = value {
                scope.used.result_bytes += bytes.len();
            }
            if let (Some(_), ValueRef::Text(text)) = (&limit, value)
                && str::from_utf8(text).is_err()
            {
                return Ok(Stepped::OverLimit(unfit_rows::invalid_text(
                    statement.column_name(index),
                )));
            }
            if let Some(limit) = limit.filter(|it| it.bytes_max < u64::MAX) {
                let name = if limit.associative { statement.column_name(index) } else { "" };
                let brackets = if index == 0 { limit.row_bytes() } else { 0 };
                response_bytes += brackets + limit.bytes_of(name, value);
                if response_bytes > limit.bytes_max {
                    return Ok(Stepped::OverLimit(response_too_large(limit.bytes_max)));
                }
            }
            if scope.used.result_bytes > ENTRY_RESULT_BYTES_MAX && !may_spool() {
                return Ok(Stepped::TooLarge);
            }
            if !scope.row_memory.reserve(scope.used.result_bytes) {
                return Ok(Stepped::TooLarge);
            }
            row.push(value.to_owned());
        }
        rows.push(row);
        has_spooled |= scope.used.result_bytes > ENTRY_RESULT_BYTES_MAX;
        if has_spooled && !spool::hand_over(rows) {
            return Ok(Stepped::TooLarge);
        }
    }
    scope.used.response_bytes = response_bytes;
    if has_spooled {
        collected = spool::hash().map(|hash| vec![vec![hash; statement.column_count()]]);
    }
    // ALTER TABLE has the columns of the queries with which SQLite checks it.
    let is_check = || rules.hides_checks && meta.leading == Leading::Alter;
    let has_shape = statement.column_count() > 0 && !is_check() || scope.policy.is_read(meta);
    if !scope.policy.returns_rows(meta) || !has_shape {
        return Ok(Stepped::Rows(None));
    }
    let qualify = scope.policy.qualifies_columns && meta.readonly;
    let columns: Vec<_> = match scope.policy.is_session() {
        true => session::statement::columns(statement),
        false => (0..statement.column_count()).map(|at| column(statement, at, qualify)).collect(),
    };
    // A short statement may have thousands of columns. The first one or two are free.
    let column_bytes = columns.iter().map(|it| VALUE_BYTES + it.name.len() + it.decl_type.len());
    let column_bytes = column_bytes.sum::<usize>().saturating_sub(3 * VALUE_BYTES);
    if rules.counts_descriptions && column_bytes > 0 && !may_spool() {
        scope.used.result_bytes += column_bytes;
        if scope.used.result_bytes > ENTRY_RESULT_BYTES_MAX {
            return Ok(Stepped::TooLarge);
        }
    }
    if limit.is_some_and(|it| it.has_unique_names) {
        let mut names = BTreeSet::new();
        if let Some(repeated) = columns.iter().find(|it| !names.insert(&it.name)) {
            return Ok(Stepped::OverLimit(unfit_rows::repeated_name(&repeated.name)));
        }
    }
    Ok(Stepped::Rows(Some(Rows { columns, rows: collected.unwrap_or_default() })))
}

fn column(statement: &PreparedStatement, index: usize, qualify: bool) -> Column {
    let bare = statement.column_name(index);
    let name = match statement.column_table_name(index) {
        Some(table) if qualify => format!("{table}.{bare}"),
        _ => bare.to_owned(),
    };
    Column { name, decl_type: statement.column_decl_type(index).unwrap_or("").to_ascii_lowercase() }
}
