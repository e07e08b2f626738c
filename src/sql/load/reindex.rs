//! Finds and rebuilds the stale indexes of a file that `upload` checks.
//!
//! An index is *computed* if SQL decides its entries: it is on an expression or a virtual generated
//! column, or its condition does more than compare values. Another version of SQLite may get other
//! results from that SQL. Then the file is sound, but the index is *stale* and gives wrong rows.
//!
//! The rebuild runs once, before the file enters the log, so all replicas get the same bytes.

use super::error::{LoadError, invalid};
use crate::builtins::vector_index;
use crate::language::quote::identifier;
use crate::language::tokens::{self, Token, Tokens};
use crate::table_info::{self, EXPRESSION};
use ferrolite_sqlite::{Connection, SqliteError, code};

/// How many conditions one table scan evaluates. It must be below SQLite's limit on columns.
const CONDITIONS_PER_SCAN: usize = 500;

struct Index {
    name: String,
    table: String,
    /// `None` unless the index is partial.
    condition: Option<String>,
}

/// The computed indexes, ordered by table.
fn computed_indexes(connection: &Connection) -> Result<Vec<Index>, SqliteError> {
    let sql = "SELECT name, tbl_name, sql FROM sqlite_schema WHERE type = 'index' ORDER BY 2, 1";
    let indexes = connection.query_rows(sql, |row| Index {
        name: row.column_text(0),
        table: row.column_text(1),
        condition: condition_of(&row.column_text(2)),
    })?;
    let mut computed = Vec::new();
    for index in indexes {
        let keys = table_info::index_keys(connection, &index.name)?;
        let columns = table_info::columns(connection, &index.table)?;
        let is_virtual = |at: usize| columns.get(at).is_some_and(|column| column.is_computed);
        let has_virtual = columns.iter().any(|column| column.is_computed);
        let computes = |condition: &str| has_virtual || !only_compares(condition);
        if keys.iter().any(|&key| key == EXPRESSION || usize::try_from(key).is_ok_and(is_virtual))
            || index.condition.as_deref().is_some_and(computes)
        {
            computed.push(index);
        }
    }
    Ok(computed)
}

/// Whether a condition is free of function calls, patterns, arithmetic and decimal fractions.
fn only_compares(condition: &str) -> bool {
    let is_one_of = |token: Token<'_>, words: &[&str]| words.iter().any(|word| token.is(word));
    let mut follows_name = false;
    for token in Tokens::new(condition) {
        let computes = match token {
            Token::Symbol('(') => follows_name,
            Token::Symbol(symbol) => !"=<>!,)".contains(symbol),
            _ => is_one_of(token, &["like", "glob", "regexp", "match"]),
        };
        if computes {
            return false;
        }
        follows_name =
            !matches!(token, Token::Symbol(_)) && !is_one_of(token, &["and", "or", "not", "in"]);
    }
    true
}

/// The indexes to rebuild in a database that has failed its check. There are none if stale indexes
/// cannot be the cause, because a rebuild must not hide damaged pages.
pub(super) fn candidates(connection: &Connection) -> Result<Vec<String>, LoadError> {
    // The quick check covers everything but the agreement of index entries with their rows.
    let is_sound = connection.query_texts("PRAGMA quick_check(1)")? == ["ok"];
    if !is_sound || vector_index::is_of_libsql(connection)? {
        return Ok(Vec::new());
    }
    Ok(computed_indexes(connection)?.into_iter().map(|index| index.name).collect())
}

/// Rebuilds `indexes`. There is no rollback, so the database must be discarded after an error.
pub(super) fn rebuild(connection: &Connection, indexes: &[String]) -> Result<(), LoadError> {
    // Neither a journal nor the sorted keys of a large index would fit into memory.
    connection.execute("PRAGMA journal_mode = OFF; PRAGMA temp_store = FILE")?;
    for index in indexes {
        if let Err(error) = connection.execute(&format!("REINDEX main.{}", identifier(index))) {
            let cause = LoadError::from(error);
            return invalid(format!(
                "its index {index} cannot be rebuilt for this version of SQLite: {cause}"
            ));
        }
    }
    Ok(())
}

/// Fails if a computed partial index has entries for rows that do not meet its condition. SQLite's
/// own check finds only missing entries.
pub(super) fn check_partial_indexes(connection: &Connection) -> Result<(), LoadError> {
    for of_table in computed_indexes(connection)?.chunk_by(|a, b| a.table == b.table) {
        let table = identifier(&of_table[0].table);
        let mut mismatches = Vec::new();
        for (position, index) in of_table.iter().enumerate() {
            let Some(condition) = &index.condition else { continue };
            let name = identifier(&index.name);
            let sql = format!("SELECT count(*) FROM {table} INDEXED BY {name} WHERE {condition}");
            let Some(entries) = integer_if_supported(connection, &sql)? else { continue };
            mismatches.push(format!(
                "WHEN count(*) FILTER (WHERE {condition}) <> {entries} THEN {position}"
            ));
        }
        for cases in mismatches.chunks(CONDITIONS_PER_SCAN) {
            let sql = format!("SELECT CASE {} END FROM {table}", cases.join(" "));
            let position = integer_if_supported(connection, &sql)?;
            if let Some(index) = position.and_then(|at| of_table.get(usize::try_from(at).ok()?)) {
                return invalid(format!("its index {} does not match its condition", index.name));
            }
        }
    }
    Ok(())
}

/// Returns `None` for NULL, or if SQLite rejects the query. The query planner cannot use every
/// partial index, even for its own condition.
fn integer_if_supported(connection: &Connection, sql: &str) -> Result<Option<i64>, SqliteError> {
    match connection.query_integer(sql) {
        Err(error) if error.primary() == code::SQLITE_ERROR => Ok(None),
        other => other,
    }
}

/// The text after `WHERE` in the definition of an index, without comments.
fn condition_of(definition: &str) -> Option<String> {
    let mut pieces = tokens::pieces(definition);
    pieces.find(|(token, _)| token.is_some_and(|it| it.is("where")))?;
    Some(pieces.map(|(token, text)| token.map_or(" ", |_| text)).collect())
}
