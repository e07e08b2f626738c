//! SQLite as its makers ship it, and answers in a form in which they can be compared.

use super::statements::{COUNTERS, needs_savepoint};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, ffi};
use serde_json::Value;

#[derive(Debug, PartialEq, Eq)]
pub enum Answer {
    Done { rows: Vec<Vec<String>>, affected: u64, rowid: Option<i64> },
    Failed { code: String, message: String },
}

impl Answer {
    /// One of the two is null.
    pub fn of_hrana(result: &Value, error: &Value) -> Answer {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let Some(rows) = result["rows"].as_array() else {
            let message = text(&error["message"]).replacen("SQLite error: ", "", 1);
            return Answer::Failed { code: text(&error["code"]), message };
        };
        let value = |value: &Value| match value["type"].as_str() {
            Some("null") => "NULL".to_owned(),
            Some("integer") => text(&value["value"]),
            Some("text") => format!("'{}'", text(&value["value"])),
            _ => value.to_string(),
        };
        let row = |row: &Value| row.as_array().expect("a row").iter().map(value).collect();
        Answer::Done {
            rows: rows.iter().map(row).collect(),
            affected: result["affected_row_count"].as_u64().expect("a count"),
            rowid: result["last_insert_rowid"].as_str().map(|it| it.parse().expect("digits")),
        }
    }

    /// The first value.
    pub fn integer(&self) -> Option<i64> {
        let Answer::Done { rows, .. } = self else { return None };
        rows.first()?.first()?.parse().ok()
    }

    fn of_error(error: Error) -> Answer {
        let (error, message) = match error {
            Error::SqliteFailure(error, Some(message))
            | Error::SqlInputError { error, msg: message, .. } => (error, message),
            other => panic!("{other:?}"),
        };
        let code = match error.extended_code.get() & 0xff {
            ffi::SQLITE_ERROR => "SQLITE_ERROR",
            ffi::SQLITE_CONSTRAINT => "SQLITE_CONSTRAINT",
            ffi::SQLITE_MISMATCH => "SQLITE_MISMATCH",
            _ => panic!("{error:?}: {message}"),
        };
        Answer::Failed { code: code.to_owned(), message }
    }
}

/// When a full-text table flushes for a COMMIT or a SAVEPOINT, SQLite's counters show the table's
/// own writes. Ours show the last INSERT, UPDATE or DELETE, as SQLite documents it.
pub struct Stock {
    connection: Connection,
    /// `changes()` after the last of those.
    changes: u64,
}

impl Stock {
    pub fn open() -> Stock {
        let connection = Connection::open_in_memory().expect("memory");
        connection.execute_batch("PRAGMA foreign_keys = ON").expect("a PRAGMA");
        Stock { connection, changes: 0 }
    }

    pub fn is_autocommit(&self) -> bool {
        self.connection.is_autocommit()
    }

    /// A statement that calls `changes()` now gets the documented number.
    pub fn has_usual_changes(&self) -> bool {
        self.connection.changes() == self.changes
    }

    /// The statement that drops a temporary object, if there is one.
    pub fn drop_of_a_temporary(&self) -> Option<String> {
        let sql = "SELECT 'DROP ' || type || ' temp.' || name FROM sqlite_temp_master";
        self.connection.query_row(sql, [], |row| row.get(0)).ok()
    }

    pub fn ask(&mut self, sql: &str) -> Answer {
        let sql = match sql {
            COUNTERS => &sql.replace("changes()", &self.changes.to_string()),
            _ => sql,
        };
        let mut statement = match self.connection.prepare(sql) {
            Ok(statement) => statement,
            Err(error) => return Answer::of_error(error),
        };
        let (columns, rowid) = (statement.column_count(), self.connection.last_insert_rowid());
        // SAFETY: the connection is open, and only this thread uses it.
        let restore_rowid =
            || unsafe { ffi::sqlite3_set_last_insert_rowid(self.connection.handle(), rowid) };
        if needs_savepoint(sql) {
            // Full-text tables flush for it, and `total_changes()` counts what they write.
            self.connection.execute_batch("SAVEPOINT ours; RELEASE ours").expect("a savepoint");
            restore_rowid();
        }
        let value = |value: ValueRef<'_>| match value {
            ValueRef::Null => "NULL".to_owned(),
            ValueRef::Integer(integer) => integer.to_string(),
            ValueRef::Text(text) => format!("'{}'", String::from_utf8_lossy(text)),
            other => panic!("{sql} gives {other:?}"),
        };
        let rows = statement
            .query_map([], |row| Ok((0..columns).map(|at| value(row.get_ref_unwrap(at))).collect()))
            .and_then(Iterator::collect);
        let inserts = sql.starts_with("INSERT");
        let is_dml = inserts || sql.starts_with("UPDATE") || sql.starts_with("DELETE");
        if is_dml {
            self.changes = self.connection.changes();
        } else if !sql.starts_with("CREATE VIRTUAL TABLE") {
            // The rows that a new virtual table inserts set the rowid for us too.
            restore_rowid();
        }
        match rows {
            Ok(rows) => Answer::Done {
                rows,
                affected: if is_dml { self.changes } else { 0 },
                rowid: inserts.then(|| self.connection.last_insert_rowid()),
            },
            Err(error) => Answer::of_error(error),
        }
    }
}
