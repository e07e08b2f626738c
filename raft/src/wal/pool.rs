//! The files of the log: their names, their creation and their reuse.
//!
//! A segment file gets its name only when its header is durable. So a damaged header is never the
//! result of a crash. A file is not written to while its old name may still be the durable one.

use std::sync::Arc;

use super::WalError;
use super::format::{PAGE_BYTES, SegmentHeader};
use crate::disk::{Disk, DiskFile};

const SEGMENT_SUFFIX: &str = ".wal";
const SPARE_SUFFIX: &str = ".spare";

/// A new file that is being filled with zeros. It is useless after a crash.
const NEW_FILE: &str = "new.tmp";

/// With records of this size, filling a segment with zeros costs more than its few syncs save.
const BULK_RECORD_BYTES: u64 = 128 * 1024;

pub(super) fn segment_name(seq: u64) -> String {
    format!("{seq:016x}{SEGMENT_SUFFIX}")
}

fn number_in(name: &str, suffix: &str) -> Option<u64> {
    let digits = name.strip_suffix(suffix)?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// The directory and its spare files.
pub(super) struct Pool {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    spares_max: usize,
    spares: Vec<String>,
    spare_next: u64,
    /// A name has changed and the directory was not synced yet.
    dir_dirty: bool,
}

impl Pool {
    /// Reads the directory. Returns the numbers of all segments in order. All names that it finds
    /// are durable.
    pub fn open(
        disk: Arc<dyn Disk>,
        segment_bytes: u64,
        spares_max: usize,
    ) -> Result<(Pool, Vec<u64>), WalError> {
        // A process that has died may have changed names in the cache only. Make them durable
        // first.
        disk.sync_dir().map_err(|error| WalError::io("fsync", "the directory", error))?;
        let names = disk.list().map_err(|error| WalError::io("readdir", "the directory", error))?;
        let mut pool = Pool {
            disk,
            segment_bytes,
            spares_max,
            spares: Vec::new(),
            spare_next: 0,
            dir_dirty: false,
        };
        let mut seqs = Vec::new();
        for name in names {
            if let Some(seq) = number_in(&name, SEGMENT_SUFFIX) {
                seqs.push(seq);
            } else if let Some(number) = number_in(&name, SPARE_SUFFIX) {
                pool.spare_next = pool.spare_next.max(number.saturating_add(1));
                pool.adopt_spare(name)?;
            } else if name == NEW_FILE {
                pool.unlink(&name)?;
            }
        }
        seqs.sort_unstable();
        Ok((pool, seqs))
    }

    pub fn open_file(&self, name: &str) -> Result<(Box<dyn DiskFile>, u64), WalError> {
        let file = self.disk.open(name).map_err(|error| WalError::io("open", name, error))?;
        let len_bytes = file.len_bytes().map_err(|error| WalError::io("fstat", name, error))?;
        Ok((file, len_bytes))
    }

    pub fn spare_count(&self) -> usize {
        self.spares.len()
    }

    pub fn drop_spares(&mut self, kept: usize) -> Result<(), WalError> {
        while self.spares.len() > kept {
            // As in `retire`, one name changes at a time.
            self.sync_dir()?;
            let name = self.spares.pop().expect("there are some");
            self.unlink(&name)?;
        }
        Ok(())
    }

    /// Keeps a spare file if it has the right size and the pool is not full. Otherwise removes it.
    fn adopt_spare(&mut self, name: String) -> Result<(), WalError> {
        let (_, len_bytes) = self.open_file(&name)?;
        if len_bytes == self.segment_bytes && self.spares.len() < self.spares_max {
            self.spares.push(name);
            return Ok(());
        }
        self.unlink(&name)
    }

    fn unlink(&mut self, name: &str) -> Result<(), WalError> {
        self.disk.unlink(name).map_err(|error| WalError::io("unlink", name, error))?;
        self.dir_dirty = true;
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), WalError> {
        self.disk.rename(from, to).map_err(|error| WalError::io("rename", from, error))?;
        self.dir_dirty = true;
        Ok(())
    }

    pub fn sync_dir(&mut self) -> Result<(), WalError> {
        if self.dir_dirty {
            self.disk.sync_dir().map_err(|error| WalError::io("fsync", "the directory", error))?;
            self.dir_dirty = false;
        }
        Ok(())
    }

    fn create_empty(&mut self) -> Result<Box<dyn DiskFile>, WalError> {
        self.dir_dirty = true;
        self.disk.create(NEW_FILE).map_err(|error| WalError::io("create", NEW_FILE, error))
    }

    /// Creates a file of the usual size. It is filled with zeros, which are durable.
    fn create_filled(&mut self) -> Result<Box<dyn DiskFile>, WalError> {
        let file = self.create_empty()?;
        file.preallocate(self.segment_bytes)
            .map_err(|error| WalError::io("pwrite", NEW_FILE, error))?;
        file.sync_data().map_err(|error| WalError::io("fdatasync", NEW_FILE, error))?;
        Ok(file)
    }

    /// Adds a new spare file, so that the next segment need not fill one.
    pub fn prepare_spare(&mut self) -> Result<(), WalError> {
        self.create_filled()?;
        let name = self.spare_name();
        self.rename(NEW_FILE, &name)?;
        self.spares.push(name);
        Ok(())
    }

    fn spare_name(&mut self) -> String {
        self.spare_next += 1;
        format!("{:016x}{SPARE_SUFFIX}", self.spare_next - 1)
    }

    /// Creates a segment with this header and space for at least `records_bytes` bytes of records.
    /// On return, the file and its name are durable.
    pub fn create_segment(
        &mut self,
        header: &SegmentHeader,
        records_bytes: u64,
    ) -> Result<(Box<dyn DiskFile>, u64), WalError> {
        let need_bytes = (PAGE_BYTES + records_bytes).next_multiple_of(PAGE_BYTES);
        let (file, name, len_bytes) = if need_bytes > self.segment_bytes {
            // This file is for one large record and is never reused. Filling it with zeros would
            // write everything twice.
            let file = self.create_empty()?;
            file.set_len(need_bytes).map_err(|error| WalError::io("ftruncate", NEW_FILE, error))?;
            (file, NEW_FILE.to_string(), need_bytes)
        } else if let Some(name) = self.spares.pop() {
            // The spare file may be an old segment whose old name is still the durable one. If its
            // header were replaced now, a crash would show a damaged segment in the middle of the
            // log.
            self.sync_dir()?;
            let (file, _) = self.open_file(&name)?;
            (file, name, self.segment_bytes)
        } else if records_bytes >= BULK_RECORD_BYTES {
            let file = self.create_empty()?;
            file.allocate(self.segment_bytes)
                .map_err(|error| WalError::io("fallocate", NEW_FILE, error))?;
            (file, NEW_FILE.to_string(), self.segment_bytes)
        } else {
            (self.create_filled()?, NEW_FILE.to_string(), self.segment_bytes)
        };
        file.pwrite(&header.encode(), 0).map_err(|error| WalError::io("pwrite", &name, error))?;
        file.sync_data().map_err(|error| WalError::io("fdatasync", &name, error))?;
        // No record may be written before the new name is durable. After a crash, the same segment
        // number is used again, and such a record would then appear to be valid.
        self.rename(&name, &segment_name(header.seq))?;
        if !mutant!("log_directory_not_synced") {
            self.sync_dir()?;
        }
        Ok((file, len_bytes))
    }

    /// Removes a segment that is no longer needed, or keeps its file as a spare. Call it for the
    /// oldest segment first.
    pub fn retire(&mut self, seq: u64, len_bytes: u64) -> Result<(), WalError> {
        // Change one name at a time. A power cut can keep a later change and lose an earlier one,
        // which would leave a gap between the segments.
        self.sync_dir()?;
        let name = segment_name(seq);
        if len_bytes == self.segment_bytes && self.spares.len() < self.spares_max {
            let spare = self.spare_name();
            self.rename(&name, &spare)?;
            self.spares.push(spare);
            return Ok(());
        }
        self.unlink(&name)
    }
}
