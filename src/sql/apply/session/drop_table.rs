//! Keeps a DROP TABLE from changing the rows of other tables: that of a session, and from feature
//! level 9 on that of a request (`request::dropped_parents`).
//!
//! With foreign keys on, SQLite deletes the rows before it drops a table, which runs their ON
//! DELETE actions. So tools switch foreign keys off for a rebuild. But some send that PRAGMA on a
//! stream that they close at once, or inside a transaction, where it does nothing.
//!
//! From feature level 4 on, a transaction drops such a table with foreign keys off, and its COMMIT
//! fails unless the child rows have their parents again. Outside of a transaction, only the name of
//! a tool's copy shows that a rebuild is under way.
//!
//! The copies of `t` are `__new_t` (drizzle-kit), `_alembic_tmp_t` (Alembic), `new__t` (Django),
//! `t__temp_alter` (MikroORM), and `_knex_temp_alter` with three digits and no other columns than
//! `t` (Knex). A copy counts only if it has at least as many rows as `t`.
//!
//! At COMMIT, rows that had no parent before the DROP TABLE do not count, unless the transaction
//! had a deferred violation of its own at that moment.

use super::violations::{ExistingViolations, Reference, has_column, has_table, references_to};
use crate::apply::applier::Applier;
use crate::apply::legacy::rebuilds::{count_orphans, find_more_orphans};
use crate::apply::statement::{Core, TEXT_FOREIGN_KEY};
use crate::language::quote::identifier;
use crate::language::tokens::{Token, Tokens, begins_with};
use crate::policy::grants;
use crate::table_info;
use ferrolite_base::command::Code;
use ferrolite_sqlite::SqliteError;

/// What drizzle-kit and Alembic call the copy that will replace a table.
fn copy_names(table: &str) -> [String; 2] {
    const ALEMBIC_CHARS_MAX: usize = 50;
    let of_alembic = "_alembic_tmp_".chars().chain(table.chars()).take(ALEMBIC_CHARS_MAX);
    [format!("__new_{table}"), of_alembic.collect()]
}

/// ALTER COLUMN and DROP TABLE run SQL of ours before the usual check of the user's grants.
pub(in crate::apply) fn may_change_schema() -> bool {
    grants::in_force().is_none_or(|grants| grants.writes_freely())
}

/// The parts of the statement.
pub struct DropTable {
    schema: Option<String>,
    table: String,
}

impl DropTable {
    /// Returns `None` unless `sql` is a DROP TABLE.
    pub fn parse(sql: &str) -> Option<DropTable> {
        if !begins_with(sql, &["drop"]) {
            return None;
        }
        let mut tokens = Tokens::new(sql).filter(|token| *token != Token::Symbol(';'));
        if !tokens.next()?.is("drop") || !tokens.next()?.is("table") {
            return None;
        }
        let rest: Vec<_> = tokens.take(6).collect();
        let name = match &rest[..] {
            [first, second, name @ ..] if first.is("if") && second.is("exists") => name,
            name => name,
        };
        match name {
            [table] => Some(DropTable { schema: None, table: table.name() }),
            [schema, Token::Symbol('.'), table] => {
                Some(DropTable { schema: Some(schema.name()), table: table.name() })
            }
            _ => None,
        }
    }
}

/// How a DROP TABLE runs.
pub(crate) enum DropPlan {
    AsInSqlite,
    /// The DROP runs with foreign keys off, because a tool has filled the table's copy.
    Rebuild,
    /// The DROP runs with foreign keys off, and the COMMIT must check the children of this table.
    Deferred(Dropped),
}

/// A table that the open transaction has dropped with foreign keys off.
pub(crate) struct Dropped {
    pub table: String,
    /// At feature level 4: the rows that referred to it and had no parent even then.
    pub orphans: u64,
    /// From level 5 on: the older violations. The first `Dropped` has them for the transaction.
    pub existing: ExistingViolations,
    /// The number of savepoints that were open around the statement and still are.
    depth: usize,
}

/// The release of savepoint number `at` hands its dropped tables to the enclosing one.
pub(in crate::apply) fn follow_release(dropped: &mut [Dropped], at: usize) {
    dropped.iter_mut().for_each(|dropped| dropped.depth = dropped.depth.min(at));
}

/// A rollback to savepoint number `at` brings its dropped tables back.
pub(in crate::apply) fn follow_rollback(dropped: &mut Vec<Dropped>, at: usize) {
    dropped.retain(|dropped| dropped.depth <= at);
}

impl Dropped {
    /// The same check under the new name, if `sql` has renamed the table that took this one's name.
    /// SQLite has then changed the references too.
    pub(super) fn after_rename(&self, sql: &str, depth: usize) -> Option<Dropped> {
        let tokens = Tokens::new(sql).filter(|token| *token != Token::Symbol(';'));
        let tokens: Vec<_> = tokens.take(9).collect();
        let [alter, .., old, rename, to, new] = &tokens[..] else { return None };
        let is_renamed = alter.is("alter")
            && rename.is("rename")
            && to.is("to")
            && old.name().eq_ignore_ascii_case(&self.table);
        is_renamed.then(|| Dropped {
            table: new.name(),
            orphans: self.orphans,
            existing: ExistingViolations::default(),
            depth,
        })
    }
}

impl DropTable {
    /// Decides how the statement runs. Its log entry must have a transaction of its own. In a
    /// client's transaction, `depth` savepoints are open, and it has `dropped` these tables.
    ///
    /// # Errors
    /// The statement is not part of a rebuild, and would change rows of another table.
    pub(in crate::apply) fn plan(
        &self,
        core: &mut Core<'_>,
        depth: Option<usize>,
        dropped: &[Dropped],
    ) -> Result<DropPlan, SqliteError> {
        let is_in_main = match &self.schema {
            Some(schema) => schema.eq_ignore_ascii_case("main"),
            None => {
                !(core.db.observers.schema.has_temporary
                    && has_table(&core.db.connection, "temp", &self.table)?)
            }
        };
        if !is_in_main || !has_table(&core.db.connection, "main", &self.table)? {
            return Ok(DropPlan::AsInSqlite);
        }
        let mut references = references_to(&core.db.connection, &self.table)?;
        references.retain(|reference| !reference.child.eq_ignore_ascii_case(&self.table));
        if let Some(depth) = depth.filter(|_| core.db.rules.allows_rebuilds) {
            // SQLite miscounts violations when it empties a table whose parent is missing.
            let mut is_deferred = !dropped.is_empty();
            let mut orphans = 0;
            for reference in &references {
                let any = format!("SELECT 1 {}", reference.rows());
                is_deferred |= core.run_part(&any)?.is_some();
                if !core.db.rules.compares_violations {
                    orphans += count_orphans(core, reference)?;
                }
            }
            if !is_deferred {
                return Ok(DropPlan::AsInSqlite);
            }
            let existing = match core.db.rules.compares_violations && dropped.is_empty() {
                true => ExistingViolations::before_drop(core, &self.table)?,
                false => ExistingViolations::default(),
            };
            let table = self.table.clone();
            return Ok(DropPlan::Deferred(Dropped { table, orphans, existing, depth }));
        }
        let table = format!("main.{}", identifier(&self.table));
        for copy in possible_copies(core.db, &self.table)? {
            let is_filled = format!(
                "SELECT 1 WHERE (SELECT count(*) FROM main.{}) >= (SELECT count(*) FROM {table})",
                identifier(&copy)
            );
            let is_other = !copy.eq_ignore_ascii_case(&self.table);
            if is_other
                && has_table(&core.db.connection, "main", &copy)?
                && core.run_part(&is_filled)?.is_some()
            {
                return Ok(DropPlan::Rebuild);
            }
        }
        for Reference { child, key, .. } in references.iter().filter(|it| it.key.has_delete_action)
        {
            let is_set = |column: &String| format!(" AND {} IS NOT NULL", identifier(column));
            let are_set: String = key.columns.iter().map(is_set).collect();
            let refers = format!(
                "SELECT 1 FROM main.{} WHERE EXISTS (SELECT 1 FROM {table}){are_set}",
                identifier(child)
            );
            if core.run_part(&refers)?.is_some() {
                return Err(refused(core.db, &self.table, child));
            }
        }
        Ok(DropPlan::AsInSqlite)
    }
}

/// # Errors
/// The transaction must not commit: rows have lost their parent since it has dropped these tables.
pub(in crate::apply) fn check(
    core: &mut Core<'_>,
    dropped: &mut [Dropped],
) -> Result<(), SqliteError> {
    let violated = match core.db.rules.compares_violations {
        true => dropped[0].existing.find_new(core)?,
        false => find_more_orphans(core, dropped)?,
    };
    let Some(Reference { child, parent, key }) = violated else { return Ok(()) };
    let is_dropped = dropped.iter().any(|it| it.table.eq_ignore_ascii_case(&parent));
    let cause = match is_dropped && key.has_delete_action && !core.db.pragmas.asks_about_keys {
        true => refused(core.db, &parent, &child).text,
        false => TEXT_FOREIGN_KEY.to_owned(),
    };
    let since = if is_dropped { " since DROP TABLE" } else { "" };
    let text = format!("{cause}. Cannot commit: rows of {child} have no parent in {parent}{since}");
    Err(SqliteError { code: Code::FOREIGN_KEY.0, text })
}

/// Whether the error of [`check`] is its verdict, and not a limit that has ended it.
pub(in crate::apply) fn is_violation(error: &SqliteError) -> bool {
    error.code == Code::FOREIGN_KEY.0
}

/// The names under which a tool may have made the copy that will replace `table`.
pub(super) fn possible_copies(db: &Applier, table: &str) -> Result<Vec<String>, SqliteError> {
    let mut names = Vec::from(copy_names(table));
    if !db.rules.allows_rebuilds {
        return Ok(names);
    }
    // Django and MikroORM use these names.
    names.extend([format!("new__{table}"), format!("{table}__temp_alter")]);
    // Knex's copy does not name its original, but has no column that the original lacks.
    let of_knex = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage > 0 \
                       AND name GLOB '_knex_temp_alter[0-9][0-9][0-9]' ORDER BY name";
    let original = table_info::columns(&db.connection, table)?;
    for name in db.connection.query_texts(of_knex)? {
        let columns = table_info::columns(&db.connection, &name)?;
        if columns.iter().all(|column| has_column(&original, &column.name)) {
            names.push(name);
        }
    }
    Ok(names)
}

fn refused(db: &Applier, table: &str, child: &str) -> SqliteError {
    if db.pragmas.asks_about_keys {
        let text = format!("{TEXT_FOREIGN_KEY}: rows of {child} refer to {table}");
        return SqliteError { code: Code::FOREIGN_KEY.0, text };
    }
    let text = format!(
        "DROP TABLE {table} would delete or change rows of {child}, because foreign keys are on. \
         To keep those rows, send PRAGMA foreign_keys = OFF in the same script or batch, before \
         BEGIN. Otherwise drop {child} first, or run DELETE FROM {table}"
    );
    SqliteError { code: Code::FOREIGN_KEY.0, text }
}

#[cfg(test)]
mod tests {
    #[test]
    fn alembic_shortens_the_name_of_its_copy() {
        let names = super::copy_names(&"ä".repeat(40));
        assert_eq!(
            names,
            [format!("__new_{}", "ä".repeat(40)), format!("_alembic_tmp_{}", "ä".repeat(37))]
        );
    }
}
