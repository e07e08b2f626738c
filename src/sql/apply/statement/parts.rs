//! Runs SQL of our own as a part of a client's statement: under its policy, within its limits, and
//! so that it can be cancelled.

use super::guard::{StatementGuard, StatementInputs};
use super::{Core, TEXT_WRITE_TIMEOUT};
use crate::fatal::Fatal;
use crate::policy::authorizer::{Authority, AuthorityGuard};
use crate::sqlite::memory::Budget;
use crate::sqlite::{PreparedStatement, Script, SqliteError, Step, code};
use ferrolite_base::command::Ending;

/// What the parts do for their statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parts {
    /// They check it before it runs.
    Check,
    /// They run in its place, so they take its position and its random numbers.
    Write,
}

impl Core<'_> {
    /// Shows the parts that `work` runs as the one statement `sql`. The entry must be alone. The
    /// inner error is the text for the client.
    pub fn with_parts<T>(
        &mut self,
        sql: &str,
        parts: Parts,
        work: impl FnOnce(&mut Self) -> Result<Result<T, String>, Fatal>,
    ) -> Result<Result<T, String>, Fatal> {
        debug_assert!(self.scope.is_alone, "a cancellation would roll back the whole group");
        let number = self.scope.statements;
        let may_be_long = self.db.rules.cancels_all_work;
        // The leader's decision needs a position of its own.
        self.scope.statements += u64::from(may_be_long);
        let random_position = (parts == Parts::Write).then_some(self.scope.statements);
        self.scope.statements += u64::from(parts == Parts::Write);
        let before = self.db.save_counters();
        let inputs = StatementInputs { sql, number, may_be_long, random_position, limit: None };
        let guard = StatementGuard::enter(self, inputs);
        let result = work(self)?;
        match guard.finish(false)?.ending {
            Ending::Done => Ok(result),
            ending => self.undo_cancelled(ending, &before).map(Err),
        }
    }

    /// Runs a part up to its first value.
    pub fn run_part(&mut self, sql: &str) -> Result<Option<String>, SqliteError> {
        let mut first = None;
        self.scan_part(sql, |row| {
            first = Some(row.column_text(0));
            false
        })?;
        Ok(first)
    }

    /// Runs a part as long as `visit` wants more rows.
    pub fn scan_part(
        &mut self,
        sql: &str,
        mut visit: impl FnMut(&PreparedStatement) -> bool,
    ) -> Result<(), SqliteError> {
        let compiled = self.compile(&mut Script::new(sql))?;
        let mut compiled = compiled.expect("SQL of our own is not empty");
        let _guard = AuthorityGuard::new(Authority::Altering);
        let _budget = Budget::begin();
        let metering = self.limit_steps(&mut compiled).map(|limit| self.begin_metering(limit));
        let stepped = loop {
            match compiled.statement.step_watched() {
                Ok(Step::Row) if visit(&compiled.statement) => {}
                last => break last,
            }
        };
        let metered = metering.map(|metering| metering.end(&self.db.connection));
        if self.count_steps(metered.unwrap_or_default()) {
            return Err(SqliteError { code: code::SQLITE_ERROR, text: TEXT_WRITE_TIMEOUT.into() });
        }
        stepped.map(drop)
    }
}
