//! Keeps a session's DROP TABLE from changing the rows of other tables.
//!
//! With foreign keys on, SQLite deletes the rows before it drops a table, which runs their ON
//! DELETE actions. So tools switch foreign keys off for a rebuild. But some send that PRAGMA on a
//! stream that they close at once, or inside a transaction, where it does nothing.
//!
//! From feature level 4 on, a transaction drops such a table with foreign keys off, and its COMMIT
//! fails unless the child rows have their parents again. Outside of a transaction, only the name of
//! a tool's copy shows that a rebuild is under way.

use crate::command::{Code, Level};
use crate::db::apply::applier::Applier;
use crate::db::apply::run::Run;
use crate::db::apply::statement::TEXT_FOREIGN_KEY;
use crate::db::quote::{identifier, literal};
use crate::db::sqlite::SqliteError;
use crate::db::table_info::{self, ForeignKey};
use crate::db::tokens::{Token, Tokens};

/// What drizzle-kit and Alembic call the copy that will replace a table.
fn copy_names(table: &str) -> [String; 2] {
    const ALEMBIC_CHARS_MAX: usize = 50;
    let of_alembic = "_alembic_tmp_".chars().chain(table.chars()).take(ALEMBIC_CHARS_MAX);
    [format!("__new_{table}"), of_alembic.collect()]
}

/// The parts of the statement.
pub struct DropTable {
    schema: Option<String>,
    table: String,
}

impl DropTable {
    /// `None`: it is another statement.
    pub fn parse(sql: &str) -> Option<DropTable> {
        let mut tokens = Tokens::new(sql).filter(|token| *token != Token::Symbol(';'));
        (tokens.next()?.is("drop") && tokens.next()?.is("table")).then_some(())?;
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
pub(super) enum DropPlan {
    AsInSqlite,
    /// With foreign keys off: a tool has filled its copy.
    Rebuild,
    /// With foreign keys off, and the COMMIT must check this.
    Deferred(Dropped),
}

/// A table that the open transaction has dropped with foreign keys off.
pub(super) struct Dropped {
    table: String,
    /// The rows that referred to it and had no parent even then. They do not prevent a rebuild.
    orphans: u64,
    /// The number of savepoints that were open around the statement and still are.
    pub depth: usize,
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
        is_renamed.then(|| Dropped { table: new.name(), orphans: self.orphans, depth })
    }
}

/// A foreign key that refers to the table in question.
struct Reference {
    child: String,
    key: ForeignKey,
}

impl Reference {
    /// The rows whose key is set, as the end of a query to which conditions can be added.
    fn rows(&self) -> String {
        let is_set = |column: &String| format!("child.{} IS NOT NULL", identifier(column));
        let are_set: Vec<_> = self.key.columns.iter().map(is_set).collect();
        format!("FROM main.{} AS child WHERE {}", identifier(&self.child), are_set.join(" AND "))
    }
}

impl Applier {
    /// The entry must be alone. `depth` savepoints are open, and the transaction has `dropped`
    /// these tables.
    ///
    /// # Errors
    /// The statement is not part of a rebuild, and would change rows of another table.
    pub(super) fn plan_drop(
        &mut self,
        run: &mut Run<'_>,
        drop: &DropTable,
        depth: usize,
        dropped: &[Dropped],
    ) -> Result<DropPlan, SqliteError> {
        let is_in_main = match &drop.schema {
            Some(schema) => schema.eq_ignore_ascii_case("main"),
            None => {
                !(self.observers.schema.has_temporary && self.has_table("temp", &drop.table)?)
            }
        };
        if !is_in_main || !self.has_table("main", &drop.table)? {
            return Ok(DropPlan::AsInSqlite);
        }
        let mut references = self.references_to(&drop.table)?;
        references.retain(|reference| !reference.child.eq_ignore_ascii_case(&drop.table));
        if depth > 0 && self.record.level >= Level::FOURTH {
            // SQLite miscounts violations when it empties a table whose parent is missing.
            let (mut is_deferred, mut orphans) = (!dropped.is_empty(), 0);
            for reference in &references {
                let any = format!("SELECT 1 {}", reference.rows());
                is_deferred |= self.run_part(run, &any)?.is_some();
                orphans += self.count_orphans(run, reference, &drop.table)?;
            }
            return Ok(match is_deferred {
                true => DropPlan::Deferred(Dropped { table: drop.table.clone(), orphans, depth }),
                false => DropPlan::AsInSqlite,
            });
        }
        let table = format!("main.{}", identifier(&drop.table));
        for copy in self.possible_copies(&drop.table)? {
            let is_filled = format!(
                "SELECT 1 WHERE (SELECT count(*) FROM main.{}) >= (SELECT count(*) FROM {table})",
                identifier(&copy)
            );
            let is_other = !copy.eq_ignore_ascii_case(&drop.table);
            if is_other
                && self.has_table("main", &copy)?
                && self.run_part(run, &is_filled)?.is_some()
            {
                return Ok(DropPlan::Rebuild);
            }
        }
        for Reference { child, key } in references.iter().filter(|it| it.key.has_delete_action) {
            let is_set = |column: &String| format!(" AND {} IS NOT NULL", identifier(column));
            let are_set: String = key.columns.iter().map(is_set).collect();
            let refers = format!(
                "SELECT 1 FROM main.{} WHERE EXISTS (SELECT 1 FROM {table}){are_set}",
                identifier(child)
            );
            if self.run_part(run, &refers)?.is_some() {
                return Err(refused(&drop.table, child));
            }
        }
        Ok(DropPlan::AsInSqlite)
    }

    /// # Errors
    /// The transaction must not commit: rows have lost their parent with one of these tables.
    pub(super) fn check_dropped(
        &mut self,
        run: &mut Run<'_>,
        dropped: &[Dropped],
    ) -> Result<(), SqliteError> {
        for Dropped { table, orphans, .. } in dropped {
            let mut counts = Vec::new();
            for reference in self.references_to(table)? {
                counts.push((self.count_orphans(run, &reference, table)?, reference));
            }
            let total: u64 = counts.iter().map(|(count, _)| count).sum();
            let most = counts.iter().max_by_key(|(count, _)| *count);
            let Some((_, Reference { child, key })) = most.filter(|_| total > *orphans) else {
                continue;
            };
            let cause = match key.has_delete_action {
                true => refused(table, child).text,
                false => TEXT_FOREIGN_KEY.to_owned(),
            };
            let text = format!(
                "{cause}. Cannot commit: rows of {child} have no parent in {table} since DROP TABLE"
            );
            return Err(SqliteError { code: Code::FOREIGN_KEY.0, text });
        }
        Ok(())
    }

    /// The names under which a tool may have made the copy that will replace `table`.
    fn possible_copies(&self, table: &str) -> Result<Vec<String>, SqliteError> {
        let mut names = Vec::from(copy_names(table));
        if self.record.level < Level::FOURTH {
            return Ok(names);
        }
        // Django's and MikroORM's.
        names.extend([format!("new__{table}"), format!("{table}__temp_alter")]);
        // Knex's does not name its original, but has no column that the original lacks.
        let of_knex = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage > 0 \
                       AND name GLOB '_knex_temp_alter[0-9][0-9][0-9]' ORDER BY name";
        let original = table_info::columns(&self.connection, table)?;
        for name in self.connection.query_texts(of_knex)? {
            let columns = table_info::columns(&self.connection, &name)?;
            if columns.iter().all(|column| has_column(&original, &column.name)) {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn references_to(&self, table: &str) -> Result<Vec<Reference>, SqliteError> {
        let tables = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage > 0";
        let mut references = Vec::new();
        for child in self.connection.query_texts(tables)? {
            let keys = table_info::foreign_keys(&self.connection, &child, table)?;
            references.extend(keys.into_iter().map(|key| Reference { child: child.clone(), key }));
        }
        Ok(references)
    }

    /// The rows that find no parent in `table`: all, if that or its key does not exist. Unlike
    /// `PRAGMA foreign_key_check`, it does not fail over another, malformed key of the child.
    fn count_orphans(
        &mut self,
        run: &mut Run<'_>,
        reference: &Reference,
        table: &str,
    ) -> Result<u64, SqliteError> {
        let mut columns = match self.has_table("main", table)? {
            true => table_info::columns(&self.connection, table)?,
            false => Vec::new(),
        };
        columns.sort_by_key(|column| column.key);
        let key = &reference.key;
        let targets: Vec<_> = match key.parent_columns.is_empty() {
            true => columns.iter().filter(|it| it.key > 0).map(|it| &it.name).collect(),
            false => key.parent_columns.iter().filter(|it| has_column(&columns, it)).collect(),
        };
        let mut count = format!("SELECT CAST(count(*) AS TEXT) {}", reference.rows());
        if targets.len() == key.columns.len() {
            // As in a foreign key, the parent's affinity and collation decide.
            let equals = |(target, column): (&String, &String)| {
                format!("parent.{} = +child.{}", identifier(target), identifier(column))
            };
            let equal: Vec<_> = targets.into_iter().zip(&key.columns).map(equals).collect();
            count += &format!(
                " AND NOT EXISTS (SELECT 1 FROM main.{} AS parent WHERE {})",
                identifier(table),
                equal.join(" AND ")
            );
        }
        let count = self.run_part(run, &count)?.and_then(|digits| digits.parse().ok());
        Ok(count.expect("count() gives one number"))
    }

    /// Virtual tables do not count.
    fn has_table(&self, schema: &str, name: &str) -> Result<bool, SqliteError> {
        let sql = format!(
            "SELECT 1 FROM {schema}.sqlite_schema WHERE type = 'table' AND rootpage > 0 AND name = {} COLLATE NOCASE",
            literal(name)
        );
        Ok(self.connection.query_integer(&sql)?.is_some())
    }
}

fn has_column(columns: &[table_info::Column], name: &str) -> bool {
    columns.iter().any(|column| column.name.eq_ignore_ascii_case(name))
}

fn refused(table: &str, child: &str) -> SqliteError {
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
