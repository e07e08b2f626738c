//! Validates transactions for the leader's validator thread. A transaction *wins* if running it
//! again gives the results that its client saw. A group runs in turn on one overlay, a private view
//! of the newest snapshot, so each sees the effects of the winners before it. Nothing is stored.
//!
//! Results that describe the node (`EXPLAIN`, PRAGMAs such as `page_count`) are not compared, and
//! `sqlite_master.rootpage` reads as NULL. A read that differs every time, such as the hidden
//! column of an FTS5 table, conflicts whenever it is validated. The time limit of a concurrent
//! transaction does not apply to one that has lost the write lock, which could otherwise never
//! commit while others keep writing.

use super::overlays::{OpenOverlay, Start};
use super::statement::conflict;
use crate::read::pool::Readers;
use ferrolite_base::command::{Code, Commit, Rejection, SqlError, Statement};
use ferrolite_base::sys::cancel;
use std::sync::Arc;

/// `Ok` holds the hash of the rows that the winner has written here (`None` below feature level 6).
/// It may differ from that of the first run, or two concurrent increments could not both commit.
pub type ValidationResult = Result<Option<u64>, Rejection>;

/// The validation of one group of transactions. No write may be applied meanwhile.
pub struct Validation<'a> {
    readers: &'a Arc<Readers>,
    stage: Stage,
}

enum Stage {
    New,
    Open {
        overlay: Box<OpenOverlay>,
        has_last_won: bool,
    },
    /// The overlay may differ from what the applier will have, so the group takes no more.
    Closed,
}

impl<'a> Validation<'a> {
    pub fn new(readers: &'a Arc<Readers>) -> Validation<'a> {
        Validation { readers, stage: Stage::New }
    }

    /// Decides whether the transaction commits after the winners so far. `None`: it must wait for
    /// the next group, which never happens to a group's first. [`cancel::is_work_unwanted`] stops
    /// the run.
    pub fn judge(&mut self, commit: &Commit) -> Option<ValidationResult> {
        let Commit { state, seed, time_us, vm_steps_max, .. } = *commit;
        let start = Start { state, seed, vm_steps_max, time_us, is_new: false };
        let (mut overlay, is_first) = match std::mem::replace(&mut self.stage, Stage::Closed) {
            Stage::New => match OpenOverlay::begin_validation(self.readers, start) {
                Ok(overlay) => (Box::new(overlay), true),
                Err(error) => return Some(Err(error.into())),
            },
            Stage::Open { mut overlay, has_last_won } => {
                if !overlay.begin_next(start, has_last_won) {
                    return None;
                }
                (overlay, false)
            }
            Stage::Closed => return None,
        };
        let (result, is_reusable) = match first_difference(&mut overlay, commit) {
            // A resent commit may be in the log already, and would then have no effect here.
            Ok(None) => (Ok(overlay.row_hash), !commit.is_resent),
            Ok(Some(step)) => {
                let is_undone = undo(&mut overlay);
                (Err(Rejection { error: conflict(), step }), is_undone)
            }
            // Earlier winners may have used up the overlay's space, so a new group retries it.
            Err(error) if !is_first && error.code != Code::INTERRUPT => return None,
            Err(error) => (Err(error.into()), false),
        };
        if is_reusable {
            self.stage = Stage::Open { overlay, has_last_won: result.is_ok() };
        }
        Some(result)
    }
}

/// Reruns the steps, and returns the position of the first whose result differs from the client's.
fn first_difference(overlay: &mut OpenOverlay, commit: &Commit) -> Result<Option<usize>, SqlError> {
    for (at, step) in commit.steps.iter().enumerate() {
        if cancel::is_work_unwanted() {
            return Err(SqlError::new(Code::INTERRUPT, "the validation was stopped"));
        }
        let is_same = overlay.repeat(&step)?;
        // The last step must end the transaction, and no other may.
        let is_last = at + 1 == commit.steps.len();
        if !is_same || overlay.is_autocommit != is_last {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// Rolls a rejected transaction back. Returns false if that fails or the transaction has already
/// ended, in which case the overlay's content is in doubt.
fn undo(overlay: &mut OpenOverlay) -> bool {
    let rollback = Statement { sql: "ROLLBACK".to_owned(), parameters: Vec::new() };
    !overlay.is_autocommit && matches!(overlay.run(&rollback), Ok(Ok(_)))
}
