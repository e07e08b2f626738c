//! Row 10 of the reserved table: the [`Settings`] of the cluster. It is missing at level 1.

use crate::fatal::Fatal;
use crate::own_table;
use ferrolite_base::command::Settings;
use ferrolite_base::text::percent;
use ferrolite_sqlite::{Access, Connection, WAL_HEADER_BYTES};
use std::path::Path;

const ROW_SETTINGS: i64 = 10;

pub fn read(connection: &Connection) -> Result<Option<Settings>, Fatal> {
    let bytes =
        own_table::read_row(connection, ROW_SETTINGS, "reading the settings of the cluster")?;
    let settings = bytes.map(|bytes| Settings::decode(&bytes)).transpose();
    settings.map_err(|_| Fatal::new("the settings of the cluster cannot be read"))
}

/// The settings in a database that a node may be using. No file is changed or created.
/// `None`: it has none, or they cannot be read.
pub fn peek_settings(database: &Path) -> Option<Settings> {
    let path = std::path::absolute(database).ok()?.display().to_string();
    // SQLite cannot read a log of only its header without writing.
    let has_log =
        std::fs::metadata(format!("{path}-wal")).is_ok_and(|it| it.len() > WAL_HEADER_BYTES);
    let escaped = percent::encode(&path, "/");
    let uri = format!("file://{escaped}?{}=1", if has_log { "readonly_shm" } else { "immutable" });
    read(&Connection::open(Path::new(&uri), Access::ReadOnlyUri, None).ok()?).ok()?
}

/// Writes the row inside the open transaction.
pub fn write(connection: &Connection, settings: &Settings) -> Result<(), Fatal> {
    if !settings.level.logs_settings() {
        return Ok(());
    }
    let bytes = settings.encode();
    let mut put = own_table::prepare_put(connection)?;
    own_table::write_row(&mut put, ROW_SETTINGS, &bytes, "writing the settings of the cluster")
}
