//! The clock of the database. While the applier applies an entry, it shows the time of the entry.
//! Everywhere else it shows the time of the machine.
//!
//! `datetime('now')`, `CURRENT_TIMESTAMP`, defaults, triggers and generated values get it through
//! the VFS, which SQLite asks once per statement.

use ferrolite_sqlite::scoped::Scoped;
use std::cell::RefCell;

thread_local! {
    /// The database's `now` in microseconds since the Unix epoch; `None`: the time of the machine.
    static NOW_US: RefCell<Option<i64>> = const { RefCell::new(None) };
}

/// Registers the clock with SQLite, and hides the machine's time zone from it. May be called any
/// number of times, from any thread.
pub fn install() {
    ferrolite_sqlite::register_clock_vfs(|| NOW_US.with_borrow(|now| *now));
    ferrolite_sqlite::localtime_is_utc();
}

/// SQL on this thread sees this time.
pub(crate) fn scoped(time_us: i64) -> Scoped<Option<i64>> {
    Scoped::set(&NOW_US, Some(time_us))
}

pub(crate) fn is_frozen() -> bool {
    NOW_US.with_borrow(Option::is_some)
}
