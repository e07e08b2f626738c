//! Buffers the changes of the running log entry for `changes`, on the applier thread. A *record*
//! encodes one change, or describes the table of the rows after it. Records are packed into
//! *chunks*, each of which is stored as one row for the readers of the change stream.

use crate::apply::observers::observer::UndoableList;
use crate::fatal::Fatal;
use crate::own_table::changes::{CHUNK_BYTES, Chunks, row_behind, row_of};
use ferrolite_base::command::DecodeError;
use ferrolite_base::command::change::{
    Change, Changes, ChunkHead, Record, encode_unlisted, split_record,
};
use ferrolite_sqlite::{Connection, SqliteError};
use raft::Index;
use std::sync::Arc;

pub const DOING: &str = "keeping changes";

/// What the entry that runs has changed so far.
#[derive(Default)]
pub struct EntryChanges {
    pub index: Index,
    pub time_us: i64,
    /// Records that are not in a chunk yet.
    pub records: UndoableList<Vec<u8>>,
    /// After each item of `records`: what the entry has listed. The last one counts.
    pub listed: UndoableList<Listed>,
    pub chunk: OpenChunk,
    /// The totals of the records that are in chunks.
    pub packed: Listed,
}

/// How much the entry has listed.
#[derive(Clone, Debug, Default)]
pub struct Listed {
    /// Bytes of all changes. The description of a table counts where its rows follow others, but
    /// not where it is there only because a chunk begins.
    pub bytes: usize,
    /// The description of the table of the last rows.
    pub table: Arc<[u8]>,
    /// The tables whose changes are not listed row by row, so that clients must read them again.
    pub unlisted: Vec<String>,
}

/// The last chunk of the entry. It is written with each commit, and may grow after that.
#[derive(Default)]
pub struct OpenChunk {
    pub number: u32,
    /// The number of its first change, and how many changes it has.
    pub first: u32,
    pub changes: u32,
    pub records: Vec<u8>,
    /// The description of the table of the last rows. Each chunk has its own copy.
    pub table: Vec<u8>,
    /// `records` already holds that description.
    pub has_table: bool,
    /// The size of its row in the database; 0: it is not there.
    pub written_bytes: usize,
    /// The stored row has all of `records`.
    pub is_complete: bool,
}

impl EntryChanges {
    /// What the entry has listed so far, in chunks or not.
    pub fn listed(&self) -> &Listed {
        self.listed.last().unwrap_or(&self.packed)
    }

    /// Adds the records of a statement. `listed`: what was listed before them.
    pub fn add(&mut self, records: Vec<u8>, mut listed: Listed) {
        let mut rest = &records[..];
        while let Some(record) = split_record(&mut rest) {
            listed.count(record);
        }
        self.records.push(records);
        self.listed.push(listed);
    }

    /// Reads what is committed of the entry.
    pub fn read_packed(&mut self, connection: &Connection) -> Result<(), Fatal> {
        self.chunk = OpenChunk::default();
        self.packed = Listed::default();
        let first = row_of(self.index, 0);
        let behind = row_behind(self.index);
        let mut chunks = Chunks::between(connection, first, behind).map_err(failed)?;
        while let Some((row, chunk)) = chunks.next().map_err(failed)? {
            let (head, records) = ChunkHead::decode(chunk).map_err(damaged)?;
            self.chunk = OpenChunk {
                number: u32::try_from(row - first).expect("an entry has few chunks"),
                first: head.first,
                records: records.to_vec(),
                written_bytes: chunk.len(),
                is_complete: true,
                ..OpenChunk::default()
            };
            let mut rest = records;
            while let Some(record) = split_record(&mut rest) {
                if record.is_table() {
                    self.chunk.table = record.0.to_vec();
                    self.chunk.has_table = true;
                } else {
                    self.chunk.changes += 1;
                }
                self.packed.count(record);
            }
            for change in Changes::new(records) {
                if let Change::Unlisted(table) = change.map_err(damaged)? {
                    self.packed.unlisted.push(table);
                }
            }
        }
        Ok(())
    }
}

impl Listed {
    fn count(&mut self, record: Record<'_>) {
        if record.is_table() {
            if *self.table == *record.0 {
                return;
            }
            self.table = record.0.into();
        }
        self.bytes += record.0.len();
    }

    /// Names a table that must be read again, once for each entry.
    pub fn add_unlisted(&mut self, records: &mut Vec<u8>, table: &str) {
        if !self.unlisted.iter().any(|noted| noted == table) {
            self.unlisted.push(table.to_owned());
            encode_unlisted(records, table);
        }
    }
}

impl OpenChunk {
    /// The next change belongs into another chunk.
    pub fn is_full(&self) -> bool {
        self.records.len() >= CHUNK_BYTES
    }

    /// Begins the next chunk. This one must be written.
    pub fn begin_next(&mut self) {
        *self = OpenChunk {
            number: self.number + 1,
            first: self.first + self.changes,
            table: std::mem::take(&mut self.table),
            ..OpenChunk::default()
        };
    }

    /// The next rows belong to the table with this description.
    pub fn table_follows(&mut self, table: Record<'_>) {
        if self.table != table.0 {
            self.table = table.0.to_vec();
            self.has_table = false;
        }
    }

    /// Adds a change.
    pub fn add(&mut self, record: Record<'_>) {
        if !self.has_table {
            self.records.extend_from_slice(&self.table);
            self.has_table = true;
        }
        self.records.extend_from_slice(record.0);
        self.changes += 1;
        self.is_complete = false;
    }
}

pub fn failed(error: SqliteError) -> Fatal {
    Fatal::sqlite(DOING, &error)
}

pub fn damaged(error: DecodeError) -> Fatal {
    Fatal::damaged(&format!("the list of changes cannot be read: {error}"))
}
