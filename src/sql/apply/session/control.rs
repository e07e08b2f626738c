//! BEGIN, COMMIT, ROLLBACK and savepoints of a client's session, called by `SessionRun::run_step`.
//!
//! A session runs inside a SQLite transaction of ours, so each becomes an operation on a savepoint.
//! The client's transaction is savepoint 0, and its COMMIT only releases that. SQLite checks no
//! deferred foreign keys then, so `refuse_commit` does.

use super::{SessionRun, Stepped, done, drop_table, failed};
use crate::apply::applier::{Applier, SavepointStep};
use crate::apply::statement::TEXT_FOREIGN_KEY;
use crate::apply::temporary::temporary_objects::{Ending, refuse_leftovers};
use crate::fatal::Fatal;
use crate::session::kind::Control;
use crate::session::statement;
use ferrolite_base::command::Code;

/// The limit up to feature level 7.
const SAVEPOINTS_MAX: usize = 256;
/// What SQLite and the observers keep for an open savepoint.
const SAVEPOINT_BYTES: usize = 256;

impl SessionRun {
    /// The memory of the open savepoints. Those that every level allows are free.
    pub(crate) fn savepoint_bytes(&self) -> usize {
        self.savepoints.len().saturating_sub(SAVEPOINTS_MAX) * SAVEPOINT_BYTES
    }

    pub fn run_control(&mut self, db: &mut Applier, control: Control) -> Result<Stepped, Fatal> {
        use SavepointStep::{Release, RollBackTo, Set};
        let open = self.savepoints.len();
        let (steps, at): (&[SavepointStep], usize) = match &control {
            Control::Begin(_) if open > 0 => {
                return Ok(failed(Code::ERROR, "cannot start a transaction within a transaction"));
            }
            Control::Commit | Control::Rollback if open == 0 => {
                return Ok(Stepped::Done(Err(statement::no_transaction(&control))));
            }
            Control::Savepoint(_) if open == SAVEPOINTS_MAX && !db.rules.has_light_savepoints => {
                let text = match db.rules.explains_savepoint_limit {
                    true => format!(
                        "too many savepoints: the limit is {SAVEPOINTS_MAX}, and BEGIN counts as one"
                    ),
                    false => format!("more than {SAVEPOINTS_MAX} savepoints are open"),
                };
                return Ok(failed(Code::ERROR, text));
            }
            Control::Begin(_) | Control::Savepoint(_) => (&[Set], open),
            Control::Commit => (&[Release], 0),
            Control::Rollback => (&[RollBackTo, Release], 0),
            Control::Release(name) | Control::RollbackTo(name) => {
                let is_it = |open: &Option<String>| {
                    open.as_ref().is_some_and(|open| open.eq_ignore_ascii_case(name))
                };
                let Some(at) = self.savepoints.iter().rposition(is_it) else {
                    return Ok(Stepped::Done(Err(statement::no_transaction(&control))));
                };
                match control {
                    Control::Release(_) => (&[Release], at),
                    _ => (&[RollBackTo], at),
                }
            }
        };
        if steps == [Release]
            && at == 0
            && let Some(refused) = self.refuse_commit(db)?
        {
            return Ok(refused);
        }
        for step in steps {
            if let Some(text) = db.move_client_savepoint(*step, at)? {
                db.roll_back()?;
                return Ok(failed(Code::ERROR, text));
            }
        }
        if steps == [Release] && at > 0 {
            drop_table::follow_release(&mut self.dropped, at);
        } else {
            drop_table::follow_rollback(&mut self.dropped, at);
        }
        match control {
            Control::Begin(_) => self.savepoints.push(None),
            Control::Savepoint(name) => self.savepoints.push(Some(name)),
            Control::RollbackTo(_) => self.savepoints.truncate(at + 1),
            _ => self.savepoints.truncate(at),
        }
        if self.is_autocommit() {
            self.end_deferral(db)?;
        }
        Ok(done())
    }

    /// The error if the COMMIT must fail, which leaves the transaction open. `None`: it may commit.
    fn refuse_commit(&mut self, db: &mut Applier) -> Result<Option<Stepped>, Fatal> {
        // Once a parent table was dropped, SQLite miscounts violations, so the rows are checked.
        let is_miscounted = db.rules.compares_violations && !self.dropped.is_empty();
        if !is_miscounted && db.violates_foreign_keys() {
            return Ok(Some(failed(Code::FOREIGN_KEY, db.with_question(TEXT_FOREIGN_KEY))));
        }
        if !self.dropped.is_empty()
            && let Err(refused) = self.run_check(db, "COMMIT", drop_table::check)?
        {
            return Ok(Some(refused));
        }
        if !self.is_whole
            && let Some(error) = refuse_leftovers(db, &self.state, Ending::Commit)?
        {
            return Ok(Some(Stepped::Done(Err(error))));
        }
        if !self.may_commit {
            return Ok(Some(Stepped::Done(Err(statement::conflict()))));
        }
        if is_miscounted {
            db.connection.forget_violations();
        }
        Ok(None)
    }

    /// Rolls back the client's transaction, if it has one. Returns false if an error has rolled
    /// back our enclosing transaction too. A new one is open then.
    pub fn undo_transaction(&mut self, db: &mut Applier) -> Result<bool, Fatal> {
        if !self.is_autocommit() {
            self.run_control(db, Control::Rollback)?;
        }
        let is_intact = !db.connection.is_autocommit();
        if !is_intact {
            db.begin()?;
        }
        Ok(is_intact)
    }
}
