//! Large files without a name, for what is only needed for a while. Any thread.

use super::disk;
use super::writeback::{PORTION_BYTES, Writeback};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// So much stays free on the disk, unless a node has another minimum.
pub const FREE_BYTES_MIN: u64 = 256 * 1024 * 1024;

static MARGIN_BYTES: AtomicU64 = AtomicU64::new(FREE_BYTES_MIN);

/// The node of this process refuses writes if less than `bytes` are free.
pub fn protect(bytes: u64) {
    MARGIN_BYTES.store(bytes.saturating_add(bytes / 4), Ordering::Relaxed);
}

/// What work in the background must leave free.
pub fn margin_bytes() -> u64 {
    MARGIN_BYTES.load(Ordering::Relaxed)
}

/// A file that disappears when it is closed. While it grows, it leaves space on the disk for the
/// node, and the log need not wait long for its syncs.
pub struct UnnamedFile<'a> {
    dir: &'a Path,
    pub file: File,
    pub bytes: u64,
    /// So many of the bytes are on the disk.
    on_disk: u64,
    writeback: Writeback,
}

impl UnnamedFile<'_> {
    /// # Errors
    /// The file cannot be made, or the disk has no space.
    pub fn new(dir: &Path) -> io::Result<UnnamedFile<'_>> {
        check_space(dir)?;
        let file = disk::unnamed_file(dir)?;
        Ok(UnnamedFile { dir, file, bytes: 0, on_disk: 0, writeback: Writeback::default() })
    }
}

impl Write for UnnamedFile<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let portion = self.bytes - self.on_disk;
        if portion >= u64::from(PORTION_BYTES) {
            self.writeback.write_out(&self.file, self.on_disk, portion)?;
            self.on_disk = self.bytes;
            check_space(self.dir)?;
        }
        let count = self.file.write(data)?;
        self.bytes += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn check_space(dir: &Path) -> io::Result<()> {
    if disk::free_bytes(dir)? >= margin_bytes() {
        return Ok(());
    }
    let text = format!("no space for a copy of the database in {}", dir.display());
    Err(io::Error::new(ErrorKind::StorageFull, text))
}
