//! The log indexes that a recovery or a restore has skipped. Writes of another history had them, so
//! this database lacks those writes, although its applied index is higher.
//!
//! The row lists the first index of each range and the index after its last (u64 each), oldest
//! first. It is written before a new history has a second replica, and snapshots take it to the
//! others.

use crate::Writer;
use crate::fatal::Fatal;
use crate::own_table;
use ferrolite_sqlite::Connection;
use raft::Index;
use std::ops::Range;

const ROW: i64 = 20;
const RANGES_MAX: usize = 64;

pub(crate) fn read(connection: &Connection) -> Result<Vec<Range<Index>>, Fatal> {
    let bytes = own_table::read_row(connection, ROW, "reading the lost indexes")?;
    let (numbers, _) = bytes.as_deref().unwrap_or_default().as_chunks();
    let index = |bytes| Index(u64::from_le_bytes(bytes));
    Ok(numbers.as_chunks().0.iter().map(|[start, end]| index(*start)..index(*end)).collect())
}

/// Adds ranges, inside the open transaction.
pub(crate) fn add(connection: &Connection, more: &[Range<Index>]) -> Result<(), Fatal> {
    if more.is_empty() {
        return Ok(());
    }
    let ranges = [&read(connection)?, more].concat();
    let newest = &ranges[ranges.len().saturating_sub(RANGES_MAX)..];
    let numbers = newest.iter().flat_map(|range| [range.start.0, range.end.0]);
    let bytes: Vec<u8> = numbers.flat_map(u64::to_le_bytes).collect();
    let mut put = own_table::prepare_put(connection)?;
    own_table::write_row(&mut put, ROW, &bytes, "recording the lost indexes")
}

impl Writer {
    /// The indexes of writes that were lost in a recovery or a restore.
    pub fn lost_indexes(&self) -> Result<Vec<Range<Index>>, Fatal> {
        read(self.connection())
    }
}
