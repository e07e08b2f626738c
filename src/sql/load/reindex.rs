//! Finds and rebuilds the stale indexes of a file that `upload` checks.
//! Such a file is sound, but another version of SQLite has computed the entries of its indexes.
//!
//! The rebuild runs once, before the file enters the log, so all replicas get the same bytes.

use super::error::{LoadError, invalid};
use crate::builtins::vector_index;
use crate::language::quote::identifier;
use crate::language::tokens::{self, Token, Tokens};
use crate::{stale_indexes, table_info};
use ferrolite_sqlite::{Connection, SqliteError, code};

/// How many conditions one table scan evaluates. It must be below SQLite's limit on columns.
const CONDITIONS_PER_SCAN: usize = 500;

/// The indexes to rebuild in a database that has failed its check. There are none if stale indexes
/// cannot be the cause, because a rebuild must not hide damaged pages.
pub(super) fn candidates(connection: &Connection) -> Result<Vec<String>, LoadError> {
    // The quick check covers everything but the agreement of index entries with their rows.
    let is_sound = connection.query_texts("PRAGMA quick_check(1)")? == ["ok"];
    if !is_sound || vector_index::is_of_libsql(connection)? {
        return Ok(Vec::new());
    }
    let mut candidates = Vec::new();
    for index in connection.computed_indexes()? {
        let has_virtual =
            table_info::columns(connection, &index.table)?.iter().any(|it| it.is_computed);
        let computes = condition_of(&index.definition).is_some_and(|it| !only_compares(&it));
        if index.has_computed_key || has_virtual || computes {
            candidates.push(index.name);
        }
    }
    Ok(candidates)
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

/// The indexes to rebuild in a database that is sound under the results of another feature level.
pub(super) fn stale(connection: &Connection) -> Result<Vec<String>, LoadError> {
    Ok(stale_indexes::find(connection)?.into_iter().map(|index| index.name).collect())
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

/// Fails if a partial index has entries for rows that do not meet its condition. With the old
/// results, SQLite's own check finds only missing entries.
pub(super) fn check_partial_indexes(connection: &Connection) -> Result<(), LoadError> {
    for of_table in connection.computed_indexes()?.chunk_by(|a, b| a.table == b.table) {
        let table = identifier(&of_table[0].table);
        let mut mismatches = Vec::new();
        for (position, index) in of_table.iter().enumerate() {
            let Some(condition) = condition_of(&index.definition) else { continue };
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
