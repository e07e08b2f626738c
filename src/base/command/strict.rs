//! How a [`Request`] says that it is *strict* (`-strict-requests`), and what its client gets after
//! a rollback. Its first statement is a *header*: an empty SQL string, which no client can send,
//! with one parameter.
//!
//! Every release skips an empty string, so a header may enter the log at any feature level. At
//! level 8, it makes a placeholder without a value an error. Its value says whether the node has
//! set `transaction`, so that a retry is recognised on a node with another setting. From level 9
//! on, it can say instead that the request stops at its first error.

use super::{Parameter, Request, Statement, StatementResult, Value};

const NAME: &str = "strict";
const STOPPING: i64 = 2;
const NOT_STORED: &str = "not stored, because another statement failed: ";
/// A request may have 250,000 statements, and each quotes the cause.
const CAUSE_CHARS_MAX: usize = 160;

/// Makes the request strict, and with `as_transaction` one transaction.
pub fn add_header(request: &mut Request, as_transaction: bool) {
    insert_header(request, (as_transaction && !request.transaction).into());
    request.transaction |= as_transaction;
}

/// Each statement is stored by itself. The first that fails keeps nothing, and has the last result.
pub fn set_stopping(request: &mut Request) {
    insert_header(request, STOPPING);
}

pub fn is_stopping(request: &Request) -> bool {
    value_of_header(&request.statements) == Some(STOPPING)
}

fn insert_header(request: &mut Request, value: i64) {
    let parameters = vec![Parameter { name: Some(NAME.to_owned()), value: Value::Integer(value) }];
    request.statements.insert(0, Statement { sql: String::new(), parameters });
}

pub fn has_header(statements: &[Statement]) -> bool {
    value_of_header(statements).is_some()
}

/// Whether the request is a transaction although its client has not asked for one.
pub fn has_added_transaction(request: &Request) -> bool {
    value_of_header(&request.statements) == Some(1)
}

/// The error of a statement that is undone or skipped because another one has failed.
pub fn not_stored(cause: &str) -> String {
    format!("{NOT_STORED}{cause:.CAUSE_CHARS_MAX$}")
}

/// Whether an error comes from [`not_stored`].
pub fn is_consequence(error: &str) -> bool {
    error.starts_with(NOT_STORED)
}

/// The first error that is not the consequence of another.
pub fn cause(results: &[StatementResult]) -> Option<&str> {
    results.iter().find_map(|result| match result {
        StatementResult::Error { text, .. } if !is_consequence(text) => Some(&**text),
        _ => None,
    })
}

/// The results of a transaction end at its first error. This gives each of its `count` statements
/// an error then, because most clients take any other result for a stored write.
pub fn fail_all(results: &mut Vec<StatementResult>, count: usize) {
    let Some(StatementResult::Error { text, .. }) = results.last() else { return };
    let other = StatementResult::Error { text: not_stored(text), is_read: false };
    let failed = results.len() - 1;
    results[..failed].fill(other.clone());
    results.resize(count.max(failed + 1), other);
}

/// The statements and `transaction`, as the client has sent them.
pub(super) fn as_sent(request: &Request) -> (&[Statement], bool) {
    match value_of_header(&request.statements) {
        Some(added) => (&request.statements[1..], request.transaction && added == 0),
        None => (&request.statements, request.transaction),
    }
}

fn value_of_header(statements: &[Statement]) -> Option<i64> {
    match &statements.first().filter(|first| first.sql.is_empty())?.parameters[..] {
        [Parameter { name: Some(name), value: Value::Integer(it) }] if name == NAME => Some(*it),
        _ => None,
    }
}
