//! The logical hash of a database. It is equal on all nodes that have applied the same log, even if
//! their files differ.
//!
//! Runs on a background thread, on a connection of its own that holds the snapshot. It must never
//! delay the applier, which only takes the snapshot.
//!
//! The hash (BLAKE3) covers the schema in name order, and the rows of every table in key order with
//! their exact types and values. This includes shadow tables of virtual tables, `sqlite_sequence`,
//! planner statistics, and our own records of the applied entry and of request ids. It does not
//! cover what may differ: the positions of rows in the file, free pages, and what a node writes for
//! itself in our own table (the membership, the mark of an installed snapshot).

use crate::fatal::Fatal;
use crate::language::quote::identifier;
use crate::limits::COLUMNS_MAX;
use crate::own_table::record::ROWS_OF_THIS_NODE;
use crate::policy::authorizer::RESERVED_TABLE;
use crate::table_info::{self, Column};
use crate::{own_table, snapshot};
use ferrolite_base::command::ValueRef;
use ferrolite_base::sys::machine::threads::is_hurried;
use ferrolite_sqlite::{Connection, PreparedStatement, Step};
use raft::LogId;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Bytes that are collected before they are hashed, so that the hash can process several blocks at
/// once.
const BUFFER_BYTES: usize = 64 * 1024;
/// Rows between two checks of the clock and of the request to stop.
const ROWS_PER_CHECK: u64 = 32;

/// The version of what is hashed, and how. Nodes compare hashes, so only a feature level can bring
/// another one.
pub const FORMAT: u64 = 1;

/// The size of a hash.
pub type LogicalHash = [u8; 32];

/// A snapshot that will be hashed. While it exists, SQLite cannot reset the WAL.
pub struct HashSource {
    connection: Connection,
    applied: LogId,
    pace: Pace,
}

/// How a hash shares the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// It leaves most of the time to the requests of a node.
    Background,
    /// This process does nothing else.
    Full,
}

impl HashSource {
    /// Takes the snapshot. Must be called between batches: a snapshot of a half-applied entry has
    /// no hash.
    pub fn pin(path: &Path) -> Result<HashSource, Fatal> {
        let (connection, record) = snapshot::pin(path)?;
        if record.progress.statements > 0 {
            return Err(Fatal::new(format!("the entry after {} is half applied", record.applied))
                .within(path));
        }
        Ok(HashSource { connection, applied: record.applied, pace: Pace::Background })
    }

    /// Makes it as fast as the disk allows. For a process that does nothing else.
    pub fn without_pauses(self) -> HashSource {
        HashSource { pace: Pace::Full, ..self }
    }

    /// The last entry in the snapshot, for which the hash is valid.
    pub fn applied(&self) -> LogId {
        self.applied
    }

    /// Reads everything once. `None`: it was cancelled.
    pub fn hash(self, cancelled: &AtomicBool) -> Result<Option<LogicalHash>, Fatal> {
        of_snapshot(&self.connection, self.pace, &|| !cancelled.load(Ordering::Relaxed))
    }
}

/// The hash of the state that a connection sees, as long as `may_go_on` is true. `None`: it was
/// not.
pub(crate) fn of_snapshot(
    connection: &Connection,
    pace: Pace,
    may_go_on: &dyn Fn() -> bool,
) -> Result<Option<LogicalHash>, Fatal> {
    let mut sink = Sink {
        hasher: blake3::Hasher::new(),
        buffer: Vec::with_capacity(2 * BUFFER_BYTES),
        may_go_on,
        pace,
        working: Instant::now(),
    };
    let is_whole = hash_all(connection, &mut sink)?;
    Ok(is_whole.then(|| sink.finish()))
}

/// The hash of the state that a connection sees.
pub fn of_connection(connection: &Connection) -> Result<LogicalHash, Fatal> {
    let hash = of_snapshot(connection, Pace::Background, &|| true)?;
    Ok(hash.expect("nothing ends it early"))
}

const TAG_NULL: u8 = 0;
const TAG_INTEGER: u8 = 1;
const TAG_REAL: u8 = 2;
const TAG_TEXT: u8 = 3;
const TAG_BLOB: u8 = 4;
/// HighWaterMarks the end of a row and the start of a table's name: no value begins with this byte.
const TAG_ROW_END: u8 = 5;
const TAG_TABLE: u8 = 6;

struct Sink<'a> {
    hasher: blake3::Hasher,
    buffer: Vec<u8>,
    may_go_on: &'a dyn Fn() -> bool,
    pace: Pace,
    /// When the last pause ended.
    working: Instant,
}

/// How long to work before each pause. All nodes hash at the same time, perhaps on one machine, and
/// requests have priority. A request passes through many threads, and each of them may have to wait
/// for the processor or the disk while a hash works.
const WORK_TIME: Duration = Duration::from_micros(500);
const PAUSE_TIME: Duration = Duration::from_micros(1500);

impl Sink<'_> {
    fn value(&mut self, value: ValueRef<'_>) {
        match value {
            ValueRef::Null => self.buffer.push(TAG_NULL),
            ValueRef::Integer(i) => self.number(TAG_INTEGER, i as u64),
            ValueRef::Real(r) => self.number(TAG_REAL, r.to_bits()),
            ValueRef::Text(bytes) => self.bytes(TAG_TEXT, bytes),
            ValueRef::Blob(bytes) => self.bytes(TAG_BLOB, bytes),
        }
    }

    fn number(&mut self, tag: u8, number: u64) {
        self.buffer.push(tag);
        self.buffer.extend_from_slice(&number.to_le_bytes());
    }

    fn bytes(&mut self, tag: u8, bytes: &[u8]) {
        self.number(tag, bytes.len() as u64);
        if bytes.len() < BUFFER_BYTES {
            self.buffer.extend_from_slice(bytes);
        } else {
            self.flush();
            self.hasher.update(bytes);
        }
    }

    /// Hashes all remaining rows. False: it was cancelled.
    fn rows(&mut self, statement: &mut PreparedStatement) -> Result<bool, Fatal> {
        let columns = statement.column_count();
        let mut rows: u64 = 0;
        while statement.step().map_err(|error| Fatal::sqlite("hashing", &error))? == Step::Row {
            for column in 0..columns {
                self.value(statement.column(column));
            }
            self.buffer.push(TAG_ROW_END);
            if self.buffer.len() >= BUFFER_BYTES {
                self.flush();
            }
            rows += 1;
            if !rows.is_multiple_of(ROWS_PER_CHECK) {
                continue;
            }
            if !(self.may_go_on)() {
                return Ok(false);
            }
            if self.pace == Pace::Background && self.working.elapsed() >= WORK_TIME && !is_hurried()
            {
                std::thread::sleep(PAUSE_TIME);
                self.working = Instant::now();
            }
        }
        Ok((self.may_go_on)())
    }

    fn flush(&mut self) {
        self.hasher.update(&self.buffer);
        self.buffer.clear();
    }

    fn finish(mut self) -> LogicalHash {
        self.flush();
        *self.hasher.finalize().as_bytes()
    }
}

fn hash_all(connection: &Connection, sink: &mut Sink<'_>) -> Result<bool, Fatal> {
    let schema = "SELECT type, name, tbl_name, sql FROM sqlite_schema ORDER BY type, name";
    let mut is_whole = sink.rows(&mut own_table::prepare(connection, schema)?)?;
    for pragma in ["PRAGMA encoding", "PRAGMA user_version", "PRAGMA application_id"] {
        is_whole = is_whole && sink.rows(&mut own_table::prepare(connection, pragma)?)?;
    }
    // Virtual tables keep their content in ordinary tables.
    let tables =
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0 ORDER BY name";
    let tables =
        connection.query_texts(tables).map_err(|error| Fatal::sqlite("hashing", &error))?;
    for table in tables {
        if !is_whole {
            return Ok(false);
        }
        sink.bytes(TAG_TABLE, table.as_bytes());
        is_whole =
            sink.rows(&mut own_table::prepare(connection, &rows_of(connection, &table)?)?)?;
    }
    Ok(is_whole)
}

/// The query for a table's rows in key order. It reads what is stored, and nothing that must be
/// computed (which might fail).
fn rows_of(connection: &Connection, table: &str) -> Result<String, Fatal> {
    let failed = |error| Fatal::sqlite("hashing", &error);
    let all = table_info::columns(connection, table).map_err(failed)?;
    let list = |columns: &mut dyn Iterator<Item = &Column>| {
        columns.map(|column| identifier(&column.name)).collect::<Vec<_>>().join(", ")
    };
    let stored = list(&mut all.iter().filter(|column| !column.is_computed));
    let from = format!("FROM main.{} NOT INDEXED", identifier(table));
    let is_ours = table.eq_ignore_ascii_case(RESERVED_TABLE);
    let own_rows = ROWS_OF_THIS_NODE.map(|row| row.to_string()).join(", ");
    let only = if is_ours { format!(" WHERE id NOT IN ({own_rows})") } else { String::new() };
    if !table_info::has_rowids(connection, table).map_err(failed)? {
        let mut key: Vec<&Column> = all.iter().filter(|column| column.key > 0).collect();
        key.sort_by_key(|column| column.key);
        return Ok(format!("SELECT {stored} {from} ORDER BY {}", list(&mut key.into_iter())));
    }
    // The rowid is part of the content, because SQL can ask for it. If columns have taken all of
    // its names, SQL cannot. Nor can a query that has the most columns already.
    let has_space = all.len() < COLUMNS_MAX as usize;
    let rowid = table_info::rowid_name(all.iter().map(|column| column.name.as_str()));
    match rowid.filter(|_| has_space) {
        Some(rowid) => Ok(format!("SELECT {rowid}, {stored} {from}{only} ORDER BY {rowid}")),
        None => Ok(format!("SELECT {stored} {from}{only}")),
    }
}
