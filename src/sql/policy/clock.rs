//! The clock of the database. While the applier applies an entry, it shows the time of the entry.
//! Everywhere else it shows the time of the machine.
//!
//! `datetime('now')`, `CURRENT_TIMESTAMP`, defaults, triggers and generated values get it through
//! the VFS, which SQLite asks once per statement.

use crate::sqlite;
use std::cell::Cell;

thread_local! {
    /// The database's `now` in microseconds since the Unix epoch; `None`: the time of the machine.
    static NOW_US: Cell<Option<i64>> = const { Cell::new(None) };
}

/// Registers the clock with SQLite, and UTC as the meaning of `localtime`. May be called any number
/// of times, from any thread.
pub fn install() {
    sqlite::register_clock_vfs(|| NOW_US.get());
    sqlite::localtime_is_utc();
}

/// SQL on this thread sees this time until [`unfreeze`].
pub(crate) fn freeze(time_us: i64) {
    NOW_US.set(Some(time_us));
}

/// SQL on this thread sees the time of the machine again.
pub(crate) fn unfreeze() {
    NOW_US.set(None);
}

pub(crate) fn is_frozen() -> bool {
    NOW_US.get().is_some()
}
