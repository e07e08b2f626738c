//! Rows 256 to 511 of the reserved table: for each table in which rowids were reserved, the largest
//! of them (feature level 4). A table is in the row that the CRC-32C of its name selects.
//!
//! A row is a list of: mark i64, length of the name u32, name (little-endian, UTF-8).
//!
//! Other inserts get rowids above the mark, even if the table is emptied. A table keeps its mark
//! when it is renamed. It loses it when it is dropped, when a database file is loaded, and from
//! level 8 on when a client resets its counter in `sqlite_sequence`.

use crate::fatal::Fatal;
use crate::own_table;
use crate::policy::authorizer::RESERVED_TABLE;
use ferrolite_base::command::DecodeError;
use ferrolite_sqlite::{Connection, PreparedStatement, Step};
use std::collections::BTreeMap;

const ROW_FIRST: i64 = 256;

/// The high-water marks of all tables, by their rows.
#[derive(Default)]
pub(crate) struct HighWaterMarks(BTreeMap<u8, Vec<(String, i64)>>);

fn row_of(table: &str) -> u8 {
    crc32c::crc32c(table.as_bytes()) as u8
}

fn decode(bytes: &[u8]) -> Result<Vec<(String, i64)>, DecodeError> {
    let mut input = raft::bytes::Reader::<DecodeError>::new(bytes);
    let mut marks = Vec::new();
    while input.end().is_err() {
        let mark = input.i64()?;
        marks.push((input.text()?, mark));
    }
    Ok(marks)
}

impl HighWaterMarks {
    pub fn prepare_read(connection: &Connection) -> Result<PreparedStatement, Fatal> {
        let sql = format!(
            "SELECT id, value FROM {RESERVED_TABLE} WHERE id BETWEEN {ROW_FIRST} AND {ROW_FIRST} + 255"
        );
        own_table::prepare(connection, &sql)
    }

    pub fn read(rows: &mut PreparedStatement) -> Result<HighWaterMarks, Fatal> {
        let mut read = || {
            let mut marks = HighWaterMarks::default();
            while rows.step().map_err(|error| Fatal::sqlite("reading marks", &error))? == Step::Row
            {
                let row = (rows.column_integer(0).unwrap_or(ROW_FIRST) - ROW_FIRST) as u8;
                let unreadable = |_| Fatal::new("the marks of reserved rowids cannot be read");
                marks.0.insert(row, decode(rows.column_bytes(1)).map_err(unreadable)?);
            }
            marks.0.retain(|_, tables| !tables.is_empty());
            Ok(marks)
        };
        let marks = read();
        rows.reset();
        marks
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn tables(&self) -> impl Iterator<Item = &str> {
        self.0.values().flatten().map(|(name, _)| name.as_str())
    }

    pub fn get(&self, table: &str) -> Option<i64> {
        self.0.get(&row_of(table))?.iter().find(|(name, _)| name == table).map(|(_, mark)| *mark)
    }

    /// Sets or removes a mark, also in the open transaction. `put`: [`own_table::prepare_put`].
    pub fn set(
        &mut self,
        put: &mut PreparedStatement,
        table: &str,
        mark: Option<i64>,
    ) -> Result<(), Fatal> {
        let row = row_of(table);
        let mut tables = self.0.remove(&row).unwrap_or_default();
        tables.retain(|(name, _)| name != table);
        tables.extend(mark.map(|mark| (table.to_owned(), mark)));
        let mut bytes = Vec::new();
        for (name, mark) in &tables {
            bytes.extend_from_slice(&mark.to_le_bytes());
            bytes.extend_from_slice(&(name.len() as u32).to_le_bytes());
            bytes.extend_from_slice(name.as_bytes());
        }
        if !tables.is_empty() {
            self.0.insert(row, tables);
        }
        let id = ROW_FIRST + i64::from(row);
        own_table::write_row(put, id, &bytes, "writing the mark of reserved rowids")
    }
}
