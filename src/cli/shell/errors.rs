//! The errors whose kind decides how a script goes on, and the wording of those of SQL.

use super::editor::KEYWORDS;
use super::printer::Statement;
use super::results::SqlError;
use super::session::{Flavor, Session};
use super::suggest::closest;
use ferrolite_sql::language::tokens;
use ferrolite_sql::limits::{SQL_BYTES_MAX, VALUE_BYTES_MAX};

pub const TEXT_NOTHING_KEPT: &str = " (nothing of the transaction was kept)";

/// An error of SQL. Unlike other errors, it begins with `Error` in rqlite's shell too.
#[derive(Debug, thiserror::Error)]
#[error("Error{location}: {text}")]
pub struct StatementError {
    location: String,
    pub text: String,
    /// `sqlite3` would give an error too.
    pub is_of_sqlite: bool,
}

impl StatementError {
    pub fn of_sqlite(self, is_of_sqlite: bool) -> StatementError {
        StatementError { is_of_sqlite, ..self }
    }
}

/// Another error that `sqlite3` gives too, so that a script may go on after it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OfSqlite(pub String);

/// The one error that does not abort a transaction.
#[derive(Debug, thiserror::Error)]
#[error("{0} rows were refused")]
pub struct RefusedRows(pub u64);

/// Wraps an error that has cost a script its transaction. `Session::note` unwraps it, and says so.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
pub struct NothingKept(pub anyhow::Error);

impl NothingKept {
    /// The error, wrapped if it `is_undoing`.
    pub fn when(is_undoing: bool, error: impl Into<anyhow::Error>) -> anyhow::Error {
        if is_undoing { NothingKept(error.into()).into() } else { error.into() }
    }

    /// The error itself, and whether it was wrapped.
    pub fn split(error: anyhow::Error) -> (anyhow::Error, bool) {
        let is_undoing = error.is::<NothingKept>();
        // A downcast would drop the context around it.
        if error.chain().nth(1).is_some() {
            return (error, is_undoing);
        }
        (error.downcast().map_or_else(|error| error, |NothingKept(error)| error), is_undoing)
    }
}

impl Session {
    /// An error of SQL with its line in the script, and with what was perhaps meant.
    pub fn explain(&self, text: &str, statement: Option<&Statement>) -> StatementError {
        let script = statement.and_then(|it| it.look.script.as_ref());
        let script = script.filter(|_| self.flavor == Flavor::Ferrolite);
        let location = script.zip(statement).map(|(script, Statement { sql, line, .. })| {
            let comments = tokens::pieces(sql).next().filter(|(token, _)| token.is_none());
            let comments = comments.map_or("", |(_, text)| text);
            format!(" near {script}{}", line + comments.matches('\n').count() as u64)
        });
        let location = location.unwrap_or_default();
        let names = self.names.iter().map(String::as_str);
        let meant = match SqlError::classify(text) {
            Some(SqlError::UnknownName(name)) => {
                name.rsplit('.').next().and_then(|name| closest(name, names))
            }
            Some(SqlError::Syntax(word)) => closest(word, KEYWORDS.iter().copied())
                .filter(|found| !found.eq_ignore_ascii_case(word)),
            Some(SqlError::TooLarge) if self.flavor == Flavor::Ferrolite => {
                let value = VALUE_BYTES_MAX >> 20;
                let sql = SQL_BYTES_MAX >> 20;
                let text = format!(
                    "{text}. The fixed limits are {value} MiB for a row and {sql} MiB for a statement"
                );
                return StatementError { location, text, is_of_sqlite: false };
            }
            _ => None,
        };
        let advice = meant.map(|meant| format!(". Do you mean {meant}?")).unwrap_or_default();
        StatementError { location, text: format!("{text}{advice}"), is_of_sqlite: false }
    }
}
