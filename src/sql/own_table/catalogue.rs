//! Hides our own table from clients that write. Its row in `sqlite_schema` has a fixed position,
//! and is removed while a statement could see it.
//!
//! Applier thread, or the thread that creates a database. The row comes before all others, so that
//! those have the same rowids as without it. While a client's statement runs that reads the
//! catalogue, the row is removed. It is put back afterwards, inside the same transaction. SQLite
//! needs the row only to read the schema, and it has done so by then. Statements that only read use
//! another way (`read::catalogue_overlay`).

use crate::fatal::Fatal;
use crate::language::quote::literal;
use crate::policy::authorizer::RESERVED_TABLE;
use crate::policy::change_counts;
use crate::policy::facts::StatementFacts;
use ferrolite_sqlite::Connection;

/// The row that is removed while a client's statement runs.
pub struct Row {
    rowid: i64,
    root: i64,
    sql: String,
}

/// Moves the row before all others and closes the gap that it leaves, inside a transaction. The
/// connection must be allowed to write to the catalogue.
pub fn move_to_front(connection: &Connection) -> Result<(), Fatal> {
    let failed = |error| Fatal::sqlite("moving the internal table to the front", &error);
    let position = || {
        let sql =
            format!("SELECT rowid FROM sqlite_schema WHERE name = '{RESERVED_TABLE}' LIMIT 1");
        connection.query_integer(&sql).map_err(failed)
    };
    let Some(before) = position()?.filter(|rowid| *rowid > 0) else { return Ok(()) };
    // A file from elsewhere may have any rowids. If there is no rowid left before them, the row
    // stays where it is.
    let first = "min(0, max((SELECT min(rowid) FROM sqlite_schema), -9223372036854775807) - 1)";
    let sql = format!("UPDATE OR IGNORE sqlite_schema SET rowid = {first} WHERE rowid = {before}");
    connection.execute(&sql).map_err(failed)?;
    if position()? != Some(before) {
        let sql = format!("UPDATE sqlite_schema SET rowid = rowid - 1 WHERE rowid > {before}");
        connection.execute(&sql).map_err(failed)?;
    }
    Ok(())
}

/// Moves the row to the front in an older database, or one that was rebuilt by a process that then
/// died. The connection is not DEFENSIVE yet.
pub fn settle(connection: &Connection) -> Result<(), Fatal> {
    let failed = |error| Fatal::sqlite("moving the internal table to the front", &error);
    connection.execute("BEGIN IMMEDIATE; PRAGMA writable_schema = ON").map_err(failed)?;
    move_to_front(connection)?;
    connection.execute("PRAGMA writable_schema = OFF; COMMIT").map_err(failed)
}

/// Removes the row if the statement could see it.
pub fn hide(
    connection: &Connection,
    facts: &StatementFacts,
    ddl: bool,
) -> Result<Option<Row>, Fatal> {
    // Other statements that change the schema read the catalogue only for SQLite, and may have to
    // read all of it again.
    if !facts.reads_catalogue || ddl && !facts.creates_table_as_select() {
        return Ok(None);
    }
    let failed = |error| Fatal::sqlite("removing the internal table from the schema", &error);
    let find = |column| {
        format!(
            "SELECT {column} FROM sqlite_schema WHERE name = '{RESERVED_TABLE}' AND rowid <= 0 LIMIT 1"
        )
    };
    let Some(rowid) = connection.query_integer(&find("rowid")).map_err(failed)? else {
        return Ok(None);
    };
    let root = connection.query_integer(&find("rootpage")).map_err(failed)?.unwrap_or_default();
    let sql = connection.query_texts(&find("sql")).map_err(failed)?.pop().unwrap_or_default();
    write(connection, |connection| {
        connection
            .execute(&format!("DELETE FROM sqlite_schema WHERE rowid = {rowid}"))
            .map_err(failed)
    })?;
    Ok(Some(Row { rowid, root, sql }))
}

/// Puts the row back, unless the transaction in which it was removed is gone.
pub fn show(connection: &Connection, row: Option<Row>) -> Result<(), Fatal> {
    let Some(Row { rowid, root, sql }) = row else { return Ok(()) };
    if connection.is_autocommit() {
        return Ok(());
    }
    let sql = format!(
        "INSERT INTO sqlite_schema(rowid, type, name, tbl_name, rootpage, sql)
         VALUES({rowid}, 'table', '{RESERVED_TABLE}', '{RESERVED_TABLE}', {root}, {})",
        literal(&sql)
    );
    write(connection, |connection| {
        connection
            .execute(&sql)
            .map_err(|error| Fatal::sqlite("restoring the internal table", &error))
    })
}

/// Runs internal SQL that writes to `sqlite_schema`. The counters that clients can see do not
/// change.
pub fn write(
    connection: &Connection,
    write: impl FnOnce(&Connection) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    let failed = |error| Fatal::sqlite("opening the catalogue for writing", &error);
    let changes = change_counts::changes(connection.total_changes(), connection.changes());
    let total = connection.total_changes();
    let rowid = connection.last_insert_rowid();
    connection.allow_catalogue_writes(true).map_err(failed)?;
    write(connection)?;
    connection.allow_catalogue_writes(false).map_err(failed)?;
    connection.set_last_insert_rowid(rowid);
    change_counts::discount(connection.total_changes() - total);
    change_counts::override_changes(connection.total_changes(), changes);
    Ok(())
}
