//! Applies a [`Commit`] for `entry`: replays the steps (statements) of an interactive transaction.
//!
//! The leader has validated the transaction, so no value in a result stops the commit here. A write
//! whose result is not the one that the client has observed is a *deviation*, which raises an
//! alarm. If it fails where it had succeeded, or the reverse, the transaction is rolled back (from
//! feature level 5 on). If it writes other rows than in its last run, the transaction commits, but
//! the client gets "outcome unknown" (from level 6 on).

use super::{SessionRun, Stepped, begin_entry};
use crate::apply::applier::Applier;
use crate::apply::result::Applied;
use crate::apply::rowids::reserved_rowids::RowidPool;
use crate::fatal::Fatal;
use crate::session::statement::{conflict, has_digest};
use crate::writer::Writer;
use ferrolite_base::command::{Code, Commit, SqlError};
use raft::Index;

const TEXT_DEVIATES: &str = "outcome unknown: the transaction is in the log, but not all of its \
                             statements ended there as they had for this client. Read its data";
const TEXT_OTHER_ROWS: &str = "outcome unknown: the transaction is committed, but it has written \
                               other rows there than it had for this client. Read its data";

/// How the replayed steps compare with what the client has observed, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Agreement {
    Equal,
    /// A step has another result.
    OtherResult,
    /// The steps have written other rows. The client must not rely on what it has read of them.
    OtherRows,
    /// A step that had succeeded fails, or the reverse. The client must not rely on its commit.
    OtherEnd,
}

/// How the replay of a transaction has ended.
enum Replay {
    Ended(Agreement),
    /// The leader has cancelled a step, and the transaction is rolled back.
    Cancelled(SqlError),
    /// The entry needs a transaction that no other entry shares.
    NeedsAlone,
}

/// Applies the entry and leaves its transaction open. `None`: it needs a transaction of its own,
/// and the caller must roll back.
pub(crate) fn apply(
    db: &mut Applier,
    index: Index,
    commit: &Commit,
    is_alone: bool,
) -> Result<Option<Applied>, Fatal> {
    begin_entry(db, commit.steps.view().texts().map(|step| step.sql), is_alone)?;
    // A transaction that was validated on top of another fails unless that one has taken effect.
    let lacks_premise = commit.follows.is_some_and(|before| before != db.record.changed);
    if commit.steps.is_empty() || lacks_premise {
        return Ok(Some(Commit::outcome(Err(conflict())).into()));
    }
    // The limits held when the client ran the steps. Here they could only break a decided commit.
    let steps_max = if db.rules.commits_whole { 0 } else { commit.vm_steps_max };
    let mut session = SessionRun::new(commit.state, 0, commit.seed, steps_max, is_alone);
    session.scope.used.bytes = session.scope.used.bytes.with_extra(u64::MAX);
    session.enter(db)?;
    let replay = session.run_commit(db, commit)?;
    session.leave(db)?;
    let agreement = match replay {
        Replay::Ended(agreement) => agreement,
        Replay::Cancelled(error) => return Ok(Some(Commit::outcome(Err(error)).into())),
        Replay::NeedsAlone => return Ok(None),
    };
    if agreement != Agreement::Equal {
        db.deviation = Some(index);
    }
    let outcome = Commit::outcome(match agreement {
        Agreement::OtherEnd => Err(SqlError::new(Code::OUTCOME_UNKNOWN, TEXT_DEVIATES)),
        Agreement::OtherRows => Err(SqlError::new(Code::OUTCOME_UNKNOWN, TEXT_OTHER_ROWS)),
        Agreement::Equal | Agreement::OtherResult => Ok(()),
    });
    Ok(Some(Applied { has_effects: agreement != Agreement::OtherEnd, ..outcome.into() }))
}

impl SessionRun {
    fn run_commit(&mut self, db: &mut Applier, commit: &Commit) -> Result<Replay, Fatal> {
        let mut agreement = Agreement::Equal;
        for (at, step) in commit.steps.iter().enumerate() {
            // An earlier COMMIT has failed for the client, and must not succeed now.
            self.may_commit = at + 1 == commit.steps.len();
            self.scope.statements = step.number.into();
            self.scope.used.result_bytes = 0;
            self.supply = RowidPool::of(&step);
            self.state.ignores_rows = step.ignores_rows;
            let stepped = self.run_step(db, &step.statement)?;
            let rowids = self.supply.take();
            if rowids.is_some_and(|pool| !pool.missing.is_empty()) {
                agreement = agreement.max(Agreement::OtherResult);
            }
            agreement = agreement.max(match stepped {
                Stepped::NeedsAlone => return Ok(Replay::NeedsAlone),
                Stepped::Lost(error) if self.scope.used.is_cancelled() => {
                    return self.give_up(db, Replay::Cancelled(error));
                }
                // The rest must not run outside of the transaction.
                Stepped::Lost(_) => return self.give_up(db, Replay::Ended(Agreement::OtherEnd)),
                Stepped::Done(result) if result.is_err() != step.has_failed => Agreement::OtherEnd,
                // The text of an error may depend on what the connection has cached.
                Stepped::Done(Err(_)) => Agreement::Equal,
                Stepped::Done(result) if has_digest(&step.statement.sql, &result, step.digest) => {
                    Agreement::Equal
                }
                Stepped::Done(_) => Agreement::OtherResult,
            });
            if agreement == Agreement::OtherEnd && db.rules.commits_whole {
                break;
            }
        }
        if commit.row_hash.zip(self.row_hash(db)).is_some_and(|(logged, own)| logged != own) {
            agreement = agreement.max(Agreement::OtherRows);
        }
        if !self.is_autocommit() {
            return self.give_up(db, Replay::Ended(Agreement::OtherEnd));
        }
        Ok(Replay::Ended(agreement))
    }

    /// Rolls back a transaction that cannot be committed on this replica. Returns `end`, unless the
    /// writes of other entries were rolled back too.
    fn give_up(&mut self, db: &mut Applier, end: Replay) -> Result<Replay, Fatal> {
        let is_intact = self.undo_transaction(db)?;
        Ok(if is_intact || self.scope.is_alone { end } else { Replay::NeedsAlone })
    }
}

impl Writer {
    /// The last entry since the previous call in which a write of a transaction had another result
    /// than its client has observed.
    pub fn take_deviation(&mut self) -> Option<Index> {
        self.applier.deviation.take()
    }
}
