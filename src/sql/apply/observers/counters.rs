//! The numbers that `changes()`, `total_changes()` and `last_insert_rowid()` give to the statements
//! of an entry. They must not show what happened before the entry, nor the effects of internal SQL.

use crate::apply::observers::observer::{EntryStart, Observer};
use crate::fatal::Fatal;
use crate::policy::change_counts;
use crate::policy::functions::NO_ROWID;
use ferrolite_sqlite::Connection;

pub struct Counters {
    /// Up to feature level 4: some SQL may call `changes()`. Only then is it reset for each entry.
    pub uses_changes: bool,
}

impl Counters {
    pub fn open(connection: &Connection) -> Result<Counters, Fatal> {
        let calls = "SELECT 1 FROM sqlite_schema WHERE sql LIKE '%changes%' LIMIT 1";
        let found =
            connection.query_integer(calls).map_err(|error| Fatal::sqlite("opening", &error))?;
        Ok(Counters { uses_changes: found.is_some() })
    }
}

impl Observer for Counters {
    fn entry_began(
        &mut self,
        connection: &Connection,
        entry: &EntryStart<'_>,
    ) -> Result<(), Fatal> {
        let progress = entry.progress;
        let has_begun_before = progress.statements > 0;
        connection.set_last_insert_rowid(if has_begun_before {
            progress.last_insert_rowid
        } else {
            NO_ROWID
        });
        change_counts::set_total(connection.total_changes(), progress.total_changes);
        Ok(())
    }
}

/// What `total_changes()` gives to a client now.
pub(in crate::apply) fn total(connection: &Connection) -> i64 {
    change_counts::total(connection.total_changes())
}

/// The counters at one moment.
pub struct Saved {
    /// What `total_changes()` gave to a client.
    total_changes: i64,
    pub last_insert_rowid: i64,
    /// The last insert id and the rows affected, as results show them.
    pub last_insert_id: i64,
    pub rows_affected: i64,
}

impl Saved {
    pub fn new(connection: &Connection, last_insert_id: i64, rows_affected: i64) -> Saved {
        Saved {
            total_changes: total(connection),
            last_insert_rowid: connection.last_insert_rowid(),
            last_insert_id,
            rows_affected,
        }
    }

    /// Rows changed since that moment do not count for `total_changes()`.
    pub fn forget_changes(&self, connection: &Connection) {
        change_counts::set_total(connection.total_changes(), self.total_changes);
    }
}
