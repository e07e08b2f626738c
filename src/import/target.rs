//! The database that an import writes to: a node's own cluster, or the server of the shell.

use crate::message::Message;
use ferrolite_base::command::ValueRef;
use ferrolite_base::command::outcome::is_foreign_key_failure;
use std::time::Duration;

/// The least timeout of [`Target::write_long`]. The user's own is meant for single batches.
pub const LONG_WRITE_TIMEOUT: Duration = Duration::from_secs(120);

/// A statement with its parameters.
pub struct Sql<'a> {
    pub text: String,
    pub values: Vec<ValueRef<'a>>,
}

impl From<String> for Sql<'_> {
    fn from(text: String) -> Self {
        Sql { text, values: Vec::new() }
    }
}

/// A request has failed as a whole.
pub struct WriteError {
    pub text: String,
    pub may_have_run: bool,
}

impl WriteError {
    /// Classifies the error of a whole request, for which log entries and the API have no code.
    /// Only a deferred foreign key has certainly stored nothing.
    pub fn of_text(text: String) -> WriteError {
        WriteError { may_have_run: !is_foreign_key_failure(&text), text }
    }
}

/// For each statement the number of changed rows, or its error.
pub type WriteResult = Result<Vec<Result<u64, Message>>, WriteError>;

/// The database that takes the rows.
pub trait Target {
    type Request: Send;

    fn encode(statements: Vec<Sql>) -> Self::Request;

    /// A transaction ends with its first error.
    fn write(&mut self, request: Self::Request, is_transaction: bool) -> WriteResult;

    /// A transaction that is larger or slower than a batch: joined batches, or an index build.
    fn write_long(&mut self, request: Self::Request) -> WriteResult {
        self.write(request, true)
    }

    /// The log index of the last write, or 0. Its growth shows whether others write too.
    fn last_index(&self) -> u64 {
        0
    }

    /// How many batches may go into one request, until the next call. At most `wanted`.
    fn batches_allowed(&mut self, _wanted: usize) -> usize {
        1
    }
}

/// A target that can be read too.
pub trait Database: Target {
    /// The rows of a query whose values are all texts.
    fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Message>;

    /// `write_limits` of the node's status, if it is known and holds for these writes.
    fn write_limits(&mut self) -> Option<serde_json::Value> {
        None
    }
}

/// Runs statements without parameters in one transaction.
pub fn run_all<T: Target>(target: &mut T, statements: Vec<String>) -> Result<(), Message> {
    if statements.is_empty() {
        return Ok(());
    }
    let statements = statements.into_iter().map(Sql::from);
    succeeded(target.write(T::encode(statements.collect()), true))
}

/// The first error of a request.
pub fn succeeded(results: WriteResult) -> Result<(), Message> {
    let results = results.map_err(|error| Message::new(error.text))?;
    results.into_iter().try_for_each(|result| result.map(drop))
}
