//! Takes the streams of outboxes along when `-auto-restore` loads a replayed backup into a new
//! cluster. Otherwise a device's unanswered batch would run again there.
//!
//! A load drops the reserved table of its file, so the rows travel in an ordinary table.

use crate::apply::retries::outbox::{ROWS, VALUE_BYTES_MIN};
use crate::fatal::Fatal;
use crate::policy::authorizer::RESERVED_TABLE;
use ferrolite_sqlite::{Access, Connection, SqliteError};
use std::path::Path;

const TABLE: &str = "_ferrolite_restored_outbox_streams";
const COLUMNS: &str = "(id INTEGER PRIMARY KEY, value BLOB)";

fn streams_in(table: &str) -> String {
    format!("SELECT id, value FROM {table} WHERE id >= {} AND id < {}", ROWS.start, ROWS.end)
}

/// Prepares the closed database file of a node for a load.
pub fn export(path: &Path) -> Result<(), Fatal> {
    let failed = |error| Fatal::sqlite("exporting the streams of outboxes", &error);
    let connection = Connection::open(path, Access::ReadWrite, None).map_err(failed)?;
    let streams = streams_in(RESERVED_TABLE);
    if connection.query_integer(&format!("{streams} LIMIT 1")).map_err(failed)?.is_none() {
        return Ok(());
    }
    let copy =
        format!("CREATE TABLE IF NOT EXISTS {TABLE}{COLUMNS}; REPLACE INTO {TABLE} {streams}");
    connection.execute(&copy).map_err(failed)?;
    connection.checkpoint_truncate().map(drop).map_err(failed)
}

/// Moves exported rows to the new reserved table. A client may have made the file.
pub(super) fn import(connection: &Connection) -> Result<(), SqliteError> {
    let find = format!("SELECT 1 FROM sqlite_schema WHERE sql = 'CREATE TABLE {TABLE}{COLUMNS}'");
    if connection.query_integer(&find)?.is_none() {
        return Ok(());
    }
    connection.execute(&format!(
        "INSERT OR IGNORE INTO {RESERVED_TABLE} {}
         AND typeof(value) = 'blob' AND length(value) >= {VALUE_BYTES_MIN}; DROP TABLE {TABLE}",
        streams_in(TABLE)
    ))
}
