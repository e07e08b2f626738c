//! The applied row: the last entry that is applied to the database. It is written in the same
//! transaction as the effects of that entry.
//!
//! Applier thread only. Rows of the reserved table:
//! - 1 is a record of fixed size. It is overwritten in place, which does not change `changes()` and
//!   `last_insert_rowid()`.
//! - 2 is the membership at the applied index, 4 the index of its entry (u64; 0: not known). Nodes
//!   may differ in them: a manual recovery writes them on each node without a log entry, and older
//!   programs did not keep the index.
//! - 3 tells from where the database was copied, if it was: see [`write_installed`]. Nodes may
//!   differ in it.
//! - 7 lists the last skipped entries (index u64, term u64 each). It is missing if there were none.
//! - 5 and the rows from 1024 on: see `apply::retries::request_ids`. 8 and the rows from 2^61 on:
//!   see `own_table::changes`. 9: see `own_table::extensions`. 6 and the rows from 2^62 on: see
//!   `apply::loads::load_parts`. Rows below 0: see `apply::observers::partial_results`.
//! - 10: see `own_table::settings`. 11 and the rows from 2^52 on: see
//!   `apply::retries::client_keys`.
//! - 12 is the result digest (`digest`), from feature level 5 on. It is overwritten like row 1.
//!   The content hash leaves it out, so that equal content clears a mismatch of digests.
//! - 13 lists the last skipped entries of which statements were kept (index u64, their number u64
//!   each), from feature level 6 on.
//! - 14 is the index (u64) at which an upgraded cluster got the newest SQLite, from level 10 on.
//! - 20: see `own_table::lost_indexes`.
//! - 256 to 511: see `own_table::rowid_marks`.

use crate::fatal::Fatal;
use crate::integrity::digest::Digest;
use crate::own_table::{self, catalogue};
use crate::policy::authorizer::RESERVED_TABLE;
use crate::policy::settings::PragmaSettings;
use byteorder::{ByteOrder, LE};
use ferrolite_base::command::{FeatureLevel, ValueRef};
use ferrolite_sqlite::{Connection, PreparedStatement};
use raft::{ClusterId, Index, LogId, Term};

/// Format 1 had only rows 1 and 2. A program that knows only these would ignore request ids, so it
/// must refuse the database. Each later format is the feature level plus 1, for the same reason.
const FORMAT: u32 = FeatureLevel::NEWEST.0 as u32 + 1;
const FORMAT_MIN: u32 = 1;
const RECORD_BYTES: usize = 128;
const ROW_RECORD: i64 = 1;
const ROW_MEMBERSHIP: i64 = 2;
const ROW_INSTALLED: i64 = 3;
const ROW_MEMBERSHIP_INDEX: i64 = 4;
const ROW_DIGEST: i64 = 12;
/// Rows that each node writes for itself. All other rows are equal on nodes with equal content.
pub const ROWS_OF_THIS_NODE: [i64; 4] =
    [ROW_MEMBERSHIP, ROW_INSTALLED, ROW_MEMBERSHIP_INDEX, ROW_DIGEST];
/// Up to which index request ids were removed; see `apply::retries::request_ids`.
pub const ROW_TRIMMED: i64 = 5;
pub const TRIMMED_BYTES: usize = 16;
const ROW_SKIPPED: i64 = 7;
const ROW_KEPT: i64 = 13;
const ROW_SQLITE_SINCE: i64 = 14;

const ADVICE_FOREIGN: &str = "another program made this file: move it out of the data directory, start the node again, and \
                              write what is in it through the HTTP API";
const ADVICE_FORMAT: &str =
    "start a version of this program that knows the format: the file was not changed";

/// The content of row 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The feature level for the next entry.
    pub(crate) level: FeatureLevel,
    pub cluster: ClusterId,
    pub applied: LogId,
    /// The time of the last entry (`command::time`): microseconds since the Unix epoch.
    pub time_us: i64,
    /// The last entry that could change data.
    pub changed: Index,
    /// The numbers in results of statements that do not set any.
    pub last_insert_id: i64,
    pub rows_affected: i64,
    /// When the database was last rebuilt (the entry's time); 0 = never.
    pub vacuum_us: i64,
    /// When planner statistics were last gathered (the entry's time); 0 = never.
    pub optimize_us: i64,
    /// The time of the first command; 0 before it.
    pub created_us: i64,
    /// How much of the entry after `applied` is already done. Empty for nearly all entries.
    pub progress: EntryProgress,
    /// Row 12. Only [`Record::read`] reads it.
    pub(crate) digest: Digest,
}

/// Some entries cannot be applied in one transaction (VACUUM, a statement that rolls back). They
/// are applied statement by statement, and this tells where to continue after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryProgress {
    /// SQL statements done.
    pub statements: u64,
    /// `last_insert_rowid()` as the entry's statements see it.
    pub last_insert_rowid: i64,
    /// `total_changes()` as the entry's statements see it.
    pub total_changes: i64,
    /// VM steps taken of the request's budget.
    pub steps_used: u64,
    /// PRAGMAs that are in force until the end of the request.
    pub settings: PragmaSettings,
    /// What the entry has written so far, in units of [`WRITTEN_UNIT_BYTES`].
    pub written: u16,
}

/// The precision with which this number survives a crash.
pub const WRITTEN_UNIT_BYTES: u64 = 16 * 1024 * 1024;

/// Steps and bytes written share one number. No budget is as large as this.
const STEPS_BITS: u32 = 48;
pub const STEPS_MAX: u64 = (1 << STEPS_BITS) - 1;

impl EntryProgress {
    fn encode_used(&self) -> u64 {
        self.steps_used.min(STEPS_MAX) | u64::from(self.written) << STEPS_BITS
    }

    pub fn written(bytes: u64) -> u16 {
        u16::try_from(bytes / WRITTEN_UNIT_BYTES).unwrap_or(u16::MAX)
    }

    pub fn bytes_written(&self) -> u64 {
        u64::from(self.written) * WRITTEN_UNIT_BYTES
    }
}

impl Record {
    fn encode(&self) -> [u8; RECORD_BYTES] {
        let mut bytes = [0; RECORD_BYTES];
        LE::write_u32(&mut bytes[..4], u32::from(self.level.0) + 1);
        LE::write_u128(&mut bytes[4..20], self.cluster.0);
        LE::write_u64(&mut bytes[20..28], self.applied.index.0);
        LE::write_u64(&mut bytes[28..36], self.applied.term.0);
        LE::write_i64(&mut bytes[36..44], self.time_us);
        LE::write_u64(&mut bytes[44..52], self.changed.0);
        LE::write_i64(&mut bytes[52..60], self.last_insert_id);
        LE::write_i64(&mut bytes[60..68], self.rows_affected);
        LE::write_i64(&mut bytes[68..76], self.vacuum_us);
        LE::write_i64(&mut bytes[76..84], self.optimize_us);
        LE::write_i64(&mut bytes[84..92], self.created_us);
        LE::write_u64(&mut bytes[92..100], self.progress.statements);
        LE::write_i64(&mut bytes[100..108], self.progress.last_insert_rowid);
        LE::write_i64(&mut bytes[108..116], self.progress.total_changes);
        LE::write_u64(&mut bytes[116..124], self.progress.encode_used());
        bytes[124..].copy_from_slice(&self.progress.settings.encode());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Record, Fatal> {
        let bytes: &[u8; RECORD_BYTES] =
            bytes.try_into().map_err(|_| Fatal::damaged("the applied row has an unknown size"))?;
        let format = LE::read_u32(&bytes[..4]);
        if !(FORMAT_MIN..=FORMAT).contains(&format) {
            let text = format!("the database has format {format}, this program knows {FORMAT}");
            return Err(Fatal::new(text).with_advice(ADVICE_FORMAT));
        }
        let used = LE::read_u64(&bytes[116..124]);
        Ok(Record {
            level: FeatureLevel((format - 1) as u8).max(FeatureLevel::FIRST),
            cluster: ClusterId(LE::read_u128(&bytes[4..20])),
            applied: LogId {
                index: Index(LE::read_u64(&bytes[20..28])),
                term: Term(LE::read_u64(&bytes[28..36])),
            },
            time_us: LE::read_i64(&bytes[36..44]),
            changed: Index(LE::read_u64(&bytes[44..52])),
            last_insert_id: LE::read_i64(&bytes[52..60]),
            rows_affected: LE::read_i64(&bytes[60..68]),
            vacuum_us: LE::read_i64(&bytes[68..76]),
            optimize_us: LE::read_i64(&bytes[76..84]),
            created_us: LE::read_i64(&bytes[84..92]),
            progress: EntryProgress {
                statements: LE::read_u64(&bytes[92..100]),
                last_insert_rowid: LE::read_i64(&bytes[100..108]),
                total_changes: LE::read_i64(&bytes[108..116]),
                steps_used: used & STEPS_MAX,
                written: (used >> STEPS_BITS) as u16,
                settings: PragmaSettings::decode(std::array::from_fn(|n| bytes[124 + n])),
            },
            digest: Digest::default(),
        })
    }

    /// Reads row 1 and writes nothing. `None`: the database is empty, so we may use it.
    pub fn read(connection: &Connection, cluster: ClusterId) -> Result<Option<Record>, Fatal> {
        let failed = |error| Fatal::sqlite("reading the applied row", &error);
        if !own_table::exists(connection)? {
            let holds = "SELECT 1 FROM sqlite_schema LIMIT 1";
            return match connection.query_integer(holds).map_err(failed)? {
                None => Ok(None),
                Some(_) => {
                    let text = "the database holds tables, but no cluster ID";
                    Err(Fatal::new(text).with_advice(ADVICE_FOREIGN))
                }
            };
        }
        let bytes = read_row(connection, ROW_RECORD)?
            .ok_or_else(|| Fatal::damaged("the applied row is missing"))?;
        let mut record = Record::decode(&bytes)?;
        if record.cluster != cluster {
            let text =
                format!("the database belongs to cluster {}, not to {cluster}", record.cluster);
            return Err(Fatal::damaged(&text));
        }
        let digest = read_row(connection, ROW_DIGEST)?;
        record.digest = digest.and_then(|bytes| Digest::decode(&bytes)).unwrap_or_default();
        Ok(Some(record))
    }

    /// Upgrades a database of an older format. The result is the same on all nodes, whenever it
    /// happens. The connection is not DEFENSIVE yet.
    pub fn upgrade(&self, connection: &Connection) -> Result<(), Fatal> {
        let newest_row = if self.has_digest() { ROW_DIGEST } else { ROW_TRIMMED };
        if read_row(connection, newest_row)?.is_some() {
            return Ok(());
        }
        let failed = |error| Fatal::sqlite("bringing the database up to date", &error);
        let rows = format!(
            "BEGIN IMMEDIATE; INSERT OR IGNORE INTO {RESERVED_TABLE} VALUES {}",
            rows_since_format_2()
        );
        connection.execute(&rows).map_err(failed)?;
        self.add_digest_row(connection)?;
        self.write(connection)?;
        connection.execute("COMMIT").map_err(failed)
    }

    /// The record of an empty database.
    pub fn new(cluster: ClusterId) -> Record {
        Record {
            level: FeatureLevel::FIRST,
            cluster,
            applied: LogId::default(),
            time_us: 0,
            changed: Index(0),
            last_insert_id: 0,
            rows_affected: 0,
            vacuum_us: 0,
            optimize_us: 0,
            created_us: 0,
            progress: EntryProgress::default(),
            digest: Digest::default(),
        }
    }

    /// Makes the reserved table in an empty database. The connection is not DEFENSIVE yet.
    pub fn create(&self, connection: &Connection) -> Result<(), Fatal> {
        let failed = |error| Fatal::sqlite("creating the applied row", &error);
        // `writable_schema` allows us to create a reserved name. It is switched off before anything
        // else happens.
        let create = format!(
            "PRAGMA writable_schema = ON; BEGIN IMMEDIATE;
             CREATE TABLE {RESERVED_TABLE}(id INTEGER PRIMARY KEY, value BLOB NOT NULL);
             INSERT INTO {RESERVED_TABLE} VALUES({ROW_RECORD}, zeroblob({RECORD_BYTES})), ({ROW_MEMBERSHIP}, x''), {};",
            rows_since_format_2()
        );
        connection.execute(&create).map_err(failed)?;
        catalogue::move_to_front(connection)?;
        self.add_digest_row(connection)?;
        self.write(connection)?;
        connection.execute("COMMIT; PRAGMA writable_schema = OFF").map_err(failed)
    }

    /// Overwrites rows 1 and 12 inside the open transaction.
    pub fn write(&self, connection: &Connection) -> Result<(), Fatal> {
        let (digest, bytes) = self.digest.encode(self.level);
        let rows = [(ROW_RECORD, &self.encode()[..]), (ROW_DIGEST, &digest[..bytes])];
        let rows = if self.has_digest() { &rows[..] } else { &rows[..1] };
        connection
            .overwrite_blobs(c"sqlite_ferrolite", c"value", rows)
            .map_err(|error| Fatal::sqlite("writing the applied row", &error))
    }

    pub(crate) fn has_digest(&self) -> bool {
        self.level >= FeatureLevel::FIFTH
    }

    /// Makes room for the digest inside the open transaction, if the level has one.
    pub(crate) fn add_digest_row(&self, connection: &Connection) -> Result<(), Fatal> {
        if !self.has_digest() {
            return Ok(());
        }
        let mut put = own_table::prepare_put(connection)?;
        let (zeros, bytes) = Digest::default().encode(self.level);
        own_table::write_row(&mut put, ROW_DIGEST, &zeros[..bytes], "adding the digest")
    }
}

fn rows_since_format_2() -> String {
    format!("({ROW_MEMBERSHIP_INDEX}, zeroblob(8)), ({ROW_TRIMMED}, zeroblob({TRIMMED_BYTES}))")
}

/// The membership that was in force at the applied index, as the log carries it; empty when none
/// was applied.
pub fn read_membership(connection: &Connection) -> Result<Vec<u8>, Fatal> {
    read_row(connection, ROW_MEMBERSHIP)?
        .ok_or_else(|| Fatal::damaged("the membership row is missing"))
}

/// The index of the entry that holds that membership. 0: there is none, or an older program that
/// did not keep the index has applied it.
pub fn read_membership_index(connection: &Connection) -> Result<Index, Fatal> {
    let Some(bytes) = read_row(connection, ROW_MEMBERSHIP_INDEX)? else { return Ok(Index(0)) };
    let bytes = bytes
        .try_into()
        .map_err(|_| Fatal::damaged("the membership's index has an unknown size"))?;
    Ok(Index(u64::from_le_bytes(bytes)))
}

/// Replaces the membership inside the open transaction.
pub fn write_membership(
    connection: &Connection,
    index: Index,
    membership: &[u8],
) -> Result<(), Fatal> {
    const DOING: &str = "writing the membership";
    let mut update = own_table::prepare(
        connection,
        &format!("UPDATE {RESERVED_TABLE} SET value = ?1 WHERE id = ?2"),
    )?;
    let number = index.0.to_le_bytes();
    for (row, value) in [(ROW_MEMBERSHIP, membership), (ROW_MEMBERSHIP_INDEX, &number)] {
        own_table::run_with(&mut update, &[ValueRef::Blob(value), ValueRef::Integer(row)], DOING)?;
    }
    Ok(())
}

/// The entry up to which the database was copied from another node. `None`: it was not copied. If
/// this is still the applied entry, a log that ends before it has lost nothing: it was meant to
/// start again after the snapshot.
pub fn read_installed(connection: &Connection) -> Result<Option<LogId>, Fatal> {
    let Some(bytes) = read_row(connection, ROW_INSTALLED)? else { return Ok(None) };
    let bytes: [u8; 16] = bytes
        .try_into()
        .map_err(|_| Fatal::damaged("the mark of the installed snapshot has an unknown size"))?;
    Ok(Some(decode_id(&bytes)))
}

fn decode_id(bytes: &[u8; 16]) -> LogId {
    LogId { index: Index(LE::read_u64(&bytes[..8])), term: Term(LE::read_u64(&bytes[8..])) }
}

fn encode_id(id: LogId) -> [u8; 16] {
    let mut bytes = [0; 16];
    LE::write_u64(&mut bytes[..8], id.index.0);
    LE::write_u64(&mut bytes[8..], id.term.0);
    bytes
}

/// How many skipped entries are listed. An edge replica that was away needs all that it has missed.
pub fn skipped_max(level: FeatureLevel) -> usize {
    if level >= FeatureLevel::SIXTH { 4096 } else { 64 }
}

/// The last skipped entries, oldest first.
pub fn read_skipped(connection: &Connection) -> Result<Vec<LogId>, Fatal> {
    let bytes = read_row(connection, ROW_SKIPPED)?.unwrap_or_default();
    match bytes.as_chunks() {
        (ids, []) => Ok(ids.iter().map(decode_id).collect()),
        _ => Err(Fatal::damaged("the list of skipped entries has an unknown size")),
    }
}

/// Adds a skipped entry, inside the open transaction.
pub fn write_skipped(connection: &Connection, id: LogId, level: FeatureLevel) -> Result<(), Fatal> {
    let mut ids = read_skipped(connection)?;
    ids.push(id);
    let bytes: Vec<u8> = ids[ids.len().saturating_sub(skipped_max(level))..]
        .iter()
        .flat_map(|id| encode_id(*id))
        .collect();
    let mut put = own_table::prepare_put(connection)?;
    own_table::write_row(&mut put, ROW_SKIPPED, &bytes, "recording a skipped entry")
}

/// The last skipped entries that had committed statements, each with their number.
pub fn read_kept(connection: &Connection) -> Result<Vec<(Index, u64)>, Fatal> {
    let bytes = read_row(connection, ROW_KEPT)?.unwrap_or_default();
    let numbers: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
    Ok(numbers.as_chunks().0.iter().map(|&[index, kept]| (Index(index), kept)).collect())
}

/// Adds one of them, inside the open transaction.
pub fn write_kept(connection: &Connection, index: Index, statements: u64) -> Result<(), Fatal> {
    let mut all = read_kept(connection)?;
    all.push((index, statements));
    let last = all[all.len().saturating_sub(skipped_max(FeatureLevel::SIXTH))..].iter();
    let bytes: Vec<u8> = last.flat_map(|it| [it.0.0, it.1]).flat_map(u64::to_le_bytes).collect();
    let mut put = own_table::prepare_put(connection)?;
    own_table::write_row(&mut put, ROW_KEPT, &bytes, "recording a skipped entry")
}

/// HighWaterMarks the database as copied up to this entry.
pub fn write_installed(connection: &Connection, installed: LogId) -> Result<(), Fatal> {
    let bytes = encode_id(installed);
    let mut put = own_table::prepare_put(connection)?;
    own_table::write_row(&mut put, ROW_INSTALLED, &bytes, "marking a copied database")
}

/// Reads row 1 of a database that some other connection writes, or that was copied. `None`: there
/// is no such table.
pub fn read(connection: &Connection) -> Result<Option<Record>, Fatal> {
    if !own_table::exists(connection)? {
        return Ok(None);
    }
    read_row(connection, ROW_RECORD)?.map(|bytes| Record::decode(&bytes)).transpose()
}

/// The statement that gives row 1.
pub fn prepare_read(connection: &Connection) -> Result<PreparedStatement, Fatal> {
    own_table::prepare(
        connection,
        &format!("SELECT value FROM {RESERVED_TABLE} WHERE id = {ROW_RECORD}"),
    )
}

fn read_row(connection: &Connection, row: i64) -> Result<Option<Vec<u8>>, Fatal> {
    own_table::read_row(connection, row, "reading the applied row")
}

/// Notes, inside the open transaction, that this entry has brought the newest SQLite.
pub fn write_sqlite_since(connection: &Connection, index: Index) -> Result<(), Fatal> {
    let mut put = own_table::prepare_put(connection)?;
    own_table::write_row(&mut put, ROW_SQLITE_SINCE, &index.0.to_le_bytes(), "noting an upgrade")
}

/// 0: the database has always had the SQLite of its level.
pub fn read_sqlite_since(connection: &Connection) -> Result<Index, Fatal> {
    let row = own_table::read_row(connection, ROW_SQLITE_SINCE, "reading the last upgrade")?;
    Ok(Index(row.and_then(|it| it.try_into().ok()).map_or(0, u64::from_le_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_is_read_as_it_was_written() {
        let record = Record {
            level: FeatureLevel::NEWEST,
            cluster: ClusterId(7),
            applied: LogId { term: Term(2), index: Index(9) },
            time_us: -1,
            changed: Index(8),
            last_insert_id: i64::MIN,
            rows_affected: 3,
            vacuum_us: 4,
            optimize_us: 8,
            created_us: 9,
            progress: EntryProgress {
                statements: 5,
                last_insert_rowid: 6,
                total_changes: 7,
                steps_used: 10,
                settings: PragmaSettings::decode([1, 2, 3, 4]),
                written: 300,
            },
            digest: Digest::default(),
        };
        assert_eq!(Record::decode(&record.encode()), Ok(record));
        assert!(Record::decode(&[1; 5]).is_err());
        assert!(Record::decode(&[9; RECORD_BYTES]).is_err());
    }
}
