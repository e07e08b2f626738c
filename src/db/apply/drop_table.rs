//! Keeps a session's DROP TABLE from changing the rows of other tables.
//!
//! With foreign keys on, SQLite deletes the rows before it drops a table, which runs their ON
//! DELETE actions. So tools switch foreign keys off for a rebuild. But some send that PRAGMA on a
//! stream that they close at once, and not always on the same connection: it cannot be remembered.

use crate::command::Code;
use crate::db::apply::applier::Applier;
use crate::db::apply::run::Run;
use crate::db::quote::{identifier, literal};
use crate::db::sqlite::SqliteError;
use crate::db::table_info;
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

impl Applier {
    /// Whether the statement is part of a rebuild, and must run with foreign keys off. The entry
    /// must be alone.
    ///
    /// # Errors
    /// It is not, and it would change rows of another table.
    pub fn judge_drop(&mut self, run: &mut Run<'_>, drop: &DropTable) -> Result<bool, SqliteError> {
        let is_in_main = match &drop.schema {
            Some(schema) => schema.eq_ignore_ascii_case("main"),
            None => {
                !(self.observers.schema.has_temporary && self.has_table("temp", &drop.table)?)
            }
        };
        if !is_in_main || !self.has_table("main", &drop.table)? {
            return Ok(false);
        }
        let table = format!("main.{}", identifier(&drop.table));
        for copy in copy_names(&drop.table) {
            let is_filled = format!(
                "SELECT 1 WHERE (SELECT count(*) FROM main.{}) >= (SELECT count(*) FROM {table})",
                identifier(&copy)
            );
            let is_other = !copy.eq_ignore_ascii_case(&drop.table);
            if is_other
                && self.has_table("main", &copy)?
                && self.run_part(run, &is_filled)?.is_some()
            {
                return Ok(true);
            }
        }
        let tables = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage > 0";
        let mut others = self.connection.query_texts(tables)?;
        others.retain(|other| !other.eq_ignore_ascii_case(&drop.table));
        for child in others {
            for key in table_info::keys_with_delete_action(&self.connection, &child, &drop.table)? {
                let are_set: String =
                    key.iter().map(|it| format!(" AND {} IS NOT NULL", identifier(it))).collect();
                let refers = format!(
                    "SELECT 1 FROM main.{} WHERE EXISTS (SELECT 1 FROM {table}){are_set}",
                    identifier(&child)
                );
                if self.run_part(run, &refers)?.is_some() {
                    return Err(refused(&drop.table, &child));
                }
            }
        }
        Ok(false)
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
