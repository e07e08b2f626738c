//! Checks the syntax of SQL. HTTP workers use it. SQLite itself does the work, on an empty
//! database.
//!
//! It must never touch the node's database: the tables that a statement names need not exist.

use crate::Message;
use crate::memory::Budget;
use rusqlite::Connection;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;

/// A syntax error and its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{line}:{column}: {message}")]
pub struct SyntaxError {
    /// The first line is 1.
    pub line: usize,
    /// The position in the line in bytes. The first byte is 1.
    pub column: usize,
    /// SQLite's message.
    pub message: String,
}

/// Longest text that is checked, in bytes. A longer one passes unchecked.
const SQL_BYTES_MAX: i32 = 1_000_000;

/// Checks texts, one after the other.
pub struct SyntaxChecker {
    connection: Connection,
}

impl SyntaxChecker {
    /// `None` when SQLite has no memory for it.
    pub fn new() -> Option<SyntaxChecker> {
        crate::memory::install();
        let mut connection = Connection::open_in_memory().ok()?;
        connection.set_limit(Limit::SQLITE_LIMIT_SQL_LENGTH, SQL_BYTES_MAX).ok()?;
        // Some pragmas change the whole process, even while they are only prepared.
        let refuse_pragmas = |context: AuthContext<'_>| match context.action {
            AuthAction::Pragma { .. } => Authorization::Deny,
            _ => Authorization::Allow,
        };
        connection.authorizer(Some(refuse_pragmas)).ok()?;
        Some(SyntaxChecker { connection })
    }

    /// Checks one statement after the other. Stops at the first that fails for another reason than
    /// its syntax, such as a missing table: SQLite notices that only after it has read the whole
    /// statement.
    pub fn check(&self, sql: &str) -> Result<(), SyntaxError> {
        // Many workers may check at once. A text that needs more memory passes unchecked.
        let _budget = Budget::begin_small_read(0);
        let mut statements = rusqlite::Batch::new(&self.connection, sql);
        loop {
            let (message, offset) = match statements.next() {
                Ok(Some(_)) => continue,
                Ok(None) => return Ok(()),
                Err(rusqlite::Error::SqlInputError { msg, sql: rest, offset, .. }) => {
                    // The offset counts from the start of the text that SQLite got, which is the
                    // rest of the whole text.
                    (msg, sql.len() - rest.len() + usize::try_from(offset).unwrap_or(0))
                }
                Err(rusqlite::Error::SqliteFailure(_, Some(message))) => (message, 0),
                Err(_) => return Ok(()),
            };
            return if Message::of(&message) == Message::Syntax {
                Err(locate(sql, offset, message))
            } else {
                Ok(())
            };
        }
    }
}

fn locate(sql: &str, offset: usize, message: String) -> SyntaxError {
    let before = &sql.as_bytes()[..offset.min(sql.len())];
    let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
    let column = 1 + before.iter().rev().take_while(|byte| **byte != b'\n').count();
    SyntaxError { line, column, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(sql: &str) -> Result<(), SyntaxError> {
        SyntaxChecker::new().expect("there is memory").check(sql)
    }

    #[test]
    fn a_syntax_check_does_not_execute_a_pragma() {
        // SQLite would limit the soft limit to the hard limit for the whole process. So the soft
        // limit must still be off after the check.
        assert_eq!(check("PRAGMA soft_heap_limit=1234567"), Ok(()));
        let other = Connection::open_in_memory().expect("there is memory");
        let limit: i64 =
            other.query_row("PRAGMA soft_heap_limit", [], |row| row.get(0)).expect("a number");
        assert_eq!(limit, 0);
    }

    #[test]
    fn only_broken_sql_is_an_error_and_not_unknown_names() {
        for sql in [
            "",
            "SELECT 1",
            "SELECT * FROM nope WHERE x = ?",
            "INSERT INTO nope VALUES(:a);",
            "-- c",
            "DROP TABLE x",
        ] {
            assert_eq!(check(sql), Ok(()), "{sql}");
        }
        let error = check("SELECT 1;\n SLECT * FORM foo").expect_err("no SQL");
        assert_eq!(error.message, "near \"SLECT\": syntax error");
        assert_eq!((error.line, error.column), (2, 2));
        assert_eq!(check("SELECT *\nFORM foo").expect_err("no SQL").line, 2);
        assert_eq!(
            check("SLECT 1").expect_err("no SQL").to_string(),
            "1:1: near \"SLECT\": syntax error"
        );
        assert!(check("SELECT * FROM").is_err());
        assert!(check("SELECT 'x").is_err());
    }
}
