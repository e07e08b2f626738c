//! Row 10 of the reserved table: the [`Settings`] of the cluster. It is missing at level 1.

use crate::command::{Level, Settings, ValueRef};
use crate::db::fatal::Fatal;
use crate::db::own_table;
use crate::db::policy::authorizer::RESERVED_TABLE;
use crate::db::sqlite::Connection;

const ROW_SETTINGS: i64 = 10;

pub fn read(connection: &Connection) -> Result<Option<Settings>, Fatal> {
    let sql = format!("SELECT value FROM {RESERVED_TABLE} WHERE id = {ROW_SETTINGS}");
    let bytes = own_table::read_bytes(connection, &sql, "reading the settings of the cluster")?;
    let settings = bytes.map(|bytes| Settings::decode(&bytes)).transpose();
    settings.map_err(|_| Fatal::new("the settings of the cluster cannot be read"))
}

/// Writes the row inside the open transaction.
pub fn write(connection: &Connection, settings: Settings) -> Result<(), Fatal> {
    if settings.level == Level::FIRST {
        return Ok(());
    }
    let bytes = settings.encode();
    own_table::run_with(
        &mut own_table::prepare_put(connection)?,
        &[ValueRef::Integer(ROW_SETTINGS), ValueRef::Blob(&bytes)],
        "writing the settings of the cluster",
    )
}
