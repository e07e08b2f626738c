//! The spill file of a node, divided into extents of equal size. Any thread.
//!
//! All transactions share it, so it needs one descriptor however many there are. It has no name, so
//! a crash leaves nothing. It is sparse, and exists only while an extent is in use.

use super::SpillError;
use ferrolite_base::sys::machine::disk::unnamed_file;
use ferrolite_base::sys::machine::loans::{Lender, Loan};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const EXTENT_BYTES: u64 = 256 * 1024;

pub(super) struct Extents {
    dir: PathBuf,
    /// Replaces the node's, in tests.
    lender: Option<Arc<Lender>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    file: Option<Arc<File>>,
    count: u32,
    free: Vec<u32>,
}

/// The extents of one owner. A recall frees their blocks, but they stay the owner's, so that it
/// never writes into those of another.
pub(super) struct Share {
    file: Arc<File>,
    extents: Arc<Mutex<BTreeSet<u32>>>,
    pub loan: Loan,
}

impl Share {
    pub(super) fn check(&self) -> Result<(), SpillError> {
        self.loan.check().map_err(|error| SpillError::Recalled(error.to_string()))
    }

    pub(super) fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), SpillError> {
        self.file.read_exact_at(out, offset)?;
        // Afterwards, because freed blocks read as zeros.
        self.check()
    }

    pub(super) fn write(&self, offset: u64, bytes: &[u8], is_new: bool) -> Result<(), SpillError> {
        debug_assert!(
            offset % EXTENT_BYTES + bytes.len() as u64 <= EXTENT_BYTES,
            "a write stays out of other files' extents"
        );
        let before = self.loan.bytes();
        let grown = self.loan.grow_to(before + if is_new { bytes.len() as u64 } else { 0 });
        let written = grown.and_then(|()| self.file.write_all_at(bytes, offset));
        written.inspect_err(|_| self.loan.shrink_to(before))?;
        self.check()
    }
}

impl Extents {
    pub(super) fn new(dir: &Path, lender: Option<Arc<Lender>>) -> Extents {
        Extents { dir: dir.to_owned(), lender, state: Mutex::default() }
    }

    pub(super) fn lender(&self) -> Option<Arc<Lender>> {
        self.lender.clone().or_else(|| Lender::of(&self.dir))
    }

    /// Adds an extent to a share. It may hold anything.
    pub(super) fn allocate(&self, share: &mut Option<Share>) -> Result<u32, SpillError> {
        let mut state = self.state.lock();
        let file = match &mut state.file {
            Some(file) => Arc::clone(file),
            none => Arc::clone(none.insert(Arc::new(unnamed_file(&self.dir)?))),
        };
        let extent = state.free.pop().unwrap_or(state.count);
        state.count = state.count.max(extent + 1);
        drop(state);
        let share = share.get_or_insert_with(|| {
            let share = Share { file, extents: Arc::default(), loan: Loan::of(self.lender()) };
            let (file, extents) = (Arc::clone(&share.file), Arc::clone(&share.extents));
            share.loan.on_recall(move || {
                // The lock keeps the extents from going to another owner meanwhile.
                let extents = extents.lock();
                punch(&file, &Vec::from_iter(extents.iter().copied()));
            });
            share
        });
        share.extents.lock().insert(extent);
        Ok(extent)
    }

    /// Gives the space of these extents back to the file system.
    pub(super) fn release(&self, share: &Share, mut extents: Vec<u32>) {
        extents.sort_unstable();
        share.extents.lock().retain(|extent| extents.binary_search(extent).is_err());
        punch(&share.file, &extents);
        let mut state = self.state.lock();
        state.free.extend(extents.into_iter().rev());
        debug_assert!(state.free.len() <= state.count as usize, "no extent is released twice");
        if state.free.len() == state.count as usize {
            *state = State::default();
        }
    }

    #[cfg(any(test, feature = "testing"))]
    pub(super) fn file(&self) -> Option<Arc<File>> {
        self.state.lock().file.clone()
    }
}

/// `extents` are sorted.
fn punch(file: &File, extents: &[u32]) {
    for run in extents.chunk_by(|before, next| before + 1 == *next) {
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let offset = u64::from(run[0]) * EXTENT_BYTES;
        // A file system without holes gets the space back when the file is closed.
        let _ = fallocate(file, hole, offset, run.len() as u64 * EXTENT_BYTES);
    }
}
