//! BEGIN, COMMIT, ROLLBACK and savepoints inside a request. `strings` passes them to
//! [`RequestRun::control`]. If the request is a transaction as a whole (`request.transaction`), the
//! client's BEGIN becomes a savepoint.
//!
//! A request is one log entry, so these statements are in force until the end of the client's
//! request and no longer. The client's own statement is compiled but never run. We run transactions
//! and savepoints of our own, because there may be others of ours around them and inside them.
//!
//! The client cannot look at a result before it sends the next statement. So an error ends its
//! transaction, and nothing runs until the COMMIT or ROLLBACK that would have ended that. (Below
//! feature level 9, this happens only if SQLite has ended it, or if the statement that should begin
//! one or undo something is no valid SQL.) What is still open when the request ends is rolled back.
//! The results of everything that was undone say so.

use super::RequestRun;
use super::postponed_keys::PostponedKeys;
use super::whole_load::WholeLoad;
use crate::apply::applier::SavepointStep;
use crate::apply::session::drop_table::{self, Dropped};
use ferrolite_base::command::{Outcome, StatementResult, strict};

use crate::apply::observers::schema::may_gather_statistics;
use crate::apply::result::{PendingRows, StatementEnd};
use crate::apply::statement::{BudgetUsage, Route};
use crate::apply::temporary::temporary_objects;
use crate::fatal::Fatal;
use crate::language::tokens;
use crate::policy::change_counts;
use crate::policy::facts::Control;
use crate::policy::functions::NO_ROWID;
use crate::policy::settings::PragmaSettings;

pub const TEXT_UNFINISHED: &str = "the request ends within a transaction: COMMIT is missing, and nothing that follows BEGIN was kept";
pub const TEXT_UNDONE: &str = "rolled back: an error after it ended the transaction";
pub const TEXT_SKIPPED: &str = "not run: the transaction that it was to be part of has failed";
pub const TEXT_AFTER_REFUSAL: &str = "not run: a statement before it was refused";

/// What the client's statements have set for the statements after them.
#[derive(Default)]
pub struct ClientState {
    pub transaction: ClientTransaction,
    /// The client's open savepoints by name. One without a name stands for BEGIN.
    pub savepoints: Vec<Option<String>>,
    /// Savepoints that earlier clients' requests in this entry have left open.
    pub earlier_savepoints: usize,
    /// `PRAGMA defer_foreign_keys` is in force, or will be when the next transaction begins.
    pub defers_foreign_keys: bool,
    pub postponed: Option<PostponedKeys>,
    /// The parent tables that the transaction has dropped, whose keys its COMMIT must check.
    pub dropped: Vec<Dropped>,
    /// The last `PRAGMA foreign_keys` that had an effect.
    pub chosen_keys: Option<bool>,
    pub load: WholeLoad,
    /// A statement has run that does more than prepare for others (BEGIN and most PRAGMAs only
    /// prepare).
    pub has_acted: bool,
    /// Results of statements that were rolled back, until `correct_results` turns them into errors.
    pub undone: Option<UndoneResults>,
    /// What the other statements of a failed transaction get, if it quotes the cause.
    pub failure: Option<String>,
}

/// A transaction that a client's request has begun.
#[derive(Default)]
pub enum ClientTransaction {
    #[default]
    None,
    Open(OpenTransaction),
    /// The transaction could not begin, or an error has ended it. Holds the name of the savepoint
    /// that began it, if one did.
    Failed(Option<String>),
}

impl ClientState {
    /// The transaction has ended, by a commit or a rollback.
    pub fn transaction_ended(&mut self) {
        self.savepoints.clear();
        self.dropped.clear();
        self.defers_foreign_keys = false;
    }
}

pub struct OpenTransaction {
    /// The position of its first result.
    pub results: ResultPosition,
    /// The transaction began with SAVEPOINT, so the release of that savepoint commits it.
    pub by_savepoint: bool,
    /// The number of enclosing savepoints: 0 unless the request is a transaction as a whole.
    pub around: usize,
}

/// A position in both lists of results: the outcome, and the copy that is stored to survive a
/// crash.
#[derive(Clone, Copy)]
pub struct ResultPosition {
    pub outcome: usize,
    pub partial_results: usize,
}

/// Results from a position on that must become errors with this text.
pub struct UndoneResults {
    pub from: ResultPosition,
    pub text: &'static str,
}

impl RequestRun<'_> {
    /// Turns the results of undone statements into errors, also among the partial results.
    pub fn correct_results(&mut self, outcome: &mut Outcome) {
        let Some(UndoneResults { from, text }) = self.client.undone.take() else { return };
        let of_outcome = outcome.results.iter_mut().skip(from.outcome);
        for result in
            of_outcome.chain(self.db.observers.partial_results.results_from(from.partial_results))
        {
            if !result.is_error() {
                let text = self.client.failure.as_deref().unwrap_or(text);
                *result = StatementResult::Error { text: text.to_owned(), is_read: false };
            }
        }
    }

    fn open(&self, by_savepoint: bool) -> ClientTransaction {
        let results = ResultPosition {
            outcome: self.string.results_before,
            partial_results: self.db.observers.partial_results.results(),
        };
        let around = self.client.savepoints.len();
        ClientTransaction::Open(OpenTransaction { results, by_savepoint, around })
    }

    /// The position of the innermost savepoint of that name within the client's transaction.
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

    /// Runs a client's BEGIN, COMMIT, ROLLBACK or savepoint statement. The log entry must have
    /// transactions of its own.
    pub fn control(&mut self, control: Control, sql: &str) -> Result<StatementEnd, Fatal> {
        let name = tokens::last_name(sql);
        if let ClientTransaction::Failed(savepoint) = &self.client.transaction {
            let ends = match control {
                Control::Begin | Control::Commit | Control::Rollback => true,
                Control::Release => {
                    savepoint.as_ref().is_some_and(|s| s.eq_ignore_ascii_case(&name))
                }
                Control::Savepoint | Control::RollbackTo => false,
            };
            if !ends {
                return Ok(self.skipped());
            }
            self.client.transaction = ClientTransaction::None;
            match (control, self.client.failure.take()) {
                (Control::Rollback, Some(_)) => return Ok(StatementEnd::Done(None)),
                (Control::Commit | Control::Release, Some(text)) => {
                    return Ok(StatementEnd::failed(&text));
                }
                _ => {}
            }
        }
        match (control, std::mem::take(&mut self.client.transaction)) {
            (Control::Begin, block @ ClientTransaction::Open(_)) => {
                self.client.transaction = block;
                Ok(StatementEnd::failed("cannot start a transaction within a transaction"))
            }
            (Control::Begin, _) => {
                let block = self.open(false);
                let ran = match self.request.transaction {
                    true => self.set_client_savepoint(None)?,
                    false => self.begin_transaction()?,
                };
                self.client.transaction = block;
                Ok(ran)
            }
            (Control::Commit, ClientTransaction::Open(open)) => self.commit_transaction(open),
            (Control::Commit, _) => {
                Ok(StatementEnd::failed("cannot commit - no transaction is active"))
            }
            (Control::Rollback, ClientTransaction::Open(open)) if self.request.transaction => {
                match self.roll_back_to_client_savepoint(open.around)? {
                    StatementEnd::Done(_) => self.release_client_savepoint(open.around),
                    failed => Ok(failed),
                }
            }
            (Control::Rollback, ClientTransaction::Open(_)) => {
                self.db.roll_back()?;
                self.client.transaction_ended();
                Ok(StatementEnd::Done(None))
            }
            (Control::Rollback, _) => {
                Ok(StatementEnd::failed("cannot rollback - no transaction is active"))
            }
            (Control::Savepoint, block) => {
                self.client.transaction = block;
                if !self.in_transaction() {
                    let block = self.open(true);
                    self.begin_transaction()?;
                    self.client.transaction = block;
                }
                self.set_client_savepoint(Some(name))
            }
            (Control::Release | Control::RollbackTo, block) => {
                self.client.transaction = block;
                let Some(at) = self.find_savepoint(&name) else {
                    return Ok(StatementEnd::failed(&format!("no such savepoint: {name}")));
                };
                match std::mem::take(&mut self.client.transaction) {
                    ClientTransaction::Open(open)
                        if control == Control::Release && open.by_savepoint && at == 0 =>
                    {
                        self.commit_transaction(open)
                    }
                    block => {
                        self.client.transaction = block;
                        if control == Control::Release {
                            self.release_client_savepoint(at)
                        } else {
                            self.roll_back_to_client_savepoint(at)
                        }
                    }
                }
            }
        }
    }

    fn begin_transaction(&mut self) -> Result<StatementEnd, Fatal> {
        let texts = self.request.statements.iter().map(|string| &*string.sql);
        // A staged script (a load in parts) is not in memory, so assume that it has an ANALYZE.
        let is_staged = self.is_staged();
        self.db.observers.schema.reload_for_statistics(&self.db.connection, || {
            is_staged || may_gather_statistics(texts)
        })?;
        self.begin_for_client()?;
        self.scope.has_set_changes = false;
        Ok(StatementEnd::Done(None))
    }

    fn commit_transaction(&mut self, open: OpenTransaction) -> Result<StatementEnd, Fatal> {
        if self.request.transaction {
            return self.release_client_savepoint(open.around);
        }
        if let Some(text) = self.check_keys()? {
            self.client.transaction = ClientTransaction::Open(open);
            return Ok(StatementEnd::failed(&text));
        }
        if self.ends_temporary()
            && let Some(text) = temporary_objects::refuse_at_end_of_request(self.db)?
        {
            self.client.transaction = ClientTransaction::Open(open);
            return Ok(StatementEnd::failed(&text));
        }
        // The rows that the string would return so far come from inside the transaction. They are
        // recorded only now.
        let (rows, others) = match std::mem::take(&mut self.string.rows).then(self.no_columns()) {
            PendingRows::Kept(rows) => (Some(rows), PendingRows::None),
            others => (None, others),
        };
        let ran = StatementEnd::Done(rows);
        let refused = match self.restore_virtual_tables()? {
            None => self.commit_statement(&ran)?,
            refused => {
                self.db.roll_back()?;
                refused
            }
        };
        self.string.rows =
            if let StatementEnd::Done(Some(rows)) = ran { PendingRows::Kept(rows) } else { others };
        self.client.transaction_ended();
        Ok(match refused {
            None => StatementEnd::Done(None),
            Some(text) => {
                // A virtual table has failed to write some of its data with the commit. That counts
                // as a failure of the transaction.
                self.client.undone = Some(UndoneResults { from: open.results, text: TEXT_UNDONE });
                StatementEnd::failed(&text)
            }
        })
    }

    pub fn set_client_savepoint(&mut self, name: Option<String>) -> Result<StatementEnd, Fatal> {
        let number = self.client.savepoints.len();
        self.client.savepoints.push(name);
        self.take_savepoint_step(SavepointStep::Set, number)
    }

    pub fn release_client_savepoint(&mut self, number: usize) -> Result<StatementEnd, Fatal> {
        self.client.savepoints.truncate(number);
        let depth = self.savepoint_depth();
        drop_table::follow_release(&mut self.client.dropped, depth);
        self.take_savepoint_step(SavepointStep::Release, number)
    }

    pub fn roll_back_to_client_savepoint(&mut self, number: usize) -> Result<StatementEnd, Fatal> {
        self.client.savepoints.truncate(number + 1);
        let at = self.client.earlier_savepoints + number;
        drop_table::follow_rollback(&mut self.client.dropped, at);
        self.take_savepoint_step(SavepointStep::RollBackTo, number)
    }

    fn take_savepoint_step(
        &mut self,
        step: SavepointStep,
        number: usize,
    ) -> Result<StatementEnd, Fatal> {
        match self.db.move_client_savepoint(step, self.client.earlier_savepoints + number)? {
            None => Ok(StatementEnd::Done(None)),
            Some(text) => {
                self.fail_transaction()?;
                Ok(StatementEnd::failed(&text))
            }
        }
    }

    /// An error has ended the client's transaction, or has prevented it. If the request is a
    /// transaction as a whole, the error alone is enough, and nothing happens here.
    pub fn fail_transaction(&mut self) -> Result<(), Fatal> {
        if self.request.transaction {
            return Ok(());
        }
        let savepoint = match std::mem::take(&mut self.client.transaction) {
            ClientTransaction::Open(open) => {
                self.client.undone = Some(UndoneResults { from: open.results, text: TEXT_UNDONE });
                let outermost = self.client.savepoints.drain(..).next().flatten();
                self.db.roll_back()?;
                self.client.transaction_ended();
                outermost.filter(|_| open.by_savepoint)
            }
            ClientTransaction::Failed(savepoint) => savepoint,
            ClientTransaction::None => None,
        };
        self.client.transaction = ClientTransaction::Failed(savepoint);
        Ok(())
    }

    /// Ends the client's transaction, if there is one, because a string has failed with `error`.
    pub fn end_transaction_after(&mut self, error: &StatementResult) -> Result<(), Fatal> {
        if !self.db.rules.errors_end_transactions || self.scope.policy.route != Route::Request {
            return Ok(());
        }
        if self.has_begun() {
            self.fail_transaction()?;
        }
        if let (ClientTransaction::Failed(_), StatementResult::Error { text, .. }) =
            (&self.client.transaction, error)
        {
            self.client.failure.get_or_insert_with(|| strict::not_stored(text));
        }
        Ok(())
    }

    /// The end of a statement that belongs to a failed transaction.
    pub fn skipped(&self) -> StatementEnd {
        StatementEnd::failed(self.client.failure.as_deref().unwrap_or(TEXT_SKIPPED))
    }

    /// Resets all that a client's request has set, since an entry of queued writes holds several
    /// requests. Returns true if the request has left a transaction open.
    pub fn end_request(&mut self, outcome: &mut Outcome) -> Result<bool, Fatal> {
        let is_unfinished = match std::mem::take(&mut self.client.transaction) {
            ClientTransaction::Open(open) => {
                if !self.request.transaction {
                    self.db.roll_back()?;
                    self.client.transaction_ended();
                } else {
                    // As after any other error, this is the last result.
                    outcome.results.truncate(open.results.outcome);
                    outcome.results.push(StatementResult::Error {
                        text: TEXT_UNFINISHED.to_owned(),
                        is_read: false,
                    });
                }
                self.client.undone =
                    Some(UndoneResults { from: open.results, text: TEXT_UNFINISHED });
                self.correct_results(outcome);
                true
            }
            ClientTransaction::None | ClientTransaction::Failed(_) => false,
        };
        if self.request.queued {
            self.scope.earlier_steps += self.scope.used.steps;
            self.scope.used = BudgetUsage::nothing();
            if self.db.rules.knows_effects {
                // The counters of one client's request must not show what it was queued with.
                self.scope.changes = 0;
                self.scope.last_insert_rowid = NO_ROWID;
                change_counts::set_total(self.db.connection.total_changes(), 0);
            }
        }
        self.scope.was_refused = false;
        self.client.failure = None;
        if self.request.transaction {
            self.client.earlier_savepoints += self.client.savepoints.len();
        }
        self.client.savepoints.clear();
        self.client.defers_foreign_keys &= self.request.transaction;
        self.db.switch_settings(PragmaSettings::default())?;
        if !self.request.transaction {
            self.db.observers.schema.drop_temporary(&self.db.connection)?;
        }
        Ok(is_unfinished)
    }
}
