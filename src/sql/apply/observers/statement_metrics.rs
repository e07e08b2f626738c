//! What `/debug/vars` counts of applied entries (`db`): statements by their endpoint, errors,
//! transactions.
//!
//! Runs on the applier thread. Nothing depends on it.

use crate::Outcome;
use crate::apply::observers::observer::{EntryEnd, Observer};
use crate::fatal::Fatal;
use ferrolite_base::command::{Action, Command, Commit, Repeat, StatementResult};
use ferrolite_base::telemetry::vars::db as vars;
use ferrolite_sqlite::Connection;

/// The numbers of the entries in the open transaction. They are counted only when it is committed,
/// since it may be rolled back and run again.
#[derive(Default)]
pub struct StatementMetrics {
    executions: u64,
    execute_transactions: u64,
    requests: u64,
    request_transactions: u64,
    errors: u64,
}

impl StatementMetrics {
    fn count(&mut self, command: &Command, outcome: &Outcome) {
        if outcome.repeat != Repeat::First {
            return;
        }
        let (statements, transactions, request) = match &command.action {
            Action::Execute(request) | Action::Script(request) => {
                (&mut self.executions, &mut self.execute_transactions, request)
            }
            Action::Request(request) => {
                (&mut self.requests, &mut self.request_transactions, request)
            }
            Action::Batch(batch) => {
                self.requests += batch.steps.len() as u64;
                self.request_transactions += u64::from(batch.told.is_some());
                if let [StatementResult::Batch(result)] = &outcome.results[..] {
                    self.errors +=
                        result.steps.iter().flatten().filter(|step| step.is_err()).count() as u64;
                }
                return;
            }
            Action::Commit(commit) => {
                self.requests += commit.steps.len() as u64;
                self.request_transactions += 1;
                self.errors += u64::from(!Commit::has_succeeded(outcome));
                return;
            }
            Action::LoadScript(_) => {
                self.executions += 1;
                self.errors += u64::from(outcome.results.iter().any(StatementResult::is_error));
                return;
            }
            _ => return,
        };
        *statements +=
            request.statements.iter().filter(|statement| !statement.sql.is_empty()).count() as u64;
        *transactions += u64::from(request.transaction);
        self.errors += outcome.results.iter().filter(|result| result.is_error()).count() as u64;
    }
}

impl Observer for StatementMetrics {
    fn entry_ended(&mut self, _: &Connection, entry: &EntryEnd<'_>) -> Result<(), Fatal> {
        if let Some(command) = entry.command
            && !entry.is_skipped
        {
            self.count(command, entry.outcome);
        }
        Ok(())
    }

    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        let counted = std::mem::take(self);
        vars::EXECUTIONS.add(counted.executions);
        vars::EXECUTE_TRANSACTIONS.add(counted.execute_transactions);
        vars::REQUESTS.add(counted.requests);
        vars::REQUEST_TRANSACTIONS.add(counted.request_transactions);
        vars::EXECUTION_ERRORS.add(counted.errors);
        Ok(())
    }

    fn rolled_back(&mut self, _: &Connection) -> Result<(), Fatal> {
        *self = StatementMetrics::default();
        Ok(())
    }
}
