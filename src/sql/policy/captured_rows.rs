//! The rows that the running statement of a client changes. A hook of the applier's connection
//! notes them here, and `apply::changes` takes them when the statement has ended.

use crate::policy::authorizer::{self, Authority};
use crate::policy::shadow;
use ferrolite_base::command::change::{EncodeRow, encode_row};
use ferrolite_sqlite::RowAccess;
use ferrolite_sqlite::scoped::Scoped;
use std::cell::RefCell;

thread_local! {
    static CAPTURED: RefCell<Captured> = const { RefCell::new(Captured::NOTHING) };
}

#[derive(Debug, Default)]
pub struct Captured {
    /// The changes in their order, as encoded rows. The tables are in `runs`.
    pub rows: Vec<u8>,
    /// Where in `rows` the rows of another table begin.
    pub runs: Vec<Run>,
    /// Tables with changes that are not in `rows`.
    pub unlisted: Vec<String>,
    /// Most bytes of `rows`.
    bytes_max: usize,
    is_full: bool,
    ends_with_deletion: bool,
}

#[derive(Debug)]
pub struct Run {
    pub table: String,
    pub start: usize,
}

impl Captured {
    const NOTHING: Captured = Captured {
        rows: Vec::new(),
        runs: Vec::new(),
        unlisted: Vec::new(),
        bytes_max: 0,
        is_full: false,
        ends_with_deletion: false,
    };

    /// For a statement that an unforeseen error has ended. REPLACE announces the deletion of a row
    /// before it checks the one that will overwrite it, so that may never have happened.
    pub(crate) fn mark_last_deletion_uncertain(&mut self) {
        if self.ends_with_deletion {
            self.rows.clear();
            for run in std::mem::take(&mut self.runs) {
                self.note_unlisted(&run.table);
            }
        }
    }

    fn note_unlisted(&mut self, table: &str) {
        if !self.unlisted.iter().any(|noted| noted == table) {
            self.unlisted.push(table.to_owned());
        }
    }

    fn add(&mut self, row: &RowAccess<'_>) {
        self.ends_with_deletion = row.new_rowid.is_none();
        let columns = row.columns();
        let old = |column: usize| row.before(column);
        let new = |column: usize| row.after(column);
        let before = row.old_rowid.map(|rowid| EncodeRow { rowid, columns, value: &old });
        let after = row.new_rowid.map(|rowid| EncodeRow { rowid, columns, value: &new });
        let start = self.rows.len();
        // After the first row that does not fit, no other is listed: a part of the later ones would
        // be of no use.
        let capacity = if self.is_full { 0 } else { self.bytes_max - start };
        if !encode_row(&mut self.rows, before.as_ref(), after.as_ref(), capacity) {
            self.is_full = true;
            self.note_unlisted(row.table);
        } else if self.runs.last().is_none_or(|run| run.table != row.table) {
            self.runs.push(Run { table: row.table.to_owned(), start });
        }
    }
}

/// Captures the rows of a statement, which may list changes up to this size.
pub(crate) fn scoped(bytes_max: usize) -> Scoped<Captured> {
    Scoped::set(&CAPTURED, Captured { bytes_max, ..Captured::NOTHING })
}

/// The hook for rows. What internal SQL changes does not count.
pub fn on_row(row: &RowAccess<'_>) {
    if authorizer::authority() != Authority::Running || authorizer::belongs_to_sqlite(row.table) {
        return;
    }
    CAPTURED.with_borrow_mut(|captured| {
        shadow::with_names(|names| match names.owner(row.table) {
            Some(owner) => captured.note_unlisted(owner),
            None if row.is_overwritten() => captured.note_unlisted(row.table),
            None => captured.add(row),
        });
    });
}
