//! The results of statements and of strings of SQL.

use crate::command::{Column, StatementResult, Value};

/// The rows of a statement that has columns.
#[derive(Default)]
pub struct Rows {
    pub columns: Vec<Column>,
    pub rows: Vec<Vec<Value>>,
}

/// How a statement ended.
pub enum Ran {
    Done(Option<Rows>),
    /// The client's mistake, or a limit.
    Failed {
        text: String,
        /// The statement only reads.
        is_read: bool,
        /// Its effects must still be undone.
        undo: bool,
    },
    /// The entry must be applied alone.
    NeedsAlone,
}

impl Ran {
    /// A statement that may write has failed and left nothing to undo.
    pub fn failed(text: &str) -> Ran {
        Ran::Failed { text: text.to_owned(), is_read: false, undo: false }
    }
}

/// How a string of SQL ended.
pub enum End {
    /// The string is empty and has no result.
    Nothing,
    Result(StatementResult),
    /// An error has ended the string.
    Failed(StatementResult),
    /// The entry must be applied alone. Nothing of it may remain.
    NeedsAlone,
}

/// The rows that a string will answer if no later statement of it has any.
#[derive(Default)]
pub enum PendingRows {
    #[default]
    None,
    /// They were too large to be kept across a crash.
    NotKept,
    Kept(Rows),
}

impl PendingRows {
    /// The rows to answer after one more statement, which has these rows or none. The last
    /// statement that has columns counts. A read without columns counts only until something is
    /// written after it.
    pub fn then(self, rows: Option<Rows>) -> PendingRows {
        let has_columns = match &self {
            PendingRows::None => false,
            PendingRows::NotKept => true,
            PendingRows::Kept(rows) => !rows.columns.is_empty(),
        };
        match rows {
            Some(rows) if !has_columns || !rows.columns.is_empty() => PendingRows::Kept(rows),
            None if !has_columns => PendingRows::None,
            _ => self,
        }
    }
}
