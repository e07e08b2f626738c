//! Rehearses the statements of the script, and writes them.
//!
//! A load stops at the first error, but a shell may go on. So each failed guard leaves a row in a
//! table, and the last guard rolls back if there is one.

use super::{Entries, UndoError};
use crate::language::quote::{Literals, literal};
use ferrolite_base::command::ValueRef;
use ferrolite_base::text::is_control;
use ferrolite_sqlite::Connection;
use std::io::Write;

/// By this statement a later undo recognises the script in the log. The entries follow in quotes.
pub(super) const SIGNATURE: &str = "CREATE TEMP TABLE \"undo errors\"(text";
const ERRORS: &str = "temp.\"undo errors\"";
const MISSED: &str = "temp.\"undo missed\"";
const ABORTS: &str = "CREATE TEMP TRIGGER \"undo aborts\" AFTER INSERT ON \"undo errors\" \
     WHEN NEW.text IS NOT NULL BEGIN SELECT RAISE(FAIL, 'undo changes nothing: ' || NEW.text); END";
/// It stands alone, because a `sqlite3` before 3.47 cannot create the other one, and goes on.
const ROLLS_BACK: &str = "CREATE TEMP TRIGGER \"undo ends\" AFTER INSERT ON \"undo errors\" \
     WHEN NEW.text IS NULL BEGIN SELECT RAISE(ROLLBACK, 'undo is rolled back'); END";

/// An INSERT ends after so many bytes.
const STATEMENT_BYTES: usize = 64 * 1024;

pub(super) struct Script<'a> {
    pub literals: Literals,
    /// The newest state, with all statements so far.
    pub live: Connection,
    out: &'a mut dyn Write,
    temporary: Vec<String>,
}

/// Gathers rows into INSERTs.
pub(super) struct Inserts {
    sql: Vec<u8>,
    head_bytes: usize,
}

impl Inserts {
    pub fn new(table_and_columns: &str) -> Inserts {
        let sql = format!("INSERT INTO {table_and_columns} VALUES").into_bytes();
        Inserts { head_bytes: sql.len(), sql }
    }

    pub fn add<'v>(
        &mut self,
        script: &mut Script<'_>,
        row: impl Iterator<Item = ValueRef<'v>>,
    ) -> Result<(), UndoError> {
        for (at, value) in row.enumerate() {
            self.sql.push(if at == 0 { b'(' } else { b',' });
            script.literals.write(&mut self.sql, value)?;
        }
        self.sql.extend_from_slice(b"),");
        if self.sql.len() < STATEMENT_BYTES { Ok(()) } else { self.flush(script) }
    }

    pub fn flush(&mut self, script: &mut Script<'_>) -> Result<(), UndoError> {
        if let Some(sql) = self.sql.strip_suffix(b",") {
            script.add(&String::from_utf8_lossy(sql))?;
        }
        self.sql.truncate(self.head_bytes);
        Ok(())
    }
}

impl<'a> Script<'a> {
    pub fn begin(
        live: Connection,
        entries: &Entries,
        out: &'a mut dyn Write,
    ) -> Result<Script<'a>, UndoError> {
        let literals = Literals::new(&live, |text| text.contains(is_control))?;
        let mut script = Script { literals, live, out, temporary: vec![ERRORS.to_owned()] };
        let errors = format!("{SIGNATURE} DEFAULT '{entries}')");
        // The effects of cascades are in the difference already.
        script.add_all(
            ["PRAGMA foreign_keys = OFF", "BEGIN", &errors, ABORTS, ROLLS_BACK].map(str::to_owned),
        )?;
        script.create(MISSED, "rows")?;
        Ok(script)
    }

    /// Creates a table that is dropped at the end.
    pub fn create(&mut self, name: &str, columns: &str) -> Result<(), UndoError> {
        self.temporary.push(name.to_owned());
        self.add(&format!("CREATE TABLE {name}({columns})"))
    }

    pub fn comment(&mut self, text: &str) -> Result<(), UndoError> {
        Ok(writeln!(self.out, "-- {text}")?)
    }

    pub fn add(&mut self, sql: &str) -> Result<(), UndoError> {
        self.live.execute(sql)?;
        // A client's definition may end with a comment.
        let last_line = sql.rsplit('\n').next().filter(|_| sql.starts_with("CREATE"));
        let end = if last_line.is_some_and(|it| it.contains("--")) { "\n;" } else { ";" };
        Ok(writeln!(self.out, "{sql}{end}")?)
    }

    /// Gives the number of rows that the statements have changed in the rehearsal.
    pub fn add_all(&mut self, all: impl IntoIterator<Item = String>) -> Result<i64, UndoError> {
        let before = self.live.total_changes();
        all.into_iter().try_for_each(|sql| self.add(&sql))?;
        Ok(self.live.total_changes() - before)
    }

    /// The script fails with the text of this query's row, if it has one.
    pub fn guard(&mut self, query: &str) -> Result<(), UndoError> {
        self.add(&format!("INSERT INTO {ERRORS} {query}"))
    }

    pub fn fail_if(&mut self, condition: &str, text: &str) -> Result<(), UndoError> {
        self.guard(&format!("SELECT {} WHERE {condition}", literal(text)))
    }

    /// Like `fail_if`, for a condition that may hold in the rehearsal.
    pub fn refuse_if(&mut self, condition: &str, text: &str) -> Result<(), UndoError> {
        match self.live.query_integer(&format!("SELECT 1 WHERE {condition}"))? {
            Some(_) => Err(UndoError::Refused(text.to_owned())),
            None => self.fail_if(condition, text),
        }
    }

    /// The script fails unless its last statement has changed as many rows as the query gives.
    pub fn expect_changes(&mut self, count: &str, text: &str) -> Result<(), UndoError> {
        // A guard begins with a savepoint, at which a full-text table writes and sets `changes()`.
        self.add(&format!("INSERT INTO {MISSED} VALUES(changes() - ({count}))"))?;
        self.fail_if(&format!("EXISTS (SELECT 1 FROM {MISSED} WHERE \"rows\")"), text)
    }

    pub fn commit(mut self, foreign_keys: bool) -> Result<(), UndoError> {
        self.guard(&format!("SELECT NULL FROM {ERRORS} LIMIT 1"))?;
        self.add_all(["aborts", "ends"].map(|it| format!("DROP TRIGGER temp.\"undo {it}\"")))?;
        let tables = std::mem::take(&mut self.temporary).into_iter().rev();
        self.add_all(tables.map(|table| format!("DROP TABLE {table}")))?;
        self.add("COMMIT")?;
        // A shell would keep them off for the rest of its session.
        if foreign_keys {
            self.add("PRAGMA foreign_keys = ON")?;
        }
        Ok(self.out.flush()?)
    }
}
