//! Rehearses the statements of the script, and writes them.
//!
//! A load stops at the first error, but a shell may go on. So each failed guard leaves a row in a
//! table, and the last guard rolls back if there is one.

use super::UndoError;
use crate::language::quote::literal;
use crate::sqlite::Connection;
use std::io::Write;

const ERRORS: &str = "temp.\"undo errors\"";

const BEGINNING: [&str; 4] = [
    // The effects of cascades are in the difference already.
    "PRAGMA foreign_keys = OFF",
    "BEGIN",
    "CREATE TEMP TABLE \"undo errors\"(text)",
    "CREATE TEMP TRIGGER \"undo aborts\" AFTER INSERT ON \"undo errors\" BEGIN \
     SELECT RAISE(ROLLBACK, 'undo is rolled back') WHERE NEW.text IS NULL; \
     SELECT RAISE(FAIL, 'undo changes nothing: ' || NEW.text); END",
];

pub(super) struct Script<'a> {
    /// The newest state, with all statements so far.
    pub live: Connection,
    out: &'a mut dyn Write,
}

impl<'a> Script<'a> {
    pub fn begin(live: Connection, out: &'a mut dyn Write) -> Result<Script<'a>, UndoError> {
        let mut script = Script { live, out };
        script.add_all(BEGINNING.map(str::to_owned))?;
        Ok(script)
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

    pub fn commit<'t>(
        mut self,
        temporary: impl Iterator<Item = &'t String>,
        foreign_keys: bool,
    ) -> Result<(), UndoError> {
        self.guard(&format!("SELECT NULL FROM {ERRORS} LIMIT 1"))?;
        self.add("DROP TRIGGER temp.\"undo aborts\"")?;
        let tables = temporary.map(String::as_str).chain([ERRORS]);
        self.add_all(tables.map(|table| format!("DROP TABLE {table}")))?;
        self.add("COMMIT")?;
        // A shell would keep them off for the rest of its session.
        if foreign_keys {
            self.add("PRAGMA foreign_keys = ON")?;
        }
        Ok(self.out.flush()?)
    }
}
