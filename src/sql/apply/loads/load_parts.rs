//! Collects the parts of a load: a database file or SQL that arrives in several log entries.
//! `entry` stores each part as a row of our reserved table, until a last entry commits the load.
//!
//! Applier thread only. There is one load at a time. The first part of another load replaces all
//! parts before it. If a load has not continued for long, the next entry removes its parts. Both
//! depend only on the log.
//!
//! Rows: [`ROW_LOAD`] names the load and tells how far it has come (load u128, parts u32, bytes
//! u64, entry time of the last part i64, integers little-endian). Part number `n` is the row
//! [`ROW_PART_FIRST`] `+ n`.

use crate::apply::observers::observer::{EntryEnd, Observer};
use crate::fatal::Fatal;
use crate::own_table;
use crate::own_table::changes::ROW_CHUNK_BEHIND;
use crate::policy::authorizer::RESERVED_TABLE;
use crate::read::pool::Readers;
use byteorder::{ByteOrder, LE};
use ferrolite_base::command::{LoadChunk, LoadCommit};
use ferrolite_sqlite::{Connection, PreparedStatement, Step};
use raft::bytes::Reader;

const ROW_LOAD: i64 = 6;
const ROW_LOAD_BYTES: usize = 36;
/// Rowids from here on belong to parts. All other rows are below.
pub const ROW_PART_FIRST: i64 = ROW_CHUNK_BEHIND;
/// Entry time, microseconds: a load is abandoned ten minutes after its last part.
pub const LOAD_KEPT_US: i64 = 10 * 60 * 1_000_000;

pub const TEXT_GIVEN_UP: &str = "another load has begun meanwhile, or this one took too long: it was given up and has changed nothing";
pub const TEXT_DAMAGED: &str =
    "the file did not arrive as it was sent, and has changed nothing: try again";

/// A load of which there are parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PendingLoad {
    load: u128,
    chunks: u32,
    bytes: u64,
    /// Entry time of the last part.
    time_us: i64,
}

/// The received parts of a load. Its statements change the connection's counters.
pub struct LoadParts {
    put: PreparedStatement,
    delete_parts: PreparedStatement,
    delete_load: PreparedStatement,
    pending: Option<PendingLoad>,
    /// The open transaction has changed the rows.
    is_changed: bool,
    /// All parts of this load have arrived, but they are not what was sent.
    pub damaged: Option<u128>,
}

impl LoadParts {
    pub fn open(connection: &Connection) -> Result<LoadParts, Fatal> {
        let prepare = |sql: String| own_table::prepare(connection, &sql);
        Ok(LoadParts {
            put: own_table::prepare_put(connection)?,
            delete_parts: prepare(format!(
                "DELETE FROM {RESERVED_TABLE} WHERE id >= {ROW_PART_FIRST}"
            ))?,
            delete_load: prepare(format!("DELETE FROM {RESERVED_TABLE} WHERE id = {ROW_LOAD}"))?,
            pending: read(connection)?,
            is_changed: false,
            damaged: None,
        })
    }

    /// Keeps a part inside the open transaction if it is the next one of its load. Otherwise gives
    /// the text for the client.
    pub fn add(&mut self, chunk: &LoadChunk, time_us: i64) -> Result<Option<&'static str>, Fatal> {
        const DOING: &str = "keeping a part of a load";
        let before = match self.pending {
            Some(before) if before.load == chunk.load && before.chunks == chunk.number => before,
            _ if chunk.number == 0 => {
                self.forget()?;
                PendingLoad { load: chunk.load, chunks: 0, bytes: 0, time_us }
            }
            _ => return Ok(Some(TEXT_GIVEN_UP)),
        };
        let now = PendingLoad {
            chunks: before
                .chunks
                .checked_add(1)
                .expect("a file has fewer parts: SQLite's has 2^32 pages"),
            bytes: before.bytes + chunk.bytes.len() as u64,
            time_us,
            ..before
        };
        self.is_changed = true;
        let row = ROW_PART_FIRST + i64::from(chunk.number);
        own_table::write_row(&mut self.put, row, &chunk.bytes, DOING)?;
        own_table::write_row(&mut self.put, ROW_LOAD, &now.encode(), DOING)?;
        self.pending = Some(now);
        Ok(None)
    }

    /// Whether exactly these parts have arrived.
    pub fn has(&self, commit: &LoadCommit) -> bool {
        self.pending.is_some_and(|load| {
            (load.load, load.chunks, load.bytes) == (commit.load, commit.chunks, commit.bytes)
        })
    }

    /// Ends a load that does not exchange the database: removes its parts inside the open
    /// transaction and gives the text for the client.
    ///
    /// # Errors
    /// The commit should have exchanged the database. The code that applies entries must call
    /// [`crate::Writer::take_load`] first.
    pub fn refuse(&mut self, commit: &LoadCommit) -> Result<&'static str, Fatal> {
        if !self.has(commit) {
            return Ok(TEXT_GIVEN_UP);
        }
        if self.damaged.take() != Some(commit.load) {
            return Err(Fatal::new(
                "the entry exchanges the database, which cannot be done inside of a batch",
            ));
        }
        self.forget()?;
        Ok(TEXT_DAMAGED)
    }

    /// Removes the parts of this load inside the open transaction, because they are not needed.
    pub fn forget_load(&mut self, load: u128) -> Result<(), Fatal> {
        match self.pending {
            Some(pending) if pending.load == load => self.forget(),
            _ => Ok(()),
        }
    }

    fn forget(&mut self) -> Result<(), Fatal> {
        const DOING: &str = "deleting the parts of a load";
        if self.pending.take().is_some() {
            self.is_changed = true;
            own_table::run_with(&mut self.delete_parts, &[], DOING)?;
            own_table::run_with(&mut self.delete_load, &[], DOING)?;
        }
        Ok(())
    }
}

impl Observer for LoadParts {
    /// Removes the parts of a load that has not continued for long.
    fn entry_ended(&mut self, _: &Connection, entry: &EntryEnd<'_>) -> Result<(), Fatal> {
        match self.pending {
            Some(load) if load.is_abandoned_at(entry.time_us) => self.forget(),
            _ => Ok(()),
        }
    }

    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.is_changed = false;
        Ok(())
    }

    fn rolled_back(&mut self, connection: &Connection) -> Result<(), Fatal> {
        if std::mem::take(&mut self.is_changed) {
            self.pending = read(connection)?;
        }
        Ok(())
    }
}

/// Whether an entry of this time would remove the parts of an abandoned load.
pub fn has_abandoned_load(readers: &Readers, time_us: i64) -> bool {
    let pending = readers.ask(|connection| Ok(read(connection)));
    matches!(pending, Ok(Ok(Some(load))) if load.is_abandoned_at(time_us))
}

/// Gives all parts in order to `take`.
pub fn for_each(
    connection: &Connection,
    mut take: impl FnMut(&[u8]) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    let sql =
        format!("SELECT value FROM {RESERVED_TABLE} WHERE id >= {ROW_PART_FIRST} ORDER BY id");
    let mut rows = own_table::prepare(connection, &sql)?;
    while rows.step().map_err(|error| Fatal::sqlite("reading the parts of a load", &error))?
        == Step::Row
    {
        take(rows.column_bytes(0))?;
    }
    Ok(())
}

/// The part with this number.
pub fn part(connection: &Connection, number: u32) -> Result<Option<Vec<u8>>, Fatal> {
    let row = ROW_PART_FIRST + i64::from(number);
    own_table::read_row(connection, row, "reading a part of a load")
}

/// Removes the parts before this one inside the open transaction.
pub fn remove_before(connection: &Connection, number: u32) -> Result<(), Fatal> {
    let end = ROW_PART_FIRST + i64::from(number);
    let sql = format!("DELETE FROM {RESERVED_TABLE} WHERE id >= {ROW_PART_FIRST} AND id < {end}");
    connection.execute(&sql).map_err(|error| Fatal::sqlite("removing parts of a load", &error))
}

fn read(connection: &Connection) -> Result<Option<PendingLoad>, Fatal> {
    let Some(row) = own_table::read_row(connection, ROW_LOAD, "looking for a load")? else {
        return Ok(None);
    };
    PendingLoad::decode(&row)
        .map(Some)
        .ok_or_else(|| Fatal::new("the row of the load under way cannot be read"))
}

impl PendingLoad {
    fn is_abandoned_at(self, time_us: i64) -> bool {
        time_us.abs_diff(self.time_us) > LOAD_KEPT_US.unsigned_abs()
    }

    fn encode(&self) -> [u8; ROW_LOAD_BYTES] {
        let mut row = [0; ROW_LOAD_BYTES];
        LE::write_u128(&mut row[..16], self.load);
        LE::write_u32(&mut row[16..20], self.chunks);
        LE::write_u64(&mut row[20..28], self.bytes);
        LE::write_i64(&mut row[28..], self.time_us);
        row
    }

    fn decode(row: &[u8]) -> Option<PendingLoad> {
        let mut input = Reader::<()>::new(row);
        let load = u128::from_le_bytes(input.array().ok()?);
        let chunks = input.u32().ok()?;
        let bytes = input.u64().ok()?;
        let time_us = input.i64().ok()?;
        input.end().ok()?;
        Some(PendingLoad { load, chunks, bytes, time_us })
    }
}
