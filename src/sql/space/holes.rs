//! Gives the space of free pages to other files, by punching holes over the leaves of SQLite's
//! freelist. That needs no log entry and no free space. Applier thread, between transactions.
//!
//! A delete frees a page without writing it, so an older state may still need that page. But a
//! trunk is written whenever it gains or loses a leaf, or becomes a trunk. **So the leaves of a
//! trunk that has no frame in the WAL have been free since the WAL started**, and only they are
//! punched. Every snapshot of any program is such a later state, and so is all that a crash, a
//! squash or a damaged frame can bring back. The one exception, a transaction that has advanced
//! (`session::source`), prevents all holes.
//!
//! `sqlite::checksums::holes` keeps the sums right, and `sqlite::files::disk_space` allocates a
//! hole again before a commit that writes to it.

use crate::fatal::Fatal;
use crate::monitor::status::free_and_used;
use crate::writer::Writer;
use ferrolite_base::sys::machine::sparse::{self, BLOCK_BYTES};
use ferrolite_base::text::size::friendly;
use ferrolite_sqlite::files::disk_space::DiskSpace;
use ferrolite_sqlite::freelist::{FreePages, FreelistError};
use ferrolite_sqlite::pages::PageReader;
use ferrolite_sqlite::wal::squash::Wal;
use ferrolite_sqlite::{SqliteError, code};
use rustix::fd::BorrowedFd;
use std::ops::Range;
use std::sync::Arc;

/// The longest run that is punched at once.
const RUN_BYTES: u32 = 1 << 20;
/// So much is punched between two syncs at most.
const GROUP_BYTES_MAX: u64 = 256 << 20;
/// With at most so much data, the freelist is first compared with all pages in use. Writes wait for
/// that. A larger database relies on its checksums, and on the check of a file without them.
const VERIFIED_BYTES_MAX: u64 = 256 << 20;

/// Why punching has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Enough,
    /// Every leaf is a hole.
    Exhausted,
    /// The other leaves must wait until the WAL starts again.
    HeldByWal,
    /// Another process is in the way, or something is in doubt.
    Refused,
}

impl Writer {
    /// Counts the free pages anew, and gives the disk. `None`: its space is not tracked.
    pub(crate) fn measure_free_pages(&self) -> Option<Arc<DiskSpace>> {
        let disk = self.applier.observers.checkpoints.disk_space()?;
        let (free, used) = free_and_used(self.connection()).unwrap_or_default();
        disk.free_pages.note(free, used);
        Some(Arc::clone(disk))
    }

    /// Punches holes until the disk has `goal` free bytes, but for about `bytes_max` at most.
    ///
    /// # Errors
    /// The machine failed; the process must stop.
    pub fn punch_holes(&mut self, goal: u64, bytes_max: u64) -> Result<(), Fatal> {
        let disk = self.measure_free_pages().filter(|it| it.free_pages.punchable() > 0);
        let Some(disk) = disk else { return Ok(()) };
        let bytes @ 1.. = goal.saturating_sub(disk.free()).min(bytes_max) else { return Ok(()) };
        let before = disk.free_pages.allocated();
        let lack = || bytes.saturating_sub(before.saturating_sub(disk.free_pages.allocated()));
        let mut end = self.punch_leaves(&disk, &lack)?;
        if end == End::HeldByWal {
            match self.truncate_wal()? {
                true => end = self.punch_leaves(&disk, &lack)?,
                false => self.trim_wal()?,
            }
        }
        match end {
            End::Enough => {}
            End::Exhausted => disk.free_pages.note_exhausted(),
            End::HeldByWal | End::Refused => disk.free_pages.note_blocked(),
        }
        if let freed @ 1.. = before.saturating_sub(disk.free_pages.allocated()) {
            disk.settle();
            log::debug!(target: "store", "free pages have given {} to the disk", friendly(freed));
        }
        Ok(())
    }

    /// Punches until `lack` gives 0.
    fn punch_leaves(&mut self, disk: &DiskSpace, lack: &dyn Fn() -> u64) -> Result<End, Fatal> {
        // The sync of the holes could hide a failed one of a checkpoint.
        self.applier.observers.checkpoints.background.finish()?;
        let connection = &self.applier.connection;
        let Some((wal, file)) = Wal::of(connection).zip(connection.database_file()) else {
            return Ok(End::Refused);
        };
        let mut is_verified = self.is_freelist_verified;
        let punch = || {
            let Some(leaves) = Leaves::read(self, &mut is_verified) else {
                return Ok(End::Refused);
            };
            // A power cut must not bring an earlier WAL back, with the sums of that time.
            wal.sync()?;
            let end = leaves.punch(file, lack);
            disk.free_pages.find_holes(file);
            end
        };
        let end = wal.frozen(punch).unwrap_or(Ok(End::Refused));
        self.is_freelist_verified = is_verified;
        end.map_err(|error| Fatal::sqlite("giving free pages back to the disk", &error))
    }
}

/// The leaves that may be punched.
struct Leaves {
    reader: PageReader,
    page_bytes: u32,
    free: FreePages,
    /// These are all leaves.
    is_all: bool,
}

impl Leaves {
    /// `None`: there is a doubt. The WAL must be frozen.
    fn read(writer: &Writer, is_verified: &mut bool) -> Option<Leaves> {
        let (mut reader, snapshot) = PageReader::open(writer.path()).ok()?;
        let checksums = Some(reader.checksums()).filter(|it| it.may_punch())?;
        let page_bytes = snapshot.page_bytes;
        let source = &mut |page, out: &mut [u8]| reader.read(page, out);
        let read =
            FreePages::read(page_bytes as usize, snapshot.pages, source).and_then(|mut free| {
                let used = u64::from(snapshot.pages) * u64::from(page_bytes) - free.hole_bytes();
                if !*is_verified && used <= VERIFIED_BYTES_MAX {
                    free.verify(source)?;
                    *is_verified = true;
                }
                let is_all = !free.forget_leaves(|trunk| checksums.has_frame(trunk), source)?;
                Ok((free, is_all))
            });
        let warn = |error: &FreelistError| {
            log::warn!(target: "store", "the free pages keep their space: {error}");
        };
        let (free, is_all) = read.inspect_err(warn).ok()?;
        Some(Leaves { reader, page_bytes, free, is_all })
    }

    /// The leaves that fill whole blocks, in runs of at most [`RUN_BYTES`].
    fn runs(&self) -> impl Iterator<Item = Range<u32>> {
        let in_block = (BLOCK_BYTES as u32 / self.page_bytes).max(1);
        let in_run = RUN_BYTES / self.page_bytes;
        self.free.leaves().flat_map(move |run| {
            let first = (run.start - 1).next_multiple_of(in_block) + 1;
            let end = (run.end - 1) / in_block * in_block + 1;
            (first..end).step_by(in_run as usize).map(move |at| at..end.min(at + in_run))
        })
    }

    fn punch(&self, file: BorrowedFd<'_>, lack: &dyn Fn() -> u64) -> Result<End, SqliteError> {
        let checksums = self.reader.checksums();
        let bytes = |pages: usize| pages as u64 * u64::from(self.page_bytes);
        let punch = |run: &Range<u32>| {
            sparse::punch(file, bytes(run.start as usize - 1), bytes(run.len())).is_ok()
        };
        let sync =
            || rustix::fs::fsync(file).map_err(|_| SqliteError::from_code(code::SQLITE_IOERR));
        // Pages of zeros are most likely holes already, so they come last.
        for has_content in [true, false] {
            let mut runs = self.runs();
            loop {
                let mut left = lack().min(GROUP_BYTES_MAX);
                if left == 0 {
                    return Ok(End::Enough);
                }
                let mut group = Vec::new();
                while left > 0
                    && let Some(run) = runs.next()
                {
                    let filled = checksums.with_content(std::slice::from_ref(&run)).len();
                    if (filled > 0) == has_content {
                        left = left.saturating_sub(bytes(if has_content {
                            filled
                        } else {
                            run.len()
                        }));
                        group.push(run);
                    }
                }
                if group.is_empty() {
                    break;
                }
                let is_written = group.iter().cloned().flatten().any(|it| checksums.has_frame(it));
                if is_written || !checksums.punch(&group, punch, sync)? {
                    return Ok(End::Refused);
                }
            }
        }
        Ok(if self.is_all { End::Exhausted } else { End::HeldByWal })
    }
}
