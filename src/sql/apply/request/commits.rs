//! Commits the statements of a request one by one, and resumes the request after a crash. `strings`
//! calls it when a log entry cannot share a transaction with other entries.
//!
//! Each commit also records all that the later statements can know of the earlier ones, so a
//! restart in between changes no result.

use super::RequestRun;
use crate::apply::limits::disk_limit::{self, Bytes};
use crate::apply::observers::counters;
use crate::apply::observers::partial_results::{self, CarriedState, PartialString, Resumed};
use crate::apply::result::{PendingRows, Rows, StatementEnd};
use crate::apply::statement::{Compiled, Core};
use crate::apply::temporary::temporary_pages;
use crate::fatal::Fatal;
use crate::own_table::catalogue;
use crate::own_table::record::EntryProgress;
use ferrolite_base::command::{Outcome, StatementResult};

impl RequestRun<'_> {
    /// Begins a transaction for the client. Foreign keys are deferred in it if the client has asked
    /// for that before.
    pub fn begin_for_client(&mut self) -> Result<(), Fatal> {
        self.db.begin()?;
        self.scope.has_effects = false;
        if self.client.defers_foreign_keys { self.db.defer_foreign_keys(true) } else { Ok(()) }
    }

    /// Runs one statement in a transaction of its own, which also records that it is done.
    pub fn run_committed(&mut self, compiled: &mut Compiled) -> Result<StatementEnd, Fatal> {
        if self.core().vacuums(&compiled.meta) {
            return self.run_vacuum(compiled);
        }
        let gathers = || compiled.meta.facts.gathers_statistics();
        self.db.observers.schema.reload_for_statistics(&self.db.connection, gathers)?;
        // If earlier statements share this commit (`stretch`), the transaction is already open.
        if self.db.connection.is_autocommit() {
            self.begin_for_client()?;
        }
        self.client.defers_foreign_keys = false;
        let before = self.db.save_counters();
        let mut ran =
            Core { ends_temporary: self.ends_temporary(), ..self.core() }.run(compiled)?;
        let is_last_error = self.stops_at_error() && matches!(ran, StatementEnd::Failed { .. });
        if is_last_error || self.fails_early(compiled.statement.sql(), &ran) {
            return self.db.roll_back().map(|()| ran);
        }
        if self.db.connection.is_autocommit() {
            self.begin_for_client()?;
        }
        if let Some(text) = self.commit_statement(&ran)? {
            // A virtual table has failed to write some of its data with the commit. That counts as
            // a failure of the statement.
            self.db.restore_counters(&before);
            ran = StatementEnd::failed(&text);
            self.scope.changes = 0;
            self.begin_for_client()?;
            self.commit_progress(&ran)?;
        }
        Ok(ran)
    }

    /// Runs VACUUM, outside of transactions. After a crash before the progress is committed, it
    /// runs once more, which changes nothing.
    fn run_vacuum(&mut self, compiled: &mut Compiled) -> Result<StatementEnd, Fatal> {
        self.scope.has_effects = false;
        self.client.defers_foreign_keys &= !self.db.rules.is_reproducible;
        let ran = self.core().run(compiled)?;
        if matches!(ran, StatementEnd::Done(_)) {
            self.db.record.vacuum_us = self.db.record.time_us;
        }
        self.db.begin()?;
        catalogue::write(&self.db.connection, catalogue::move_to_front)?;
        self.commit_progress(&ran)?;
        Ok(ran)
    }

    /// As [`RequestRun::commit_statement`], where every failure is one of the machine.
    fn commit_progress(&mut self, ran: &StatementEnd) -> Result<(), Fatal> {
        match self.commit_statement(ran)? {
            None => Ok(()),
            Some(text) => Err(Fatal::new(format!(
                "committing the progress of entry {}: {text}",
                self.scope.index
            ))),
        }
    }

    /// Commits a statement together with the record that it is done. If it cannot be committed,
    /// rolls back and gives SQLite's message.
    pub fn commit_statement(&mut self, ran: &StatementEnd) -> Result<Option<String>, Fatal> {
        let db = &mut *self.db;
        let scope = &self.scope;
        // The string still returns the rows of a transaction that was rolled back.
        let earlier = match (&self.string.rows, ran) {
            (PendingRows::Kept(Rows { columns, rows }), StatementEnd::Done(None))
                if self.string.has_unrecorded_rows && !columns.is_empty() =>
            {
                Some(StatementEnd::Done(Some(Rows {
                    columns: columns.clone(),
                    rows: rows.clone(),
                })))
            }
            _ => None,
        };
        let ran = earlier.as_ref().unwrap_or(ran);
        let has_committed = self.has_committed || scope.has_effects;
        let carried = CarriedState {
            changes: scope.changes,
            temporary_pages: temporary_pages::save(db)?,
            has_committed,
            has_local_result: scope.has_local_result,
            was_refused: scope.was_refused,
            response_bytes: db.rules.limits_responses.then_some(scope.used.response_bytes),
        };
        let carried = db.rules.knows_effects.then_some(carried);
        db.observers.partial_results.statement_ended(
            scope.statements,
            carried,
            ran,
            self.string.position,
            scope.used.result_bytes,
        );
        disk_limit::count_growth(&db.connection)?;
        db.record.progress = EntryProgress {
            statements: scope.statements,
            last_insert_rowid: match db.rules.knows_effects {
                true => scope.last_insert_rowid,
                false => db.connection.last_insert_rowid(),
            },
            total_changes: counters::total(&db.connection),
            steps_used: scope.used.steps,
            settings: db.pragmas.settings,
            written: EntryProgress::written(scope.used.bytes.written()),
        };
        let refused = db.try_commit("committing a statement")?;
        if refused.is_none() {
            self.has_committed = has_committed;
            self.string.has_unrecorded_rows = false;
            // Later statements may wait for the leader's decisions, which need room in the log.
            db.observers.checkpoints.trim_if_grown(&db.connection)?;
            if db.statements_max.is_some_and(|max| scope.statements >= max) {
                return Err(Fatal::new("the rest of the request is skipped"));
            }
        }
        #[cfg(test)]
        if refused.is_none() {
            crate::tests::crash_after_statement(scope.statements)?;
        }
        Ok(refused)
    }

    /// Restores the state of the last commit before a crash. `None`: the entry is new.
    pub fn resume(&mut self) -> Result<Option<Resumed>, Fatal> {
        let progress = self.db.record.progress;
        let scope = &mut self.scope;
        if progress.statements == 0 {
            return Ok(None);
        }
        let resumed = partial_results::resume(&self.db.connection, self.db.rules)?;
        let carried = resumed.carried;
        temporary_pages::restore(self.db, carried.temporary_pages)?;
        scope.statements = progress.statements;
        scope.used.steps = progress.steps_used;
        scope.used.bytes = Bytes::begin(progress.bytes_written());
        scope.used.result_bytes = resumed.result_bytes;
        scope.used.response_bytes = carried.response_bytes.unwrap_or(0);
        scope.changes = carried.changes;
        scope.last_insert_rowid = progress.last_insert_rowid;
        scope.has_local_result = carried.has_local_result;
        scope.was_refused = carried.was_refused;
        self.has_committed = carried.has_committed;
        Ok(Some(resumed))
    }

    /// Gives how many of the request's strings were done before a crash, and their results.
    pub fn skip_done(&mut self) -> Result<(usize, Outcome), Fatal> {
        let Some(mut resumed) = self.resume()? else { return Ok((0, Outcome::default())) };
        self.db.observers.partial_results.recall(&mut resumed);
        let mut done = resumed.strings;
        let mut results = resumed.results;
        self.db.observers.partial_results.resume(resumed.lost);
        match resumed.within {
            Some(PartialString { failed: Some((text, is_read)), .. }) => {
                let error = StatementResult::Error { text, is_read };
                self.db.observers.partial_results.string_ended(Some(&error));
                results.push(error);
                done = if self.stops_at_error() { self.request.statements.len() } else { done + 1 };
            }
            within => self.within = within,
        }
        if done > self.request.statements.len() {
            let index = self.scope.index;
            return Err(Fatal::new(format!("more of entry {index} is done than it has")));
        }
        Ok((done, Outcome { results, ..Outcome::default() }))
    }
}
