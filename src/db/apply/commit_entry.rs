//! Applies a [`Commit`]. The leader has decided that the transaction commits, so no result of a
//! step changes that here. A write whose result is not the one that the client has observed is
//! noted as a deviation, which raises an alarm.

use crate::command::{Code, Commit, Outcome, SqlError};
use crate::db::apply::applier::Applier;
use crate::db::apply::reserved_rowids::RowidPool;
use crate::db::apply::session::{SessionRun, Stepped};
use crate::db::fatal::Fatal;
use crate::db::policy::context;
use crate::db::session::statement::{conflict, has_digest};
use crate::db::writer::Writer;
use raft::Index;

const TEXT_DEVIATES: &str = "outcome unknown: the transaction is in the log, but not all of its \
                             statements ended there as they had for this client. Read its data";

/// How the steps of an entry compare with what the client has observed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Agreement {
    Equal,
    /// A step has another result.
    OtherResult,
    /// A step that had succeeded fails, or the reverse. The client must not rely on its commit.
    OtherEnd,
}

impl Applier {
    /// Applies the entry inside the open transaction. `None`: it must be applied alone, and the
    /// caller must roll back.
    pub fn apply_commit(
        &mut self,
        index: Index,
        commit: &Commit,
        is_alone: bool,
    ) -> Result<Option<Outcome>, Fatal> {
        // A commit counts as a change only if it takes effect: see `note_change`.
        let lacks_premise = commit.follows.is_some_and(|before| before != self.record.changed);
        if commit.steps.is_empty() || lacks_premise {
            return Ok(Some(Commit::outcome(Err(conflict()))));
        }
        self.notice_changes_function(commit.steps.iter().map(|step| &step.statement));
        let mut session =
            SessionRun::new(commit.state, 0, commit.seed, commit.vm_steps_max, is_alone);
        // The disk has limited its overlay. A limit here could only undo the verdict.
        session.used.bytes = session.used.bytes.with_extra(u64::MAX);
        self.enter_session(&session)?;
        let agreement = self.run_commit(&mut session, commit)?;
        self.leave_session(&session)?;
        let Some(agreement) = agreement else { return Ok(None) };
        let agreement = match agreement {
            Ok(agreement) => agreement,
            Err(cancelled) => return Ok(Some(Commit::outcome(Err(cancelled)))),
        };
        if agreement != Agreement::Equal {
            self.deviation = Some(index);
        }
        Ok(Some(Commit::outcome(match agreement {
            Agreement::OtherEnd => Err(SqlError::new(Code::OUTCOME_UNKNOWN, TEXT_DEVIATES)),
            _ => Ok(()),
        })))
    }

    /// The inner error: the leader has cancelled a step.
    fn run_commit(
        &mut self,
        session: &mut SessionRun,
        commit: &Commit,
    ) -> Result<Option<Result<Agreement, SqlError>>, Fatal> {
        context::with(|c| c.now_us.set(Some(commit.time_us)));
        let mut agreement = Agreement::Equal;
        for (at, step) in commit.steps.iter().enumerate() {
            // An earlier COMMIT has failed for the client, and must not succeed now.
            session.may_commit = at + 1 == commit.steps.len();
            (session.statements, session.used.result_bytes) = (step.number.into(), 0);
            (session.supply, session.state.ignores_rows) = (RowidPool::of(step), step.ignores_rows);
            let stepped = self.run_step(session, &step.statement)?;
            if session.supply.take().is_some_and(|supply| !supply.missing.is_empty()) {
                agreement = agreement.max(Agreement::OtherResult);
            }
            agreement = agreement.max(match stepped {
                Stepped::NeedsAlone => return Ok(None),
                Stepped::Lost(error) if session.used.is_cancelled() => {
                    return Ok(self.give_up(session)?.map(|_| Err(error)));
                }
                // The rest must not run outside of the transaction.
                Stepped::Lost(_) => return Ok(self.give_up(session)?.map(Ok)),
                Stepped::Done(result) if result.is_err() != step.has_failed => Agreement::OtherEnd,
                // The text of an error may depend on what the connection has cached.
                Stepped::Done(Err(_)) => Agreement::Equal,
                Stepped::Done(result) if has_digest(&step.statement.sql, &result, step.digest) => {
                    Agreement::Equal
                }
                Stepped::Done(_) => Agreement::OtherResult,
            });
        }
        Ok(if session.is_autocommit() { Some(agreement) } else { self.give_up(session)? }.map(Ok))
    }

    /// SQLite itself has refused to commit the transaction on this replica.
    fn give_up(&mut self, session: &mut SessionRun) -> Result<Option<Agreement>, Fatal> {
        let is_intact = self.undo_transaction(session)?;
        Ok((is_intact || session.is_alone).then_some(Agreement::OtherEnd))
    }
}

impl Writer {
    /// The last entry since the previous call in which a write of a transaction had another result
    /// than its client has observed.
    pub(crate) fn take_deviation(&mut self) -> Option<Index> {
        self.applier.deviation.take()
    }
}
