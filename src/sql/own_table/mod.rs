//! The reserved table `sqlite_ferrolite`, also called "our own table". Its rows, each an id and a
//! blob, hold replicated state that must commit together with clients' data. `catalogue` hides it
//! from clients. Each other submodule owns some rows, such as `record` the last applied log entry.
//!
//! This file has their SQL helpers, for any thread. No client causes an error in this SQL, so each
//! is [`Fatal`]. The argument `doing` names the operation in the error's text.

pub mod catalogue;
pub mod changes;
pub mod extensions;
pub(crate) mod lost_indexes;
pub mod record;
pub(crate) mod rowid_marks;
pub mod settings;
#[cfg(test)]
mod tests;

use crate::fatal::Fatal;
use crate::policy::authorizer::RESERVED_TABLE;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{Connection, PreparedStatement, Step};

/// Whether the database has the table, as that of every node does.
pub fn exists(connection: &Connection) -> Result<bool, Fatal> {
    let sql = format!("SELECT 1 FROM sqlite_schema WHERE name = '{RESERVED_TABLE}'");
    let found = connection.query_integer(&sql);
    found.map(|it| it.is_some()).map_err(|error| Fatal::sqlite("reading the schema", &error))
}

/// Prepares one statement.
pub fn prepare(connection: &Connection, sql: &str) -> Result<PreparedStatement, Fatal> {
    connection
        .prepare_internal(sql)
        .map_err(|error| Fatal::sqlite("preparing an internal statement", &error))
}

/// Prepares the statement that writes one row. Its parameters are the id and the value. A row with
/// this id is replaced.
pub fn prepare_put(connection: &Connection) -> Result<PreparedStatement, Fatal> {
    prepare(connection, &format!("INSERT OR REPLACE INTO {RESERVED_TABLE} VALUES(?1, ?2)"))
}

/// Like [`prepare_put`], but the statement fails if the row exists.
pub fn prepare_insert(connection: &Connection) -> Result<PreparedStatement, Fatal> {
    prepare(connection, &format!("INSERT INTO {RESERVED_TABLE} VALUES(?1, ?2)"))
}

/// Writes one row with a statement from [`prepare_put`] or [`prepare_insert`].
pub fn write_row(
    statement: &mut PreparedStatement,
    id: i64,
    value: &[u8],
    doing: &str,
) -> Result<(), Fatal> {
    run_with(statement, &[ValueRef::Integer(id), ValueRef::Blob(value)], doing)
}

/// Runs a statement that returns no rows, with these parameters.
pub fn run_with(
    statement: &mut PreparedStatement,
    parameters: &[ValueRef<'_>],
    doing: &str,
) -> Result<(), Fatal> {
    let mut run = || {
        for (number, value) in parameters.iter().enumerate() {
            statement.bind(number + 1, *value)?;
        }
        statement.step()
    };
    let result = run();
    statement.reset();
    statement.clear_bindings();
    match result {
        Ok(Step::Done | Step::Row) => Ok(()),
        Err(error) => Err(Fatal::sqlite(doing, &error)),
    }
}

/// The number that a PRAGMA returns.
pub fn number<T: TryFrom<i64>>(connection: &Connection, pragma: &str) -> Result<T, Fatal> {
    let number = connection.query_integer(pragma).map_err(|error| Fatal::sqlite(pragma, &error))?;
    number
        .and_then(|n| T::try_from(n).ok())
        .ok_or_else(|| Fatal::new(format!("{pragma}: no number")))
}

/// The value of a row, if it exists.
pub fn read_row(connection: &Connection, id: i64, doing: &str) -> Result<Option<Vec<u8>>, Fatal> {
    let mut statement =
        prepare(connection, &format!("SELECT value FROM {RESERVED_TABLE} WHERE id = {id}"))?;
    match statement.step().map_err(|error| Fatal::sqlite(doing, &error))? {
        Step::Row => Ok(Some(statement.column_bytes(0).to_vec())),
        Step::Done => Ok(None),
    }
}
