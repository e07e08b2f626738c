//! Where exports were joined, the header comes again, perhaps with its names in another order.

use crate::record::Record;
use crate::sample::{Sample, is_name, is_typed};
use std::collections::HashMap;

/// The names of the first header.
#[derive(Default)]
pub struct Names {
    names: Vec<String>,
    /// The first column of each name, in lower case.
    columns: HashMap<String, usize>,
    /// The first row has a number or a date, so a line of words is unlike it.
    has_values: bool,
}

/// A later header.
pub struct Repeat {
    /// The column of each field. Empty if they are in their places.
    pub order: Vec<usize>,
    /// It has all names and no others.
    pub is_certain: bool,
}

impl Names {
    /// `rows_at`: the position of the first row in the sample.
    pub fn of(header: &Record, sample: &Sample, rows_at: usize) -> Names {
        let names = Vec::from_iter(header.cells().map(|cell| cell.name().to_owned()));
        let named = names.iter().enumerate().rev().filter(|(_, name)| !name.is_empty());
        let columns = named.map(|(at, name)| (name.to_ascii_lowercase(), at)).collect();
        let has_value = |row: &Record| row.filled().any(|(_, text)| is_typed(text));
        Names { names, columns, has_values: sample.from(rows_at).next().is_some_and(has_value) }
    }

    /// How a record repeats these names, or most of them.
    #[inline]
    pub fn repeat(&self, record: &Record) -> Option<Repeat> {
        // Each row is asked. Of the first two names, one may be new.
        let is_known = |at: usize| {
            let name = record.get(at).name();
            !name.is_empty() && self.names.iter().any(|it| it.eq_ignore_ascii_case(name))
        };
        if is_known(0) || is_known(1) { self.compare(record) } else { None }
    }

    fn compare(&self, record: &Record) -> Option<Repeat> {
        let mut is_taken = vec![false; self.names.len()];
        let mut found = Vec::new();
        for name in record.cells().map(|cell| cell.name()).take(record.filled().last()?.0 + 1) {
            let column = self.columns.get(&name.to_ascii_lowercase()).copied();
            found.push(column.filter(|at| !std::mem::replace(&mut is_taken[*at], true)));
        }
        let known = found.iter().flatten().count();
        let (filled, named) = (record.filled().count(), self.columns.len());
        let is_certain = known == filled && known == named;
        // The answers to a survey may be the names of their columns, but stay in them.
        let is_moved = found.iter().enumerate().any(|(at, to)| to.is_some_and(|to| to != at));
        let is_likely = 2 * known > filled.max(named) && (is_moved || self.has_values);
        if known < 2 || !(is_certain || is_likely) || !record.filled().all(|it| is_name(it.1)) {
            return None;
        }
        let mut free = (0..).filter(|at| is_taken.get(*at) != Some(&true));
        let order = found.iter().filter_map(|to| to.or_else(|| free.next()));
        let is_same = !is_moved && filled >= named;
        Some(Repeat { order: if is_same { Vec::new() } else { order.collect() }, is_certain })
    }
}
