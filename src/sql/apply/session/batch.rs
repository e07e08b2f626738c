//! Applies a [`Batch`] for `entry`. Usually it holds steps (statements) that a session has sent
//! together, which `whole_batch` runs. If `told` is set, it is an interactive transaction of
//! feature level 3, which commits only if its steps give the results that its client has observed.

use super::{SessionRun, begin_entry, whole_batch};
use crate::apply::applier::Applier;
use crate::apply::legacy;
use crate::fatal::Fatal;
use crate::session::statement::conflict;
use ferrolite_base::command::{
    Batch, BatchResult, Code, Observed, Outcome, SqlError, StatementResult, StepResult,
};
use raft::Index;

const TEXT_NOT_COMMITTED: &str =
    "no transaction was committed with this idempotency key, and none will be";

/// Applies the entry and leaves its transaction open. `None`: it must be applied alone (in a
/// transaction that no other entry shares), and the caller must roll back.
pub(crate) fn apply(
    db: &mut Applier,
    index: Index,
    seed: u64,
    batch: &Batch,
    is_alone: bool,
) -> Result<Option<Outcome>, Fatal> {
    begin_entry(db, batch.steps.iter().map(|step| &*step.statement.sql), is_alone)?;
    let new = |index, seed| SessionRun::new(batch.state, index, seed, batch.vm_steps_max, is_alone);
    let result = match &batch.told {
        Some(observed) => {
            let mut session = new(0, observed.seed);
            session.enter(db)?;
            let result = session.validate(db, batch, observed)?;
            session.leave(db)?;
            result.map(|result| BatchResult { steps: vec![Some(result)], state: session.state })
        }
        None => whole_batch::run(db, batch, || new(index.0, seed))?,
    };
    let results = result.map(|result| vec![StatementResult::Batch(Box::new(result))]);
    Ok(results.map(|results| Outcome { results, ..Outcome::default() }))
}

impl SessionRun {
    /// Reruns an interactive transaction, and returns its COMMIT's result. `None`: as for `apply`.
    fn validate(
        &mut self,
        db: &mut Applier,
        batch: &Batch,
        observed: &Observed,
    ) -> Result<Option<StepResult>, Fatal> {
        if batch.is_outcome_query() {
            return Ok(Some(Err(SqlError::new(Code::ERROR, TEXT_NOT_COMMITTED))));
        }
        if db.rules.leader_decides {
            // The proposer had not heard of level 4 yet, from which on only the leader validates.
            return Ok(Some(Err(conflict())));
        }
        legacy::transactions::rerun(self, db, batch, observed)
    }
}
