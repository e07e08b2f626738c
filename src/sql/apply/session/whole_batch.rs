//! Runs a batch for `batch::apply`: steps (statements) that a session has sent together. A step may
//! have a condition on earlier results. If that is false, the step is skipped with the result
//! `None`.
//!
//! The steps share one transaction of ours. An error such as that of `OR ROLLBACK` rolls it back,
//! and with it what the client had committed earlier in the batch. So the batch is repeated without
//! the client's failed transaction. Up to feature level 4 it ended there instead, and the session
//! ran the rest as another batch.

use super::{SessionRun, Stepped};
use crate::apply::applier::Applier;
use crate::apply::temporary::temporary_objects::{self, Ending, refuse_leftovers};
use crate::fatal::Fatal;
use crate::session::kind::{Control, Kind};
use crate::session::overlays::rolled_back;
use ferrolite_base::command::{Batch, BatchResult, Code, SqlError, Step, StepResult, StepRows};

/// The most reruns of a batch. Without a limit the work would be quadratic, and block other writes.
const REPEATS_MAX: usize = 8;

const TEXT_ROLLBACKS: &str = "not executed: too many errors have rolled back a transaction in this \
    batch, and its temporary tables have ended";
const TEXT_LEFT_OPEN: &str =
    "an error has left it open, and the temporary tables of its batch have ended";

/// A transaction or single statement of the client that an error has rolled back.
struct RolledBack {
    first_step: usize,
    results: Vec<Option<StepResult>>,
    /// The session after the rollback, with its counters and PRAGMAs.
    session: SessionRun,
    /// Set if the client has not ended the transaction by the end of the batch.
    aborted: Option<SqlError>,
}

/// How one run of the steps has ended.
enum Pass {
    Done(BatchResult),
    Repeat,
    NeedsAlone,
}

/// What the earlier passes (runs over the steps) have found out.
struct Passes<'a> {
    batch: &'a Batch,
    /// The first steps of the batch, which this entry runs. The session sends the rest again.
    steps: &'a [Step],
    rolled_back: Vec<RolledBack>,
    repeats: usize,
    /// The error of a step that the leader has cancelled.
    cancelled: Option<SqlError>,
}

/// Runs the batch, each pass on a session from `new`. `None`: the entry needs its own transaction.
pub(super) fn run(
    db: &mut Applier,
    batch: &Batch,
    new: impl Fn() -> SessionRun,
) -> Result<Option<BatchResult>, Fatal> {
    let mut passes =
        Passes { batch, steps: &batch.steps, rolled_back: Vec::new(), repeats: 0, cancelled: None };
    loop {
        match passes.run(db, SessionRun { is_whole: true, ..new() })? {
            Pass::Done(result) => return Ok(Some(result)),
            Pass::Repeat => passes.repeats += 1,
            Pass::NeedsAlone => return Ok(None),
        }
    }
}

impl Passes<'_> {
    fn run(&mut self, db: &mut Applier, mut session: SessionRun) -> Result<Pass, Fatal> {
        session.enter(db)?;
        let mut results = Vec::with_capacity(self.steps.len());
        // These three describe the last moment outside of a transaction, after `settled` steps.
        let mut settled = 0;
        let mut state = session.state;
        let mut has_written = false;
        // How many elements of `rolled_back` lie behind this pass.
        let mut skipped = 0;
        let mut aborted = None;
        while let Some(step) = self.steps.get(results.len()) {
            let was_open = !session.is_autocommit();
            let known = self.rolled_back.get(skipped).filter(|it| it.first_step == results.len());
            if let Some(known) = known {
                session.continue_after(db, &known.session)?;
                results.extend_from_slice(&known.results);
                skipped += 1;
                aborted = known.aborted.clone();
            } else if !step.is_due(&results, !was_open) {
                results.push(None);
            } else {
                match session.run_step(db, &step.statement)? {
                    Stepped::Done(result) => results.push(Some(result)),
                    Stepped::NeedsAlone => {
                        session.leave(db)?;
                        return Ok(Pass::NeedsAlone);
                    }
                    Stepped::Lost(error) => {
                        db.begin()?;
                        if session.scope.used.is_cancelled() {
                            session.leave(db)?;
                            self.cancelled = Some(error);
                            return Ok(self.end_before(settled));
                        }
                        let continues = db.rules.continues_batches;
                        if has_written && (!continues || self.repeats >= REPEATS_MAX) {
                            return Ok(self.end_before(settled));
                        }
                        match continues && was_open && !error.is_constraint() {
                            true => aborted = self.fail_transaction(&mut results, &error),
                            false => results.push(Some(Err(error))),
                        }
                        session.has_written = false;
                        if continues {
                            self.rolled_back.truncate(skipped);
                            self.rolled_back.push(RolledBack {
                                first_step: settled,
                                results: results[settled..].to_vec(),
                                session: session.between_transactions(),
                                aborted: aborted.clone(),
                            });
                            skipped += 1;
                        }
                        if has_written {
                            return Ok(Pass::Repeat);
                        }
                    }
                }
            }
            if session.is_autocommit() {
                settled = results.len();
                state = session.state;
                has_written = session.has_written;
            }
        }
        let is_intact = session.undo_transaction(db)?;
        session.leave(db)?;
        if !is_intact {
            return Ok(if session.scope.is_alone {
                self.end_before(settled)
            } else {
                Pass::NeedsAlone
            });
        }
        if settled < results.len() && would_miss_temporary(db)? {
            state = session.state;
            aborted = Some(rolled_back(Code::ERROR, TEXT_LEFT_OPEN));
        } else {
            // The session reruns a transaction that is still open, as an interactive one.
            results.truncate(settled);
        }
        results.extend(aborted.map(|error| Some(Err(error))));
        self.finish(db, BatchResult { steps: results, state }).map(Pass::Done)
    }

    /// Leaves the steps from this one on out of the entry.
    fn end_before(&mut self, step: usize) -> Pass {
        self.steps = &self.steps[..step];
        Pass::Repeat
    }

    /// Fails a step and the rest of its transaction, because the client has not asked for the
    /// rollback and may not notice it. Gives the error if the batch does not end that transaction.
    fn fail_transaction(
        &self,
        results: &mut Vec<Option<StepResult>>,
        cause: &SqlError,
    ) -> Option<SqlError> {
        let error = rolled_back(cause.code, &cause.message);
        for step in &self.steps[results.len()..] {
            let kind = step.is_due(results, false).then(|| Kind::of(&step.statement.sql));
            results.push(kind.as_ref().map(|kind| match kind {
                Kind::Control(Control::Rollback) => Ok(StepRows::default()),
                _ => Err(error.clone()),
            }));
            if matches!(kind, Some(Kind::Control(Control::Commit | Control::Rollback))) {
                return None;
            }
        }
        Some(error)
    }

    /// Fails the steps that must not run, or all of them if the temporary objects must not end.
    fn finish(&self, db: &mut Applier, mut result: BatchResult) -> Result<BatchResult, Fatal> {
        let count = self.batch.steps.len();
        if let Some(mut error) = refuse_leftovers(db, &result.state, Ending::Batch)? {
            // That may be why the DROP has not run.
            let first = result.steps.iter().flatten().find_map(|step| step.as_ref().err());
            if let Some(first) = first.filter(|_| db.rules.protects_temporary) {
                error.message += &format!(". The first error was: {:.160}", first.message);
            }
            // Failing only the CREATE would send later steps to the table that it was to hide.
            db.roll_back()?;
            db.begin()?;
            return Ok(BatchResult {
                steps: vec![Some(Err(error)); count],
                state: self.batch.state,
            });
        }
        if let Some(error) = &self.cancelled {
            result.steps.resize(count, Some(Err(error.clone())));
        } else if result.steps.len() < count && would_miss_temporary(db)? {
            result.steps.resize(count, Some(Err(SqlError::new(Code::ERROR, TEXT_ROLLBACKS))));
        }
        Ok(result)
    }
}

/// Whether steps that the session ran after this entry would lack temporary objects.
fn would_miss_temporary(db: &Applier) -> Result<bool, Fatal> {
    Ok(db.rules.continues_batches && temporary_objects::exist(db)?)
}

impl SessionRun {
    /// A copy of a session that has no transaction open.
    fn between_transactions(&self) -> SessionRun {
        SessionRun { savepoints: Vec::new(), dropped: Vec::new(), supply: None, ..*self }
    }

    /// Takes over the counters and PRAGMAs of `earlier`, which outlast its rollback.
    fn continue_after(&mut self, db: &mut Applier, earlier: &SessionRun) -> Result<(), Fatal> {
        self.leave(db)?;
        // Each pass counts its own use of disk space.
        let bytes = self.scope.used.bytes;
        *self = SessionRun { has_written: self.has_written, ..earlier.between_transactions() };
        self.scope.used.bytes = bytes;
        self.enter(db)
    }
}
