//! Repeats the value of cells that are merged over rows in each of these rows, and marks the
//! rows that have a cell which is merged over columns.

use crate::message::Message;
use crate::record::{Kind, Record};
use calamine::Dimensions;
use std::collections::BTreeMap;

/// The state of one pass over a sheet.
pub struct Merges<'a> {
    /// The ranges that have not begun yet, in the order of their first rows.
    waiting: &'a [Dimensions],
    /// For each column, the last line of its current range, and the value.
    open: BTreeMap<usize, (u64, Kind, String)>,
    repeats_numbers: bool,
    /// The first number that a row below its own lacks, with the line of that row.
    pub unrepeated: Option<(u64, String)>,
}

impl Merges<'_> {
    pub fn new(waiting: &[Dimensions], repeats_numbers: bool) -> Merges<'_> {
        Merges { waiting, open: BTreeMap::new(), repeats_numbers, unrepeated: None }
    }

    /// Takes each row in turn. One without values of its own stays empty.
    pub fn fill(&mut self, record: &mut Record) -> Result<(), Message> {
        if self.waiting.is_empty() && self.open.is_empty() {
            return Ok(());
        }
        self.open.retain(|_, (last, ..)| record.line <= *last);
        let is_row = !record.is_blank();
        for (column, (_, kind, text)) in self.open.iter().filter(|_| is_row) {
            if record.get(*column).kind != Kind::Null {
                continue;
            }
            if *kind != Kind::Number || self.repeats_numbers {
                record.put(*column, *kind, text)?;
            } else if self.unrepeated.is_none() {
                self.unrepeated = Some((record.line, text.clone()));
            }
        }
        while let [range, rest @ ..] = self.waiting
            && u64::from(range.start.0) < record.line
        {
            self.waiting = rest;
            let column = range.start.1 as usize;
            let cell = record.get(column);
            let has_value = cell.kind != Kind::Null;
            if has_value && range.end.0 > range.start.0 {
                self.open.insert(column, (u64::from(range.end.0) + 1, cell.kind, cell.text.into()));
            }
            record.has_span |= has_value && range.end.1 > range.start.1;
        }
        Ok(())
    }
}
