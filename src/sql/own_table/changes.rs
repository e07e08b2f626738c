//! The rows of the reserved table that hold changes: where they are, and how they are read.
//!
//! `apply::changes` writes them. Each row is a chunk (see [`ferrolite_base::command::change`]). Its
//! rowid tells the entry and the position of the chunk within it. Any thread, on a connection of
//! its own.

use crate::limits::VALUE_BYTES_MAX;
use crate::policy::authorizer::RESERVED_TABLE;
use byteorder::{ByteOrder, LE};
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError, Step, code};
use raft::Index;

/// The row that says which changes are kept.
pub const ROW_SETTING: i64 = 8;
const SETTING_BYTES: usize = 40;

/// Chunks have the rowids from here on. An entry may have `1 << CHUNK_BITS` of them. This is
/// enough for 2^49 entries.
pub const ROW_CHUNK_FIRST: i64 = 1 << 61;
/// The first rowid behind those of chunks.
pub const ROW_CHUNK_BEHIND: i64 = 1 << 62;
const CHUNK_BITS: u32 = 12;

/// A chunk ends after the change that brings it to this size.
pub const CHUNK_BYTES: usize = 64 << 10;
/// Most bytes of changes that one entry can list. A change of this size fits into one value of
/// SQLite, together with the rest of its chunk.
pub const ENTRY_BYTES_MAX: usize = VALUE_BYTES_MAX as usize - 4 * CHUNK_BYTES;

/// Which changes are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The oldest are removed when all of them together need more bytes.
    pub bytes_max: u64,
    /// They are also removed at this age, in microseconds of entry time.
    pub age_us_max: i64,
    /// What they need now.
    pub bytes: u64,
    /// All changes of the entries after this one are there.
    pub after: Index,
    /// The changes of the entries after this one must still be sent on, and stay until then.
    /// `u64::MAX`: nobody receives them. See also `changes::Delivery`.
    pub sent: Index,
}

impl Setting {
    /// The setting of a change list that begins after this entry.
    pub fn new(after: Index) -> Setting {
        Setting { bytes_max: 0, age_us_max: 0, bytes: 0, after, sent: Index(u64::MAX) }
    }

    pub fn encode(&self) -> [u8; SETTING_BYTES] {
        let mut row = [0; SETTING_BYTES];
        LE::write_u64(&mut row[..8], self.bytes_max);
        LE::write_i64(&mut row[8..16], self.age_us_max);
        LE::write_u64(&mut row[16..24], self.bytes);
        LE::write_u64(&mut row[24..32], self.after.0);
        LE::write_u64(&mut row[32..], self.sent.0);
        row
    }

    fn decode(row: &[u8]) -> Option<Setting> {
        let ([bytes_max, age_us_max, bytes, after, sent], []) = row.as_chunks() else {
            return None;
        };
        Some(Setting {
            bytes_max: u64::from_le_bytes(*bytes_max),
            age_us_max: i64::from_le_bytes(*age_us_max),
            bytes: u64::from_le_bytes(*bytes),
            after: Index(u64::from_le_bytes(*after)),
            sent: Index(u64::from_le_bytes(*sent)),
        })
    }

    /// `None`: no changes are kept.
    pub fn read(connection: &Connection) -> Result<Option<Setting>, SqliteError> {
        let sql = format!("SELECT value FROM {RESERVED_TABLE} WHERE id = {ROW_SETTING}");
        let mut row = connection.prepare_internal(&sql)?;
        match row.step()? {
            Step::Row => Setting::decode(row.column_bytes(0)).map(Some).ok_or_else(unreadable),
            Step::Done => Ok(None),
        }
    }
}

/// The rowid of a chunk.
pub fn row_of(index: Index, chunk: u32) -> i64 {
    let index = i64::try_from(index.0).expect("a log has fewer entries");
    ROW_CHUNK_FIRST + (index << CHUNK_BITS) + i64::from(chunk)
}

/// The entry of the chunk with this rowid.
pub fn index_of(row: i64) -> Index {
    Index(u64::try_from((row - ROW_CHUNK_FIRST) >> CHUNK_BITS).unwrap_or(0))
}

/// The first rowid behind all chunks of the entry.
pub fn row_behind(index: Index) -> i64 {
    row_of(index, 0) + (1 << CHUNK_BITS)
}

/// Reads chunks in order. Each call of `next` gives a rowid and a chunk.
pub struct Chunks(PreparedStatement);

impl Chunks {
    /// All chunks with rowids from `first` to before `behind`.
    pub fn between(
        connection: &Connection,
        first: i64,
        behind: i64,
    ) -> Result<Chunks, SqliteError> {
        let sql = format!(
            "SELECT id, value FROM {RESERVED_TABLE} WHERE id >= ?1 AND id < ?2 ORDER BY id"
        );
        let mut statement = connection.prepare_internal(&sql)?;
        statement.bind(1, ValueRef::Integer(first))?;
        statement.bind(2, ValueRef::Integer(behind))?;
        Ok(Chunks(statement))
    }

    /// The size of the longest chunk for a reader that begins at rowid `first`, and goes on until
    /// it has `bytes_max` from rowid `last` on. It loads no chunk.
    pub fn longest(
        connection: &Connection,
        first: i64,
        last: i64,
        bytes_max: usize,
    ) -> Result<usize, SqliteError> {
        let sql = format!(
            "SELECT id, length(value) FROM {RESERVED_TABLE} WHERE id >= {first} \
             AND id < {ROW_CHUNK_BEHIND} ORDER BY id"
        );
        let mut statement = connection.prepare_internal(&sql)?;
        let (mut longest, mut bytes) = (0, 0);
        while statement.step()? == Step::Row {
            let length = statement.column_integer(1).unwrap_or(0) as usize;
            longest = longest.max(length);
            if bytes >= bytes_max {
                break;
            }
            bytes += if statement.column_integer(0) >= Some(last) { length } else { 0 };
        }
        Ok(longest)
    }

    pub fn next(&mut self) -> Result<Option<(i64, &[u8])>, SqliteError> {
        match self.0.step()? {
            Step::Row => Ok(Some((self.0.column_integer(0).unwrap_or(0), self.0.column_bytes(1)))),
            Step::Done => Ok(None),
        }
    }
}

/// The error for rows that this program has not written.
pub fn unreadable() -> SqliteError {
    SqliteError { code: code::SQLITE_CORRUPT, text: "the list of changes is damaged".to_owned() }
}
