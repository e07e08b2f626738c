//! Records the rowids that inserts get without naming one. `undo` needs that, because no state of
//! the database shows that a key was deleted and then given to another row. So does a transaction
//! that may lose the write lock, to keep its rowids.

use super::reserved_rowids::append;
use crate::scoped::Scoped;
use ferrolite_base::command::RowidRange;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// More ranges of a table are joined into one.
const RANGES_MAX: usize = 64;
/// The most ranges of [`rowids_in_order`].
const IN_ORDER_MAX: usize = 1024;

thread_local! {
    static IN_ORDER: RefCell<Option<Vec<RowidRange>>> = const { RefCell::new(None) };
    static RECORD: RefCell<Option<AssignedRowids>> = const { RefCell::new(None) };
}

/// The first and last rowid of each range, by the name of the table.
#[derive(Debug, Default)]
pub struct AssignedRowids(BTreeMap<String, Vec<(i64, i64)>>);

impl AssignedRowids {
    /// Those of the entries that `apply` applies on this thread.
    pub fn during<T>(apply: impl FnOnce() -> T) -> (T, AssignedRowids) {
        let record = Scoped::set(&RECORD, Some(AssignedRowids::default()));
        (apply(), record.take().unwrap_or_default())
    }

    pub(crate) fn of(&self, table: &str) -> &[(i64, i64)] {
        let found = self.0.iter().find(|(name, _)| name.eq_ignore_ascii_case(table));
        found.map_or(&[], |(_, ranges)| ranges)
    }

    fn add(&mut self, table: &str, rowid: i64) {
        let ranges = self.0.entry(table.to_owned()).or_default();
        match ranges
            .iter_mut()
            .rfind(|(first, last)| (*first..=last.saturating_add(1)).contains(&rowid))
        {
            Some((_, last)) => *last = rowid.max(*last),
            None => ranges.push((rowid, rowid)),
        }
        if ranges.len() > RANGES_MAX {
            *ranges = Vec::from_iter(ranges.drain(..).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))));
        }
    }
}

/// The rowids that `write` assigns on this thread, as a `RowidPool` would have to supply them.
/// `None`: they are too scattered.
pub fn rowids_in_order<T>(write: impl FnOnce() -> T) -> (T, Option<Vec<RowidRange>>) {
    let ranges = Scoped::set(&IN_ORDER, Some(Vec::new()));
    (write(), ranges.take())
}

pub(super) fn are_recorded() -> bool {
    RECORD.with_borrow(Option::is_some) || IN_ORDER.with_borrow(Option::is_some)
}

/// Gives the rowid back.
pub(super) fn record(table: &str, rowid: i64) -> i64 {
    RECORD.with_borrow_mut(|record| record.as_mut().map(|it| it.add(table, rowid)));
    IN_ORDER.with_borrow_mut(|all| {
        all.iter_mut().for_each(|ranges| append(ranges, table, rowid));
        all.take_if(|ranges| ranges.len() > IN_ORDER_MAX);
    });
    rowid
}
