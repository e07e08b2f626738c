//! Corrects SQLite's counts of changed rows, so that a client's `changes()` and `total_changes()`
//! show neither earlier entries nor internal SQL.

use ferrolite_sqlite::scoped::Scoped;
use std::cell::RefCell;

/// What `changes()` returns after internal SQL, until SQLite's `total_changes` moves on.
#[derive(Clone, Copy)]
struct Override {
    changes: i64,
    total_changes: i64,
}

pub(crate) struct Corrections {
    /// What is subtracted from SQLite's `total_changes`.
    base: i64,
    changes: Option<Override>,
}

const NONE: Corrections = Corrections { base: 0, changes: None };

thread_local! {
    static CORRECTIONS: RefCell<Corrections> = const { RefCell::new(NONE) };
}

/// Begins without corrections.
pub(crate) fn scoped() -> Scoped<Corrections> {
    Scoped::set(&CORRECTIONS, NONE)
}

/// What `total_changes()` returns while SQLite reports this number.
pub fn total(sqlite_total: i64) -> i64 {
    sqlite_total - CORRECTIONS.with_borrow(|it| it.base)
}

/// Makes `total_changes()` return `total` while SQLite reports this number.
pub fn set_total(sqlite_total: i64, total: i64) {
    CORRECTIONS.with_borrow_mut(|it| it.base = sqlite_total - total);
}

/// Takes so many rows out of `total_changes()`.
pub fn discount(rows: i64) {
    CORRECTIONS.with_borrow_mut(|it| it.base += rows);
}

/// What `changes()` returns while SQLite reports these numbers.
pub fn changes(sqlite_total: i64, sqlite_changes: i64) -> i64 {
    match CORRECTIONS.with_borrow(|it| it.changes) {
        Some(Override { changes, total_changes }) if total_changes == sqlite_total => changes,
        _ => sqlite_changes,
    }
}

/// Makes `changes()` return `changes` for as long as SQLite reports this total.
pub fn override_changes(sqlite_total: i64, changes: i64) {
    CORRECTIONS
        .with_borrow_mut(|it| it.changes = Some(Override { changes, total_changes: sqlite_total }));
}

/// Makes `changes()` return SQLite's own number.
pub fn clear_override() {
    CORRECTIONS.with_borrow_mut(|it| it.changes = None);
}
