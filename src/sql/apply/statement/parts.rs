//! Runs SQL of our own as a part of a client's statement: under its policy, within its limits, and
//! so that it can be cancelled.

use super::{Core, TEXT_WRITE_TIMEOUT};
use crate::apply::supervision;
use crate::fatal::Fatal;
use crate::policy::authorizer::{Authority, AuthorityGuard};
use crate::sqlite::memory::Budget;
use crate::sqlite::{PreparedStatement, Script, SqliteError, Step, code};
use ferrolite_base::command::Ending;

impl Core<'_> {
    /// Shows the parts that `work` runs as the one statement `sql`. The entry must be alone. The
    /// inner error is the text for the client.
    pub fn with_parts<T>(
        &mut self,
        sql: &str,
        work: impl FnOnce(&mut Self) -> Result<Result<T, String>, Fatal>,
    ) -> Result<Result<T, String>, Fatal> {
        debug_assert!(self.scope.is_alone, "a cancellation would roll back the whole group");
        if !self.db.rules.cancels_all_work {
            supervision::show(sql, self.scope.statements);
            return work(self);
        }
        let before = self.db.save_counters();
        supervision::statement_begins(sql, self.scope.statements, true);
        self.scope.statements += 1;
        let result = work(self)?;
        match supervision::statement_ended(false)? {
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
        let limit = self.limit_steps(&mut compiled);
        let stepped = loop {
            match compiled.statement.step_watched() {
                Ok(Step::Row) if visit(&compiled.statement) => {}
                last => break last,
            }
        };
        if self.count_steps(limit) {
            return Err(SqliteError { code: code::SQLITE_ERROR, text: TEXT_WRITE_TIMEOUT.into() });
        }
        stepped.map(drop)
    }
}
