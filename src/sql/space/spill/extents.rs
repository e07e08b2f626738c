//! The spill file of a node, divided into extents of equal size. Any thread.
//!
//! All transactions share it, so it needs one descriptor however many there are. It has no name, so
//! a crash leaves nothing. It is sparse, and exists only while an extent is in use.

use super::SpillError;
use ferrolite_base::sys::machine::disk::{free_bytes, unnamed_file};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(super) const EXTENT_BYTES: u64 = 256 * 1024;
/// The free space is checked once for so many written bytes.
const CHECK_BYTES: u64 = 1024 * 1024;

pub(super) struct Extents {
    dir: PathBuf,
    min_free: u64,
    state: Mutex<State>,
    /// What may be written before the next check.
    unchecked: AtomicU64,
}

#[derive(Default)]
struct State {
    file: Option<Arc<File>>,
    count: u32,
    free: Vec<u32>,
}

impl Extents {
    pub(super) fn new(dir: &Path, min_free: u64) -> Extents {
        Extents {
            dir: dir.to_owned(),
            min_free,
            state: Mutex::default(),
            unchecked: AtomicU64::new(0),
        }
    }

    /// The file, and an extent of it that may hold anything.
    pub(super) fn allocate(&self) -> Result<(Arc<File>, u32), SpillError> {
        let mut state = self.state.lock();
        let file = match &mut state.file {
            Some(file) => Arc::clone(file),
            none => Arc::clone(none.insert(Arc::new(unnamed_file(&self.dir)?))),
        };
        let extent = state.free.pop().unwrap_or(state.count);
        state.count = state.count.max(extent + 1);
        Ok((file, extent))
    }

    /// Gives the space of these extents back to the file system.
    pub(super) fn release(&self, file: &File, mut extents: Vec<u32>) {
        extents.sort_unstable();
        for run in extents.chunk_by(|before, next| before + 1 == *next) {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let offset = u64::from(run[0]) * EXTENT_BYTES;
            let bytes = run.len() as u64 * EXTENT_BYTES;
            // A file system without holes gets the space back when the file is closed.
            let _ = fallocate(file, hole, offset, bytes);
        }
        let mut state = self.state.lock();
        state.free.extend(extents.into_iter().rev());
        debug_assert!(state.free.len() <= state.count as usize, "no extent is released twice");
        if state.free.len() == state.count as usize {
            *state = State::default();
        }
    }

    pub(super) fn write(&self, file: &File, offset: u64, bytes: &[u8]) -> Result<(), SpillError> {
        debug_assert!(
            offset % EXTENT_BYTES + bytes.len() as u64 <= EXTENT_BYTES,
            "a write stays out of other files' extents"
        );
        let take = |left: u64| left.checked_sub(bytes.len() as u64);
        if self.unchecked.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_err() {
            self.check_free(CHECK_BYTES)?;
            self.unchecked.store(CHECK_BYTES, Ordering::Relaxed);
        }
        file.write_all_at(bytes, offset).map_err(|error| match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => self.full(),
            _ => error.into(),
        })
    }

    /// A transaction must fail before the node counts as short of space and refuses other writes.
    pub(super) fn check_free(&self, bytes: u64) -> Result<(), SpillError> {
        let needed = self.min_free.saturating_add(self.min_free / 8).saturating_add(bytes);
        match free_bytes(&self.dir) {
            Ok(free) if free < needed => Err(self.full()),
            _ => Ok(()),
        }
    }

    fn full(&self) -> SpillError {
        SpillError::DiskFull { min_free: self.min_free }
    }

    #[cfg(test)]
    pub(super) fn file(&self) -> Option<Arc<File>> {
        self.state.lock().file.clone()
    }
}
