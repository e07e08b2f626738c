//! Applies a [`Batch`]: steps that were sent together, or an interactive transaction of feature
//! level 3, which commits only if its steps give the results that its client has observed.

use crate::command::{
    Batch, BatchResult, Code, Level, Observed, Outcome, SqlError, Statement, StatementResult,
    StepResult, StepRows,
};
use crate::db::apply::applier::Applier;
use crate::db::apply::session::{SessionRun, Stepped};
use crate::db::apply::temporary_objects::Ending;
use crate::db::fatal::Fatal;
use crate::db::policy::context;
use crate::db::session::kind::Control;
use crate::db::session::statement::{conflict, matches_observed};
use crate::db::tokens;
use crate::sys::mutant::mutant;
use raft::Index;

const TEXT_NOT_COMMITTED: &str =
    "no transaction was committed with this idempotency key, and none will be";

impl Applier {
    /// Begins the transaction for an entry with these steps that is applied alone.
    pub fn begin_steps_alone<'a>(
        &mut self,
        mut steps: impl Iterator<Item = &'a Statement>,
    ) -> Result<(), Fatal> {
        let gathers = |sql| tokens::mentions(sql, "analyze") || tokens::mentions(sql, "optimize");
        if steps.any(|step| gathers(&step.sql)) {
            // See `SchemaMemory::reload`, which cannot run inside the transaction.
            self.observers.schema.reload(&self.connection)?;
        }
        self.begin()
    }

    /// Call it before [`Applier::enter_session`].
    pub fn notice_changes_function<'a>(&mut self, mut steps: impl Iterator<Item = &'a Statement>) {
        self.observers.counters.uses_changes |=
            steps.any(|step| tokens::mentions(&step.sql, "changes"));
    }

    /// Applies the entry inside the open transaction. `None`: it must be applied alone, and the
    /// caller must roll back.
    pub fn apply_steps(
        &mut self,
        index: Index,
        seed: u64,
        batch: &Batch,
        is_alone: bool,
    ) -> Result<Option<Outcome>, Fatal> {
        self.notice_changes_function(batch.steps.iter().map(|step| &step.statement));
        let new =
            |index, seed| SessionRun::new(batch.state, index, seed, batch.vm_steps_max, is_alone);
        let result = match &batch.told {
            Some(observed) => {
                let mut session = new(0, observed.seed);
                self.enter_session(&session)?;
                let result = self.validate(&mut session, batch, observed)?;
                self.leave_session(&session)?;
                result.map(|result| BatchResult { steps: vec![Some(result)], state: session.state })
            }
            None => self.run_whole(batch, || new(index.0, seed))?,
        };
        let results = result.map(|result| vec![StatementResult::Batch(Box::new(result))]);
        Ok(results.map(|results| Outcome { results, ..Outcome::default() }))
    }

    /// Runs an interactive transaction again. Gives the result of its COMMIT.
    fn validate(
        &mut self,
        session: &mut SessionRun,
        batch: &Batch,
        observed: &Observed,
    ) -> Result<Option<StepResult>, Fatal> {
        if batch.is_question() {
            return Ok(Some(Err(SqlError::new(Code::ERROR, TEXT_NOT_COMMITTED))));
        }
        if self.record.level >= Level::FOURTH && !mutant!("replica_decides_a_commit") {
            // Its node had not heard of the new level yet, at which no replica decides.
            return Ok(Some(Err(conflict())));
        }
        context::with(|c| c.now_us.set(Some(observed.time_us)));
        for (number, (step, digest)) in batch.steps.iter().zip(&observed.digests).enumerate() {
            let is_last = number + 1 == batch.steps.len();
            // An earlier COMMIT has failed for the client, and must not succeed now.
            session.may_commit = is_last;
            session.used.result_bytes = 0;
            match self.run_step(session, &step.statement)? {
                Stepped::NeedsAlone => return Ok(None),
                Stepped::Done(Ok(_)) if is_last && session.is_autocommit() => {
                    return Ok(Some(Ok(StepRows::default())));
                }
                Stepped::Done(result)
                    if matches_observed(&step.statement.sql, &result, *digest) => {}
                Stepped::Done(_) | Stepped::Lost(_) => break,
            }
        }
        let is_intact = self.undo_transaction(session)?;
        Ok((is_intact || session.is_alone).then(|| Err(conflict())))
    }

    /// Runs the steps by their conditions. A transaction that they leave open is undone, and has no
    /// results.
    fn run_whole(
        &mut self,
        batch: &Batch,
        new: impl Fn() -> SessionRun,
    ) -> Result<Option<BatchResult>, Fatal> {
        let (mut steps, mut cancelled) = (&batch.steps[..], None);
        'again: loop {
            let mut session = new();
            session.is_whole = true;
            self.enter_session(&session)?;
            let mut results = Vec::with_capacity(steps.len());
            // At the last moment outside of a transaction.
            let (mut settled, mut state, mut has_written) = (0, session.state, false);
            for step in steps {
                let stepped = match step.is_due(&results, session.is_autocommit()) {
                    true => Some(self.run_step(&mut session, &step.statement)?),
                    false => None,
                };
                results.push(match stepped {
                    None => None,
                    Some(Stepped::Done(result)) => Some(result),
                    Some(Stepped::NeedsAlone) => {
                        return self.leave_session(&session).map(|()| None);
                    }
                    Some(Stepped::Lost(error)) if session.used.is_cancelled() => {
                        // What the client had committed runs again. All other steps fail.
                        self.begin()?;
                        self.leave_session(&session)?;
                        (steps, cancelled) = (&steps[..settled], Some(Err(error)));
                        continue 'again;
                    }
                    Some(Stepped::Lost(error)) => {
                        self.begin()?;
                        if has_written {
                            // What the client had committed is gone too. The entry ends with that,
                            // and the rest comes as another one.
                            steps = &steps[..settled];
                            continue 'again;
                        }
                        session.has_written = false;
                        Some(Err(error))
                    }
                });
                if session.is_autocommit() {
                    (settled, state) = (results.len(), session.state);
                    has_written = session.has_written;
                }
            }
            let is_intact = self.undo_transaction(&mut session)?;
            self.leave_session(&session)?;
            if is_intact && let Some(error) = self.refuse_leftovers(&state, Ending::Batch)? {
                // If only the step that made it failed, those after it would get the other table.
                self.roll_back()?;
                self.begin()?;
                let steps = vec![Some(Err(error)); batch.steps.len()];
                return Ok(Some(BatchResult { steps, state: batch.state }));
            }
            if is_intact {
                results.truncate(settled);
                if cancelled.is_some() {
                    results.resize(batch.steps.len(), cancelled);
                }
                return Ok(Some(BatchResult { steps: results, state }));
            }
            if !session.is_alone {
                return Ok(None);
            }
            steps = &steps[..settled];
        }
    }

    /// Rolls back the client's transaction, if it has one. False: ours was lost, and a new one is
    /// open.
    pub fn undo_transaction(&mut self, session: &mut SessionRun) -> Result<bool, Fatal> {
        if !session.is_autocommit() {
            self.run_control(session, Control::Rollback)?;
        }
        let is_intact = !self.connection.is_autocommit();
        if !is_intact {
            self.begin()?;
        }
        Ok(is_intact)
    }
}
