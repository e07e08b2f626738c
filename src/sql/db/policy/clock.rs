//! The clock of the database. While the applier applies an entry, it shows the time of the entry.
//! Everywhere else it shows the time of the machine.
//!
//! `datetime('now')`, `CURRENT_TIMESTAMP`, defaults, triggers and generated values get it through
//! the VFS, which SQLite asks once per statement.

use crate::db::policy::context;
use crate::db::sqlite;

/// Registers the clock with SQLite, and UTC as the meaning of `localtime`. May be called any number
/// of times, from any thread.
pub fn install() {
    sqlite::register_clock_vfs(|| context::with(|c| c.now_us.get()));
    sqlite::localtime_is_utc();
}
