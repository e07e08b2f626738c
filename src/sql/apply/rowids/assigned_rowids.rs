//! Records the rowids that inserts get without naming one, so that a transaction that loses the
//! write lock can keep them. `sequences` reports each one to `record`.

use super::reserved_rowids::append;
use crate::apply::changes::row_journal;
use ferrolite_base::command::RowidRange;
use ferrolite_sqlite::scoped::Scoped;
use std::cell::RefCell;

/// The most ranges that [`rowids_in_order`] collects.
const IN_ORDER_MAX: usize = 1024;

thread_local! {
    static IN_ORDER: RefCell<Option<Vec<RowidRange>>> = const { RefCell::new(None) };
}

/// The rowids that `write` assigns on this thread, as a `RowidPool` would have to supply them.
/// `None`: they are too scattered.
pub fn rowids_in_order<T>(write: impl FnOnce() -> T) -> (T, Option<Vec<RowidRange>>) {
    let ranges = Scoped::set(&IN_ORDER, Some(Vec::new()));
    let result = write();
    (result, ranges.take())
}

pub(in crate::apply) fn are_recorded() -> bool {
    row_journal::is_open() || IN_ORDER.with_borrow(Option::is_some)
}

/// Records the rowid and returns it unchanged, so that it can serve as SQLite's rowid callback.
pub(in crate::apply) fn record(table: &str, rowid: i64) -> i64 {
    row_journal::note_assigned(table, rowid);
    IN_ORDER.with_borrow_mut(|all| {
        all.iter_mut().for_each(|ranges| append(ranges, table, rowid));
        all.take_if(|ranges| ranges.len() > IN_ORDER_MAX);
    });
    rowid
}
