//! Records the rowids that inserts get without naming one, while `undo` replays the log. No state
//! of the database shows that a key was deleted and then given to another row.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// More ranges of a table are joined into one.
const RANGES_MAX: usize = 64;

thread_local! {
    static RECORD: RefCell<Option<AssignedRowids>> = const { RefCell::new(None) };
}

/// The first and last rowid of each range, by the name of the table.
#[derive(Debug, Default)]
pub struct AssignedRowids(BTreeMap<String, Vec<(i64, i64)>>);

impl AssignedRowids {
    /// Those of the entries that `apply` applies on this thread.
    pub fn during<T>(apply: impl FnOnce() -> T) -> (T, AssignedRowids) {
        RECORD.set(Some(AssignedRowids::default()));
        (apply(), RECORD.take().unwrap_or_default())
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

pub(super) fn are_recorded() -> bool {
    RECORD.with_borrow(Option::is_some)
}

/// Gives the rowid back.
pub(super) fn record(table: &str, rowid: i64) -> i64 {
    RECORD.with_borrow_mut(|record| record.as_mut().map(|it| it.add(table, rowid)));
    rowid
}
