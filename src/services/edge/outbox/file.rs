//! The SQLite file of the outbox: its statements and its durable transactions.
//!
//! It is tuned for flash. Pages are small, and a short WAL is overwritten in place. SQLite would
//! sync that with `fsync`, which also writes the file system's journal, so this module syncs it
//! with `fdatasync` instead.
//!
//! Free pages are given back by incremental vacuum, which needs no more space than the WAL has.
//! Files of release 0.6.0 lack the pointer maps for that, until they are rewritten once.

use super::OutboxError;
use ferrolite_base::command::ValueRef;
use ferrolite_base::sys::machine::disk::free_bytes;
use ferrolite_sql::transfer::swap;
use ferrolite_sqlite::{Access, Connection, PreparedStatement, SqliteError, Step, code};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

pub(super) const FILE: &str = "outbox.sqlite";
const PAGE_BYTES: u64 = 1024;
/// A pointer map, and the pages for which it has an entry of five bytes.
const PAGES_PER_MAP: u64 = 1 + PAGE_BYTES / 5;
/// A file is rewritten in memory, so one that holds more waits until rejected writes are deleted.
const REWRITE_BYTES_MAX: u64 = 32 << 20;
const INCREMENTAL: &str = "PRAGMA auto_vacuum = INCREMENTAL";

/// The exclusive lock replaces the shared-memory file, for which a full disk would have no room.
const SETTINGS: &str = "PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 256;
    PRAGMA journal_size_limit = 524288; PRAGMA cache_size = 64; PRAGMA temp_store = MEMORY;
    PRAGMA cell_size_check = ON";

pub(super) struct OutboxFile {
    statements: HashMap<&'static str, PreparedStatement>,
    connection: Connection,
    wal: File,
    dir: PathBuf,
    /// After a failed write or sync, nobody knows what the disk holds. So nothing more is written.
    disk_failure: Option<String>,
}

impl OutboxFile {
    /// Creates the file if it is missing.
    pub fn open(dir: &Path) -> Result<OutboxFile, OutboxError> {
        let path = dir.join(FILE);
        // The file holds the secrets of streams. SQLite gives the WAL the same mode.
        let found =
            File::options().append(true).create(true).mode(0o600).open(&path)?.metadata()?;
        // The setting is a write, for which a full disk would have no room.
        let vacuum = if found.len() == 0 { INCREMENTAL } else { "" };
        let connection = Connection::open(&path, Access::ReadWrite, None)?;
        connection.execute(&format!("PRAGMA page_size = {PAGE_BYTES}; {vacuum}; {SETTINGS}"))?;
        // The first read creates the WAL.
        connection.query_integer("PRAGMA user_version")?;
        let wal = File::open(swap::with_suffix(&path, "-wal"))?;
        // A killed process may have left a commit that is not synced yet.
        wal.sync_data()?;
        swap::sync_dir(dir)?;
        let dir = dir.to_owned();
        Ok(OutboxFile { statements: HashMap::new(), connection, wal, dir, disk_failure: None })
    }

    /// Runs a statement, and returns what `read` makes of its first row.
    pub fn row<T>(
        &mut self,
        sql: &'static str,
        values: &[ValueRef<'_>],
        read: impl FnOnce(&PreparedStatement) -> T,
    ) -> Result<Option<T>, SqliteError> {
        let statement = match self.statements.entry(sql) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(self.connection.prepare(sql)?.0.expect("it is SQL")),
        };
        for (index, value) in values.iter().enumerate() {
            statement.bind(index + 1, *value)?;
        }
        let row = statement.step().map(|step| (step == Step::Row).then(|| read(statement)));
        statement.reset();
        statement.clear_bindings();
        row
    }

    /// Returns the number of changed rows.
    pub fn run(&mut self, sql: &'static str, values: &[ValueRef<'_>]) -> Result<u64, SqliteError> {
        self.row(sql, values, |_| ())?;
        Ok(self.connection.changes() as u64)
    }

    pub fn pragma(&mut self, sql: &'static str) -> Result<u64, SqliteError> {
        Ok(self.row(sql, &[], first_integer)?.unwrap_or_default())
    }

    fn has_maps(&mut self) -> Result<bool, SqliteError> {
        Ok(self.pragma("PRAGMA auto_vacuum")? != 0)
    }

    pub fn unused_bytes(&mut self) -> Result<u64, SqliteError> {
        Ok(self.pragma("PRAGMA freelist_count")? * PAGE_BYTES)
    }

    /// The size of the file without its free pages and its pointer maps.
    pub fn used_bytes(&mut self) -> Result<u64, SqliteError> {
        let pages = self.pragma("PRAGMA page_count")?;
        let maps =
            if self.has_maps()? { pages.saturating_sub(1).div_ceil(PAGES_PER_MAP) } else { 0 };
        Ok(((pages - maps) * PAGE_BYTES).saturating_sub(self.unused_bytes()?))
    }

    /// Gives some free pages back to the file system, in a transaction that changes no row.
    pub fn shrink(&mut self) -> Result<(), OutboxError> {
        self.check_disk()?;
        let room = free_bytes(&self.dir)?;
        let used = self.used_bytes()?;
        let sql = if self.has_maps()? {
            // A page that moves changes a few others, and all of them go through the WAL.
            format!("PRAGMA incremental_vacuum({})", (room / PAGE_BYTES / 8).clamp(32, 1024))
        } else if used <= REWRITE_BYTES_MAX && used + used / 16 <= room + self.wal.metadata()?.len()
        {
            // The whole content goes through the WAL, which would stay so large until a write.
            format!("{INCREMENTAL}; VACUUM; PRAGMA wal_checkpoint(TRUNCATE)")
        } else {
            return Err(OutboxError::DiskFull);
        };
        // A checkpoint syncs. The first one makes room in the WAL, and the second cuts the file.
        match self
            .connection
            .execute(&format!("PRAGMA wal_checkpoint; {sql}; PRAGMA wal_checkpoint"))
        {
            Err(error) if error.primary() == code::SQLITE_IOERR => Err(self.fail(&error)),
            shrunk => Ok(shrunk?),
        }
    }

    fn check_disk(&self) -> Result<(), OutboxError> {
        self.disk_failure.clone().map_or(Ok(()), |failure| Err(OutboxError::DiskFailed(failure)))
    }

    /// Returns when the changes of `work` are synced.
    pub fn transaction(
        &mut self,
        work: impl FnOnce(&mut OutboxFile) -> Result<(), SqliteError>,
    ) -> Result<(), OutboxError> {
        self.check_disk()?;
        self.run("BEGIN", &[])?;
        let Err(error) = work(self).and_then(|()| self.run("COMMIT", &[])) else {
            return self.wal.sync_data().map_err(|error| self.fail(&error));
        };
        let is_undone = self.connection.is_autocommit() || self.run("ROLLBACK", &[]).is_ok();
        if !is_undone || error.primary() == code::SQLITE_IOERR {
            return Err(self.fail(&error));
        }
        // On a full disk, a checkpoint may let the next transaction reuse the space of the WAL.
        let _ = self.connection.checkpoint_passive();
        Err(error.into())
    }

    fn fail(&mut self, cause: &dyn std::error::Error) -> OutboxError {
        self.disk_failure = Some(cause.to_string());
        OutboxError::DiskFailed(cause.to_string())
    }
}

pub(super) fn integer(number: u64) -> ValueRef<'static> {
    ValueRef::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

pub(super) fn first_integer(row: &PreparedStatement) -> u64 {
    row.column_integer(0).unwrap_or_default() as u64
}
