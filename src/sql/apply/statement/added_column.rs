//! Repairs indexes after a column was added whose name they contain as a double-quoted string.
//!
//! Applier thread only. If `t` has no column `foo`, `CREATE INDEX i ON t("foo")` indexes the text
//! 'foo'. When the column is added, SQLite reads the same words as the column, and the content of
//! the index is wrong. The first DELETE would find it damaged, on every node and at every start. So
//! the index is rebuilt as part of the statement.

use crate::language::quote::{identifier, literal};
use crate::language::tokens::{Token, Tokens};
use crate::table_info;
use ferrolite_sqlite::{Connection, SqliteError};

/// The table to which this statement adds a column (or a constraint), if it does that.
pub fn table_with_new_column(sql: &str) -> Option<String> {
    let mut tokens = Tokens::new(sql);
    let is = |token: Option<Token<'_>>, keyword: &str| token.is_some_and(|it| it.is(keyword));
    if !is(tokens.next(), "alter") || !is(tokens.next(), "table") {
        return None;
    }
    let mut name = tokens.next()?;
    let mut next = tokens.next();
    if next == Some(Token::Symbol('.')) {
        name = tokens.next()?;
        next = tokens.next();
    }
    if !is(next, "add") {
        return None;
    }
    (!matches!(name, Token::Symbol(_))).then(|| name.name())
}

/// Rebuilds the table's indexes if one of them may contain the name of the new column as a string.
///
/// # Errors
/// SQLite's error: two rows are no longer different in a UNIQUE index. The statement must then be
/// undone.
pub fn rebuild_indexes(
    connection: &Connection,
    schema: &str,
    table: &str,
) -> Result<(), SqliteError> {
    let columns = table_info::columns_in(connection, schema, table)?;
    let Some(column) = columns.last() else { return Ok(()) };
    let texts = |kind: &str| {
        let table = literal(table);
        let sql = format!(
            "SELECT sql FROM {schema}.sqlite_schema WHERE type = '{kind}' AND tbl_name = {table} COLLATE NOCASE AND sql NOT NULL"
        );
        connection.query_texts(&sql)
    };
    let in_index = texts("index")?.iter().any(|sql| quotes(sql, &column.name));
    // An index on a virtual column depends on the words of the table (which may also have the new
    // column itself in quotes).
    let computes = columns.iter().any(|column| column.is_computed);
    if in_index || computes && texts("table")?.iter().any(|sql| quotes(sql, &column.name)) {
        connection.execute(&format!("REINDEX {schema}.{}", identifier(table)))?;
    }
    Ok(())
}

/// Whether the text contains the name in quotes.
fn quotes(sql: &str, name: &str) -> bool {
    let quoted = identifier(name);
    let inner = &quoted[1..quoted.len() - 1];
    let is_name = |token: &Token<'_>| matches!(token, Token::Quoted(text) if text.eq_ignore_ascii_case(inner));
    Tokens::new(sql).any(|token| is_name(&token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_statement_is_known_in_every_spelling() {
        let grows = [
            ("ALTER TABLE t ADD COLUMN foo", "t"),
            ("alter/**/table main.\"a\"\"b\" add foo int", "a\"b"),
            ("ALTER TABLE [x y] -- c\n ADD z", "x y"),
        ];
        for (sql, table) in grows {
            assert_eq!(table_with_new_column(sql).as_deref(), Some(table), "{sql}");
        }
        let others = [
            "ALTER TABLE t RENAME TO u",
            "ALTER TABLE t DROP COLUMN c",
            "CREATE TABLE t(add)",
            "ALTER TABLE",
            "",
            "x",
        ];
        for sql in others {
            assert_eq!(table_with_new_column(sql), None, "{sql}");
        }
        assert!(
            quotes("CREATE INDEX i ON t(\"Foo\")", "foo")
                && !quotes("CREATE INDEX i ON t(foo)", "foo")
        );
    }
}
