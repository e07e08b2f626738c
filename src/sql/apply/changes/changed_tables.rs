//! Looks up for `changes` what SQLite's row hook cannot know: the columns of tables, the rows of
//! tables that were made from a query, and whether the changes of a failed statement remain.
//!
//! Applier thread only, between statements.

use crate::fatal::Fatal;
use crate::language::quote::identifier;
use crate::limits::COLUMNS_MAX;
use crate::own_table;
use crate::own_table::changes::CHUNK_BYTES;
use crate::policy::captured_rows::Captured;
use crate::table_info;
use ferrolite_base::command::change::{
    Change, ChangedColumn, ChangedTable, Changes, EncodeRow, RowState, encode_row, encode_schema,
    encode_table,
};
use ferrolite_base::command::{DecodeError, Value};
use ferrolite_sqlite::{Connection, Step};
use std::collections::HashMap;
use std::collections::hash_map::Entry;

const DOING: &str = "looking up what has changed";
/// The longest description of a table. Each chunk has a copy, which must leave space for rows.
const TABLE_BYTES_MAX: usize = CHUNK_BYTES / 2;

/// The tables that were described since the schema last changed, as records.
#[derive(Default)]
pub struct ChangedTables(HashMap<String, Vec<u8>>);

impl ChangedTables {
    /// The schema has changed, or a change of it was undone.
    pub fn forget(&mut self) {
        self.0.clear();
    }

    /// The captured rows with the descriptions of their tables: `bytes_max` at most. Also gives the
    /// tables whose rows are missing because of that, or because their descriptions are too long.
    pub fn describe(
        &mut self,
        connection: &Connection,
        captured: &Captured,
        bytes_max: usize,
    ) -> Result<(Vec<u8>, Vec<String>), Fatal> {
        let mut records = Vec::with_capacity(captured.rows.len() + 128);
        let mut without_capacity = Vec::new();
        for (number, run) in captured.runs.iter().enumerate() {
            let end = captured.runs.get(number + 1).map_or(captured.rows.len(), |next| next.start);
            let table = match self.0.entry(run.table.clone()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    let mut record = Vec::new();
                    encode_table(&mut record, &read_table(connection, &run.table)?);
                    unknown.insert(record)
                }
            };
            let rows = &captured.rows[run.start..end];
            let has_capacity = records.len() + table.len() + rows.len() <= bytes_max;
            if has_capacity && table.len() <= TABLE_BYTES_MAX {
                records.extend_from_slice(table);
                records.extend_from_slice(rows);
            } else if !without_capacity.contains(&run.table) {
                without_capacity.push(run.table.clone());
            }
        }
        Ok((records, without_capacity))
    }
}

fn read_table(connection: &Connection, name: &str) -> Result<ChangedTable, Fatal> {
    let failed = |error| Fatal::sqlite(DOING, &error);
    let columns = table_info::columns(connection, name).map_err(failed)?;
    let columns = columns
        .into_iter()
        .map(|column| ChangedColumn { name: column.name, is_computed: column.is_computed });
    Ok(ChangedTable {
        name: name.to_owned(),
        has_rowids: table_info::has_rowids(connection, name).map_err(failed)?,
        columns: columns.collect(),
    })
}

/// Adds a statement that has changed the schema: its first `bytes_max` bytes, if it is longer.
pub fn encode_statement(records: &mut Vec<u8>, sql: &str, bytes_max: usize) {
    encode_schema(records, &sql[..sql.floor_char_boundary(bytes_max)]);
}

/// Adds the newest table, which was made from a query, with its rows. If these need more than
/// `bytes_max`, only the table itself is added, and its name is returned.
pub fn encode_copied(
    connection: &Connection,
    records: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<Option<String>, Fatal> {
    let failed = |error| Fatal::sqlite(DOING, &error);
    let newest =
        "SELECT name, sql FROM sqlite_schema WHERE type = 'table' ORDER BY rowid DESC LIMIT 1";
    let mut newest = own_table::prepare(connection, newest)?;
    if newest.step().map_err(failed)? != Step::Row {
        return Ok(None);
    }
    let text = |column| newest.column_text(column);
    let name = text(0);
    let sql = text(1);
    drop(newest);
    encode_statement(records, &sql, bytes_max);
    let start = records.len();
    let table = read_table(connection, &name)?;
    encode_table(records, &table);
    // The query below has one column more than the table.
    let is_narrow = table.columns.len() < COLUMNS_MAX as usize;
    if records.len() - start > TABLE_BYTES_MAX || !is_narrow {
        records.truncate(start);
        return Ok(Some(name));
    }
    let rowid = rowid_name(&table).unwrap_or("NULL");
    let rows = format!("SELECT {rowid}, * FROM main.{}", identifier(&name));
    let mut rows = own_table::prepare(connection, &rows)?;
    let mut number = 0;
    while rows.step().map_err(failed)? == Step::Row {
        number += 1;
        // The rows of such a table are numbered from 1.
        let rowid = rows.column_integer(0).unwrap_or(number);
        let value = |column| rows.column(column + 1);
        let row = EncodeRow { rowid, columns: table.columns.len(), value: &value };
        let capacity = bytes_max.saturating_sub(records.len() - start);
        if !encode_row(records, None, Some(&row), capacity) {
            records.truncate(start);
            return Ok(Some(name));
        }
    }
    if number == 0 {
        // A description without a row is not written. After a crash nobody would know of it.
        records.truncate(start);
    }
    Ok(None)
}

/// A name by which SQL can ask for the rowid.
fn rowid_name(table: &ChangedTable) -> Option<&'static str> {
    let name = table_info::rowid_name(table.columns.iter().map(|column| column.name.as_str()));
    name.filter(|_| table.has_rowids)
}

/// Whether the changes of a statement that has failed are in force. Usually SQLite has undone them.
/// With `OR FAIL` and `RAISE(FAIL)` they remain, and SQLite does not say so. All changes of a
/// statement have the same fate, so one row tells it: one that was altered as a whole.
pub fn are_in_force(connection: &Connection, records: &[u8]) -> Result<bool, Fatal> {
    let damaged = |error: DecodeError| Fatal::damaged(&error.to_string());
    let changes: Vec<Change> = Changes::new(records).collect::<Result<_, _>>().map_err(damaged)?;
    // Each row before and after the statement. It may have changed several times.
    let mut rows: Vec<(RowKey, Option<&RowState>, Option<&RowState>)> = Vec::new();
    let mut positions = HashMap::new();
    for change in &changes {
        let Change::Row(row) = change else { continue };
        let steps = [(row.before.as_ref(), None), (row.after.as_ref(), row.after.as_ref())];
        for (state, after) in steps {
            let Some(state) = state else { continue };
            let key = RowKey::new(connection, &row.table, state)?;
            let position = *positions.entry(format!("{key:?}")).or_insert_with(|| {
                rows.push((key, row.before.as_ref().filter(|_| after.is_none()), None));
                rows.len() - 1
            });
            rows[position].2 = after;
        }
    }
    for (key, before, after) in &rows {
        let stored = |state: &RowState| key.stored(&state.values);
        let before = before.map(stored);
        let after = after.map(stored);
        if before != after {
            let now = key.find(connection)?;
            if now == after || now == before {
                return Ok(now == after);
            }
        }
    }
    Ok(false)
}

/// Finds one row of a table.
#[derive(Debug)]
struct RowKey {
    table: String,
    /// Column names and values.
    parts: Vec<(String, Value)>,
    /// The stored columns: position and name.
    columns: Vec<(usize, String)>,
}

impl RowKey {
    fn new(connection: &Connection, table: &ChangedTable, row: &RowState) -> Result<RowKey, Fatal> {
        let mut columns: Vec<(usize, String)> = Vec::new();
        for (position, column) in table.columns.iter().enumerate() {
            if !column.is_computed {
                columns.push((position, column.name.clone()));
            }
        }
        let value =
            |(position, name): &(usize, String)| (name.clone(), row.values[*position].clone());
        let parts = match rowid_name(table) {
            Some(rowid) => vec![(rowid.to_owned(), Value::Integer(row.rowid))],
            None if table.has_rowids => columns.iter().map(value).collect(),
            None => {
                let all = table_info::columns(connection, &table.name)
                    .map_err(|error| Fatal::sqlite(DOING, &error))?;
                let is_key = |name: &String| all.iter().any(|c| c.key > 0 && c.name == *name);
                columns.iter().filter(|(_, name)| is_key(name)).map(value).collect()
            }
        };
        Ok(RowKey { table: table.name.clone(), parts, columns })
    }

    fn stored(&self, values: &[Value]) -> Vec<Value> {
        self.columns.iter().map(|(position, _)| values[*position].clone()).collect()
    }

    /// The values of the row as it is now.
    fn find(&self, connection: &Connection) -> Result<Option<Vec<Value>>, Fatal> {
        let failed = |error| Fatal::sqlite(DOING, &error);
        let names: Vec<String> = self.columns.iter().map(|(_, name)| identifier(name)).collect();
        let key: Vec<String> = self.parts.iter().map(|(name, _)| identifier(name)).collect();
        // A comparison of rows, because SQLite limits the depth of a chain of AND.
        let sql = format!(
            "SELECT {} FROM main.{} WHERE ({}) IS ({}) LIMIT 1",
            names.join(", "),
            identifier(&self.table),
            key.join(", "),
            vec!["?"; key.len()].join(", ")
        );
        let mut row = own_table::prepare(connection, &sql)?;
        for (number, (_, value)) in self.parts.iter().enumerate() {
            row.bind(number + 1, value.as_ref()).map_err(failed)?;
        }
        match row.step().map_err(failed)? {
            Step::Row => Ok(Some((0..names.len()).map(|at| row.column(at).to_owned()).collect())),
            Step::Done => Ok(None),
        }
    }
}
