//! File access for the log: one directory of files. All IO of the crate goes through this module.
//!
//! The thread that owns the log calls it. Only `fs` uses `std::fs`, and nothing here repeats a
//! failed write or sync. `FsDisk` is a real directory; `SimDisk` is in memory and can crash.

mod fs;
pub(crate) mod sim;

use std::io;

pub use fs::FsDisk;
pub use sim::{Fault, PendingUnit, SECTOR_BYTES, SimDisk};

/// One directory. Names are plain file names without separators.
pub trait Disk: Send + Sync {
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Creates an empty file, or fails with `AlreadyExists`. The name is durable only after
    /// `sync_dir`.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Renames a file atomically and replaces `to` if it exists. Durable only after `sync_dir`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Durable only after `sync_dir`.
    fn unlink(&self, name: &str) -> io::Result<()>;

    /// The names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Makes all creates, renames and unlinks so far durable.
    fn sync_dir(&self) -> io::Result<()>;

    /// The free space of the file system that this process may use, in bytes.
    fn free_bytes(&self) -> io::Result<u64>;
}

/// One open file. Dropping it closes the file without a sync.
pub trait DiskFile: Send {
    /// Reads from `offset` into `buf`. Returns the number of bytes; it is smaller than `buf` only
    /// at the end of the file.
    fn pread(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `buf` at `offset`. After an error, any part of it may be written.
    fn pwrite(&self, buf: &[u8], offset: u64) -> io::Result<()>;

    /// `fdatasync`: afterwards the contents and the length are durable.
    fn sync_data(&self) -> io::Result<()>;

    /// The length of the file.
    fn len_bytes(&self) -> io::Result<u64>;

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len_bytes: u64) -> io::Result<()>;

    /// Fills the first `len_bytes` bytes with zeros. Later writes and syncs in this range change no
    /// metadata: on ext4 this makes `fdatasync` a third cheaper than with allocated but unwritten
    /// extents.
    fn preallocate(&self, len_bytes: u64) -> io::Result<()> {
        let zeros = [0u8; ZERO_BYTES];
        let mut offset = 0;
        while offset < len_bytes {
            let part_bytes = (len_bytes - offset).min(ZERO_BYTES as u64);
            self.pwrite(&zeros[..part_bytes as usize], offset)?;
            offset += part_bytes;
        }
        self.set_len(len_bytes)
    }

    /// As `preallocate`, but the zeros need not be written, so later syncs may cost more.
    fn allocate(&self, len_bytes: u64) -> io::Result<()> {
        self.preallocate(len_bytes)
    }
}

/// The size of one write in `preallocate`. The buffer is on the stack.
const ZERO_BYTES: usize = 64 * 1024;
