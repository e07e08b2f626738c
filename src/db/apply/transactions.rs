//! BEGIN, COMMIT, ROLLBACK and savepoints of clients.
//!
//! A request is one log entry, so these statements are in force until the end of the client's
//! request and no longer. The client's own statement is compiled but never run. We run transactions
//! and savepoints of our own, because there may be others of ours around them and inside them.
//!
//! As in SQLite, a statement that fails inside a transaction undoes only itself, and the
//! transaction continues. But the client cannot look at a result before it sends the next
//! statement. So after some errors nothing runs until the COMMIT or ROLLBACK that would have ended
//! the transaction: if the error has ended the transaction, or if the statement that should begin
//! one or undo something is no valid SQL. What is still open when the request ends is rolled back.
//! The results of everything that was undone say so.

use crate::command::{Outcome, StatementResult};
use crate::db::apply::applier::{Applier, SavepointStep};
use crate::db::apply::partial_results::PartialResults;
use crate::db::apply::result::{PendingRows, Ran};
use crate::db::apply::run::{
    ClientTransaction, OpenTransaction, ResultPosition, Run, UndoneResults, Used,
};
use crate::db::apply::statement::TEXT_FOREIGN_KEY;
use crate::db::fatal::Fatal;
use crate::db::policy::context::Control;
use crate::db::policy::settings::PragmaSettings;
use crate::db::tokens;

pub const TEXT_UNFINISHED: &str = "the request ends within a transaction: COMMIT is missing, and nothing that follows BEGIN was kept";
pub const TEXT_UNDONE: &str = "rolled back: an error after it ended the transaction";
pub const TEXT_SKIPPED: &str = "not run: the transaction that it was to be part of has failed";
pub const TEXT_AFTER_REFUSAL: &str = "not run: a statement before it was refused";

impl Run<'_> {
    fn open(&self, by_savepoint: bool, partial_results: &PartialResults) -> ClientTransaction {
        let results = ResultPosition {
            outcome: self.string.results_before,
            partial_results: partial_results.results(),
        };
        let around = self.client.savepoints.len();
        ClientTransaction::Open(OpenTransaction { results, by_savepoint, around })
    }

    /// The innermost savepoint of that name which the client can mean.
    fn find_savepoint(&self, name: &str) -> Option<usize> {
        let around = if let ClientTransaction::Open(open) = &self.client.transaction {
            open.around
        } else {
            0
        };
        let is_it = |savepoint: &Option<String>| {
            savepoint.as_ref().is_some_and(|s| s.eq_ignore_ascii_case(name))
        };
        self.client.savepoints.iter().rposition(is_it).filter(|at| *at >= around)
    }
}

impl Applier {
    /// Runs a client's BEGIN, COMMIT, ROLLBACK or savepoint statement. The entry is alone.
    pub fn control(
        &mut self,
        run: &mut Run<'_>,
        control: Control,
        sql: &str,
    ) -> Result<Ran, Fatal> {
        let name = tokens::last_name(sql);
        if let ClientTransaction::Failed(savepoint) = &run.client.transaction {
            let ends = match control {
                Control::Begin | Control::Commit | Control::Rollback => true,
                Control::Release => {
                    savepoint.as_ref().is_some_and(|s| s.eq_ignore_ascii_case(&name))
                }
                Control::Savepoint | Control::RollbackTo => false,
            };
            if !ends {
                return Ok(Ran::failed(TEXT_SKIPPED));
            }
            run.client.transaction = ClientTransaction::None;
        }
        match (control, std::mem::take(&mut run.client.transaction)) {
            (Control::Begin, block @ ClientTransaction::Open(_)) => {
                run.client.transaction = block;
                Ok(Ran::failed("cannot start a transaction within a transaction"))
            }
            (Control::Begin, _) => {
                let block = run.open(false, &self.observers.partial_results);
                let ran = match run.entry.request.transaction {
                    true => self.set_client_savepoint(run, None)?,
                    false => self.begin_transaction(run)?,
                };
                run.client.transaction = block;
                Ok(ran)
            }
            (Control::Commit, ClientTransaction::Open(open)) => self.commit_transaction(run, open),
            (Control::Commit, _) => Ok(Ran::failed("cannot commit - no transaction is active")),
            (Control::Rollback, ClientTransaction::Open(open)) if run.entry.request.transaction => {
                match self.roll_back_to_client_savepoint(run, open.around)? {
                    Ran::Done(_) => self.release_client_savepoint(run, open.around),
                    failed => Ok(failed),
                }
            }
            (Control::Rollback, ClientTransaction::Open(_)) => {
                self.roll_back()?;
                run.client.transaction_ended();
                Ok(Ran::Done(None))
            }
            (Control::Rollback, _) => Ok(Ran::failed("cannot rollback - no transaction is active")),
            (Control::Savepoint, block) => {
                run.client.transaction = block;
                if !run.in_transaction() {
                    let block = run.open(true, &self.observers.partial_results);
                    self.begin_transaction(run)?;
                    run.client.transaction = block;
                }
                self.set_client_savepoint(run, Some(name))
            }
            (Control::Release | Control::RollbackTo, block) => {
                run.client.transaction = block;
                let Some(at) = run.find_savepoint(&name) else {
                    return Ok(Ran::failed(&format!("no such savepoint: {name}")));
                };
                match std::mem::take(&mut run.client.transaction) {
                    ClientTransaction::Open(open)
                        if control == Control::Release && open.by_savepoint && at == 0 =>
                    {
                        self.commit_transaction(run, open)
                    }
                    block => {
                        run.client.transaction = block;
                        if control == Control::Release {
                            self.release_client_savepoint(run, at)
                        } else {
                            self.roll_back_to_client_savepoint(run, at)
                        }
                    }
                }
            }
        }
    }

    fn begin_transaction(&mut self, run: &mut Run<'_>) -> Result<Ran, Fatal> {
        let gathers =
            |sql: &str| tokens::mentions(sql, "analyze") || tokens::mentions(sql, "optimize");
        if run.script.is_staged
            || run.entry.request.statements.iter().any(|statement| gathers(&statement.sql))
        {
            // ANALYZE needs the schema as the database holds it: see `SchemaMemory::reload`. It
            // cannot be read again before the transaction ends.
            self.observers.schema.reload(&self.connection)?;
        }
        self.begin_for(run)?;
        run.changes_set = false;
        Ok(Ran::Done(None))
    }

    fn commit_transaction(
        &mut self,
        run: &mut Run<'_>,
        open: OpenTransaction,
    ) -> Result<Ran, Fatal> {
        if run.entry.request.transaction {
            return self.release_client_savepoint(run, open.around);
        }
        if self.violates_foreign_keys() {
            run.client.transaction = ClientTransaction::Open(open);
            return Ok(Ran::failed(TEXT_FOREIGN_KEY));
        }
        // The rows that the string would answer so far come from inside the transaction. They are
        // recorded only now.
        let (rows, others) = match std::mem::take(&mut run.string.rows).then(run.no_columns()) {
            PendingRows::Kept(rows) => (Some(rows), PendingRows::None),
            others => (None, others),
        };
        let ran = Ran::Done(rows);
        let refused = match self.restore_virtual_tables()? {
            None => self.commit_statement(run, &ran)?,
            refused => {
                self.roll_back()?;
                refused
            }
        };
        run.string.rows =
            if let Ran::Done(Some(rows)) = ran { PendingRows::Kept(rows) } else { others };
        run.client.transaction_ended();
        Ok(match refused {
            None => Ran::Done(None),
            Some(text) => {
                // A virtual table has failed to write some of its data with the commit. That counts
                // as a failure of the transaction.
                run.client.undone = Some(UndoneResults { from: open.results, text: TEXT_UNDONE });
                Ran::failed(&text)
            }
        })
    }

    fn set_client_savepoint(
        &mut self,
        run: &mut Run<'_>,
        name: Option<String>,
    ) -> Result<Ran, Fatal> {
        let number = run.client.savepoints.len();
        run.client.savepoints.push(name);
        self.take_savepoint_step(run, SavepointStep::Set, number)
    }

    fn release_client_savepoint(&mut self, run: &mut Run<'_>, number: usize) -> Result<Ran, Fatal> {
        run.client.savepoints.truncate(number);
        self.take_savepoint_step(run, SavepointStep::Release, number)
    }

    fn roll_back_to_client_savepoint(
        &mut self,
        run: &mut Run<'_>,
        number: usize,
    ) -> Result<Ran, Fatal> {
        run.client.savepoints.truncate(number + 1);
        self.take_savepoint_step(run, SavepointStep::RollBackTo, number)
    }

    fn take_savepoint_step(
        &mut self,
        run: &mut Run<'_>,
        step: SavepointStep,
        number: usize,
    ) -> Result<Ran, Fatal> {
        match self.move_client_savepoint(step, run.client.earlier_savepoints + number)? {
            None => Ok(Ran::Done(None)),
            Some(text) => {
                self.fail_transaction(run)?;
                Ok(Ran::failed(&text))
            }
        }
    }

    /// An error has ended the client's transaction, or has prevented it. If the request is a
    /// transaction as a whole, the error alone is enough, and nothing happens here.
    pub fn fail_transaction(&mut self, run: &mut Run<'_>) -> Result<(), Fatal> {
        if run.entry.request.transaction {
            return Ok(());
        }
        let savepoint = match std::mem::take(&mut run.client.transaction) {
            ClientTransaction::Open(open) => {
                run.client.undone = Some(UndoneResults { from: open.results, text: TEXT_UNDONE });
                let savepoint =
                    run.client.savepoints.drain(..).next().flatten().filter(|_| open.by_savepoint);
                self.roll_back()?;
                run.client.transaction_ended();
                savepoint
            }
            ClientTransaction::Failed(savepoint) => savepoint,
            ClientTransaction::None => None,
        };
        run.client.transaction = ClientTransaction::Failed(savepoint);
        Ok(())
    }

    /// A client's request has ended, and with it everything that it has set. Gives true if it has
    /// left a transaction open.
    pub fn end_request(&mut self, run: &mut Run<'_>, outcome: &mut Outcome) -> Result<bool, Fatal> {
        let is_unfinished = match std::mem::take(&mut run.client.transaction) {
            ClientTransaction::Open(open) => {
                if !run.entry.request.transaction {
                    self.roll_back()?;
                    run.client.transaction_ended();
                } else {
                    // As after any other error, this is the last result.
                    outcome.results.truncate(open.results.outcome);
                    outcome.results.push(StatementResult::Error {
                        text: TEXT_UNFINISHED.to_owned(),
                        is_read: false,
                    });
                }
                run.client.undone =
                    Some(UndoneResults { from: open.results, text: TEXT_UNFINISHED });
                run.correct_results(outcome, &mut self.observers.partial_results);
                true
            }
            ClientTransaction::None | ClientTransaction::Failed(_) => false,
        };
        if run.entry.request.queued {
            run.earlier_steps += run.used.steps;
            run.used = Used::nothing();
        }
        run.client.was_refused = false;
        if run.entry.request.transaction {
            run.client.earlier_savepoints += run.client.savepoints.len();
        }
        run.client.savepoints.clear();
        run.client.defers_foreign_keys &= run.entry.request.transaction;
        self.switch_settings(PragmaSettings::default())?;
        Ok(is_unfinished)
    }
}
