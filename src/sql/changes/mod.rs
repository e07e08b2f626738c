//! Reads the change list: the recent row changes, which `apply::changes` stores in the database.
//! The change stream calls [`read`] with a position in the list (`cursor`), on any thread. `tables`
//! tracks when each table was last written.
//!
//! A restore or a recovery starts a new *history*: the log continues at a later index, and writes
//! of the old history may be lost. `Writer::skip_to` records this.

pub(crate) mod cursor;
pub mod tables;

use crate::own_table::changes::{
    Chunks, ROW_CHUNK_BEHIND, ROW_CHUNK_FIRST, Setting, index_of, row_of, unreadable,
};
use crate::own_table::lost_indexes;
use crate::own_table::record;
use crate::read::pool::ReadError;
use crate::{Fatal, Readers, Writer, table_info};
use ferrolite_base::command::KeepChanges;
use ferrolite_base::command::change::{Changes, ChunkHead};
use ferrolite_base::sys::held;
use ferrolite_sqlite::code;
use ferrolite_sqlite::{Connection, SqliteError};
use raft::{Index, LogId};

pub use crate::changes::cursor::{Cursor, ListedChange};

/// What the change list holds after a cursor.
#[derive(Clone, Debug, PartialEq)]
pub enum ChangesFound {
    /// No changes are kept.
    Off,
    /// Some changes after the cursor were removed. The list now begins after this log index.
    Gone(Index),
    /// The next changes in order, and the applied index if they reach the end of the list.
    Next(Vec<ListedChange>, Option<Index>),
}

/// The retention limits of the change list, and how far it has been delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept {
    pub limits: KeepChanges,
    /// The last log entry whose changes were delivered. `None`: there is no receiver.
    pub sent: Option<Index>,
}

/// A change that is sent to a subscriber is in memory as a chunk, as values, and as JSON.
pub const CHANGE_COPIES: usize = 3;

/// The list can hold the entries below this index.
pub const INDEX_END: u64 = 1 << 49;
/// Set in the index of the last delivered entry when delivery stops. The index then exceeds all
/// real ones, so no change is retained for the receiver.
const STOPPED: u64 = 1 << 63;

/// Whether the changes are delivered to a receiver (`-cdc-config`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    Never,
    Running,
    /// Delivery was turned off after this log entry. Needs feature level 2.
    Stopped(Index),
}

impl Delivery {
    /// The value of `Action::ChangesSent` for [`Delivery::Stopped`].
    pub fn stop_after(sent: Index) -> Index {
        Index(sent.0 | STOPPED)
    }
}

/// The settings that a node's flags request for the change list.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    pub limits: KeepChanges,
    pub has_receiver: bool,
}

/// What a new history knows of the one that it replaces.
#[derive(Clone, Copy, Debug)]
pub struct ForkPoint {
    /// The old history has reached this index at least.
    pub used: Index,
    /// The old history's writes after this index are lost. `None`: the index is unknown.
    pub kept: Option<Index>,
    /// Whether the change list, if there is one, tells its readers that the data were replaced.
    pub is_announced: bool,
}

impl ForkPoint {
    pub fn of_restore(used: Index, kept: Option<Index>) -> ForkPoint {
        ForkPoint { used: used.max(kept.unwrap_or_default()), kept, is_announced: true }
    }
}

impl Writer {
    /// The state of delivery, or `None` if no changes are kept.
    pub fn delivery(&self) -> Option<Delivery> {
        Some(match self.applier.observers.changes.setting()?.sent.0 {
            u64::MAX => Delivery::Never,
            sent @ STOPPED.. => Delivery::Stopped(Index(sent - STOPPED)),
            _ => Delivery::Running,
        })
    }

    /// Starts a new history: durably advances the applied entry to `id`, and records the lost
    /// indexes.
    pub fn skip_to(
        &mut self,
        id: LogId,
        time_us: i64,
        wanted: Option<Wanted>,
        fork: ForkPoint,
    ) -> Result<(), Fatal> {
        let lost = fork.kept.map(|kept| kept.next()..id.index);
        let delivery = self.delivery();
        let before = Index(id.index.0 - 1);
        self.applier.in_context(|applier| {
            applier.begin()?;
            if let Some(Wanted { limits, has_receiver }) = wanted {
                applier.keep_changes(before, limits)?;
                if has_receiver && matches!(delivery, None | Some(Delivery::Never)) {
                    applier.observers.changes.note_sent(before);
                }
            }
            let has_list = applier.observers.changes.setting().is_some();
            if has_list && fork.is_announced && applier.record.applied.index > Index(0) {
                applier.observers.changes.add_replaced(id.index, time_us);
            }
            applier.record.applied = id;
            applier.with_foreign_keys_off(|it| record::write_installed(&it.connection, id))?;
            applier
                .with_foreign_keys_off(|it| lost_indexes::add(&it.connection, lost.as_slice()))?;
            applier.commit("starting a new history")
        })?;
        self.commit_full().map(drop)
    }
}

/// The settings of the change list, or `None` if no changes are kept.
pub fn kept(readers: &Readers) -> Result<Option<Kept>, ReadError> {
    Ok(readers.ask(Setting::read)?.map(|setting| Kept {
        limits: KeepChanges {
            bytes_max: setting.bytes_max,
            age_max: u32::try_from(setting.age_us_max / 1_000_000).unwrap_or(u32::MAX),
        },
        sent: Some(setting.sent).filter(|sent| sent.0 < STOPPED),
    }))
}

/// The size of the changes that are kept.
pub fn kept_bytes(readers: &Readers) -> Result<u64, ReadError> {
    Ok(readers.ask(Setting::read)?.map_or(0, |setting| setting.bytes))
}

/// Whether the list has changes that may be removed: those that no receiver waits for.
pub fn has_removable(readers: &Readers) -> Result<bool, ReadError> {
    readers.ask(|connection| {
        let Some(setting) = Setting::read(connection)? else { return Ok(false) };
        let mut chunks = Chunks::between(connection, ROW_CHUNK_FIRST, ROW_CHUNK_BEHIND)?;
        Ok(chunks.next()?.is_some_and(|(row, _)| index_of(row) <= setting.sent))
    })
}

/// The tables whose rows `VACUUM` may renumber. With a primary key, they keep their rowids.
pub fn tables_without_key(readers: &Readers) -> Result<Vec<String>, ReadError> {
    readers.ask(|connection| {
        let stored = "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0 \
                      AND substr(name, 1, 7) != 'sqlite_'";
        let mut tables = Vec::new();
        for table in connection.query_texts(stored)? {
            if table_info::columns(connection, &table)?.iter().all(|column| column.key == 0) {
                tables.push(table);
            }
        }
        Ok(tables)
    })
}

/// Reads about `bytes_max` bytes of the changes after `cursor`.
pub fn read(
    readers: &Readers,
    cursor: Cursor,
    bytes_max: usize,
) -> Result<ChangesFound, ReadError> {
    readers.ask(|connection| {
        connection.execute("BEGIN")?;
        let found = find(connection, cursor, bytes_max, readers.expected_digests().is_used());
        connection.execute("COMMIT")?;
        found
    })
}

/// Like [`read`], in an open transaction. `only_whole_entries` hides a half-applied log entry.
pub(crate) fn find(
    connection: &Connection,
    cursor: Cursor,
    bytes_max: usize,
    only_whole_entries: bool,
) -> Result<ChangesFound, SqliteError> {
    let Some(setting) = Setting::read(connection)? else { return Ok(ChangesFound::Off) };
    if cursor < Cursor::behind(setting.after) {
        return Ok(ChangesFound::Gone(setting.after));
    }
    let applied = record::read(connection).ok().flatten().ok_or_else(unreadable)?.applied.index;
    if held::has_client() {
        let [first, next] = [cursor.index, cursor.index.next()].map(|index| row_of(index, 0));
        if !held::reserve(CHANGE_COPIES * Chunks::longest(connection, first, next, bytes_max)?) {
            return Err(SqliteError::from_code(code::SQLITE_NOMEM));
        }
    }
    let mut changes = Vec::new();
    let mut bytes = 0;
    let mut chunks = Chunks::between(connection, row_of(cursor.index, 0), ROW_CHUNK_BEHIND)?;
    while let Some((row, chunk)) = chunks.next()? {
        if only_whole_entries && index_of(row) > applied {
            break;
        }
        if bytes >= bytes_max {
            return Ok(ChangesFound::Next(changes, None));
        }
        let (head, records) = ChunkHead::decode(chunk).map_err(|_| unreadable())?;
        let index = index_of(row);
        let before = changes.len();
        for (change, number) in Changes::new(records).zip(head.first..) {
            let change = change.map_err(|_| unreadable())?;
            let its_cursor = Cursor { index, number };
            if its_cursor > cursor {
                changes.push(ListedChange { place: its_cursor, time_us: head.time_us, change });
            }
        }
        bytes += if changes.len() > before { chunk.len() } else { 0 };
    }
    Ok(ChangesFound::Next(changes, Some(applied)))
}
