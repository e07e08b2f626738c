//! Limits the memory and the scratch files of all connections together, and creates scratch files.

use super::config::DISK_FREE_BYTES_MIN;
use crate::sys::machine::disk;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A limit of bytes, and the number of bytes that are in use.
#[derive(Debug)]
pub struct ByteBudget {
    used: AtomicU64,
    max: u64,
}

impl ByteBudget {
    pub fn new(max: u64) -> Arc<ByteBudget> {
        Arc::new(ByteBudget { used: AtomicU64::new(0), max })
    }

    /// Bytes in use now.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }
}

/// A number of bytes taken from a budget. They are given back when this is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<ByteBudget>,
    bytes: u64,
}

impl Charge {
    pub fn none(budget: &Arc<ByteBudget>) -> Charge {
        Charge { budget: Arc::clone(budget), bytes: 0 }
    }

    /// Changes the number of bytes. `false` if the budget does not allow it; nothing changes then.
    #[must_use]
    pub fn set(&mut self, bytes: u64) -> bool {
        if bytes > self.bytes {
            let more = bytes - self.bytes;
            let before = self.budget.used.fetch_add(more, Ordering::Relaxed);
            if before.saturating_add(more) > self.budget.max {
                self.budget.used.fetch_sub(more, Ordering::Relaxed);
                return false;
            }
        } else {
            self.budget.used.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Creates scratch files, which have no name.
#[derive(Debug)]
pub struct ScratchFiles {
    dir: PathBuf,
    pub space: Arc<ByteBudget>,
}

impl ScratchFiles {
    pub fn new(dir: PathBuf, bytes_max: u64) -> ScratchFiles {
        ScratchFiles { dir, space: ByteBudget::new(bytes_max) }
    }

    /// Whether enough of the disk is free.
    pub fn has_room(&self) -> bool {
        // If the free space is not known, a write will fail when the disk is full.
        disk::free_bytes(&self.dir).map_or(true, |bytes| bytes >= DISK_FREE_BYTES_MIN)
    }

    /// See [`disk::unnamed_file`].
    ///
    /// # Errors
    /// It cannot be made.
    pub fn file(&self) -> io::Result<File> {
        disk::unnamed_file(&self.dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_has_a_limit_and_gets_its_bytes_back() {
        let budget = ByteBudget::new(100);
        let mut first = Charge::none(&budget);
        let mut second = Charge::none(&budget);
        assert!(first.set(60));
        assert!(!second.set(41));
        assert!(second.set(40));
        assert!(first.set(10));
        assert_eq!(budget.used(), 50);
        drop(first);
        drop(second);
        assert_eq!(budget.used(), 0);
    }
}
