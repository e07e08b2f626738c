//! An interactive transaction of feature level 3. Every replica runs it again, and commits it only
//! if its steps give the results that its client has observed.

use crate::apply::applier::Applier;
use crate::apply::session::{SessionRun, Stepped};
use crate::fatal::Fatal;
use crate::session::statement::{self, conflict};
use ferrolite_base::command::{Batch, Observed, StepResult, StepRows};

/// Returns the result of the COMMIT. `None`: the entry must be applied alone.
pub(in crate::apply) fn rerun(
    session: &mut SessionRun,
    db: &mut Applier,
    batch: &Batch,
    observed: &Observed,
) -> Result<Option<StepResult>, Fatal> {
    for (number, (step, digest)) in batch.steps.iter().zip(&observed.digests).enumerate() {
        let is_last = number + 1 == batch.steps.len();
        let is_observed = |result: &StepResult| {
            *digest == Observed::ANY || *digest == statement::digest(&step.statement.sql, result)
        };
        // An earlier COMMIT has failed for the client, and must not succeed now.
        session.may_commit = is_last;
        session.scope.used.result_bytes = 0;
        match session.run_step(db, &step.statement)? {
            Stepped::NeedsAlone => return Ok(None),
            Stepped::Done(Ok(_)) if is_last && session.is_autocommit() => {
                return Ok(Some(Ok(StepRows::default())));
            }
            Stepped::Done(result) if is_observed(&result) => {}
            Stepped::Done(_) | Stepped::Lost(_) => break,
        }
    }
    let is_intact = session.undo_transaction(db)?;
    Ok((is_intact || session.scope.is_alone).then(|| Err(conflict())))
}
