//! Keeps the steps (statements) that an open transaction has run, which its session sends to the
//! leader at COMMIT. One thread at a time.
//!
//! Recent steps stay in memory. Earlier ones are encoded into a `SpillFile`, which moves to disk
//! when the memory budget is used up.

use super::overlays::rolled_back;
use super::size::entry_bytes;
use ferrolite_base::command::{Action, Command, Commit, CommitStep, CommitSteps, SqlError};
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_sqlite::spill::{Spill, SpillError, SpillFile};
use std::sync::Arc;

const RECENT_BYTES_MAX: usize = 16 * 1024;
const BLOCK_BYTES: usize = 4096;
/// On their way to the log, the steps exist in the commit, as a payload, and as a log entry.
const COPIES_IN_A_COMMIT: usize = 3;

pub struct KeptSteps {
    earlier: Option<SpilledSteps>,
    recent: Vec<CommitStep>,
    recent_bytes: usize,
    count: usize,
}

struct SpilledSteps {
    spill: Arc<Spill>,
    /// A series of parts, each encoded as a `Commit` command in order to reuse that codec.
    file: SpillFile,
    part_lengths: Vec<usize>,
    committing: Option<Charge>,
}

impl KeptSteps {
    /// `opener` is BEGIN or SAVEPOINT.
    pub fn new(opener: CommitStep) -> KeptSteps {
        KeptSteps { earlier: None, recent: vec![opener], recent_bytes: 0, count: 1 }
    }

    pub fn has_only_opener(&self) -> bool {
        self.count == 1
    }

    #[expect(clippy::len_without_is_empty, reason = "callers ask `has_only_opener`")]
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn spilled_bytes(&self) -> u64 {
        self.earlier.as_ref().map_or(0, |earlier| earlier.file.len())
    }

    /// Appends a step. After an error the transaction must be rolled back.
    pub fn push(&mut self, step: CommitStep, spill: &Arc<Spill>) -> Result<(), SqlError> {
        let statement = &step.statement;
        self.recent_bytes +=
            size_of_val(&step) + size_of_val(&statement.parameters[..]) + entry_bytes(statement);
        let rowids = step.rowids.iter().flatten();
        self.recent_bytes += rowids.map(|it| size_of_val(it) + it.table.len()).sum::<usize>();
        self.recent.push(step);
        self.count += 1;
        if self.recent_bytes <= RECENT_BYTES_MAX {
            return Ok(());
        }
        let earlier = self.earlier.get_or_insert_with(|| SpilledSteps {
            spill: Arc::clone(spill),
            file: SpillFile::new(spill, BLOCK_BYTES),
            part_lengths: Vec::new(),
            committing: None,
        });
        let part = Commit { steps: self.recent.drain(..).collect(), ..Commit::default() };
        let part = Command::encode_unstamped(&Action::Commit(part), None);
        self.recent_bytes = 0;
        earlier.part_lengths.push(part.len());
        earlier.file.write(earlier.file.len(), &part).map_err(lost)
    }

    /// Visits the steps in order, with one part in memory at a time.
    pub fn try_for_each(
        &self,
        mut visit: impl FnMut(&CommitStep) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let mut offset = 0;
        if let Some(SpilledSteps { file, part_lengths, .. }) = &self.earlier {
            for &length in part_lengths {
                let mut part = vec![0; length];
                file.read(offset, &mut part).map_err(lost)?;
                offset += length as u64;
                let Ok(Command { action: Action::Commit(part), .. }) = Command::decode(&part)
                else {
                    return Err(lost(SpillError::Io("its content has changed".to_owned())));
                };
                part.steps.iter().try_for_each(|step| visit(&step))?;
            }
        }
        self.recent.iter().try_for_each(visit)
    }

    /// Takes the memory that [`KeptSteps::load`] and the commit need from the budget, until the
    /// steps are dropped. Returns false while other commits use up that budget.
    pub fn reserve_for_commit(&mut self) -> bool {
        let Some(earlier) = &mut self.earlier else { return true };
        if earlier.committing.is_none() {
            let bytes = earlier.file.len() as usize * COPIES_IN_A_COMMIT;
            earlier.committing = earlier.spill.committing.admit(bytes);
        }
        earlier.committing.is_some()
    }

    /// Loads all steps for the commit. From position `unreserved_from` on, reserved rowids are
    /// omitted.
    pub fn load(&self, unreserved_from: usize) -> Result<CommitSteps, SqlError> {
        let mut steps = CommitSteps::default();
        self.try_for_each(|step| {
            match step.rowids.is_some() && steps.len() >= unreserved_from {
                true => steps.push(&CommitStep {
                    rowids: None,
                    statement: step.statement.clone(),
                    ..*step
                }),
                false => steps.push(step),
            }
            Ok(())
        })?;
        Ok(steps)
    }
}

fn lost(error: SpillError) -> SqlError {
    let error = SqlError::from(error);
    rolled_back(error.code, &error.message)
}
