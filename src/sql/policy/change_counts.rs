//! Corrects SQLite's counts of changed rows, so that a client's `changes()` and `total_changes()`
//! show neither earlier entries nor internal SQL.

use std::cell::Cell;

/// What `changes()` returns after internal SQL, until SQLite's `total_changes` moves on.
#[derive(Clone, Copy)]
struct Override {
    changes: i64,
    total_changes: i64,
}

thread_local! {
    /// What is subtracted from SQLite's `total_changes`.
    static BASE: Cell<i64> = const { Cell::new(0) };
    static OVERRIDE: Cell<Option<Override>> = const { Cell::new(None) };
}

/// What `total_changes()` returns while SQLite reports this number.
pub fn total(sqlite_total: i64) -> i64 {
    sqlite_total - BASE.get()
}

/// Makes `total_changes()` return `total` while SQLite reports this number.
pub fn set_total(sqlite_total: i64, total: i64) {
    BASE.set(sqlite_total - total);
}

/// Takes so many rows out of `total_changes()`.
pub fn discount(rows: i64) {
    BASE.with(|base| base.set(base.get() + rows));
}

/// What `changes()` returns while SQLite reports these numbers.
pub fn changes(sqlite_total: i64, sqlite_changes: i64) -> i64 {
    match OVERRIDE.get() {
        Some(Override { changes, total_changes }) if total_changes == sqlite_total => changes,
        _ => sqlite_changes,
    }
}

/// Makes `changes()` return `changes` for as long as SQLite reports this total.
pub fn override_changes(sqlite_total: i64, changes: i64) {
    OVERRIDE.set(Some(Override { changes, total_changes: sqlite_total }));
}

/// Makes `changes()` return SQLite's own number.
pub fn clear_override() {
    OVERRIDE.set(None);
}
