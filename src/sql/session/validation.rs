//! Validates transactions on the leader: runs them in turn on one overlay over the newest snapshot,
//! each on the effects of the winners before it. Nothing of it is stored. One thread at a time.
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

/// A winner gets the hash of the rows that it has written here. That they differ from those of its
/// first run is no conflict, or two concurrent increments could not both commit.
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
    /// The overlay does not hold what the next transaction would find in the log.
    Closed,
}

impl<'a> Validation<'a> {
    pub fn new(readers: &'a Arc<Readers>) -> Validation<'a> {
        Validation { readers, stage: Stage::New }
    }

    /// Whether the transaction commits after the winners so far. `None`: it must wait for another
    /// group, which the first one never has to. It stops when [`cancel::is_work_unwanted`].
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
        let (verdict, is_sound) = match first_difference(&mut overlay, commit) {
            // If it turns out to be in the log already, it has no effects at this index.
            Ok(None) => (Ok(overlay.row_hash), !commit.is_resent),
            Ok(Some(step)) => (Err(Rejection { error: conflict(), step }), undo(&mut overlay)),
            // The winners share the disk space of the overlay.
            Err(error) if !is_first && error.code != Code::INTERRUPT => return None,
            Err(error) => (Err(error.into()), false),
        };
        if is_sound {
            self.stage = Stage::Open { overlay, has_last_won: verdict.is_ok() };
        }
        Some(verdict)
    }
}

/// The first step that does not give the result that the client has got.
fn first_difference(overlay: &mut OpenOverlay, commit: &Commit) -> Result<Option<usize>, SqlError> {
    for (at, step) in commit.steps.iter().enumerate() {
        if cancel::is_work_unwanted() {
            return Err(SqlError::new(Code::INTERRUPT, "the validation was stopped"));
        }
        if !overlay.repeat(&step)? || overlay.is_autocommit != (at + 1 == commit.steps.len()) {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// Rolls a loser back. False: it has ended by itself, so its effects or those of the winners are in
/// doubt.
fn undo(overlay: &mut OpenOverlay) -> bool {
    let rollback = Statement { sql: "ROLLBACK".to_owned(), parameters: Vec::new() };
    !overlay.is_autocommit && matches!(overlay.run(&rollback), Ok(Ok(_)))
}
