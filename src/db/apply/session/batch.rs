//! Applies a [`Batch`]: steps that were sent together, or an interactive transaction of feature
//! level 3, which commits only if its steps give the results that its client has observed.

use super::{SessionRun, Stepped, begin_entry};
use crate::command::{
    Batch, BatchResult, Code, Observed, Outcome, SqlError, StatementResult, StepResult, StepRows,
};
use crate::db::apply::applier::Applier;
use crate::db::apply::temporary_objects::{Ending, refuse_leftovers};
use crate::db::fatal::Fatal;
use crate::db::policy::context;
use crate::db::session::statement::{conflict, matches_observed};
use crate::sys::mutant::mutant;
use raft::Index;

const TEXT_NOT_COMMITTED: &str =
    "no transaction was committed with this idempotency key, and none will be";

/// Applies the entry and leaves its transaction open. `None`: it must be applied alone, and the
/// caller must roll back.
pub(crate) fn apply(
    db: &mut Applier,
    index: Index,
    seed: u64,
    batch: &Batch,
    is_alone: bool,
) -> Result<Option<Outcome>, Fatal> {
    begin_entry(db, batch.steps.iter().map(|step| &step.statement.sql), is_alone)?;
    let new = |index, seed| SessionRun::new(batch.state, index, seed, batch.vm_steps_max, is_alone);
    let result = match &batch.told {
        Some(observed) => {
            let mut session = new(0, observed.seed);
            session.enter(db)?;
            let result = session.validate(db, batch, observed)?;
            session.leave(db)?;
            result.map(|result| BatchResult { steps: vec![Some(result)], state: session.state })
        }
        None => run_whole(db, batch, || new(index.0, seed))?,
    };
    let results = result.map(|result| vec![StatementResult::Batch(Box::new(result))]);
    Ok(results.map(|results| Outcome { results, ..Outcome::default() }))
}

/// Runs the steps by their conditions. A transaction that they leave open is undone, and has no
/// results.
fn run_whole(
    db: &mut Applier,
    batch: &Batch,
    new: impl Fn() -> SessionRun,
) -> Result<Option<BatchResult>, Fatal> {
    let (mut steps, mut cancelled) = (&batch.steps[..], None);
    'again: loop {
        let mut session = new();
        session.is_whole = true;
        session.enter(db)?;
        let mut results = Vec::with_capacity(steps.len());
        // At the last moment outside of a transaction.
        let (mut settled, mut state, mut has_written) = (0, session.state, false);
        for step in steps {
            let was_open = !session.is_autocommit();
            let stepped = match step.is_due(&results, session.is_autocommit()) {
                true => Some(session.run_step(db, &step.statement)?),
                false => None,
            };
            results.push(match stepped {
                None => None,
                Some(Stepped::Done(result)) => Some(result),
                Some(Stepped::NeedsAlone) => {
                    return session.leave(db).map(|()| None);
                }
                Some(Stepped::Lost(error)) if session.scope.used.is_cancelled() => {
                    // What the client had committed runs again. All other steps fail.
                    db.begin()?;
                    session.leave(db)?;
                    (steps, cancelled) = (&steps[..settled], Some(Err(error)));
                    continue 'again;
                }
                Some(Stepped::Lost(error)) => {
                    db.begin()?;
                    // The later steps of a transaction that we have ended must not be committed.
                    let is_aborted = db.rules.commits_whole && was_open && !error.is_constraint();
                    if has_written || is_aborted {
                        // What the client had committed is gone too, and runs again. The entry
                        // ends with that, and the coordinator sees to the rest.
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
        let is_intact = session.undo_transaction(db)?;
        session.leave(db)?;
        if is_intact && let Some(error) = refuse_leftovers(db, &state, Ending::Batch)? {
            // If only the step that made it failed, those after it would get the other table.
            db.roll_back()?;
            db.begin()?;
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
        if !session.scope.is_alone {
            return Ok(None);
        }
        steps = &steps[..settled];
    }
}

impl SessionRun {
    /// Runs an interactive transaction again. Gives the result of its COMMIT.
    fn validate(
        &mut self,
        db: &mut Applier,
        batch: &Batch,
        observed: &Observed,
    ) -> Result<Option<StepResult>, Fatal> {
        if batch.is_question() {
            return Ok(Some(Err(SqlError::new(Code::ERROR, TEXT_NOT_COMMITTED))));
        }
        if db.rules.leader_decides && !mutant!("replica_decides_a_commit") {
            // Its node had not heard of the new level yet, at which no replica decides.
            return Ok(Some(Err(conflict())));
        }
        context::with(|c| c.now_us.set(Some(observed.time_us)));
        for (number, (step, digest)) in batch.steps.iter().zip(&observed.digests).enumerate() {
            let is_last = number + 1 == batch.steps.len();
            // An earlier COMMIT has failed for the client, and must not succeed now.
            self.may_commit = is_last;
            self.scope.used.result_bytes = 0;
            match self.run_step(db, &step.statement)? {
                Stepped::NeedsAlone => return Ok(None),
                Stepped::Done(Ok(_)) if is_last && self.is_autocommit() => {
                    return Ok(Some(Ok(StepRows::default())));
                }
                Stepped::Done(result)
                    if matches_observed(&step.statement.sql, &result, *digest) => {}
                Stepped::Done(_) | Stepped::Lost(_) => break,
            }
        }
        let is_intact = self.undo_transaction(db)?;
        Ok((is_intact || self.scope.is_alone).then(|| Err(conflict())))
    }
}
