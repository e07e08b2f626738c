//! Finds and rebuilds the stale indexes of a file that `upload` checks.
//!
//! An index is *computed* if SQL decides its entries: it is on an expression or a virtual generated
//! column, or it is partial. Another version of SQLite may get other results from that SQL. Then
//! the file is sound, but the index is *stale* and would give wrong rows here.
//!
//! The rebuild runs once, before the file enters the log, so all replicas get the same bytes.

use super::error::{LoadError, invalid};
use crate::builtins::vector_index;
use crate::language::quote::identifier;
use crate::language::tokens;
use crate::sqlite::{Connection, Step, code};

/// The column number -2 stands for an expression, and `hidden = 2` for a virtual generated column.
const COMPUTED_INDEXES: &str = "
    SELECT DISTINCT i.name
    FROM sqlite_schema t, pragma_index_list(t.name) i, pragma_index_info(i.name) c
    WHERE t.type = 'table' AND (i.partial OR c.cid = -2
        OR c.cid IN (SELECT cid FROM pragma_table_xinfo(t.name) WHERE hidden = 2))
    ORDER BY 1";

/// The indexes to rebuild in a database that has failed its check. There are none if stale indexes
/// cannot be the cause, because a rebuild must not hide damaged pages.
pub(super) fn candidates(connection: &Connection) -> Result<Vec<String>, LoadError> {
    // The quick check covers everything but the agreement of index entries with their rows.
    let is_sound = connection.query_texts("PRAGMA quick_check(1)")? == ["ok"];
    if !is_sound || vector_index::is_of_libsql(connection)? {
        return Ok(Vec::new());
    }
    Ok(connection.query_texts(COMPUTED_INDEXES)?)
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

/// Fails if a partial index has entries for rows that do not meet its condition. SQLite's own check
/// finds only missing entries.
pub(super) fn check_partial_indexes(connection: &Connection) -> Result<(), LoadError> {
    let sql = "SELECT name, tbl_name, sql FROM sqlite_schema WHERE type = 'index'";
    let mut rows = connection.prepare_internal(sql)?;
    while rows.step()? == Step::Row {
        let text = |column| String::from_utf8_lossy(rows.column_bytes(column)).into_owned();
        let Some(condition) = condition_of(&text(2)) else { continue };
        let index = identifier(&text(0));
        let table = identifier(&text(1));
        // The first count trusts the index, and the second evaluates the condition for each row.
        let surplus = connection.query_integer(&format!(
            "SELECT (SELECT count(*) FROM {table} INDEXED BY {index} WHERE {condition})
                  - (SELECT count(*) FILTER (WHERE {condition}) FROM {table})"
        ));
        match surplus {
            Ok(Some(0)) => {}
            Ok(_) => return invalid(format!("its index {index} does not match its condition")),
            // The query planner cannot use every partial index, even for its own condition.
            Err(error) if error.primary() == code::SQLITE_ERROR => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The text after `WHERE` in the definition of an index, without comments.
fn condition_of(definition: &str) -> Option<String> {
    let mut pieces = tokens::pieces(definition);
    pieces.find(|(token, _)| token.is_some_and(|it| it.is("where")))?;
    Some(pieces.map(|(token, text)| token.map_or(" ", |_| text)).collect())
}
