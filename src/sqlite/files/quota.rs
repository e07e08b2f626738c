//! Measures the free space of a disk that has refused a write although it looks empty, as under a
//! quota. Only an allocation shows how much there is. Any thread.

use ferrolite_base::sys::machine::disk::{is_full, unnamed_file};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_STEPS: u64 = 64;
/// Exists while there is a limit. Otherwise each restart would let the database grow up to it.
const NOTE_FILE: &str = "disk-quota";

/// `None`: the file system is believed.
#[derive(Default)]
pub(crate) struct Quota(Mutex<Option<Limit>>);

#[derive(Clone, Copy, Default)]
struct Limit {
    /// The size of the database and the free space together.
    bytes: u64,
    probed: Option<Instant>,
}

impl Quota {
    pub fn recall(dir: &Path) -> Quota {
        Quota(Mutex::new(dir.join(NOTE_FILE).exists().then(Limit::default)))
    }

    pub fn suspect(&self) {
        self.0.lock().get_or_insert_default();
    }

    /// What is free while the database takes so many bytes.
    pub fn free(&self, used: u64) -> Option<u64> {
        self.0.lock().map(|limit| limit.bytes.saturating_sub(used))
    }

    /// Measures a suspected limit, and forgets it if `enough` bytes can be allocated.
    pub fn probe(&self, dir: &Path, used: u64, enough: impl FnOnce() -> u64) {
        let is_due = |limit: Limit| limit.probed.is_none_or(|at| at.elapsed() >= PROBE_INTERVAL);
        if !self.0.lock().is_some_and(is_due) {
            return;
        }
        let step = enough() / PROBE_STEPS;
        let mut free = 0;
        let allocated = unnamed_file(dir).and_then(|file| {
            for _ in 0..PROBE_STEPS {
                fallocate(&file, FallocateFlags::empty(), free, step)?;
                free += step;
            }
            Ok(())
        });
        let limit = Limit { bytes: used + free, probed: Some(Instant::now()) };
        let is_limited = allocated.is_err_and(|error| is_full(&error));
        let note = dir.join(NOTE_FILE);
        // The next probe tries again.
        let _ = if is_limited { File::create_new(note).map(drop) } else { fs::remove_file(note) };
        *self.0.lock() = is_limited.then_some(limit);
    }
}
