//! The results that the layers of `apply` pass upwards. A log entry ([`Applied`]) holds a list of
//! SQL strings ([`End`]), and each string may hold several statements ([`StatementEnd`]).

use ferrolite_base::command::{Column, Outcome, StatementResult, Value};

/// The rows of a statement that has columns.
#[derive(Clone, Default)]
pub struct Rows {
    pub columns: Vec<Column>,
    pub rows: Vec<Vec<Value>>,
}

/// How a statement ended.
pub enum StatementEnd {
    /// The statement has succeeded. `None`: it returns no result set.
    Done(Option<Rows>),
    /// The client's mistake, or a limit.
    Failed {
        text: String,
        /// The statement only reads.
        is_read: bool,
    },
    /// The entry cannot share a transaction with others: roll back, and apply it alone.
    NeedsAlone,
}

impl StatementEnd {
    /// A statement that may write has failed.
    pub fn failed(text: &str) -> StatementEnd {
        StatementEnd::Failed { text: text.to_owned(), is_read: false }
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

/// The rows that a string will return if no later statement of it has any.
#[derive(Clone, Default)]
pub enum PendingRows {
    #[default]
    None,
    /// The rows were too large to be kept across a crash.
    NotKept,
    Kept(Rows),
}

impl PendingRows {
    /// The pending rows after one more statement has returned `rows`. The last statement that has
    /// columns counts. A read without columns counts only until something is written after it.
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

/// The outcome of an entry, and what decides how its request id is kept.
#[derive(Default)]
pub(crate) struct Applied {
    pub outcome: Outcome,
    /// The entry is a request that has changed the database, or a commit that has taken effect.
    pub has_effects: bool,
    /// The outcome differs between nodes, so it must not be stored.
    pub has_local_result: bool,
    /// The leader has cancelled the request. Its idempotency key stays used even if nothing was
    /// written, because a retry may already follow in the log.
    pub is_cancelled: bool,
    /// The disks had no room for the entry, so its client may use the idempotency key again.
    pub is_refused: bool,
}

impl From<Outcome> for Applied {
    fn from(outcome: Outcome) -> Applied {
        Applied { outcome, ..Applied::default() }
    }
}
