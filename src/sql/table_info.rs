//! What SQLite knows of a table: its columns, its key, the parents of its foreign keys, and the
//! modules of virtual tables. Any thread.
//!
//! Our own SQL must not ask `pragma_table_info(...)` and its like. If a client has a table of that
//! name, SQLite takes the table, and the query fails.

use crate::language::quote::literal;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError};

/// A column of a table.
pub struct Column {
    pub name: String,
    /// An INSERT can give its value.
    pub is_plain: bool,
    /// It is computed when it is read, and not stored.
    pub is_computed: bool,
    /// Its position in the primary key, counted from 1. 0: it does not belong to the key.
    pub key: i64,
}

/// The columns of a table in their order. None if there is no such table.
pub fn columns(connection: &Connection, table: &str) -> Result<Vec<Column>, SqliteError> {
    columns_in(connection, "main", table)
}

/// The same in the schema `main` or `temp`.
pub fn columns_in(
    connection: &Connection,
    schema: &str,
    table: &str,
) -> Result<Vec<Column>, SqliteError> {
    ask(connection, &format!("{schema}.table_xinfo"), table, |row| {
        let hidden = row.column_integer(6);
        Column {
            name: row.column_text(1),
            is_plain: hidden == Some(0),
            is_computed: hidden == Some(2),
            key: row.column_integer(5).unwrap_or(0),
        }
    })
}

/// A name by which SQL can ask for the rowid of a table with these columns: one that they have not
/// taken. Tables WITHOUT ROWID have none in any case.
pub fn rowid_name<'a>(columns: impl Iterator<Item = &'a str> + Clone) -> Option<&'static str> {
    let is_free = |name: &&str| !columns.clone().any(|column| column.eq_ignore_ascii_case(name));
    ["rowid", "_rowid_", "oid"].into_iter().find(is_free)
}

/// False for tables WITHOUT ROWID.
pub fn has_rowids(connection: &Connection, table: &str) -> Result<bool, SqliteError> {
    // SQLite returns this for the name of a table only if it is WITHOUT ROWID. The list of all
    // tables would tell it too, but it compiles every view first, and a few views that name each
    // other twice use up all memory.
    Ok(ask(connection, "main.index_info", table, |_| ())?.is_empty())
}

/// Whether the primary key has an index. It has none if it is the rowid.
pub fn has_key_index(connection: &Connection, table: &str) -> Result<bool, SqliteError> {
    Ok(ask(connection, "main.index_list", table, |row| row.column_bytes(3) == b"pk")?
        .contains(&true))
}

/// The tables to which foreign keys of this one point.
pub fn parents(connection: &Connection, table: &str) -> Result<Vec<String>, SqliteError> {
    ask(connection, "main.foreign_key_list", table, |row| row.column_text(2))
}

/// A foreign key, as its child table declares it.
pub(crate) struct ForeignKey {
    pub columns: Vec<String>,
    /// Empty: the key refers to the primary key.
    pub parent_columns: Vec<String>,
    /// It deletes or changes its row when the parent is deleted.
    pub has_delete_action: bool,
}

/// The foreign keys from `table` to `parent`.
pub(crate) fn foreign_keys(
    connection: &Connection,
    table: &str,
    parent: &str,
) -> Result<Vec<ForeignKey>, SqliteError> {
    let parts = ask(connection, "main.foreign_key_list", table, |row| {
        let name = |at| row.column_text(at);
        let acts = !matches!(row.column_bytes(6), b"NO ACTION" | b"RESTRICT");
        let target = (row.column(4) != ValueRef::Null).then(|| name(4));
        name(2).eq_ignore_ascii_case(parent).then(|| (row.column_integer(0), name(3), target, acts))
    })?;
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    let keys = parts.chunk_by(|one, other| one.0 == other.0).map(|key| ForeignKey {
        columns: key.iter().map(|(_, column, ..)| column.clone()).collect(),
        parent_columns: key.iter().filter_map(|(_, _, target, _)| target.clone()).collect(),
        has_delete_action: key[0].3,
    });
    Ok(keys.collect())
}

/// Whether virtual tables can use this module.
pub fn is_module(connection: &Connection, name: &str) -> Result<bool, SqliteError> {
    Ok(connection.modules()?.iter().any(|module| module.eq_ignore_ascii_case(name)))
}

fn ask<T>(
    connection: &Connection,
    pragma: &str,
    table: &str,
    read: impl Fn(&PreparedStatement) -> T,
) -> Result<Vec<T>, SqliteError> {
    connection.query_rows(&format!("PRAGMA {pragma}({})", literal(table)), read)
}
