//! What the entries of the log have changed, row by row: as plain data, and as bytes. Pure
//! functions.
//!
//! The bytes form chunks, each of which can be read alone. A chunk holds changes of one entry.
//! Layout, integers little-endian:
//! - version u8, number of the first change within its entry u32, time of the entry i64, then
//!   records to the end
//! - record: length u32, tag u8, and by tag:
//! - table (1): what the rows after it belong to: has rowids u8, name, number of columns u32, each:
//!   is computed u8, name
//! - row (2): 1 if there is a state before, plus 2 if there is one after u8; each state: rowid i64,
//!   number of values u32, each: kind u8, value
//! - schema (3): SQL; unlisted (4): name of a table; replaced (5): nothing
//!
//! Names, SQL and values are encoded as in log entries.

use super::bytes::{Input, decode_value, encode_bytes, encode_length, encode_value, kind_of};
use super::{DecodeError, Value, ValueRef};
use byteorder::{ByteOrder, LE};
use std::sync::Arc;

const VERSION: u8 = 1;
const TAG_TABLE: u8 = 1;
const TAG_ROW: u8 = 2;
const TAG_SCHEMA: u8 = 3;
const TAG_UNLISTED: u8 = 4;
const TAG_REPLACED: u8 = 5;

const HAS_BEFORE: u8 = 1;
const HAS_AFTER: u8 = 2;

const LENGTH_BYTES: usize = 4;
/// Bytes before the records of a chunk.
pub const CHUNK_HEAD_BYTES: usize = 13;

/// One change of the database.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    Row(RowChange),
    /// This statement has changed the schema. `VACUUM` may have renumbered the rows of tables
    /// without an INTEGER PRIMARY KEY.
    Schema(String),
    /// Rows of this table have changed, but they are not listed: they belong to a virtual table, or
    /// there were too many. All of the table must be read again.
    Unlisted(String),
    /// Another database has replaced this one.
    Replaced,
}

impl Change {
    /// The table that has changed, if it is one.
    pub fn table(&self) -> Option<&str> {
        match self {
            Change::Row(row) => Some(&row.table.name),
            Change::Unlisted(table) => Some(table),
            Change::Schema(_) | Change::Replaced => None,
        }
    }
}

/// An insert (only `after`), a delete (only `before`) or an update of a row.
#[derive(Clone, Debug, PartialEq)]
pub struct RowChange {
    pub table: Arc<ChangedTable>,
    pub before: Option<RowState>,
    pub after: Option<RowState>,
}

/// A table as it was at the time of the change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedTable {
    pub name: String,
    /// False for tables WITHOUT ROWID.
    pub has_rowids: bool,
    pub columns: Vec<ChangedColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedColumn {
    pub name: String,
    /// It is a generated column that is not stored. Its values are missing: they are NULL.
    pub is_computed: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct RowState {
    /// Meaningless if the table has no rowids.
    pub rowid: i64,
    /// One for each column of the table.
    pub values: Vec<Value>,
}

/// Adds a record. `write` adds its content.
fn record(out: &mut Vec<u8>, tag: u8, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    out.push(tag);
    write(out);
    let length = u32::try_from(out.len() - start - LENGTH_BYTES)
        .expect("a change is shorter than the largest entry");
    LE::write_u32(&mut out[start..start + LENGTH_BYTES], length);
}

/// Adds the record of a table. The rows after it belong to that table.
pub fn encode_table(out: &mut Vec<u8>, table: &ChangedTable) {
    record(out, TAG_TABLE, |out| {
        out.push(u8::from(table.has_rowids));
        encode_bytes(out, table.name.as_bytes());
        encode_length(out, table.columns.len());
        for column in &table.columns {
            out.push(u8::from(column.is_computed));
            encode_bytes(out, column.name.as_bytes());
        }
    });
}

/// Where the values of a row come from when it is encoded.
pub struct EncodeRow<'a, 'v> {
    pub rowid: i64,
    pub columns: usize,
    pub value: &'a dyn Fn(usize) -> ValueRef<'v>,
}

/// Adds the record of a row, if it needs at most `bytes_max` bytes. Otherwise returns false and
/// adds nothing.
pub fn encode_row<'v>(
    out: &mut Vec<u8>,
    before: Option<&EncodeRow<'_, 'v>>,
    after: Option<&EncodeRow<'_, 'v>>,
    bytes_max: usize,
) -> bool {
    const VALUE_HEAD_BYTES: usize = 5;
    const NUMBER_BYTES: usize = 9;
    let start = out.len();
    let mut fits = true;
    record(out, TAG_ROW, |out| {
        let before_flag = if before.is_some() { HAS_BEFORE } else { 0 };
        let after_flag = if after.is_some() { HAS_AFTER } else { 0 };
        out.push(before_flag | after_flag);
        for row in [before, after].into_iter().flatten() {
            out.extend_from_slice(&row.rowid.to_le_bytes());
            encode_length(out, row.columns);
            for column in 0..row.columns {
                let value = (row.value)(column);
                let bytes = match value {
                    ValueRef::Text(bytes) | ValueRef::Blob(bytes) => VALUE_HEAD_BYTES + bytes.len(),
                    _ => NUMBER_BYTES,
                };
                // Before it is copied, because it may be very large.
                fits = fits && out.len() - start + bytes <= bytes_max;
                if !fits {
                    return;
                }
                out.push(kind_of(value));
                encode_value(out, value);
            }
        }
    });
    if !fits {
        out.truncate(start);
    }
    fits
}

pub fn encode_schema(out: &mut Vec<u8>, sql: &str) {
    record(out, TAG_SCHEMA, |out| encode_bytes(out, sql.as_bytes()));
}

pub fn encode_unlisted(out: &mut Vec<u8>, table: &str) {
    record(out, TAG_UNLISTED, |out| encode_bytes(out, table.as_bytes()));
}

pub fn encode_replaced(out: &mut Vec<u8>) {
    record(out, TAG_REPLACED, |_| {});
}

/// A record as bytes, with its length.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a>(pub &'a [u8]);

impl Record<'_> {
    /// It describes a table, and is no change.
    pub fn is_table(&self) -> bool {
        self.0.get(LENGTH_BYTES) == Some(&TAG_TABLE)
    }
}

/// Takes the first record from the bytes.
pub fn split_record<'a>(bytes: &mut &'a [u8]) -> Option<Record<'a>> {
    let (length, _) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
    let length = LENGTH_BYTES + u32::from_le_bytes(*length) as usize;
    let (record, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(Record(record))
}

/// The beginning of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkHead {
    /// The number of the first change, counted from 0 within the entry.
    pub first: u32,
    /// Microseconds since the Unix epoch.
    pub time_us: i64,
}

impl ChunkHead {
    pub fn encode(&self) -> [u8; CHUNK_HEAD_BYTES] {
        let mut head = [0; CHUNK_HEAD_BYTES];
        head[0] = VERSION;
        LE::write_u32(&mut head[1..5], self.first);
        LE::write_i64(&mut head[5..], self.time_us);
        head
    }

    /// Gives the records, too.
    ///
    /// # Errors
    /// The bytes are too short, or of an unknown version.
    pub fn decode(chunk: &[u8]) -> Result<(ChunkHead, &[u8]), DecodeError> {
        let mut input = Input::new(chunk);
        let version = input.u8()?;
        if version != VERSION {
            return Err(DecodeError::Version(version));
        }
        let head = ChunkHead { first: input.u32()?, time_us: input.i64()? };
        Ok((head, input.rest()))
    }
}

/// Decodes records one after the other.
pub struct Changes<'a> {
    records: &'a [u8],
    table: Option<Arc<ChangedTable>>,
}

impl<'a> Changes<'a> {
    pub fn new(records: &'a [u8]) -> Changes<'a> {
        Changes { records, table: None }
    }

    fn decode(&mut self, record: &[u8]) -> Result<Option<Change>, DecodeError> {
        let mut input = Input::new(&record[LENGTH_BYTES..]);
        let change = match input.u8()? {
            TAG_TABLE => {
                self.table = Some(Arc::new(decode_table(&mut input)?));
                None
            }
            TAG_ROW => {
                let table = self.table.clone().ok_or(DecodeError::Tag(TAG_ROW))?;
                let flags = input.u8()?;
                if flags == 0 || flags & !(HAS_BEFORE | HAS_AFTER) != 0 {
                    return Err(DecodeError::Tag(flags));
                }
                let mut state = |flag| {
                    (flags & flag != 0).then(|| decode_state(&mut input, &table)).transpose()
                };
                let before = state(HAS_BEFORE)?;
                let after = state(HAS_AFTER)?;
                Some(Change::Row(RowChange { table, before, after }))
            }
            TAG_SCHEMA => Some(Change::Schema(input.text()?)),
            TAG_UNLISTED => Some(Change::Unlisted(input.text()?)),
            TAG_REPLACED => Some(Change::Replaced),
            tag => return Err(DecodeError::Tag(tag)),
        };
        input.end()?;
        Ok(change)
    }
}

impl Iterator for Changes<'_> {
    type Item = Result<Change, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.records.is_empty() {
            let Some(Record(record)) = split_record(&mut self.records) else {
                self.records = &[];
                return Some(Err(DecodeError::Truncated));
            };
            match self.decode(record) {
                Ok(None) => {}
                Ok(Some(change)) => return Some(Ok(change)),
                Err(error) => {
                    self.records = &[];
                    return Some(Err(error));
                }
            }
        }
        None
    }
}

fn decode_table(input: &mut Input<'_>) -> Result<ChangedTable, DecodeError> {
    const COLUMN_BYTES_MIN: usize = 5;
    let has_rowids = input.u8()? != 0;
    let name = input.text()?;
    let count = input.count(COLUMN_BYTES_MIN)?;
    let mut columns = Vec::with_capacity(count);
    for _ in 0..count {
        let is_computed = input.u8()? != 0;
        columns.push(ChangedColumn { is_computed, name: input.text()? });
    }
    Ok(ChangedTable { name, has_rowids, columns })
}

fn decode_state(input: &mut Input<'_>, table: &ChangedTable) -> Result<RowState, DecodeError> {
    let rowid = input.i64()?;
    let count = input.count(1)?;
    if count != table.columns.len() {
        return Err(DecodeError::Length(count));
    }
    let mut values = Vec::with_capacity(count);
    for _ in 0..count {
        let kind = input.u8()?;
        values.push(decode_value(input, kind)?);
    }
    Ok(RowState { rowid, values })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> (Vec<u8>, Vec<Change>) {
        let column = |name: &str, is_computed| ChangedColumn { name: name.into(), is_computed };
        let columns = vec![column("a", false), column("größe", true)];
        let table = ChangedTable { name: "t".into(), has_rowids: true, columns };
        let first = [Value::Integer(-7), Value::Null];
        let second = [Value::Text(b"x\0y".to_vec()), Value::Blob(vec![0xff])];
        let mut out = Vec::new();
        encode_schema(&mut out, "CREATE TABLE t(a)");
        encode_table(&mut out, &table);
        let (one, two) = (|i: usize| first[i].as_ref(), |i: usize| second[i].as_ref());
        let before = EncodeRow { rowid: 1, columns: 2, value: &one };
        let after = EncodeRow { rowid: i64::MIN, columns: 2, value: &two };
        assert!(encode_row(&mut out, Some(&before), Some(&after), 1 << 20));
        assert!(encode_row(&mut out, None, Some(&after), 1 << 20));
        let length = out.len();
        assert!(!encode_row(&mut out, Some(&before), Some(&after), 30), "it is too long");
        assert_eq!(out.len(), length);
        encode_unlisted(&mut out, "ft");
        encode_replaced(&mut out);
        let table = Arc::new(table);
        let before = Some(RowState { rowid: 1, values: first.to_vec() });
        let after = Some(RowState { rowid: i64::MIN, values: second.to_vec() });
        let changes = vec![
            Change::Schema("CREATE TABLE t(a)".into()),
            Change::Row(RowChange { table: Arc::clone(&table), before, after: after.clone() }),
            Change::Row(RowChange { table, before: None, after }),
            Change::Unlisted("ft".into()),
            Change::Replaced,
        ];
        (out, changes)
    }

    #[test]
    fn every_change_is_decoded_to_the_same_change() {
        let (bytes, expected) = sample();
        let changes: Result<Vec<_>, _> = Changes::new(&bytes).collect();
        assert_eq!(changes, Ok(expected));
        let head = ChunkHead { first: 9, time_us: -3 };
        let chunk = [&head.encode()[..], &bytes].concat();
        assert_eq!(ChunkHead::decode(&chunk), Ok((head, &bytes[..])));
    }

    #[test]
    fn damaged_bytes_never_panic() {
        let (bytes, _) = sample();
        for at in 0..bytes.len() {
            assert!(Changes::new(&bytes[..at]).count() <= 5);
            for flip in [0x01, 0x10, 0x80, 0xff] {
                let mut damaged = bytes.clone();
                damaged[at] ^= flip;
                assert!(Changes::new(&damaged).count() < 64);
            }
        }
    }
}
