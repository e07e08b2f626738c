//! What `/status` shows of the database (`store.sqlite3`).

use crate::read::pool::{ReadError, Readers};
use crate::transfer::swap::with_suffix;
use ferrolite_base::command::ValueRef;
use ferrolite_base::sys::machine::sparse::allocated_bytes;
use ferrolite_sqlite::version::sqlite_version;
use ferrolite_sqlite::{Connection, SqliteError, Step};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

/// `store.sqlite3` in `/status`. Sizes are in bytes. Pragma values are texts, as `/status` shows
/// them.
#[derive(Clone, Debug, Default)]
pub struct DbStatus {
    pub path: PathBuf,
    pub version: String,
    pub compile_options: Vec<String>,
    /// page_count * page_size.
    pub db_bytes: u64,
    pub file_bytes: u64,
    pub wal_bytes: u64,
    /// Modification time of the database file, microseconds since the Unix epoch.
    pub last_modified_us: i64,
    pub page_bytes: u64,
    pub page_count: u64,
    pub max_page_count: u64,
    pub freelist_count: u64,
    pub cache_size: i64,
    /// (name, value) in name order.
    pub pragmas_ro: Vec<(String, String)>,
    pub pragmas_rw: Vec<(String, String)>,
    pub readers_max: u32,
    pub readers_open: u32,
    pub readers_in_use: u32,
}

/// What a database means for the free space of its disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileSpace {
    /// Free pages that are no holes. New rows take them before the file grows.
    pub reusable: u64,
    pub used: u64,
    /// What moving the pages of the `-wal` file into the file takes, beyond what is allocated.
    pub owed: u64,
}

/// Pragmas that `/status` shows of each kind of connection.
const PRAGMAS_SHOWN: [&str; 5] =
    ["busy_timeout", "foreign_keys", "journal_mode", "synchronous", "wal_autocheckpoint"];

/// The values of those pragmas on a connection, in name order.
pub(crate) fn read_pragmas(connection: &Connection) -> Result<Vec<(String, String)>, SqliteError> {
    let value = |name: &str| {
        let mut statement = connection.prepare_internal(&format!("PRAGMA {name}"))?;
        let value = match statement.step()? {
            Step::Row => match statement.column(0) {
                ValueRef::Integer(i) => i.to_string(),
                ValueRef::Text(t) => String::from_utf8_lossy(t).into_owned(),
                _ => String::new(),
            },
            Step::Done => String::new(),
        };
        Ok((name.to_owned(), value))
    };
    PRAGMAS_SHOWN.iter().map(|name| value(name)).collect()
}

/// The bytes of the free pages, and of those that are in use.
pub(crate) fn free_and_used(connection: &Connection) -> Result<(u64, u64), SqliteError> {
    let count = |name| connection.query_integer(name).map(|n| n.unwrap_or(0).max(0) as u64);
    let page_bytes = count("PRAGMA page_size")?;
    let free = count("PRAGMA freelist_count")?;
    Ok((free * page_bytes, count("PRAGMA page_count")?.saturating_sub(free) * page_bytes))
}

impl Readers {
    /// What the database file leaves free, and what it will still take. It also tells the
    /// `DiskSpace`.
    pub fn file_space(&self) -> Result<FileSpace, ReadError> {
        let (free, used) = self.ask_for_report(free_and_used)?;
        let reusable = self.disk_space().map_or(free, |disk| {
            disk.free_pages.note(free, used);
            disk.free_pages.reusable()
        });
        let file = std::fs::metadata(self.path());
        let file_bytes = file.map_or(u64::MAX, |file| file.len().max(allocated_bytes(&file)));
        Ok(FileSpace { reusable, used, owed: (free + used).saturating_sub(file_bytes) })
    }

    /// Everything that `/status` says of the database. `pragmas_rw` are those of the writer's
    /// connection (see `read_pragmas`), which only the applier may use.
    pub fn database_status(
        &self,
        pragmas_rw: Vec<(String, String)>,
    ) -> Result<DbStatus, ReadError> {
        let mut status = self.ask_for_report(|connection| {
            let integer = |name: &str| {
                Ok::<i64, SqliteError>(
                    connection.query_integer(&format!("PRAGMA {name}"))?.unwrap_or(0),
                )
            };
            let count =
                |name: &str| Ok::<u64, SqliteError>(u64::try_from(integer(name)?).unwrap_or(0));
            let page_bytes = count("page_size")?;
            let page_count = count("page_count")?;
            Ok(DbStatus {
                version: sqlite_version().to_owned(),
                compile_options: connection.query_texts("PRAGMA compile_options")?,
                db_bytes: page_bytes * page_count,
                page_bytes,
                page_count,
                max_page_count: count("max_page_count")?,
                freelist_count: count("freelist_count")?,
                cache_size: integer("cache_size")?,
                pragmas_ro: read_pragmas(connection)?,
                ..DbStatus::default()
            })
        })?;
        let pool = self.status();
        status.path = self.path().to_owned();
        status.pragmas_rw = pragmas_rw;
        status.readers_max = clamp(pool.connections_max);
        status.readers_open = clamp(pool.open);
        status.readers_in_use = clamp(pool.in_use);
        // Only the status of the file is read. We must never open it here: closing a file of a live
        // database would drop SQLite's locks on it.
        if let Ok(file) = std::fs::metadata(self.path()) {
            status.file_bytes = file.len();
            let modified =
                file.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            status.last_modified_us =
                modified.map_or(0, |since| i64::try_from(since.as_micros()).unwrap_or(i64::MAX));
        }
        status.wal_bytes =
            std::fs::metadata(with_suffix(self.path(), "-wal")).map_or(0, |file| file.len());
        Ok(status)
    }
}

fn clamp(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
