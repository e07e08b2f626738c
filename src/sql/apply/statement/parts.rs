//! Runs *parts*: SQL of our own on behalf of a client's statement, such as a session's ALTER COLUMN
//! or the checks before its DROP TABLE. Parts have the statement's permissions and limits, and the
//! leader can cancel them with it.

use super::guard::{StatementGuard, StatementInputs};
use super::{Core, TEXT_WRITE_TIMEOUT};
use crate::fatal::Fatal;
use crate::policy::authorizer::{Authority, AuthorityGuard};
use crate::statement_cache::Script;
use ferrolite_base::command::Ending;
use ferrolite_sqlite::memory::Budget;
use ferrolite_sqlite::{PreparedStatement, SqliteError, Step, code};

/// What the parts do for their statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parts {
    /// The parts check the statement before it runs.
    Check,
    /// The parts replace the statement, so they take its position and its random numbers.
    Write,
}

impl Core<'_> {
    /// Runs `work`, whose parts are monitored and cancelled as the one statement `sql`. The log
    /// entry must have its own transaction. The inner error is the text for the client.
    pub fn with_parts<T>(
        &mut self,
        sql: &str,
        parts: Parts,
        work: impl FnOnce(&mut Self) -> Result<Result<T, String>, Fatal>,
    ) -> Result<Result<T, String>, Fatal> {
        debug_assert!(self.scope.is_alone, "a cancellation would roll back the whole group");
        let number = self.scope.statements;
        let may_be_long = self.db.rules.cancels_all_work;
        // The leader names a statement by its position to cancel it, so the parts need their own.
        self.scope.statements += u64::from(may_be_long);
        let random_position = (parts == Parts::Write).then_some(self.scope.statements);
        self.scope.statements += u64::from(parts == Parts::Write);
        if let Err(refusal) = self.db.memory.renumber(number) {
            return self.sql_error(refusal).map(Err);
        }
        let before = self.db.save_counters();
        let inputs = StatementInputs { sql, number, may_be_long, random_position, limit: None };
        let guard = StatementGuard::enter(self, inputs);
        let result = work(self)?;
        self.db.memory.check()?;
        match guard.finish(false)?.ending {
            Ending::Done => Ok(result),
            ending => self.undo_cancelled(ending, &before).map(Err),
        }
    }

    /// Runs a part, and returns the first column of its first row, if it has one.
    pub fn run_part(&mut self, sql: &str) -> Result<Option<String>, SqliteError> {
        let mut first = None;
        self.scan_part(sql, |row| {
            first = Some(row.column_text(0));
            false
        })?;
        Ok(first)
    }

    /// Runs a part, and passes each row to `visit` until that returns false.
    pub fn scan_part(
        &mut self,
        sql: &str,
        mut visit: impl FnMut(&PreparedStatement) -> bool,
    ) -> Result<(), SqliteError> {
        self.db.memory.forget_held();
        let compiled = self.compile(&mut Script::new(sql))?;
        let mut compiled = compiled.expect("SQL of our own is not empty");
        let _guard = AuthorityGuard::new(Authority::Altering);
        let limited = self.db.memory.begin();
        let _budget = Budget::begin();
        let metering = self.limit_steps(&mut compiled).map(|limit| self.begin_metering(limit));
        let stepped = loop {
            match compiled.statement.step_watched() {
                Ok(Step::Row) if visit(&compiled.statement) => {}
                last => break last,
            }
        };
        self.db.memory.end(limited);
        let metered = metering.map(|metering| metering.end(&self.db.connection));
        if self.count_steps(metered.unwrap_or_default()) {
            return Err(SqliteError { code: code::SQLITE_ERROR, text: TEXT_WRITE_TIMEOUT.into() });
        }
        stepped.map(drop)
    }
}
