//! Speeds up a long request that would commit statement by statement. A *stretch* is a run of its
//! plain statements that share one commit. `strings` offers each statement to `run_in_stretch`.
//!
//! A commit takes twenty times as long as an insert. But a failure can roll back the whole
//! transaction, and with it statements that have succeeded. So a *trial* first runs them up to the
//! first that needs its own transaction (`NeedsAlone`), and is rolled back.

use super::RequestRun;
use crate::apply::observers::partial_results::PartialString;
use crate::apply::result::{End, PendingRows, StatementEnd};
use crate::apply::statement::{Compiled, Scope};
use crate::fatal::Fatal;
use crate::language::tokens;

/// A stretch begins only at a multiple of this many statements: short requests need no trial.
const INTERVAL: u64 = 64;

impl RequestRun<'_> {
    /// Runs the current statement without a commit, if it is inside a stretch. `None`: it is
    /// outside or the last of one, so the caller must run and commit it.
    pub fn run_in_stretch(
        &mut self,
        compiled: &mut Compiled,
    ) -> Result<Option<StatementEnd>, Fatal> {
        let number = self.scope.statements;
        let may_begin = self.db.rules.is_reproducible
            && number.is_multiple_of(INTERVAL)
            && number > self.stretch_end
            && !compiled.meta.needs_own_transaction()
            && !self.client.defers_foreign_keys
            && !self.stops_at_error();
        if may_begin {
            self.stretch_end = self.try_stretch()?;
        }
        if number >= self.stretch_end {
            return Ok(None);
        }
        if self.db.connection.is_autocommit() {
            self.begin_for_client()?;
        }
        self.scope.is_alone = false;
        let ran = self.core().run(compiled)?;
        self.scope.is_alone = true;
        match ran {
            StatementEnd::NeedsAlone => {
                Err(Fatal::new("a statement had a different result the second time"))
            }
            ran => Ok(Some(ran)),
        }
    }

    /// In a trial: notes that the statement can be part of the stretch, unless its rows prevent it.
    /// A commit records only the rows of its own statement, and those of finished strings.
    pub fn extend_stretch(&mut self, ran: StatementEnd) -> StatementEnd {
        let rest = &self.request.statements[self.string.number].sql[self.string.position.bytes..];
        match ran {
            StatementEnd::NeedsAlone => ran,
            StatementEnd::Done(Some(_)) if tokens::has_statement(rest) => StatementEnd::NeedsAlone,
            _ => {
                self.stretch_end = self.scope.statements;
                ran
            }
        }
    }

    /// Runs a trial from the current statement on. Returns the number of the stretch's last one.
    fn try_stretch(&mut self) -> Result<u64, Fatal> {
        let counters = self.db.save_counters();
        let written = self.scope.used.bytes.written();
        let digest = self.db.record.digest;
        let memory = self.db.memory.statement;
        self.db.begin()?;
        let mut trial = RequestRun {
            db: self.db,
            request: self.request,
            scope: Scope { is_alone: false, statements: self.scope.statements - 1, ..self.scope },
            within: Some(PartialString {
                position: self.string.start,
                rows: PendingRows::None,
                failed: None,
            }),
            string: Default::default(),
            client: Default::default(),
            script: Default::default(),
            has_committed: false,
            stretch_end: 0,
            is_trial: true,
        };
        for (number, string) in self.request.statements.iter().enumerate().skip(self.string.number)
        {
            trial.string.number = number;
            if matches!(trial.run_string(string)?, End::Nothing | End::NeedsAlone) {
                break;
            }
        }
        let end = trial.stretch_end;
        self.db.roll_back()?;
        self.db.restore_counters(&counters);
        self.db.record.digest = digest;
        self.db.memory.statement = memory;
        self.scope.used.bytes = self.scope.used.bytes.set_back_to(written);
        Ok(end)
    }
}
