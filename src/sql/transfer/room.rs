//! Holds the disk space of a sparse snapshot while it arrives, and keeps it within that space.
//!
//! Nobody knows yet where the holes will be, so the file itself cannot be allocated ahead. A file
//! without a name holds the room instead, and shrinks as the snapshot grows.

use super::reader::PIECE_BYTES;
use ferrolite_base::sys::machine::disk::unnamed_file;
use ferrolite_base::sys::machine::sparse::allocated_bytes;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::path::Path;

const STEP_BYTES: u64 = PIECE_BYTES as u64;

pub(super) struct Room {
    /// What the snapshot's file may take.
    bytes: u64,
    holder: File,
    held: u64,
}

impl Room {
    /// Fails now if the disk lacks the room for `file` to take so many bytes.
    pub fn take(dir: &Path, file: &File, bytes: u64) -> io::Result<Room> {
        let allocated = allocated_bytes(&file.metadata()?);
        let (holder, held) = (unnamed_file(dir)?, bytes.saturating_sub(allocated + STEP_BYTES));
        allocate(&holder, FallocateFlags::empty(), held)?;
        Ok(Room { bytes: bytes.max(allocated), holder, held })
    }

    /// Call it before each portion is written at `offset`.
    pub fn make(&mut self, file: &File, offset: u64) -> io::Result<()> {
        let mut now = file.metadata()?;
        // Old pages may lie where the snapshot has holes, behind holes that it fills. They only
        // spare the network.
        while allocated_bytes(&now) > self.bytes && now.len() > offset {
            let cut = ((now.len() - offset) / 64).max(STEP_BYTES);
            file.set_len(now.len().saturating_sub(cut).max(offset))?;
            now = file.metadata()?;
        }
        let left = self.bytes.saturating_sub(allocated_bytes(&now) + STEP_BYTES);
        if left < self.held {
            self.held = left.saturating_sub(STEP_BYTES);
            self.holder.set_len(self.held)?;
        }
        Ok(())
    }
}

/// If the disk is too small, this fails, where the file system supports it.
pub(super) fn allocate(file: &File, flags: FallocateFlags, bytes: u64) -> io::Result<()> {
    match fallocate(file, flags, 0, bytes.max(1)) {
        Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::FBIG)) => Err(error.into()),
        _ => Ok(()),
    }
}
