//! Row 10 of the reserved table: the [`Settings`] of the cluster. It is missing at level 1.

use crate::fatal::Fatal;
use crate::own_table;
use crate::sqlite::Connection;
use ferrolite_base::command::Settings;

const ROW_SETTINGS: i64 = 10;

pub fn read(connection: &Connection) -> Result<Option<Settings>, Fatal> {
    let bytes =
        own_table::read_row(connection, ROW_SETTINGS, "reading the settings of the cluster")?;
    let settings = bytes.map(|bytes| Settings::decode(&bytes)).transpose();
    settings.map_err(|_| Fatal::new("the settings of the cluster cannot be read"))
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
